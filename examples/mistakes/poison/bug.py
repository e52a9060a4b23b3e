"""Writes an invoice for each order. An order is JSON."""

import json
import os

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

CLUSTER = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
GROUP = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}
consumer = Consumer(CLUSTER | GROUP)
producer = Producer(CLUSTER)


def check_delivery(error, _invoice):
    if error:
        raise KafkaException(error)


def bill(order):
    invoice = {"cents": json.loads(order.value())["cents"]}
    producer.produce("invoices", json.dumps(invoice), order.key(), on_delivery=check_delivery)


consumer.subscribe(["orders"])
while True:
    order = consumer.poll(1)
    if order is None or order.error():
        continue
    try:
        bill(order)
    except ValueError:
        # MISTAKE: a retry cannot repair the order, so its partition stops here.
        consumer.seek(TopicPartition(order.topic(), order.partition(), order.offset()))
        continue
    producer.flush()
    consumer.commit(order)
