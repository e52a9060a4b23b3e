"""Writes an invoice for each order, with confluent-kafka. The argument `transactions` turns transactions on."""

import os
import sys

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

CLUSTER = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
GROUP = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}


def assign_from_zero(consumer, partitions):
    """For librdkafka before 1.8, which cannot ask a broker of Kafka 4 for the start of a partition."""
    committed = consumer.committed(partitions)
    consumer.assign([TopicPartition(each.topic, each.partition, max(each.offset, 0)) for each in committed])


def batches():
    if "from-zero" in sys.argv:
        consumer.subscribe(["orders"], on_assign=assign_from_zero)
    else:
        consumer.subscribe(["orders"])
    while True:
        messages = consumer.consume(1000, timeout=0.1)
        for error in filter(None, (message.error() for message in messages)):
            if error.fatal():
                raise KafkaException(error)
            # librdkafka documents its other errors as informational, because it recovers by itself.
            print(error, file=sys.stderr)
        if orders := [message for message in messages if not message.error()]:
            yield orders


def bill(producer, orders):
    results = []
    for order in orders:
        producer.produce("invoices", order.value(), order.key(), on_delivery=lambda error, _: results.append(error))
    producer.flush()
    for error in filter(None, results):
        raise KafkaException(error)


def next_offsets(orders):
    offsets = {order.partition(): order.offset() + 1 for order in orders}
    return [TopicPartition("orders", partition, offset) for partition, offset in offsets.items()]


def at_least_once():
    producer = Producer({**CLUSTER, "enable.idempotence": True})
    for orders in batches():
        bill(producer, orders)
        try:
            consumer.commit(offsets=next_offsets(orders), asynchronous=False)
        except KafkaException as error:
            print("the commit failed, so some orders may be read again:", error, file=sys.stderr)


def in_transactions():
    """After an error the service exits, and so resumes at the committed offsets."""
    name = f"billing-{os.environ['CHRONIK_INSTANCE']}"
    producer = Producer({**CLUSTER, "transactional.id": name, "transaction.timeout.ms": 10_000})
    producer.init_transactions()
    for orders in batches():
        member = consumer.consumer_group_metadata()
        producer.begin_transaction()
        try:
            bill(producer, orders)
            producer.send_offsets_to_transaction(next_offsets(orders), member)
        except KafkaException:
            producer.abort_transaction()
            raise
        producer.commit_transaction()


consumer = Consumer({**CLUSTER, **GROUP})
if "transactions" in sys.argv:
    in_transactions()
else:
    at_least_once()
