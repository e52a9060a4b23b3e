"""Writes an invoice for each order, in a worker thread."""

import contextlib
import os
import queue
import threading

from confluent_kafka import Consumer, KafkaException, Producer

CLUSTER = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
GROUP = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.offset.store": False}
consumer = Consumer(CLUSTER | GROUP)
producer = Producer(CLUSTER)


def check_delivery(error, _invoice):
    if error:
        raise KafkaException(error)


def bill(orders):
    for order in orders:
        producer.produce("invoices", order.value(), order.key(), on_delivery=check_delivery)
    producer.flush()
    for order in orders:
        # This fails if the partition has moved. Its new owner repeats the order.
        with contextlib.suppress(KafkaException):
            consumer.store_offsets(order)


def work():
    while True:
        bill(batches.get())


batches = queue.Queue()
worker = threading.Thread(target=work, daemon=True)
worker.start()
consumer.subscribe(["orders"])
while worker.is_alive():
    orders = [order for order in consumer.consume(100, timeout=0.1) if not order.error()]
    if not orders:
        continue
    batches.put(orders)
