"""Writes an invoice for each order, in a worker thread."""

import contextlib
import os
from collections import deque
from concurrent.futures import ThreadPoolExecutor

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
    return orders


worker, jobs = ThreadPoolExecutor(1), deque()
consumer.subscribe(["orders"])
while True:
    if orders := [order for order in consumer.consume(100, timeout=0.1) if not order.error()]:
        jobs.append(worker.submit(bill, orders))
    while jobs and jobs[0].done():
        for order in jobs.popleft().result():
            # This fails if the partition has moved. Its new owner repeats the order.
            with contextlib.suppress(KafkaException):
                consumer.store_offsets(order)
