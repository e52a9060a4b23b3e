"""Writes an invoice for each order, and ends when no order is left."""

import json
import os
import sys
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer

import sample_orders

SERVERS = os.environ["KAFKA_BOOTSTRAP_SERVERS"]
CLIENT = {"bootstrap.servers": SERVERS, "client.id": "billing", "log_level": 2}
GROUP = {
    "group.id": "billing",
    # After a crash, a static member gets its partitions back at once, not after 45 s.
    "group.instance.id": "billing-1",
    "auto.offset.reset": "earliest",
    "enable.auto.commit": False,
    "enable.partition.eof": True,
}


def main():
    sample_orders.create_if_none(SERVERS)
    producer = Producer({**CLIENT, "enable.idempotence": True})
    consumer = Consumer({**CLIENT, **GROUP})
    consumer.subscribe(["orders"])
    for orders in batches(consumer):
        # A crash between these two lines repeats some invoices, but loses none.
        write_invoices(producer, orders)
        commit(consumer)
    consumer.close()


def batches(consumer):
    """Yields lists of orders until every partition is read to its end."""
    finished = set()
    while not finished or len(finished) < len(consumer.assignment()):
        orders = []
        for message in consumer.consume(100, timeout=0.2):
            if not message.error():
                orders.append(json.loads(message.value()))
            elif message.error().code() == KafkaError._PARTITION_EOF:
                finished.add(message.partition())
            else:
                print(message.error(), file=sys.stderr)
        if orders:
            yield orders


def write_invoices(producer, orders):
    """Returns when all invoices are acknowledged."""
    for order in orders:
        time.sleep(0.03)  # Stands for the real work.
        invoice = {"order_id": order["id"], "cents": order["cents"]}
        producer.produce("invoices", json.dumps(invoice), order["id"], on_delivery=check_delivery)
    producer.flush()


def check_delivery(error, _message):
    if error:
        raise KafkaException(error)


def commit(consumer):
    try:
        consumer.commit(asynchronous=False)
    except KafkaException as error:
        print(f"the commit failed, so some orders may be read again: {error}", file=sys.stderr)


if __name__ == "__main__":
    main()
