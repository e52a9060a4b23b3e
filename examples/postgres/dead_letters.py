"""Stores an invoice for each order in PostgreSQL, and keeps each order that fails in a table of dead letters."""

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
    order = json.loads(message.value())
    try:
        store(order)
    except psycopg.Error as error:
        database.execute("insert into failed values (%s, %s)", [order["id"], str(error)])
    consumer.commit(message, asynchronous=False)
