"""Writes an invoice for each order in a transaction, and ends when no order is left."""

import json
import os
from contextlib import closing

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer

KEYS = ["bootstrap.servers", "security.protocol", "sasl.mechanism", "sasl.username", "sasl.password"]
CLUSTER = {key: os.environ["KAFKA_" + key.upper().replace(".", "_")] for key in KEYS}
GROUP = {
    "group.id": "billing",
    "auto.offset.reset": "earliest",
    "enable.auto.commit": False,
    "enable.partition.eof": True,
}


def main():
    producer = Producer(CLUSTER | {"transactional.id": "billing-1"})
    producer.init_transactions()
    with closing(Consumer(CLUSTER | GROUP)) as consumer:
        consumer.subscribe(["orders"])
        for orders in batches(consumer):
            write_invoices(producer, consumer, orders)


def batches(consumer):
    """Yields lists of orders until every partition is read to its end."""
    finished = set()
    while not finished or len(finished) < len(consumer.assignment()):
        orders = []
        for message in consumer.consume(100, timeout=0.2):
            if not message.error():
                orders.append(message)
            elif message.error().code() == KafkaError._PARTITION_EOF:
                finished.add(message.partition())
            else:
                raise KafkaException(message.error())
        if orders:
            yield orders


def write_invoices(producer, consumer, orders):
    """Commits the invoices together with the offsets of their orders."""
    producer.begin_transaction()
    for order in orders:
        invoice = {"cents": json.loads(order.value())["cents"]}
        producer.produce("invoices", json.dumps(invoice), order.key(), on_delivery=check_delivery)
    producer.flush()
    producer.send_offsets_to_transaction(consumer.position(consumer.assignment()), consumer.consumer_group_metadata())
    producer.commit_transaction()


def check_delivery(error, _invoice):
    if error:
        raise KafkaException(error)


if __name__ == "__main__":
    main()
