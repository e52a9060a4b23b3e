"""The requests of users, for each API that principals.REUSED does not cover.

Most name several resources, so that the ACLs allow one part of a request and deny another.
"""

import time
import uuid
from datetime import timedelta

from hypothesis import strategies as st
from kio.schema.consumer_group_describe import v1 as group_description
from kio.schema.consumer_group_heartbeat import v1 as consumer_heartbeat
from kio.schema.get_telemetry_subscriptions import v0 as subscriptions
from kio.schema.push_telemetry import v0 as telemetry
from kio.schema.share_group_heartbeat import v1 as share_heartbeat

from . import acls, batches, groups, server_assigned
from .client import PendingResponse, error, mostly, until, versions
from .principals import observe, request, user_operation
from .producers import OLD, describe_transaction, identity, session_of
from .records import EARLIEST, LATEST
from .topics import COMPACTED, GROUP, configs_of, describe, has_offsets, list_offset, wait_for_partitions


def some(values, least=1):
    return st.lists(st.sampled_from(values), min_size=least, max_size=3, unique=True)


ALL_TOPICS = acls.NAMES["Topic"]
TOPICS = some(ALL_TOPICS)
GROUPS = some(acls.NAMES["Group"])
TRANSACTIONAL_IDS = some(acls.NAMES["TransactionalId"])
TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP_CONFIG = 2, 4, 8, 16, 32
CONFIG_RESOURCES = some([*((TOPIC, topic) for topic in ALL_TOPICS), (BROKER, "1"), (GROUP_CONFIG, GROUP)])
TIMEOUT = {"timeout_ms": 10_000}


def names(client, shorts):
    return [client.name(short) for short in shorts]


def each(client, topics, key="name", **fields):
    """The same fields for each topic. None stays None, which asks for all topics."""
    return topics and [{key: client.name(topic), **fields} for topic in topics]


def id_of(client, topic):
    """A topic that does not exist gets an unknown id."""
    return describe(client, topic).topic_id or uuid.UUID(int=ord(topic))


def partition_counts(client):
    """Waits until the broker has applied all changes of topics."""
    acls.wait_for_metadata(client)
    found = {topic: describe(client, topic) for topic in ALL_TOPICS}
    for topic, description in found.items():
        wait_for_partitions(client, topic, len(description.partitions))
        if not description.partitions:
            assert until(lambda topic=topic: not has_offsets(client, topic), 5), f"{topic} keeps its offsets"
        elif description.topic_id not in client.topic_labels:
            client.created_at[topic] = time.monotonic()
            client.topic_labels[description.topic_id] = topic, len(client.topic_labels)
    return {topic: len(description.partitions) for topic, description in found.items()}


def log_offsets(client):
    return [list_offset(client, topic, 0, which).offset for topic in ALL_TOPICS for which in (EARLIEST, LATEST)]


def committed_offsets(client):
    return groups.fetch_offsets(client, None, True, 7)


def retention_bytes(client):
    acls.wait_for_metadata(client)
    configs = [config for topic in ALL_TOPICS for config in configs_of(client, topic).configs]
    return [config.value for config in configs if config.name == "retention.bytes"]


# Records


@request("Produce", 3, 12, effect=log_offsets, topics=TOPICS, has_id=mostly(False, True))
def request_produce(client, topics, has_id):
    batch = batches.encode(list(batches.numbered(client, [("k", 10, 0)])), "none", None)
    data = each(client, topics, partition_data=[{"index": 0, "records": batch}])
    return {"transactional_id": client.name(OLD) if has_id else None, "acks": -1, "topic_data": data, **TIMEOUT}


@request("Produce", 3, 12, effect=log_offsets)
def request_produce_without_transactional_id(client):
    """Only the batch says that it belongs to a transaction."""
    session = session_of(client, OLD)
    records = list(batches.numbered(client, [("k", 10, 0)]))
    batch = batches.encode(records, "none", None, (session.id, session.epoch, 0), True)
    data = each(client, [COMPACTED], partition_data=[{"index": 0, "records": batch}])
    return {"acks": -1, "topic_data": data, **TIMEOUT}


@user_operation("Produce", topics=TOPICS)
def produce_without_acks(client, user, topics):
    """A broker closes the connection if it refuses a batch. Otherwise it answers the next request."""
    with client.acting_as(user, "Produce"):
        connection = client.send("Produce", 9, **request_produce(client, topics, False) | {"acks": 0}).socket
    try:
        PendingResponse(connection, "ApiVersions", 0, {}).receive()
    except ConnectionError:
        found = "connection closed"
    else:
        found = None
    # The acknowledgment of a later batch shows that the first one is readable.
    client.call("Produce", 9, **request_produce(client, topics, False))
    return {"error": found, "effect": log_offsets(client)}


def fetch_fields(client, topics):
    partitions = [{"partition": 0, "fetch_offset": 0, "partition_max_bytes": 1 << 20}]
    wanted = [{"topic": client.name(one), "topic_id": id_of(client, one), "partitions": partitions} for one in topics]
    return {"max_wait_ms": 0, "min_bytes": 0, "topics": wanted}


@user_operation("Fetch", topics=TOPICS, in_session=mostly(False, True), version=versions(4, 18))
def request_fetch(client, user, topics, in_session, version):
    """With `in_session`, the user continues a fetch session of the super user, and names no topic."""
    fields = fetch_fields(client, topics)
    if in_session and version >= 7:
        session = client.call("Fetch", version, **fields, session_epoch=0).session_id
        fields |= {"topics": [], "session_id": session, "session_epoch": 1}
    with client.acting_as(user, "Fetch"):
        response = client.call("Fetch", version, **fields).to_dict(json=False)
    if "session_id" in fields:
        client.call("Fetch", version, **fields | {"session_epoch": -1})
    for partition in (partition for topic in response["responses"] for partition in topic["partitions"]):
        partition["records"] = bool(partition["records"])
        partition["aborted_transactions"] = bool(partition["aborted_transactions"])
    return observe(client, response, "session_id")


@user_operation("Fetch", version=versions(4, 12))
def request_fetch_as_follower(client, user, version):
    """No partition has this replica, so a second attempt would not help."""
    with client.acting_as(user, "Fetch"):
        response = client.send("Fetch", version, **fetch_fields(client, [COMPACTED]), replica_id=7).receive()
    return {"error": observe(client, response.to_dict(json=False))["error"]}


@request("ListOffsets", 1, 9, topics=TOPICS)
def request_list_offsets(client, topics):
    return {"replica_id": -1, "topics": each(client, topics, partitions=[{"partition_index": 0, "timestamp": LATEST}])}


# The end of an epoch depends on the restarts of our node.
@request("OffsetForLeaderEpoch", 2, 4, "end_offset", topics=TOPICS)
def request_offset_for_leader_epoch(client, topics):
    partitions = [{"partition": 0, "current_leader_epoch": -1, "leader_epoch": 0}]
    return {"replica_id": -1, "topics": each(client, topics, "topic", partitions=partitions)}


@request("DeleteRecords", 0, 2, effect=log_offsets, topics=TOPICS)
def request_delete_records(client, topics):
    return {"topics": each(client, topics, partitions=[{"partition_index": 0, "offset": -1}]), **TIMEOUT}


@request("DescribeProducers", 0, 0, "producer_id producer_epoch last_timestamp coordinator_epoch", topics=TOPICS)
def request_describe_producers(client, topics):
    return {"topics": each(client, topics, partition_indexes=[0])}


# Topics and configs


@user_operation(
    "Metadata", topics=st.none() | TOPICS, by_id=mostly(False, True), creates=st.booleans(), version=versions(0, 12)
)
def request_metadata(client, user, topics, by_id, creates, version):
    wanted = each(client, topics) or (None if version else [])
    if topics and by_id and version == 12:
        wanted = [{"name": None, "topic_id": id_of(client, topic)} for topic in topics]
    operations = {"include_cluster_authorized_operations": True, "include_topic_authorized_operations": True}
    with client.acting_as(user, "Metadata"):
        response = client.call("Metadata", version, topics=wanted, allow_auto_topic_creation=creates, **operations)
    observed = observe(client, response.to_dict(json=False))
    if creates or version < 4:
        # Kafka creates a topic after this response.
        for topic in response.topics:
            if error(topic.error_code) == "UNKNOWN_TOPIC_OR_PARTITION":
                until(lambda topic=topic: describe(client, client.short(topic.name)).partitions, 5)
        observed["effect"] = partition_counts(client)
    return observed


@request(
    "DescribeTopicPartitions", 0, 0, topics=some(ALL_TOPICS, 0), limit=mostly(2000, 1, 2), has_cursor=st.booleans()
)
def request_describe_topic_partitions(client, topics, limit, has_cursor):
    """A request for all topics has no limit, because the brokers have different internal topics."""
    cursor = {"topic_name": client.name([*topics, "a"][0]), "partition_index": 1} if has_cursor else None
    return {"topics": each(client, topics), "response_partition_limit": limit if topics else 2000, "cursor": cursor}


@user_operation("CreateTopics", topics=TOPICS, validates=mostly(False, True), version=versions(2, 7))
def request_create_topics(client, user, topics, validates, version):
    new = each(client, topics, num_partitions=2, replication_factor=1)
    with client.acting_as(user, "CreateTopics"):
        response = client.call("CreateTopics", version, topics=new, validate_only=validates, **TIMEOUT)
    response = response.to_dict(json=False)
    for topic in response["topics"]:
        topic["configs"] = bool(topic.get("configs"))
    return {"effect": partition_counts(client), **observe(client, response)}


@request("DeleteTopics", 1, 6, effect=partition_counts, topics=some(["b", "a"]), by_id=st.booleans())
def request_delete_topics(client, topics, by_id):
    wanted = [{"name": None, "topic_id": id_of(client, topic)} for topic in topics] if by_id else each(client, topics)
    return {"topics": wanted, "topic_names": names(client, topics), **TIMEOUT}


@request("CreatePartitions", 0, 3, effect=partition_counts, topics=some(["a", "b"]), count=st.integers(3, 5))
def request_create_partitions(client, topics, count):
    return {"topics": each(client, topics, count=count, assignments=None), **TIMEOUT}


def config_resources(client, resources, **fields):
    return [
        {"resource_type": kind, "resource_name": name if name == "1" else client.name(name), **fields}
        for kind, name in resources
    ]


@request("DescribeConfigs", 1, 4, "config_source documentation", resources=CONFIG_RESOURCES)
def request_describe_configs(client, resources):
    return {"resources": config_resources(client, resources, configuration_keys=["retention.bytes"])}


@user_operation("DescribeConfigs", kind=st.sampled_from([BROKER_LOGGER, CLIENT_METRICS]))
def request_other_configs(client, user, kind):
    with client.acting_as(user, "DescribeConfigs"):
        response = client.call("DescribeConfigs", 4, resources=config_resources(client, [(kind, "1")]))
    return {"error": error(response.results[0].error_code)}


def changed_configs(client, resources, **change):
    """Only topics get a config, because the config of a broker would outlast the sequence."""
    configs = [{"name": "retention.bytes", **change}]
    wanted = config_resources(client, resources)
    return {"resources": [{**one, "configs": configs if one["resource_type"] == TOPIC else []} for one in wanted]}


LARGE_SIZES = st.integers(10**9, 10**9 + 9)


@request("AlterConfigs", 0, 2, effect=retention_bytes, resources=CONFIG_RESOURCES, size=LARGE_SIZES)
def request_alter_configs(client, resources, size):
    return changed_configs(client, resources, value=str(size))


@request("IncrementalAlterConfigs", 0, 1, effect=retention_bytes, resources=CONFIG_RESOURCES, size=LARGE_SIZES)
def request_incremental_alter_configs(client, resources, size):
    return changed_configs(client, resources, value=str(size), config_operation=0)


@request("ListConfigResources", 0, 1)
def request_list_config_resources(client):
    return {"resource_types": [TOPIC]}


# Groups


@request("FindCoordinator", 0, 6, key_type=st.sampled_from([0, 1]), groups=GROUPS, ids=TRANSACTIONAL_IDS)
def request_find_coordinator(client, key_type, groups, ids):
    keys = names(client, ids if key_type else groups)
    return {"key_type": key_type, "key": keys[0], "coordinator_keys": keys}


@request(
    "DescribeGroups",
    0,
    6,
    "member_id",
    effect=groups.has_restarted_member,
    groups=GROUPS,
    operations=mostly(True, False),
)
def request_describe_groups(client, groups, operations):
    return {"groups": names(client, groups), "include_authorized_operations": operations}


@user_operation("ConsumerGroupDescribe", groups=GROUPS, operations=mostly(True, False))
def request_consumer_group_describe(client, user, groups, operations):
    message = group_description.ConsumerGroupDescribeRequest(
        group_ids=tuple(names(client, groups)), include_authorized_operations=operations
    )
    with client.acting_as(user, "ConsumerGroupDescribe"):
        response = server_assigned.call(client, message, group_description.ConsumerGroupDescribeResponse)
    return observe(client, response, "group_epoch assignment_epoch member_epoch")


@request("ListGroups", 0, 5)
def request_list_groups(client):
    return {}


@request("DeleteGroups", 0, 2, effect=committed_offsets, groups=GROUPS)
def request_delete_groups(client, groups):
    return {"groups_names": names(client, groups)}


def commit_fields(client, topics, offset):
    partitions = [{"partition_index": 0, "committed_offset": offset}]
    return {"group_id": client.name(GROUP), "topics": each(client, topics, partitions=partitions)}


@request("OffsetCommit", 2, 9, effect=committed_offsets, topics=TOPICS, offset=st.integers(0, 9))
def request_offset_commit(client, topics, offset):
    return commit_fields(client, topics, offset)


@request("OffsetFetch", 1, 9, groups=GROUPS, topics=TOPICS)
def request_offset_fetch(client, groups, topics):
    wanted = [{"group_id": one, "topics": each(client, topics, partition_indexes=[0])} for one in names(client, groups)]
    return {**wanted[0], "groups": wanted}


@request("OffsetFetch", 2, 9, groups=GROUPS)
def request_all_offsets(client, groups):
    return request_offset_fetch(client, groups, None)


@request("OffsetDelete", 0, 0, effect=committed_offsets, topics=TOPICS)
def request_offset_delete(client, topics):
    """Only `delete_offset` names a topic of a member, because it can recognize subscription-during-a-rebalance."""
    topics = [COMPACTED] if client.members else topics
    return {"group_id": client.name(GROUP), "topics": each(client, topics, partitions=[{"partition_index": 0}])}


@user_operation("ConsumerGroupHeartbeat")
def subscribe_by_pattern(client, user):
    """The only member of a new group gets the topics that its user may describe. Kafka finds them a moment later."""
    with client.acting_as(user, "Metadata"):
        expected = {describe(client, topic).topic_id for topic in ALL_TOPICS} - {None}
    client.groups_with_pattern += 1
    group = client.name(f"{GROUP}-{client.groups_with_pattern}")
    member = server_assigned.AssignedMember()

    def heartbeat(epoch):
        message = consumer_heartbeat.request.ConsumerGroupHeartbeatRequest(
            **{"group_id": group, "member_id": "x", "member_epoch": epoch, "rebalance_timeout": timedelta(minutes=5)},
            subscribed_topic_regex=client.name(".*"),
            topic_partitions=None if epoch else (),
        )
        with client.acting_as(user, "ConsumerGroupHeartbeat"):
            response = server_assigned.call(client, message, consumer_heartbeat.response.ConsumerGroupHeartbeatResponse)
        member.accept(response)
        return error(response.error_code)

    if refusal := heartbeat(0):
        return {"error": refusal}
    until(lambda: heartbeat(member.epoch(0)) or {topic for topic, _ in member.assigned} >= expected, 5)
    topics = sorted({client.topic_labels[topic] for topic, _ in member.assigned})
    return {"topics": topics, "error": heartbeat(-1)}


@user_operation("ShareGroupHeartbeat")
def request_share_group_heartbeat(client, user):
    message = share_heartbeat.ShareGroupHeartbeatRequest(group_id=client.name(GROUP), member_id="x", member_epoch=0)
    with client.acting_as(user, "ShareGroupHeartbeat"):
        return observe(client, server_assigned.call(client, message, share_heartbeat.ShareGroupHeartbeatResponse))


# Transactions


def transaction(client):
    return describe_transaction(client, OLD)


@user_operation("InitProducerId", version=versions(0, 5))
def request_init_producer_id(client, user, version):
    """An idempotent producer needs the right to write to any topic (KIP-679)."""
    with client.acting_as(user, "InitProducerId"):
        response = client.call("InitProducerId", version, transactional_id=None)
    return {
        "error": error(response.error_code),
        "has an id": response.producer_id >= 0,
        "epoch": response.producer_epoch,
    }


@request("AddPartitionsToTxn", 0, 5, effect=transaction, topics=TOPICS)
def request_add_partitions_to_txn(client, topics):
    fields = {**identity(client, OLD, session_of(client, OLD)), "topics": each(client, topics, partitions=[0])}
    return {"transactions": [fields], **{f"v3_and_below_{key}": value for key, value in fields.items()}}


@request("TxnOffsetCommit", 0, 4, effect=committed_offsets, topics=TOPICS, offset=st.integers(0, 9))
def request_txn_offset_commit(client, topics, offset):
    producer = identity(client, OLD, session_of(client, OLD))
    client.call("AddOffsetsToTxn", 3, **producer, group_id=client.name(GROUP))
    return {**producer, **commit_fields(client, topics, offset)}


@request("WriteTxnMarkers", 1, 1, effect=log_offsets, topics=TOPICS)
def request_write_txn_markers(client, topics):
    """Aborts the transaction of a producer that has none."""
    producer = {"producer_id": 1 << 40, "producer_epoch": 0, "coordinator_epoch": 0, "transaction_result": False}
    return {"markers": [{**producer, "topics": each(client, topics, partition_indexes=[0])}]}


@request("DescribeTransactions", 0, 0, "producer_id producer_epoch transaction_start_time_ms", ids=TRANSACTIONAL_IDS)
def request_describe_transactions(client, ids):
    return {"transactional_ids": names(client, ids)}


@request("ListTransactions", 0, 2, "producer_id")
def request_list_transactions(client):
    return {}


# The cluster


@request("DescribeCluster", 0, 2, operations=mostly(True, False))
def request_describe_cluster(client, operations):
    return {"include_cluster_authorized_operations": operations}


@request("DescribeQuorum", 0, 2, "high_watermark current_voters observers nodes")
def request_describe_quorum(client):
    return {"topics": [{"topic_name": "__cluster_metadata", "partitions": [{"partition_index": 0}]}]}


@request("DescribeLogDirs", 1, 4, "log_dir partition_size total_bytes usable_bytes", topics=TOPICS)
def request_describe_log_dirs(client, topics):
    return {"topics": each(client, topics, "topic", partitions=[0])}


@request("ElectLeaders", 0, 2, topics=st.none() | TOPICS)
def request_elect_leaders(client, topics):
    return {"topic_partitions": each(client, topics, "topic", partitions=[0]), **TIMEOUT}


@request("AlterPartitionReassignments", 0, 1, topics=TOPICS, replicas=st.sampled_from([[1], None]))
def request_alter_reassignments(client, topics, replicas):
    return {"topics": each(client, topics, partitions=[{"partition_index": 0, "replicas": replicas}]), **TIMEOUT}


@request("ListPartitionReassignments", 0, 0, topics=st.none() | TOPICS)
def request_list_reassignments(client, topics):
    return {"topics": each(client, topics, partition_indexes=[0]), **TIMEOUT}


@request("DescribeUserScramCredentials", 0, 0)
def request_describe_credentials(client):
    return {"users": [{"name": client.name("alice")}]}


@request("DescribeClientQuotas", 0, 1)
def request_describe_quotas(client):
    return {"components": []}


@request("AlterClientQuotas", 0, 1)
def request_alter_quotas(client):
    entity = [{"entity_type": "user", "entity_name": client.name("alice")}]
    changes = [{"key": "producer_byte_rate", "value": 1e6}]
    return {"entries": [{"entity": entity, "ops": changes}], "validate_only": True}


# The APIs that need no right


@request("ApiVersions", 0, 4, "api_keys supported_features finalized_features finalized_features_epoch")
def request_api_versions(client):
    return {"client_software_name": "differential", "client_software_version": "1"}


@user_operation("GetTelemetrySubscriptions", "PushTelemetry")
def request_telemetry(client, user):
    with client.acting_as(user, "GetTelemetrySubscriptions", "PushTelemetry"):
        message = subscriptions.GetTelemetrySubscriptionsRequest(client_instance_id=None)
        found = server_assigned.call(client, message, subscriptions.GetTelemetrySubscriptionsResponse)
        ids = {"client_instance_id": found.client_instance_id, "subscription_id": found.subscription_id}
        message = telemetry.PushTelemetryRequest(**ids, terminating=True, compression_type=0, metrics=b"")
        pushed = server_assigned.call(client, message, telemetry.PushTelemetryResponse)
    return {"error": error(found.error_code or pushed.error_code), "metrics": found.requested_metrics}
