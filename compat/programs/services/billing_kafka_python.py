"""Writes an invoice for each order, with kafka-python. The argument `transactions` turns transactions on."""

import json
import os
import sys

from kafka import KafkaConsumer, KafkaProducer, OffsetAndMetadata
from kafka.errors import CommitFailedError

CLUSTER = {"bootstrap_servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"].split(",")}
GROUP = {"group_id": "billing", "auto_offset_reset": "earliest", "enable_auto_commit": False}


def batches(consumer):
    while True:
        if batch := consumer.poll(timeout_ms=1000):
            yield batch


def invoice(order):
    return json.dumps({"id": json.loads(order.value)["id"]}).encode()


def bill(producer, batch):
    acks = [producer.send("invoices", invoice(order), order.key) for orders in batch.values() for order in orders]
    for ack in acks:
        ack.get()


def at_least_once():
    # Release 2.0.2 has neither `enable_idempotence` nor `isolation_level`.
    producer = KafkaProducer(**CLUSTER, acks="all")
    consumer = KafkaConsumer("orders", **CLUSTER, **GROUP)
    for batch in batches(consumer):
        bill(producer, batch)
        try:
            consumer.commit()
        except CommitFailedError as error:
            print("the commit failed, so some orders may be read again:", error, file=sys.stderr)


def in_transactions():
    """After an error the service exits, and so resumes at the committed offsets."""
    name = f"billing-{os.environ['CHRONIK_INSTANCE']}"
    producer = KafkaProducer(**CLUSTER, transactional_id=name, transaction_timeout_ms=10_000)
    producer.init_transactions()
    consumer = KafkaConsumer("orders", **CLUSTER, **GROUP, isolation_level="read_committed")
    for batch in batches(consumer):
        member = consumer.group_metadata()
        offsets = {partition: OffsetAndMetadata(orders[-1].offset + 1, "", -1) for partition, orders in batch.items()}
        producer.begin_transaction()
        try:
            bill(producer, batch)
            producer.send_offsets_to_transaction(offsets, member)
        except Exception:
            producer.abort_transaction()
            raise
        producer.commit_transaction()


if "transactions" in sys.argv:
    in_transactions()
else:
    at_least_once()
