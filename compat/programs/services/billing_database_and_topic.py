"""Stores each order in PostgreSQL, and writes an invoice for it.

If the database fails, the order goes to the topic `retry`, which the service also reads, and from there to the topic
`dead`. If the invoice fails, the order goes to the table `failed`. An argument adds a mistake:

ignores-retry        commits an order although its record for `retry` has failed
ignores-dead-letter  commits an order although its dead letter has failed
ignores-failed-row   commits an order although its row for `failed` has failed
unawaited-letter     commits an order without waiting for the ack of its dead letter
"""

import os
import sys

import psycopg
from confluent_kafka import Consumer, KafkaException, Producer

CLUSTER = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
GROUP = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}


def store(table, orders):
    """Returns whether the table has all the orders."""
    try:
        with psycopg.connect(os.environ["DATABASE_URL"]) as database:
            ids = [int(order.key()) for order in orders]
            database.execute(f"insert into {table} select unnest(%s::bigint[]) on conflict do nothing", [ids])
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


def bill(topic, orders):
    """Returns whether the orders, which came from `topic`, may be committed."""
    if store("seen", orders):
        return send("invoices", orders) or store("failed", orders) or "ignores-failed-row" in sys.argv
    if topic == "orders":
        return send("retry", orders) or "ignores-retry" in sys.argv
    if "unawaited-letter" in sys.argv:
        for order in orders:
            producer.produce("dead", order.value(), order.key())
        return True
    return send("dead", orders) or "ignores-dead-letter" in sys.argv


consumer = Consumer(CLUSTER | GROUP)
producer = Producer(CLUSTER | {"enable.idempotence": True, "delivery.timeout.ms": 8000})
consumer.subscribe(["orders", "retry"])
while True:
    if messages := [message for message in consumer.consume(1000, timeout=0.1) if not message.error()]:
        for topic in sorted({message.topic() for message in messages}):
            if not bill(topic, [message for message in messages if message.topic() == topic]):
                sys.exit("a write has failed")
        try:
            consumer.commit(asynchronous=False)
        except KafkaException as error:
            print("the commit failed, so some orders may be read again:", error, file=sys.stderr)
