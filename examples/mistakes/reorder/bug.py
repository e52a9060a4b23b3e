"""Writes the invoices of each customer in the order of their orders. It commits once a second."""

import os
import time

from confluent_kafka import Consumer, KafkaException, Producer

CLUSTER = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
GROUP = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}
consumer = Consumer(CLUSTER | GROUP)
# MISTAKE: by default, librdkafka lets later requests overtake a retry.
producer = Producer(CLUSTER)


def check_delivery(error, _invoice):
    if error:
        raise KafkaException(error)


due = 0
consumer.subscribe(["orders"])
while True:
    orders = [order for order in consumer.consume(100, timeout=0.1) if not order.error()]
    for order in orders:
        producer.produce("invoices", order.value(), order.key(), on_delivery=check_delivery)
    producer.poll(0)
    if orders and time.monotonic() > due:
        producer.flush()
        consumer.commit(asynchronous=False)
        due = time.monotonic() + 1
