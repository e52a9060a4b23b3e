"""Reproduces kafka_python_timeout.md. Exits with 1 if a send gets no result.

Usage: kafka_python_timeout.py BOOTSTRAP_SERVERS
"""

import os
import sys
import time
import uuid

from kafka import KafkaAdminClient, KafkaProducer

SERVERS = sys.argv[1].split(",")
NAME = f"timeout-{uuid.uuid4()}"
BATCH_SIZE = 1000
TIMEOUT = 40


def is_aborted():
    return admin.describe_transactions([NAME])[NAME].state.value == "CompleteAbort"


admin = KafkaAdminClient(bootstrap_servers=SERVERS)
admin.create_topics({NAME: {"num_partitions": 2}}, wait_for_metadata=True)
producer = KafkaProducer(
    bootstrap_servers=SERVERS, transactional_id=NAME, transaction_timeout_ms=5000, linger_ms=2000, batch_size=BATCH_SIZE
)
producer.init_transactions()
producer.begin_transaction()
for partition in 0, 1:
    producer.send(NAME, b"invoice", partition=partition)
producer.flush()
while not is_aborted():
    time.sleep(1)

# The full batch is sent at once, and gets INVALID_PRODUCER_EPOCH. The small one still waits for `linger_ms` then.
small = producer.send(NAME, b"invoice", partition=1)
producer.send(NAME, bytes(2 * BATCH_SIZE), partition=0)
deadline = time.monotonic() + TIMEOUT
while not small.is_done and time.monotonic() < deadline:
    time.sleep(1)
print(f"the send {'has ended' if small.is_done else f'has no result after {TIMEOUT} s'}", flush=True)
os._exit(not small.is_done)
