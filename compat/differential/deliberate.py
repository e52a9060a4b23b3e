"""The differences from Apache Kafka that stay. `compat/run differential` writes them to docs/differences.md.

Each has a file of its name in sequences/, whose last step has to show it.
"""

import textwrap
from collections import namedtuple
from itertools import permutations
from pathlib import Path

from .batches import TOLERATED_DEFECTS
from .producers import NEW
from .server_assigned import INSTANCES
from .topics import COMPACTED

# `applies` takes the step, what our node's client observed, and what Kafka's did.
# If a difference `is_lasting`, the brokers may have different states after it, so the search ends the sequence.
Deliberate = namedtuple("Deliberate", "name reason applies is_lasting", defaults=[True])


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


def mistakes(step):
    """For each mistake that a request may have, the errors that report it."""
    records = step.get("records", [])
    possible = {
        ("INVALID_REQUIRED_ACKS",): step.get("acks") == 2,
        (*INVALID_BATCH, "UNKNOWN_SERVER_ERROR"): step.get("defect") not in (None, *TOLERATED_DEFECTS),
        ("INVALID_RECORD",): step.get("topic") == COMPACTED and any(key is None for key, _, _ in records),
        ("INVALID_TIMESTAMP",): any(time not in range(5000) for _, _, time in records),
        ("MESSAGE_TOO_LARGE",): [size for _, size, _ in records].count(900) > 2,
        ("UNSUPPORTED_COMPRESSION_TYPE",): step.get("codec") == "zstd" and step["version"] < 7,
        ("INVALID_CONFIG",): step.get("config"),
        ("INVALID_REGULAR_EXPRESSION",): step.get("mistake") == "pattern",
        ("UNRELEASED_INSTANCE_ID",): step["operation"] == "join_assigned_group" and INSTANCES[step["member"]],
    }
    return [names for names, is_made in possible.items() if is_made]


def is_invalid_in_transaction(step, ours, kafka):
    """Kafka finds a mistake of the batch and adds the partition, or finds one of the transaction."""
    of_batch = sum(mistakes(step), ())
    if not ours.get("transaction is unchanged") or ours["error"] not in of_batch:
        return False
    if kafka.get("error") in of_batch:
        return step["producer"] == NEW and not kafka["transaction is unchanged"]
    return kafka.get("error") in ("INVALID_TXN_STATE", "INVALID_PRODUCER_EPOCH", "TRANSACTION_ABORTABLE")


def has_two_mistakes(step, ours, kafka):
    made = mistakes(step) + [("UNKNOWN_TOPIC_OR_PARTITION",)] * (kafka.get("exists") is False)
    own, other = errors(ours, kafka)
    is_rest_equal = {**ours, "error": None} == {**kafka, "error": None}
    return is_rest_equal and any(own in first and other in second for first, second in permutations(made, 2))


def is_stable_offset_deleted(step, ours, kafka):
    if step["operation"] != "fetch" or "offsets" not in kafka:
        return False
    start, stable, end = kafka["offsets"]
    return stable < start and ours == {**kafka, "offsets": (start, start, end)}


def is_sync_unanswered(step, ours, kafka):
    response = {"error": "UNKNOWN_MEMBER_ID", "assignment": b""}
    member = kafka.get("member")
    return step["operation"] == "leave_group" and member not in kafka and ours == {**kafka, member: response}


def keeps_unsubscribed_partitions(step, ours, kafka):
    member = ours.get("revoking")
    if not (member and step["topics"] and ours["assignments"]):
        return False
    epochs, partitions = ours["assignments"][member]
    subscribed = [partition for partition in partitions if partition[0] in step["topics"]]
    return kafka == {**ours, "assignments": {**ours["assignments"], member: (epochs, subscribed)}}


def has_other_hosts(step, ours, kafka):
    def without_hosts(group):
        return {**group, "members": sorted(str({**member, "client_host": None}) for member in group["members"])}

    if step["operation"] != "request_describe_groups" or not (ours.get("effect") and kafka.get("effect")):
        return False
    own, other = (sorted(str(without_hosts(group)) for group in one["response"]["groups"]) for one in (ours, kafka))
    return own == other


DELIBERATE = [
    Deliberate(
        "first-sequence-number",
        "A producer's first batch in a partition must have sequence number 0, because another one means that a batch "
        "before it was rejected. Kafka accepts any number, unless the producer uses the transactions of KIP-890.",
        lambda step, ours, kafka: (
            begins_with_gap(ours, kafka)
            and not kafka["records were deleted"]
            and errors(ours, kafka) == (OUT_OF_ORDER, None)
        ),
    ),
    Deliberate(
        "producer-older-than-its-topic",
        "There are two exceptions to the entry above. A producer that is older than the topic may begin at any "
        "sequence number, so that it keeps working after the topic was deleted and created again. Any producer may "
        "begin at any number after the log start offset has advanced. Kafka rejects such a batch if the producer uses "
        "the transactions of KIP-890, or if the partition has a transaction marker of that producer.",
        lambda step, ours, kafka: (
            begins_with_gap(ours, kafka)
            and ours["records were deleted"]
            and step["operation"] == "produce_in_transaction"
            and errors(ours, kafka) == (None, OUT_OF_ORDER)
        ),
    ),
    Deliberate(
        "retry-of-an-ended-transaction",
        "A batch of an ended transaction that arrives again has no effect. Kafka then rejects the producer's next "
        "batch, although its sequence number is right.",
        lambda step, ours, kafka: ours.get("follows a late retry") and errors(ours, kafka) == (None, OUT_OF_ORDER),
    ),
    Deliberate(
        "largest-timestamp-of-a-deleted-record",
        "ListOffsets never returns an offset below the log start offset. Kafka can return one when it is asked for "
        "the largest timestamp (KIP-734).",
        lambda step, ours, kafka: kafka.get("is deleted") and not ours["error"] and not ours["is deleted"],
    ),
    Deliberate(
        "time-of-a-deleted-record",
        "A search by time finds the first record that is not deleted. Kafka searches only one segment, and returns no "
        "offset if the matching records of that segment are below the log start.",
        lambda step, ours, kafka: (
            kafka.get("after deleted records")
            and errors(ours, kafka) == (None, None)
            and kafka["offset"] == -1
            and ours["offset"] == kafka["after deleted records"] >= 0
        ),
    ),
    Deliberate(
        "largest-timestamp-in-an-open-transaction",
        "When ListOffsets asks for the largest timestamp with `read_committed`, only records below the last stable "
        "offset count. Kafka returns no offset if a later record has a larger timestamp.",
        lambda step, ours, kafka: (
            ours.get("passes over a transaction") and not kafka["error"] and kafka["offset"] == -1
        ),
    ),
    Deliberate(
        "deleted-start-of-a-transaction",
        "The last stable offset is never below the log start offset. On Kafka it can be below, if DeleteRecords ends "
        "within the first batch of an open transaction.",
        is_stable_offset_deleted,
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
        "During a rebalance, and after a static member has restarted with other topics, OffsetDelete goes by the "
        "topics that the members ask for now. Kafka goes by those at the start of the generation.",
        lambda step, ours, kafka: (
            step["operation"] == "delete_offset"
            and ours.get("state") == kafka.get("state")
            and (ours.get("state") == "PreparingRebalance" or ours.get("has resubscribed"))
            and ours["is subscribed"] == bool(ours["error"])
            and set(errors(ours, kafka)) == {None, "GROUP_SUBSCRIBED_TO_TOPIC"}
        ),
    ),
    Deliberate(
        "sync-of-a-removed-member",
        "If a member is removed while its SyncGroup waits, that request gets UNKNOWN_MEMBER_ID. "
        "Kafka never answers it.",
        is_sync_unanswered,
    ),
    Deliberate(
        "unsubscribing-during-a-revocation",
        "With KIP-848, a member that still has to release partitions keeps the rest of its assignment until it has "
        "done so. Kafka at once revokes the partitions of a topic that the member no longer subscribes to.",
        keeps_unsubscribed_partitions,
    ),
    Deliberate(
        "heartbeat-for-a-deleted-group",
        "With KIP-848, a heartbeat for a group that was deleted gets UNKNOWN_MEMBER_ID, so that a consumer which runs "
        "during a `reset` joins again. Kafka answers GROUP_ID_NOT_FOUND, which ends a Java consumer.",
        lambda step, ours, kafka: (
            step["operation"] == "consumer_heartbeat"
            and errors(ours, kafka) == ("UNKNOWN_MEMBER_ID", "GROUP_ID_NOT_FOUND")
        ),
    ),
    Deliberate(
        "aborted-commit-before-a-restart",
        "If the only offset commit of a group was in an aborted transaction, the group is gone after a restart. Kafka "
        "keeps it. A later transactional commit of an unknown member therefore gets ILLEGAL_GENERATION here, and "
        "UNKNOWN_MEMBER_ID from Kafka.",
        lambda step, ours, kafka: (
            ours.get("never had a member") and errors(ours, kafka) == ("ILLEGAL_GENERATION", "UNKNOWN_MEMBER_ID")
        ),
    ),
    Deliberate(
        "host-of-a-restarted-member",
        "After a static member has restarted on another host, DescribeGroups shows the new host. Kafka shows the old "
        "one.",
        has_other_hosts,
        is_lasting=False,
    ),
    Deliberate(
        "deletion-of-an-internal-topic",
        "A request to delete `__consumer_offsets` or `__transaction_state` gets INVALID_REQUEST. Kafka deletes the "
        "topic, and with it all groups or transactions. To remove all groups here, run `chronik-dev reset`.",
        lambda step, ours, kafka: (
            step["operation"] == "delete_offsets_topic" and errors(ours, kafka) == ("INVALID_REQUEST", None)
        ),
    ),
    Deliberate(
        "several-scram-extensions",
        "A SCRAM login may have several extensions, in any order. Kafka may reorder them and drops a repeated one "
        "before it checks the proof, and then refuses the right password.",
        lambda step, ours, kafka: (
            step.get("extensions", "").count(",") > 1 and errors(ours, kafka) == (None, "SASL_AUTHENTICATION_FAILED")
        ),
        is_lasting=False,
    ),
    Deliberate(
        "malformed-acl",
        "An ACL with the value UNKNOWN, ANY or MATCH gets INVALID_REQUEST, and a filter with UNKNOWN matches nothing. "
        "Kafka closes the connection, or returns UNKNOWN_SERVER_ERROR. Its own clients do not send these values.",
        lambda step, ours, kafka: (
            step["operation"] == "use_malformed_acl"
            and ours in ({"error": "INVALID_REQUEST"}, {"error": None, "ACLs": []})
            and kafka["error"] in ("connection closed", "UNKNOWN_SERVER_ERROR")
        ),
        is_lasting=False,
    ),
    Deliberate(
        "quota-of-an-authorized-user",
        "The broker has no quotas, so AlterClientQuotas gets UNSUPPORTED_VERSION if the ACLs allow it.",
        lambda step, ours, kafka: (
            step["operation"] == "request_alter_quotas" and errors(ours, kafka) == ("UNSUPPORTED_VERSION", None)
        ),
        is_lasting=False,
    ),
    Deliberate(
        "configs-of-a-logger",
        "The broker has no configs for loggers and client metrics, so a request for them gets INVALID_REQUEST if the "
        "ACLs allow it.",
        lambda step, ours, kafka: (
            step["operation"] == "request_other_configs" and errors(ours, kafka) == ("INVALID_REQUEST", None)
        ),
        is_lasting=False,
    ),
    Deliberate(
        "fetch-of-a-follower",
        "Nodes do not replicate with Fetch, so a fetch with a replica id always gets CLUSTER_AUTHORIZATION_FAILED. "
        "Kafka also refuses it, unless the replica exists and the user has the right ClusterAction.",
        lambda step, ours, kafka: (
            step["operation"] == "request_fetch_as_follower"
            and ours["error"] == "CLUSTER_AUTHORIZATION_FAILED"
            and kafka["error"] in ("TOPIC_AUTHORIZATION_FAILED", "NOT_LEADER_OR_FOLLOWER")
        ),
        is_lasting=False,
    ),
    Deliberate(
        "two-mistakes",
        "If a produce request, a change of a config or a join with KIP-848 has two mistakes, the brokers may report "
        "different ones.",
        has_two_mistakes,
    ),
]


def write_page():
    head = """\
# Differences from Apache Kafka

One of our tests, `compat/run differential`, sends random sequences of requests to one node and to Apache Kafka 4.4,
and compares what a client observes. This page lists the differences that we have kept on purpose. Each entry first says
what our broker does, and then what Kafka does. Its name links to a sequence of requests that shows the difference.

[Limits and missing features](limits.md) lists the differences that show only in a cluster of several nodes, and the
features that our broker lacks.

"""
    link = "[{0}](../compat/differential/sequences/{0}.jsonl)"
    items = [
        f"- {link.format(one.name)}:\n{textwrap.indent(textwrap.fill(one.reason, 110), '  ')}\n" for one in DELIBERATE
    ]
    (Path(__file__).parents[2] / "docs/differences.md").write_text(head + "".join(items))
