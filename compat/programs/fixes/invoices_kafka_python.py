"""Writes an invoice for each order, with kafka-python. compat/fixes.py explains the arguments."""

import os
import sys
import time
from collections import deque
from urllib.request import urlopen

from kafka import KafkaConsumer, KafkaProducer, OffsetAndMetadata

MISTAKE = sys.argv[1]
SERVERS = os.environ["KAFKA_BOOTSTRAP_SERVERS"].split(",")


def charge(order):
    if url := os.environ.get("PAYMENTS_URL"):
        urlopen(url, order.value).close()


def bill(producer, order):
    charge(order)
    return producer.send("invoices", order.value, order.key)


def offset_after(order):
    return OffsetAndMetadata(order.offset + 1, "", -1)


def commit_finished(pending):
    offsets = {}
    while pending:
        partition, order, ack = pending[0]
        if MISTAKE != "unawaited-send":
            if not ack.is_done:
                break
            ack.get()
        offsets[partition] = offset_after(order)
        pending.popleft()
    if offsets and MISTAKE != "early-commit":
        consumer.commit(offsets)


def at_least_once():
    producer = KafkaProducer(
        bootstrap_servers=SERVERS,
        acks=0 if MISTAKE == "no-acks" else "all",
        enable_idempotence="in-order" in sys.argv and MISTAKE != "no-idempotence",
    )
    pending = deque()
    while True:
        for partition, orders in consumer.poll(timeout_ms=100).items():
            for order in orders:
                try:
                    pending.append((partition, order, bill(producer, order)))
                except OSError as error:
                    print("the payment failed:", error, file=sys.stderr)
                    if MISTAKE != "skipped-record":
                        consumer.seek(partition, order.offset)
                        time.sleep(1)
                        break
        commit_finished(pending)


def exactly_once():
    producer = KafkaProducer(bootstrap_servers=SERVERS, transactional_id=f"billing-{os.environ['CHRONIK_INSTANCE']}")
    producer.init_transactions()
    while True:
        batch = consumer.poll(timeout_ms=1000)
        if not batch:
            continue
        producer.begin_transaction()
        for orders in batch.values():
            for order in orders:
                bill(producer, order)
        offsets = {partition: offset_after(orders[-1]) for partition, orders in batch.items()}
        if MISTAKE == "offsets-outside":
            producer.commit_transaction()
            consumer.commit(offsets)
        else:
            producer.send_offsets_to_transaction(offsets, consumer.group_metadata())
            producer.commit_transaction()


consumer = KafkaConsumer(
    "orders",
    bootstrap_servers=SERVERS,
    group_id="billing",
    enable_auto_commit=MISTAKE == "early-commit",
    auto_offset_reset="latest" if MISTAKE == "latest" else "earliest",
    isolation_level="read_uncommitted" if MISTAKE == "dirty-read" else "read_committed",
)
if "exactly-once" in sys.argv:
    exactly_once()
else:
    at_least_once()
