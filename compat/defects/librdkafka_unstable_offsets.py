"""Reproduces librdkafka_unstable_offsets.md. Exits with 1 if the consumer does not start at its committed offset.

Usage: librdkafka_unstable_offsets.py BOOTSTRAP_SERVERS
"""

import sys
import uuid

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

CLUSTER = {"bootstrap.servers": sys.argv[1]}
NAME = f"unstable-offsets-{uuid.uuid4()}"
GROUP = {"group.id": NAME, "enable.auto.commit": False, "auto.offset.reset": "earliest"}
COMMITTED = 3

admin = AdminClient(CLUSTER)
admin.create_topics([NewTopic(NAME, 1, 3)])[NAME].result()
consumer = Consumer({**CLUSTER, **GROUP})
producer = Producer({**CLUSTER, "transactional.id": NAME})
producer.init_transactions()

producer.begin_transaction()
for _ in range(10):
    producer.produce(NAME, b"order")
producer.send_offsets_to_transaction([TopicPartition(NAME, 0, COMMITTED)], consumer.consumer_group_metadata())
producer.commit_transaction()

# While this transaction is open, OffsetFetch gets UNSTABLE_OFFSET_COMMIT.
producer.begin_transaction()
producer.send_offsets_to_transaction([TopicPartition(NAME, 0, COMMITTED + 1)], consumer.consumer_group_metadata())
consumer.assign([TopicPartition(NAME, 0)])
assert consumer.poll(3) is None

# A rebalance also replaces the assignment.
consumer.assign([TopicPartition(NAME, 0)])
first = consumer.poll(3)
producer.abort_transaction()
if first is None:
    first = consumer.poll(30)
print(f"committed offset {COMMITTED}, first record at offset {first.offset()}")
sys.exit(first.offset() != COMMITTED)
