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
    # MISTAKE: without a unique key, two instances can both find no row.
    if not database.execute("select 1 from invoices where order_id = %s", [order["id"]]).rowcount:
        database.execute("insert into invoices values (%s)", [order["id"]])


consumer.subscribe(["orders"])
while True:
    message = consumer.poll(1)
    if message is None or message.error():
        continue
    store(json.loads(message.value()))
    consumer.commit(message, asynchronous=False)
