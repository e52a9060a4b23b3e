"""Operations on topics and their configs."""

import time

from hypothesis import strategies as st

from .client import error, mostly, operation, until, versions

TOPIC_RESOURCE = 2
# Only this topic is compacted. Its segments are sealed, and so compacted, only by the operation `compact`.
COMPACTED = "c"
GROUP = "group"
TOPICS = mostly("a", "a", "b")
PARTITIONS = mostly(0, 1, 1, 1, 7)
CONFIGS = [
    ("compression.type", "gzip"),
    ("compression.type", "zstd"),
    ("compression.type", "uncompressed"),
    ("compression.type", "brotli"),
    ("max.message.bytes", "2000"),
    ("max.message.bytes", "-5"),
    ("message.timestamp.type", "LogAppendTime"),
    ("message.timestamp.before.max.ms", "3600000"),
    ("message.timestamp.after.max.ms", "86400000"),
    ("retention.bytes", "many"),
    ("no.such.config", "1"),
]


def describe(client, topic):
    return client.call("Metadata", 12, topics=[{"name": client.name(topic)}], allow_auto_topic_creation=False).topics[0]


def exists(client, topic, partition=0):
    return partition < len(describe(client, topic).partitions)


def list_offset(client, topic, partition, timestamp, version=9, isolation=0, leader_epoch=-1):
    wanted = {"partition_index": partition, "timestamp": timestamp, "current_leader_epoch": leader_epoch}
    topics = [{"name": client.name(topic), "partitions": [wanted]}]
    response = client.call("ListOffsets", version, replica_id=-1, isolation_level=isolation, topics=topics)
    return response.topics[0].partitions[0]


def wait_for_partitions(client, topic, count):
    assert until(lambda: len(describe(client, topic).partitions) == count), f"{topic} lacks partitions"
    assert until(lambda: all(list_offset(client, topic, index, -1).error_code == 0 for index in range(count)))


def configs_of(client, topic, version=4):
    resource = {"resource_type": TOPIC_RESOURCE, "resource_name": client.name(topic), "configuration_keys": None}
    return client.call("DescribeConfigs", version, resources=[resource]).results[0]


def set_configs(client, topic, configs, version=1):
    """A value of None deletes a config. Returns when DescribeConfigs shows the change."""
    changes = [
        {"name": name, "config_operation": int(value is None), "value": value} for name, value in configs.items()
    ]
    resource = {"resource_type": TOPIC_RESOURCE, "resource_name": client.name(topic), "configs": changes}
    code = client.call("IncrementalAlterConfigs", version, resources=[resource]).responses[0].error_code

    def is_applied():
        own = {config.name: config.value for config in configs_of(client, topic).configs if config.config_source == 1}
        return all(own.get(name) == value for name, value in configs.items())

    assert code or until(is_applied), f"{topic} does not get {configs}"
    return code


@operation(
    topic=TOPICS, partitions=mostly(2, 1, 1, 0), config=st.none() | st.sampled_from(CONFIGS), version=versions(2, 7)
)
def create_topic(client, topic, partitions, config, version):
    configs = [{"name": name, "value": value} for name, value in filter(None, [config])]
    new = {"name": client.name(topic), "num_partitions": partitions, "replication_factor": 1, "configs": configs}
    code = client.call("CreateTopics", version, topics=[new], timeout_ms=10_000).topics[0].error_code
    if code == 0:
        client.created_at[topic] = time.monotonic()
        wait_for_partitions(client, topic, partitions)
        client.topic_labels[describe(client, topic).topic_id] = topic, len(client.topic_labels)
    return {"error": error(code)}


def has_offsets(client, topic):
    topics = [{"name": client.name(topic), "partition_indexes": [0, 1]}]
    response = client.call("OffsetFetch", 7, group_id=client.name(GROUP), topics=topics, require_stable=True)
    return any(one.committed_offset >= 0 or one.metadata or one.error_code for one in response.topics[0].partitions)


def delete(client, topic, version=6):
    name = client.name(topic)
    response = client.call("DeleteTopics", version, topics=[{"name": name}], topic_names=[name], timeout_ms=10_000)
    wait_for_partitions(client, topic, 0)
    # Apache Kafka removes them a moment later.
    assert until(lambda: not has_offsets(client, topic), 5), f"the group keeps its offsets for {topic}"
    return {"error": error(response.responses[0].error_code)}


@operation(topic=mostly("b", "a"), version=versions(1, 6))
def delete_topic(client, topic, version):
    return delete(client, topic, version)


@operation()
def delete_offsets_topic(client):
    """The next sequence creates the topic again."""
    name = "__consumer_offsets"

    def is_listed():
        return name in [topic.name for topic in client.call("Metadata", 9, topics=None).topics]

    code = client.call("DeleteTopics", 5, topic_names=[name], timeout_ms=10_000).responses[0].error_code
    assert code or until(lambda: not is_listed()), f"{name} is still listed"
    return {"error": error(code)}


@operation(topic=TOPICS, partitions=st.sampled_from([2, 1]))
def create_topic_again(client, topic, partitions):
    delete(client, topic)
    return create_topic(client, topic, partitions, None, 7)


@operation(topic=TOPICS, count=st.sampled_from([3, 2, 1]), version=versions(0, 3))
def create_partitions(client, topic, count, version):
    topics = [{"name": client.name(topic), "count": count, "assignments": None}]
    code = client.call("CreatePartitions", version, topics=topics, timeout_ms=10_000).results[0].error_code
    if code == 0:
        wait_for_partitions(client, topic, count)
    return {"error": error(code)}


@operation(topic=TOPICS, config=st.sampled_from(CONFIGS), deletes=mostly(False, True), version=versions(0, 1))
def alter_config(client, topic, config, deletes, version):
    name, value = config
    code = set_configs(client, topic, {name: None if deletes else value}, version)
    return {"error": error(code), "exists": exists(client, topic)}


@operation(topic=TOPICS, version=versions(1, 4))
def describe_configs(client, topic, version):
    result = configs_of(client, topic, version)
    values = {config.name: config.value for config in result.configs if config.name in dict(CONFIGS)}
    return {"error": error(result.error_code), **values}


@operation(topic=TOPICS)
def name_topic_twice(client, topic):
    name = client.name(topic)
    new = {"name": name, "num_partitions": 1, "replication_factor": 1}
    created = client.call("CreateTopics", 7, topics=[new, new], timeout_ms=10_000).topics
    deleted = client.call("DeleteTopics", 5, topic_names=[name, name], timeout_ms=10_000).responses
    return {"errors": [error(result.error_code) for result in created + deleted]}


@operation(version=versions(1, 3))
def use_acls(client, version):
    rule = {"operation": 3, "permission_type": 3}
    wanted = {"resource_type_filter": TOPIC_RESOURCE, "pattern_type_filter": 3, **rule}
    acl = {"resource_type": TOPIC_RESOURCE, "resource_name": "a", "resource_pattern_type": 3, "principal": "User:a"}
    results = [
        *client.call("CreateAcls", version, creations=[{**acl, "host": "*", **rule}]).results,
        client.call("DescribeAcls", version, **wanted),
        *client.call("DeleteAcls", version, filters=[wanted]).filter_results,
    ]
    return {"errors": [error(result.error_code) for result in results]}
