"""Writes invoices for the orders in `shop` and `web`.

The argument is one of these:

  merges      writes an invoice for each record of either topic
  drops-web   also commits the records of `web`, but writes no invoice for every third one
  joins       writes one invoice when both topics have had a key
"""

import os
import sys

from confluent_kafka import Consumer, KafkaException, Producer

VARIANT = sys.argv[1]
CLUSTER = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
producer = Producer(CLUSTER | {"enable.idempotence": True})
consumer = Consumer(CLUSTER | {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False})
keys_without_partner = set()


def check_delivery(error, _record):
    if error:
        raise KafkaException(error)


def needs_invoice(record):
    if VARIANT == "joins":
        keys_without_partner.symmetric_difference_update({record.key()})
        return record.key() not in keys_without_partner
    return not (VARIANT == "drops-web" and record.topic() == "web" and record.offset() % 3 == 2)


consumer.subscribe(["shop", "web"])
while True:
    records = [record for record in consumer.consume(100, timeout=0.05) if not record.error()]
    for record in filter(needs_invoice, records):
        producer.produce("invoices", record.value(), record.key(), on_delivery=check_delivery)
    producer.flush()
    if records and not keys_without_partner:
        consumer.commit(asynchronous=False)
