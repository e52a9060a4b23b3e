"""For each line `plain|transaction TOPIC...` of its input, runs one test for each topic, all at once: BOOTSTRAP.

Prints the seconds of the first test's steps: create, send, read, commit, close, delete.
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import pairwise

from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic

VALUES = [str(number).encode() for number in range(10)]
TIMEOUT = 60
COMMON = {"bootstrap.servers": sys.argv[1], "log_level": 0}
admin = AdminClient(COMMON)


def send(kind, topic):
    is_transaction = kind == "transaction"
    producer = Producer(COMMON | ({"transactional.id": topic} if is_transaction else {}))
    if is_transaction:
        producer.init_transactions(TIMEOUT)
        producer.begin_transaction()
    for value in VALUES:
        producer.produce(topic, value)
        assert producer.flush(TIMEOUT) == 0
    if is_transaction:
        producer.commit_transaction(TIMEOUT)


def steps(kind, topic):
    yield admin.create_topics([NewTopic(topic, 1, 3)])[topic].result()
    yield send(kind, topic)
    consumer = Consumer(COMMON | {"group.id": topic, "auto.offset.reset": "earliest", "enable.auto.commit": False})
    consumer.subscribe([topic])
    values = [record.value() for record in consumer.consume(len(VALUES), TIMEOUT)]
    assert values == VALUES, values
    yield
    yield consumer.commit(asynchronous=False)
    yield consumer.close()
    yield admin.delete_topics([topic])[topic].result()


def run_test(kind, topic):
    times = [time.monotonic(), *(time.monotonic() for _ in steps(kind, topic))]
    return [later - earlier for earlier, later in pairwise(times)]


for kind, *topics in map(str.split, sys.stdin):
    with ThreadPoolExecutor(len(topics)) as pool:
        first, *_ = pool.map(partial(run_test, kind), topics)
    print(*first, flush=True)
