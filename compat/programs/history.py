"""history.py BOOTSTRAP COUNT TOPIC: leaves the traces of COUNT tests, and waits until their groups have expired.

A test creates and deletes a topic, commits an offset of a new group, and writes to TOPIC with a new
transactional producer.
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

AT_ONCE = 50
# In seconds.
TIMEOUT, EXPIRY_TIMEOUT = 60, 600

bootstrap, count, kept_topic = sys.argv[1:]
admin = AdminClient({"bootstrap.servers": bootstrap})


def run_test(number):
    name = f"old-{number}"
    admin.create_topics([NewTopic(name, 1)])[name].result()
    offsets = ConsumerGroupTopicPartitions(name, [TopicPartition(kept_topic, 0, 0)])
    admin.alter_consumer_group_offsets([offsets])[name].result()
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": name, "log_level": 3})
    producer.init_transactions(TIMEOUT)
    producer.begin_transaction()
    producer.produce(kept_topic, name)
    producer.commit_transaction(TIMEOUT)
    admin.delete_topics([name])[name].result()


with ThreadPoolExecutor(AT_ONCE) as pool:
    list(pool.map(run_test, range(int(count))))
deadline = time.monotonic() + EXPIRY_TIMEOUT
while groups := admin.list_consumer_groups().result().valid:
    assert time.monotonic() < deadline, f"{len(groups)} groups have not expired"
    time.sleep(1)
