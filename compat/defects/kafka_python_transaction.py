"""Reproduces kafka_python_transaction.md. Exits with 1 if a transaction hangs.

Usage: kafka_python_transaction.py BOOTSTRAP_SERVERS 'COMMAND THAT STOPS THE BROKER {id}'
"""

import os
import subprocess
import sys
import threading
import uuid

from kafka import KafkaAdminClient, KafkaProducer

SERVERS, STOP = sys.argv[1].split(","), sys.argv[2]
NAME = f"transaction-{uuid.uuid4()}"
TIMEOUT = 90


def transaction():
    producer.begin_transaction()
    producer.send(NAME, b"invoice")
    producer.commit_transaction()


admin = KafkaAdminClient(bootstrap_servers=SERVERS)
admin.create_topics({NAME: {"num_partitions": 1, "replication_factor": 3}}, wait_for_metadata=True)
producer = KafkaProducer(bootstrap_servers=SERVERS, transactional_id=NAME)
producer.init_transactions()
transaction()

coordinator = admin.describe_transactions([NAME])[NAME].coordinator_id
subprocess.run(STOP.format(id=coordinator), shell=True, check=True)
second = threading.Thread(target=transaction, daemon=True)
second.start()
second.join(TIMEOUT)
print(f"the second transaction {f'hangs after {TIMEOUT} s' if second.is_alive() else 'has ended'}", flush=True)
os._exit(second.is_alive())
