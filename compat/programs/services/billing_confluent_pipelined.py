"""Writes an invoice for each order, with confluent-kafka. It waits for the acks only before each commit."""

import os
import sys
import time

from confluent_kafka import Consumer, KafkaException, Producer

CLUSTER = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
GROUP = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}
COMMIT_INTERVAL = 1


def require_ack(error, _invoice):
    if error:
        raise KafkaException(error)


def bill_for_a_while():
    """Returns whether there was any order."""
    has_orders = False
    deadline = time.monotonic() + COMMIT_INTERVAL
    while time.monotonic() < deadline and (order := consumer.poll(0.1)) is not None:
        if order.error():
            if order.error().fatal():
                raise KafkaException(order.error())
            # librdkafka documents its other errors as informational, because it recovers by itself.
            print(order.error(), file=sys.stderr)
            continue
        producer.produce("invoices", order.value(), order.key(), on_delivery=require_ack)
        producer.poll(0)
        has_orders = True
    return has_orders


consumer = Consumer({**CLUSTER, **GROUP})
producer = Producer({**CLUSTER, "enable.idempotence": True})
consumer.subscribe(["orders"])
while True:
    if bill_for_a_while():
        producer.flush()
        try:
            consumer.commit(asynchronous=False)
        except KafkaException as error:
            print("the commit failed, so some orders may be read again:", error, file=sys.stderr)
