"""Sends records with librdkafka, each after the last one was acknowledged: TOPIC COUNT IDEMPOTENCE."""

import os
import sys
import time

from confluent_kafka import Producer

servers = os.environ["KAFKA_BOOTSTRAP_SERVERS"]
topic, count, idempotence = sys.argv[1:]
producer = Producer({"bootstrap.servers": servers, "enable.idempotence": idempotence, "log_level": 0})
errors = []
for number in range(int(count)):
    errors.clear()
    producer.produce(topic, str(number), partition=0, on_delivery=lambda error, _: errors.append(error))
    producer.flush(60)
    assert errors == [None], errors
    time.sleep(0.02)
