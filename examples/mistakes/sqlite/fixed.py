"""Stores an invoice for each order in a database."""

import os
import sqlite3

from confluent_kafka import Consumer

CLUSTER = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
GROUP = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}
consumer = Consumer(CLUSTER | GROUP)
database = sqlite3.connect("invoices.db")
database.execute("create table if not exists invoices (id primary key)")


consumer.subscribe(["orders"])
while True:
    orders = [order for order in consumer.consume(100, timeout=0.1) if not order.error()]
    if not orders:
        continue
    with database:
        database.executemany("insert or ignore into invoices values (?)", [[order.key().decode()] for order in orders])
    consumer.commit(asynchronous=False)
