"""Reproduces kafka_python_assignment.md. Exits with 1 if the consumer does not get a new partition.

Usage: kafka_python_assignment.py BOOTSTRAP_SERVERS
"""

import sys
import time
import uuid

from kafka import KafkaAdminClient, KafkaConsumer

SERVERS = sys.argv[1].split(",")
NAME = f"assignment-{uuid.uuid4()}"
TIMEOUT = 30


def gets(count, poll_ms):
    """Whether the consumer gets this number of partitions in time."""
    deadline = time.monotonic() + TIMEOUT
    while len(consumer.assignment()) != count and time.monotonic() < deadline:
        consumer.poll(timeout_ms=poll_ms)
        # The application works between two polls.
        time.sleep(0.1)
    return len(consumer.assignment()) == count


admin = KafkaAdminClient(bootstrap_servers=SERVERS)
admin.create_topics({NAME: {"num_partitions": 1}}, wait_for_metadata=True)
consumer = KafkaConsumer(
    NAME, bootstrap_servers=SERVERS, group_id=NAME, enable_auto_commit=False, metadata_max_age_ms=1000
)
assert gets(1, poll_ms=10_000), "the first join has failed"
admin.create_partitions({NAME: 2})
is_applied = gets(2, poll_ms=1)
print(f"the consumer has {len(consumer.assignment())} of 2 partitions")
sys.exit(not is_applied)
