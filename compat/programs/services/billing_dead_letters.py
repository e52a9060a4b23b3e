"""Writes an invoice for each order, or a dead letter if the invoice fails. An argument adds a mistake:

commits-then-resends commits when a batch has failed, and then sends its records one by one
expires              like ignores-dead-letter, but loses its partitions before that commit
ignores-dead-letter  commits an order although its dead letter has failed
ignores-flush        commits after 3 s, although `flush` has not sent all records by then
ignores-last-letter  like retries-once, but commits an order although its dead letter has failed
ignores-retry        like retries, but commits an order although its write to `retry` has failed
ignores-shipment     also writes a shipment for each order, and commits although that has failed
no-acks              uses acks=0
no-acks-late-commit  uses acks=0 and commits a moment later; it exits instead if a broker has failed meanwhile
no-acks-later        changes to acks=0 at an offset that the round without a fault does not reach
no-acks-once         uses acks=0 only for its first batch
no-acks-shipments    also writes a shipment for each order, with acks=0
one-by-one           like ignores-dead-letter, but so slow that the first outage ends before each order has its letter
unawaited-letter     commits an order without waiting for the ack of its dead letter

The argument `retries` is no mistake: the service then writes a failed order to the topic `retry`, which it also
consumes. With `retries-once`, an order that fails again becomes a dead letter.
"""

import os
import sys

from confluent_kafka import Consumer, KafkaException, Producer

CLUSTER = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
GROUP = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}
# With ignores-flush, no send fails during the outage. So only a kill loses the records.
DELIVERY_TIMEOUT_MS = 300_000 if "ignores-flush" in sys.argv else 5000
FLUSH_TIMEOUT = 3 if "ignores-flush" in sys.argv else -1
DURABILITY = {"acks": 0} if sys.argv[1] in ("no-acks", "no-acks-late-commit") else {"enable.idempotence": True}
BATCH_SIZE = 1 if "one-by-one" in sys.argv else 1000
RETRIES_ONCE = sys.argv[1] in ("retries-once", "ignores-last-letter")
HAS_RETRY_TOPIC = RETRIES_ONCE or sys.argv[1] in ("retries", "ignores-retry")
FALLBACK_TOPIC = "retry" if HAS_RETRY_TOPIC else "dead"
IGNORES_FAILED_FALLBACK = sys.argv[1] in ("ignores-dead-letter", "ignores-retry", "one-by-one", "expires")
# With this, the consumer loses its partitions before a send has failed twice.
SHORT_POLL_INTERVAL = {"session.timeout.ms": 6000, "max.poll.interval.ms": 6000}
COMMIT_DELAY = 0.3
LATE_OFFSET = 20


def send(topic, records, other_producer=None):
    """Returns the records whose delivery has failed."""
    sender = producer if other_producer is None else other_producer
    results = []
    for record in records:
        sender.produce(topic, record.value(), record.key(), on_delivery=lambda *result: results.append(result))
    sender.flush(FLUSH_TIMEOUT)
    return [record for error, record in results if error]


consumer = Consumer({**CLUSTER, **GROUP, **(SHORT_POLL_INTERVAL if "expires" in sys.argv else {})})
broker_errors = []
producer = Producer(
    {**CLUSTER, **DURABILITY, "delivery.timeout.ms": DELIVERY_TIMEOUT_MS, "error_cb": broker_errors.append}
)
# This producer retries for five minutes, so only a kill loses its records.
background_producer = Producer({**CLUSTER, "enable.idempotence": True}) if "unawaited-letter" in sys.argv else None
shipping_producer = Producer({**CLUSTER, "acks": 0}) if "no-acks-shipments" in sys.argv else None
late_producer = Producer({**CLUSTER, "acks": 0}) if "no-acks-later" in sys.argv else None
first_batch_producer = Producer({**CLUSTER, "acks": 0}) if "no-acks-once" in sys.argv else None
consumer.subscribe(["orders", "retry"] if HAS_RETRY_TOPIC else ["orders"])
while True:
    if orders := [message for message in consumer.consume(BATCH_SIZE, timeout=0.1) if not message.error()]:
        if late_producer is not None and orders[-1].offset() >= LATE_OFFSET:
            producer = late_producer
        broker_errors.clear()
        failed = send("invoices", orders, first_batch_producer)
        first_batch_producer = None
        if "no-acks-late-commit" in sys.argv:
            producer.poll(COMMIT_DELAY)
            if broker_errors:
                sys.exit("a broker has failed before the commit")
        if "commits-then-resends" in sys.argv and failed:
            consumer.commit(asynchronous=False)
            failed = [record for record in failed if send("invoices", [record])]
        if RETRIES_ONCE:
            retried = {order.key() for order in orders if order.topic() == "retry"}
            if send("dead", [record for record in failed if record.key() in retried]) and "retries-once" in sys.argv:
                sys.exit("a dead letter has failed")
            failed = [record for record in failed if record.key() not in retried]
        if "unawaited-letter" in sys.argv:
            for record in failed:
                background_producer.produce("dead", record.value(), record.key())
        elif send(FALLBACK_TOPIC, failed) and not IGNORES_FAILED_FALLBACK:
            sys.exit("a dead letter has failed")
        if "ignores-shipment" in sys.argv:
            send("shipments", orders)
        if "no-acks-shipments" in sys.argv:
            for order in orders:
                shipping_producer.produce("shipments", order.value(), order.key())
            shipping_producer.flush()
        try:
            consumer.commit(asynchronous=False)
        except KafkaException as error:
            print("the commit failed, so some orders may be read again:", error, file=sys.stderr)
