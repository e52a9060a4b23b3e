"""Sends each row of the table `outbox` to the topic `events`.

The publisher claims rows with a lease, so that a second instance leaves them alone. If it dies, the rows are sent again
when their lease has expired. The argument `marks-first` adds a mistake: it marks the rows as sent before it sends them.
The argument `cursor` is correct too: the publisher keeps its lease and its position in a table of one row.
"""

import os
import sys
import time

import psycopg
from confluent_kafka import Producer

# The lease is longer than the default of `--timeout`.
CLAIM = """
    update outbox set claimed_until = now() + interval '90 s'
    where sent_at is null and coalesce(claimed_until < now(), true) returning order_id"""
MARK = "update outbox set sent_at = now() where order_id = any(%s)"
CLAIM_WITH_CURSOR = """
    with lease as (
        update position set claimed_until = now() + interval '90 s'
        where coalesce(claimed_until < now(), true) and last_id < (select max(order_id) from outbox) returning last_id)
    select order_id from outbox, lease where order_id > last_id"""
MOVE_CURSOR = "update position set claimed_until = null, last_id = (select max(id) from unnest(%s::bigint[]) as id)"


def send(ids):
    """Exits unless Kafka acknowledges all the records."""
    errors = []
    for order_id in ids:
        producer.produce("events", "{}", str(order_id), on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    if any(errors):
        sys.exit(f"a send has failed: {errors}")


producer = Producer({"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "enable.idempotence": True})
database = psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)
claim, mark = (CLAIM_WITH_CURSOR, MOVE_CURSOR) if "cursor" in sys.argv else (CLAIM, MARK)
while True:
    ids = [order_id for (order_id,) in database.execute(claim)]
    if not ids:
        time.sleep(0.2)
    elif "marks-first" in sys.argv:
        database.execute(mark, [ids])
        send(ids)
    else:
        send(ids)
        database.execute(mark, [ids])
