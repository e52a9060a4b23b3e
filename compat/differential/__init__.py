"""Sends the same operations to one of our nodes and to Apache Kafka, and compares what clients observe.

client.py       one connection, and the state of the producers and members behind it
topics.py, records.py, producers.py, groups.py, server_assigned.py, users.py   the operations
comparison.py   runs a sequence on both brokers
search.py       draws sequences with Hypothesis, and shrinks those that differ
deliberate.py   the differences that stay
sequences/      one JSON object for each operation; each has shown a difference
"""

import os
import sys
from functools import partial
from pathlib import Path

from cluster import Cluster
from engines import NEWEST, engine
from matrix import PYTHON_CODECS
from registries import INSTALLED, pypi

QUICK = "^stored"
SEQUENCES = Path(__file__).parent / "sequences"
PACKAGES = ["hypothesis==6.179.0", "kafka-python==3.0.13", "kio==0.6.5", "crc32c==2.7.1", *PYTHON_CODECS]
# Records expire only when an operation asks for it, and then at once.
SETTINGS = ["auto.create.topics.enable=false", "log.retention.ms=-1", "log.retention.check.interval.ms=100"]
KAFKA_SETTINGS = [
    "log.initial.task.delay.ms=0",
    "log.cleaner.backoff.ms=100",
    "log.segment.delete.delay.ms=100",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms=100",
    # Kafka then computes an assignment within the heartbeat, as our node does.
    "group.consumer.assignment.interval.ms=0",
    "group.consumer.assignor.offload.enable=false",
]


def accepts(binary, setting):
    """$CHRONIK_BIN may be an earlier version, which lacks some settings."""
    try:
        with Cluster(binary, 1, [setting]):
            return True
    except AssertionError:
        print(f"  our node does not start with {setting}, and runs without it")
        return False


def cases(binary):
    folder = INSTALLED / "differential-clients"
    pypi(*PACKAGES)(folder, None)
    sys.path.append(str(folder))
    from . import comparison, search

    own_settings = [setting for setting in SETTINGS if accepts(binary, setting)]
    with (
        Cluster(binary, 1, own_settings) as ours,
        Cluster(binary, 1, SETTINGS + KAFKA_SETTINGS, engine(NEWEST)) as kafka,
    ):
        brokers = comparison.Brokers(ours, kafka)
        if "SEQUENCE" in os.environ:
            yield os.environ["SEQUENCE"], partial(comparison.check_stored, brokers, Path(os.environ["SEQUENCE"]))
            return
        for file in sorted(SEQUENCES.glob("*.jsonl")):
            yield f"stored {file.stem}", partial(comparison.check_stored, brokers, file)
        yield "search", partial(search.search, brokers, 60 * float(os.environ.get("MINUTES", "10")))
