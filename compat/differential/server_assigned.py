"""Operations of a group with the protocol of KIP-848. kafka-python lacks its messages, so kio encodes them.

The numbers of the epochs are the broker's own, so a step names an epoch by its age. The default assignor may choose
any partitions, so a sequence with it ends when the brokers have chosen differently.
"""

from dataclasses import dataclass, field
from datetime import timedelta
from io import BytesIO

from hypothesis import strategies as st
from kio.schema.consumer_group_describe import v1 as describe
from kio.schema.consumer_group_heartbeat.v1 import request, response
from kio.serial import entity_reader, entity_writer

from .client import TRANSIENT, error, mostly, operation, until, versions
from .groups import commit_result, send_offsets
from .producers import TRANSACTIONAL
from .topics import COMPACTED

GROUP = "assigned"
# Members and their instance ids.
INSTANCES = {"x": None, "y": None, "s1": "s", "s2": "s"}
# A number chooses among the members that are in the group, so that most requests come from one of those.
MEMBERS = st.sampled_from([0, 1, 2] * 4 + list(INSTANCES))
SUBSCRIPTIONS = [["a"], ["a"], [COMPACTED], ["a", COMPACTED], ["a", "b"]]
# How many epochs a request is behind its member. With -1, it is ahead.
AGES = st.sampled_from([0, 0, 1, 1, 2, 3, -1])
MISTAKES = {
    None: {},
    "assignor": {"server_assignor": "unknown"},
    "pattern": {"subscribed_topic_regex": "("},
    "no subscription": {"subscribed_topic_names": None},
    "no partitions": {"topic_partitions": None},
    "no id": {"member_id": ""},
}


@dataclass
class AssignedMember:
    is_active: bool = False
    # All epochs that the member has had, also before it left the group.
    epochs: list = field(default_factory=list)
    topics: tuple = ("a",)
    # Pairs of a topic id and a partition. The member owns a revoked partition until it releases it.
    assigned: frozenset = frozenset()
    owned: frozenset = frozenset()

    def epoch(self, age):
        return 1000 if age < 0 or not self.epochs else self.epochs[-1 - age :][0]

    def accept(self, answer):
        self.is_active = answer.member_epoch > 0
        if self.is_active and answer.member_epoch not in self.epochs:
            self.epochs.append(answer.member_epoch)
        if answer.assignment:
            topics = answer.assignment.topic_partitions
            self.assigned = frozenset((topic.topic_id, index) for topic in topics for index in topic.partitions)
            self.owned |= self.assigned


def member_of(client, name):
    return client.assigned_members.setdefault(name, AssignedMember())


def active_members(client):
    return [name for name, member in client.assigned_members.items() if member.is_active]


def chosen(client, member):
    """The name for a value of MEMBERS."""
    names = active_members(client) or list(INSTANCES)
    return names[member % len(names)] if isinstance(member, int) else member


def assignments(client):
    """For each member, how many epochs it has had, and its partitions."""
    return {
        name: (len(member.epochs), sorted((*client.topic_labels[topic], index) for topic, index in member.assigned))
        for name, member in client.assigned_members.items()
    }


def have_different_assignments(ours, kafka):
    return assignments(ours) != assignments(kafka)


def call(client, message, response_kind):
    kind, frame = type(message), BytesIO()
    fields = {"request_api_key": kind.__api_key__, "request_api_version": kind.__version__}
    for part in kind.__header_schema__(**fields, correlation_id=0, client_id="differential"), message:
        entity_writer(type(part))(frame, part)
    with client.connect(kind.__name__.removesuffix("Request")) as connection, connection.makefile("rb") as stream:
        connection.sendall(frame.tell().to_bytes(4, "big") + frame.getvalue())
        received = stream.read(int.from_bytes(stream.read(4), "big"))
    _, header_bytes = entity_reader(response_kind.__header_schema__)(received, 0)
    return entity_reader(response_kind)(received, header_bytes)[0]


def heartbeat(client, member, epoch, **changes):
    state = member_of(client, member)
    owned = [
        request.TopicPartitions(topic_id=topic, partitions=tuple(index for of, index in state.owned if of == topic))
        for topic in {topic for topic, _ in state.owned}
    ]
    fields = {
        "group_id": client.name(GROUP),
        "member_id": member,
        "member_epoch": epoch,
        "instance_id": INSTANCES[member],
        "rebalance_timeout": timedelta(minutes=5),
        "subscribed_topic_names": tuple(map(client.name, state.topics)),
        "server_assignor": client.assignor,
        "topic_partitions": tuple(owned),
    }
    message = request.ConsumerGroupHeartbeatRequest(**fields | changes)

    def attempt():
        answer = call(client, message, response.ConsumerGroupHeartbeatResponse)
        return error(answer.error_code) not in TRANSIENT and answer

    answer = until(attempt)
    if not answer.error_code:
        state.accept(answer)
    return {"error": error(answer.error_code), "assignments": client.assignor and assignments(client)}


def has_group(client):
    return any(member.epochs for member in client.assigned_members.values())


@operation(
    member=st.sampled_from(list(INSTANCES)),
    topics=st.sampled_from(SUBSCRIPTIONS),
    assignor=mostly("range", None),
    mistake=mostly(*MISTAKES),
)
def join_assigned_group(client, member, topics, assignor, mistake):
    """A member that is in the group gives up its partitions and joins again, as it does when it was fenced."""
    state = member_of(client, member)
    if state.is_active and INSTANCES[member]:
        return {"error": "skipped"}
    if not has_group(client):
        client.assignor = assignor
    state.topics = topics
    state.assigned = state.owned = frozenset()
    return heartbeat(client, member, 0, **MISTAKES[mistake])


@operation(
    member=MEMBERS,
    epoch=mostly(None, -1, -1, -2, -2, -3, 1000),
    topics=mostly(None, *SUBSCRIPTIONS),
    releases=mostly(True, False),
)
def consumer_heartbeat(client, member, epoch, topics, releases):
    """With `topics`, the member changes its subscription."""
    if not has_group(client):
        return {"error": "skipped"}
    member = chosen(client, member)
    state = member_of(client, member)
    state.topics = topics or state.topics
    if releases:
        state.owned = state.assigned
    revoking = member if state.owned != state.assigned else None
    return heartbeat(client, member, epoch or state.epoch(0)) | {"revoking": revoking}


@operation()
def heartbeat_of_all_members(client):
    observed = {name: consumer_heartbeat(client, name, None, None, True) for name in active_members(client)}
    return observed or {"error": "skipped"}


@operation(
    member=MEMBERS,
    age=AGES,
    topic=mostly("a", COMPACTED),
    partitions=st.sampled_from([[0], [0], [1], [0, 1]]),
    offset=st.integers(0, 9),
    producer=st.none() | TRANSACTIONAL,
    version=versions(2, 4),
)
def commit_with_member_epoch(client, member, age, topic, partitions, offset, producer, version):
    """With a producer, the commit is part of its transaction, and has this version."""
    member = chosen(client, member)
    epoch = member_of(client, member).epoch(age)
    changes = [{"partition_index": index, "committed_offset": offset} for index in partitions]
    fields = {
        "group_id": client.name(GROUP),
        "member_id": member,
        "group_instance_id": INSTANCES[member],
        "topics": [{"name": client.name(topic), "partitions": changes}],
    }
    if producer:
        observed = send_offsets(client, producer, False, version, generation_id=epoch, **fields)
        return observed | {"never had a member": not has_group(client)}
    return commit_result(client, client.call("OffsetCommit", 9, generation_id_or_member_epoch=epoch, **fields))


@operation(member=MEMBERS, age=AGES)
def fetch_with_member_epoch(client, member, age):
    member = chosen(client, member)
    wanted = {
        "group_id": client.name(GROUP),
        "member_id": member,
        "member_epoch": member_of(client, member).epoch(age),
        "topics": [{"name": client.name("a"), "partition_indexes": [0, 1]}],
    }
    (group,) = client.call("OffsetFetch", 9, groups=[wanted], require_stable=True).groups
    offsets = [(one.committed_offset, error(one.error_code)) for topic in group.topics for one in topic.partitions]
    return {"error": error(group.error_code), "offsets": offsets}


@operation()
def describe_assigned_group(client):
    message = describe.ConsumerGroupDescribeRequest(group_ids=(client.name(GROUP),), include_authorized_operations=True)
    (group,) = call(client, message, describe.ConsumerGroupDescribeResponse).groups
    members = sorted((one.member_id, one.instance_id, one.member_epoch < 0, one.member_type) for one in group.members)
    return {"error": error(group.error_code), "assignor": group.assignor_name, "members": members}


@operation()
def delete_assigned_group(client):
    (result,) = client.call("DeleteGroups", 2, groups_names=[client.name(GROUP)]).results
    return {"error": error(result.error_code)}
