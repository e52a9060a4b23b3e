"""Counts the orders in PostgreSQL."""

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
            database.execute("update totals set orders = orders + 1")


consumer.subscribe(["orders"])
while True:
    message = consumer.poll(1)
    if message is None or message.error():
        continue
    store(json.loads(message.value()))
    consumer.commit(message, asynchronous=False)
