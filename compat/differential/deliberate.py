"""The differences from Apache Kafka that stay. `compat/run differential` writes them to docs/differences.md.

Each has a file of its name in sequences/, whose last step has to show it.
"""

import textwrap
from collections import namedtuple
from pathlib import Path

# `applies` takes the step, what our node's client observed, and what Kafka's did.
Deliberate = namedtuple("Deliberate", "name reason applies")


OUT_OF_ORDER = "OUT_OF_ORDER_SEQUENCE_NUMBER"
INVALID_BATCH = (
    "INVALID_TIMESTAMP",
    "INVALID_RECORD",
    "CORRUPT_MESSAGE",
    "MESSAGE_TOO_LARGE",
    "UNSUPPORTED_COMPRESSION_TYPE",
)


def errors(ours, kafka):
    return ours.get("error"), kafka.get("error")


def begins_with_gap(ours, kafka):
    return ours.get("begins with a gap") and kafka.get("begins with a gap")


def is_invalid_in_transaction(step, ours, kafka):
    """Kafka finds the same mistake, or one of the transaction in a batch that may be invalid."""
    if "transaction" not in ours or ours["error"] not in INVALID_BATCH:
        return False
    if kafka.get("error") == ours["error"]:
        return step["producer"] == "new protocol" and kafka["transaction"]["state"] == "Ongoing"
    is_odd = any(key is None or size == 900 or time not in range(5000) for key, size, time in step["records"])
    return is_odd and kafka.get("error") in ("INVALID_TXN_STATE", "INVALID_PRODUCER_EPOCH", "TRANSACTION_ABORTABLE")


def has_two_mistakes(step, ours, kafka):
    mistakes = [
        step.get("acks") == 2,
        step.get("defect"),
        step.get("codec") == "zstd" and step["version"] < 7,
        "UNKNOWN_TOPIC_OR_PARTITION" in errors(ours, kafka),
        "INVALID_CONFIG" in errors(ours, kafka),
    ]
    return None not in errors(ours, kafka) and sum(map(bool, mistakes)) > 1


DELIBERATE = [
    Deliberate(
        "first-sequence-number",
        "A producer's first batch in a partition must have sequence number 0, because another one means that a batch "
        "before it was rejected. Kafka accepts any number, unless the producer uses the transactions of KIP-890.",
        lambda step, ours, kafka: begins_with_gap(ours, kafka) and errors(ours, kafka) == (OUT_OF_ORDER, None),
    ),
    Deliberate(
        "producer-older-than-its-topic",
        "A producer that is older than a topic may begin at any sequence number, so that it goes on after the topic "
        "was created again. Kafka rejects that in the transactions of KIP-890.",
        lambda step, ours, kafka: (
            begins_with_gap(ours, kafka) and ours["new topic"] and errors(ours, kafka) == (None, OUT_OF_ORDER)
        ),
    ),
    Deliberate(
        "unreadable-batch",
        "A batch that cannot be read gets an error that says so. Kafka returns UNKNOWN_SERVER_ERROR.",
        lambda step, ours, kafka: (
            step.get("defect") and ours["error"] in INVALID_BATCH and kafka["error"] == "UNKNOWN_SERVER_ERROR"
        ),
    ),
    Deliberate(
        "batch-before-transaction",
        "A batch is validated before the coordinator is asked, so an invalid one adds no partition to a transaction. "
        "Kafka asks first. Both reject the batch.",
        is_invalid_in_transaction,
    ),
    Deliberate(
        "append-time-from-a-client",
        "A batch that claims to have the broker's timestamps is rejected. Kafka stores it if the topic has CreateTime.",
        lambda step, ours, kafka: step.get("defect") == "log append time" and ours["error"] == "INVALID_TIMESTAMP",
    ),
    Deliberate(
        "subscription-during-a-rebalance",
        "During a rebalance, OffsetDelete goes by the topics that the members ask for now. Kafka goes by those of the "
        "last generation.",
        lambda step, ours, kafka: (
            step["operation"] == "delete_offset"
            and ours["state"] == kafka["state"] == "PreparingRebalance"
            and set(errors(ours, kafka)) == {None, "GROUP_SUBSCRIBED_TO_TOPIC"}
        ),
    ),
    Deliberate(
        "two-mistakes",
        "A produce request or a change of a config that has two mistakes may get the error for the other one.",
        has_two_mistakes,
    ),
]


def write_page():
    head = """\
# Differences from Apache Kafka

`compat/run differential` sends random sequences of requests to one node and to Apache Kafka 4.4, and compares what
a client observes. These differences are deliberate. The [README](../README.md#what-differs-from-apache-kafka) has
those of a cluster, and the features that the broker lacks.

"""
    link = "[{0}](../compat/differential/sequences/{0}.jsonl)"
    items = [
        f"- {link.format(one.name)}:\n{textwrap.indent(textwrap.fill(one.reason, 110), '  ')}\n" for one in DELIBERATE
    ]
    (Path(__file__).parents[2] / "docs/differences.md").write_text(head + "".join(items))
