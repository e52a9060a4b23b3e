"""Collects orders, and writes their invoices once a second."""

import contextlib
import os
import signal
import threading
import time

from confluent_kafka import Consumer, KafkaException, Producer

CLUSTER = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
GROUP = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}
consumer = Consumer(CLUSTER | GROUP)
producer = Producer(CLUSTER)


def check_delivery(error, _invoice):
    if error:
        raise KafkaException(error)


def write_invoices():
    for order in collected:
        producer.produce("invoices", order.value(), order.key(), on_delivery=check_delivery)
    producer.flush()


def commit():
    if collected:
        # This may fail during a rebalance. The next owner of the partition then repeats the orders.
        with contextlib.suppress(KafkaException):
            consumer.commit(asynchronous=False)
    collected.clear()


def on_revoke(_consumer, _partitions):
    write_invoices()
    commit()


collected, due, stopping = [], 0, threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())
consumer.subscribe(["orders"], on_revoke=on_revoke)
while not stopping.is_set():
    order = consumer.poll(0.1)
    if order is not None and not order.error():
        collected.append(order)
    if time.monotonic() > due:
        write_invoices()
        commit()
        due = time.monotonic() + 1
write_invoices()
commit()
consumer.close()
