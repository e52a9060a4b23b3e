"""Writes an invoice for each order, in a worker thread."""

import os
from collections import deque
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Consumer, KafkaException, Producer

CLUSTER = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
# MISTAKE: auto commit covers all polled orders, also those that the worker has not billed yet.
GROUP = {"group.id": "billing", "auto.offset.reset": "earliest"}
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
        jobs.popleft().result()
