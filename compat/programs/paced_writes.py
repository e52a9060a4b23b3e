"""Writes one record to `invoices`, and then records to the given topic for three seconds. It ignores denials."""

import os
import sys
import time
from contextlib import suppress

from confluent_kafka import KafkaException, Producer

KEYS = ["bootstrap.servers", "security.protocol", "sasl.mechanism", "sasl.username", "sasl.password"]

producer = Producer({key: os.environ["KAFKA_" + key.upper().replace(".", "_")] for key in KEYS})
for number, topic in enumerate(["invoices", *[sys.argv[1]] * 60]):
    # librdkafka raises an exception if it remembers the denial of an earlier record.
    with suppress(KafkaException):
        producer.produce(topic, str(number))
    producer.flush()
    time.sleep(0.05)
