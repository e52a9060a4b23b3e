"""Writes invoices for the orders in `shop` and `web`.

The argument is one of these:

  merges         writes an invoice for each record of either topic
  drops-web      also commits the records of `web`, but writes no invoice for every third one
  skips-web      exits if the invoice for `shop` fails, but ignores a failed invoice for `web`
  skips-refunds  exits if the invoice for a sale fails, but ignores a failed invoice for a refund
  joins          writes one invoice when both topics have had a key
  left-joins     writes an invoice for each record of `shop`, whether or not `web` has had its key

With the prefix `slow-`, the first records take 35 s. The test must wait for them before it chooses the ids.
"""

import json
import os
import sys
import time

from confluent_kafka import Consumer, KafkaException, Producer

VARIANT = sys.argv[1].removeprefix("slow-")
FIRST_RECORDS_SECONDS = 35 if sys.argv[1].startswith("slow-") else 0
CLUSTER = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
producer = Producer(CLUSTER | {"enable.idempotence": True, "message.timeout.ms": 5000})
consumer = Consumer(CLUSTER | {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False})
keys_without_partner = set()


def check_delivery(error, _record):
    if error:
        raise KafkaException(error)


def ignores_errors(record):
    if VARIANT == "skips-refunds":
        return json.loads(record.value())["type"] == "refund"
    return VARIANT == "skips-web" and record.topic() == "web"


def needs_invoice(record):
    if VARIANT == "joins":
        keys_without_partner.symmetric_difference_update({record.key()})
        return record.key() not in keys_without_partner
    if VARIANT == "left-joins":
        return record.topic() == "shop"
    return not (VARIANT == "drops-web" and record.topic() == "web" and record.offset() % 3 == 2)


consumer.subscribe(["shop", "web"])
delay = FIRST_RECORDS_SECONDS
while True:
    records = [record for record in consumer.consume(100, timeout=0.05) if not record.error()]
    if records:
        time.sleep(delay)
        delay = 0
    for record in filter(needs_invoice, records):
        callback = None if ignores_errors(record) else check_delivery
        producer.produce("invoices", record.value(), record.key(), on_delivery=callback)
    producer.flush()
    if records and not keys_without_partner:
        consumer.commit(asynchronous=False)
