"""Writes an invoice for each order. A send expires after five seconds."""

import os

from confluent_kafka import Consumer, KafkaException, Producer

CLUSTER = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
GROUP = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}
consumer = Consumer(CLUSTER | GROUP)
producer = Producer(CLUSTER | {"delivery.timeout.ms": 5000})


def check_delivery(error, _invoice):
    if error:
        raise KafkaException(error)


consumer.subscribe(["orders"])
while True:
    orders = [order for order in consumer.consume(100, timeout=0.1) if not order.error()]
    if not orders:
        continue
    for order in orders:
        producer.produce("invoices", order.value(), order.key(), on_delivery=check_delivery)
    producer.flush()
    consumer.commit(asynchronous=False)
