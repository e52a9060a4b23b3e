"""Writes exactly one invoice for each order, in transactions."""

import os

from confluent_kafka import Consumer, Producer

CLUSTER = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
GROUP = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}
consumer = Consumer(CLUSTER | GROUP)
producer = Producer(CLUSTER | {"transactional.id": "billing"})


producer.init_transactions()
consumer.subscribe(["orders"])
while True:
    orders = [order for order in consumer.consume(100, timeout=0.1) if not order.error()]
    if not orders:
        continue
    producer.begin_transaction()
    for order in orders:
        producer.produce("invoices", order.value(), order.key())
    producer.send_offsets_to_transaction(consumer.position(consumer.assignment()), consumer.consumer_group_metadata())
    producer.commit_transaction()
