"""Writes an invoice for each order, with confluent-kafka. compat/fixes.py explains the arguments."""

import os
import sys
import time
from collections import deque
from concurrent.futures import Future
from urllib.request import urlopen

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

MISTAKE = sys.argv[1]
CLUSTER = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
CONSUMER = {
    "group.id": "billing",
    "enable.auto.commit": MISTAKE == "early-commit",
    "auto.offset.reset": "latest" if MISTAKE == "latest" else "earliest",
    "isolation.level": "read_uncommitted" if MISTAKE == "dirty-read" else "read_committed",
}
PRODUCER = {"acks": 0 if MISTAKE == "no-acks" else "all"}


def exit_if_fatal(error):
    if error.fatal():
        os._exit(1)


if "in-order" in sys.argv and MISTAKE != "no-idempotence":
    PRODUCER |= {"enable.idempotence": True, "enable.gapless.guarantee": True, "error_cb": exit_if_fatal}


def charge(order):
    if url := os.environ.get("PAYMENTS_URL"):
        urlopen(url, order.value()).close()


def bill(producer, order):
    """Returns the future delivery report of the invoice, which is an error or None."""
    charge(order)
    report = Future()
    producer.produce("invoices", order.value(), order.key(), on_delivery=lambda error, _: report.set_result(error))
    return report


def commit_finished(pending):
    last_orders = {}
    while pending:
        order, report = pending[0]
        if MISTAKE != "unawaited-send":
            if not report.done():
                break
            if report.result():
                raise KafkaException(report.result())
        last_orders[order.partition()] = order
        pending.popleft()
    if MISTAKE != "early-commit":
        for order in last_orders.values():
            consumer.commit(message=order)


def at_least_once():
    producer = Producer(CLUSTER | PRODUCER)
    pending = deque()
    while True:
        order = consumer.poll(0.1)
        if order is not None and not order.error():
            try:
                pending.append((order, bill(producer, order)))
            except OSError as error:
                print("the payment failed:", error, file=sys.stderr)
                if MISTAKE != "skipped-record":
                    consumer.seek(TopicPartition(order.topic(), order.partition(), order.offset()))
                    time.sleep(1)
        producer.poll(0)
        commit_finished(pending)


def exactly_once():
    producer = Producer(CLUSTER | {"transactional.id": f"billing-{os.environ['CHRONIK_INSTANCE']}"})
    producer.init_transactions()
    while True:
        orders = [order for order in consumer.consume(100, timeout=0.1) if not order.error()]
        if not orders:
            continue
        producer.begin_transaction()
        for order in orders:
            bill(producer, order)
        ends = {order.partition(): order.offset() + 1 for order in orders}
        offsets = [TopicPartition("orders", partition, end) for partition, end in ends.items()]
        if MISTAKE == "offsets-outside":
            producer.commit_transaction()
            consumer.commit(offsets=offsets, asynchronous=False)
        else:
            producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata())
            producer.commit_transaction()


consumer = Consumer(CLUSTER | CONSUMER)
consumer.subscribe(["orders"])
if "exactly-once" in sys.argv:
    exactly_once()
else:
    at_least_once()
