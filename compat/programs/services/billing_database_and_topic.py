"""Stores each order in PostgreSQL and writes an invoice. If the database fails, it writes a dead letter instead.

An argument adds a mistake:

ignores-dead-letter  commits an order although its dead letter has failed
unawaited-letter     commits an order without waiting for the ack of its dead letter
"""

import os
import sys

import psycopg
from confluent_kafka import Consumer, KafkaException, Producer

CLUSTER = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
GROUP = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}


def store(orders):
    """Returns whether the database has all the orders."""
    try:
        with psycopg.connect(os.environ["DATABASE_URL"]) as database:
            ids = [int(order.key()) for order in orders]
            database.execute("insert into seen select unnest(%s::bigint[]) on conflict do nothing", [ids])
    except psycopg.Error as error:
        print("the database has failed:", error, file=sys.stderr)
        return False
    return True


def send(topic, orders):
    """Returns whether Kafka has acknowledged all the records."""
    errors = []
    for order in orders:
        producer.produce(topic, order.value(), order.key(), on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    return not any(errors)


consumer = Consumer(CLUSTER | GROUP)
producer = Producer(CLUSTER | {"enable.idempotence": True, "delivery.timeout.ms": 8000})
consumer.subscribe(["orders"])
while True:
    if orders := [message for message in consumer.consume(1000, timeout=0.1) if not message.error()]:
        if store(orders):
            if not send("invoices", orders):
                sys.exit("an invoice has failed")
        elif "unawaited-letter" in sys.argv:
            for order in orders:
                producer.produce("dead", order.value(), order.key())
        elif not send("dead", orders) and "ignores-dead-letter" not in sys.argv:
            sys.exit("a dead letter has failed")
        try:
            consumer.commit(asynchronous=False)
        except KafkaException as error:
            print("the commit failed, so some orders may be read again:", error, file=sys.stderr)
