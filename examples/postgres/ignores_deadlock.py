"""Stores an invoice for each order in PostgreSQL."""

import json
import os

import psycopg
from confluent_kafka import Consumer

CLUSTER = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
GROUP = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}
consumer = Consumer(CLUSTER | GROUP)
database = psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)


def store(order):
    with database.transaction():
        if database.execute("insert into seen values (%s) on conflict do nothing", [order["id"]]).rowcount:
            database.execute("insert into invoices values (%s)", [order["id"]])


consumer.subscribe(["orders"])
while True:
    message = consumer.poll(1)
    if message is None or message.error():
        continue
    try:
        store(json.loads(message.value()))
    except psycopg.Error as error:
        if database.broken:
            raise
        # MISTAKE: not every error means a bad order. After a deadlock, the order is committed without its invoice.
        print("skipping an order:", error, flush=True)
    consumer.commit(message, asynchronous=False)
