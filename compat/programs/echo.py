"""Writes each line of its input to three partitions, and prints it after the acks: BOOTSTRAP TOPIC."""

import sys

from confluent_kafka import Producer

servers, topic = sys.argv[1:]
errors = []
producer = Producer({"bootstrap.servers": servers, "log_level": 0})
for line in map(str.strip, sys.stdin):
    errors.clear()
    for partition in range(3):
        producer.produce(topic, line, str(partition), partition, on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    assert errors == [None] * 3, errors
    print(line, flush=True)
