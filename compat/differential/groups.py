"""Operations of classic consumer groups, and on their offsets.

JoinGroup and SyncGroup wait for other members. Their responses are observed when they arrive, by `arrivals`.
"""

from dataclasses import dataclass

from hypothesis import strategies as st
from kafka.protocol.consumer.metadata import ConsumerProtocolSubscription

from .client import error, mostly, operation, until, versions
from .producers import NEW, TRANSACTIONAL, ZOMBIES, identity, session_of
from .topics import COMPACTED, GROUP, PARTITIONS, TOPICS

STATIC = ("s", "t")
NAMES = ["x", "y", *STATIC]
# A number chooses among the members that have an id, so that most requests come from one of those.
MEMBERS = st.sampled_from([0, 1, 2] * 4 + NAMES)
# Added to the generation that a member knows.
DRIFTS = mostly(0, 0, -1, 1)
# No timer of a group runs out during a sequence.
TIMEOUT_MS = 300_000


@dataclass
class Member:
    id: str = ""
    generation: int = -1
    protocol: str = "range"
    # The ids of all members, if this one is the group leader.
    led: tuple = ()
    pending: object = None
    # Its subscription in the last generation, and in its last JoinGroup request.
    topic: str = ""
    requested_topic: str = ""
    # A static member can restart with another subscription, and stay in its generation.
    has_resubscribed: bool = False
    # How often a static member has joined without a member id.
    starts: int = 0


def member_of(client, name):
    return client.members.setdefault(name, Member())


def chosen(client, member):
    """The name for a value of MEMBERS."""
    names = [name for name, state in client.members.items() if state.id] or NAMES
    return names[member % len(names)] if isinstance(member, int) else member


def name_of(client, member_id):
    return next((name for name, member in client.members.items() if member.id == member_id), "unknown")


def member_fields(client, name):
    instance = name if name in STATIC else None
    return {"group_id": client.name(GROUP), "member_id": member_of(client, name).id, "group_instance_id": instance}


def is_waiting(client):
    return any(member.pending for member in client.members.values())


def has_restarted_member(client):
    return any(member.starts > 1 for member in client.members.values())


def have_different_leaders(ours, kafka):
    """Whether the brokers have told different members to lead. Each may choose when the group leader has left."""
    leaders = [{name for name, member in client.members.items() if member.led} for client in (ours, kafka)]
    return bool(leaders[0] - leaders[1] and leaders[1] - leaders[0])


def arrivals(client):
    """Takes the responses that have arrived for waiting members."""
    arrived = {}
    for name, member in client.members.items():
        if member.pending and member.pending.has_arrived():
            response, member.pending = member.pending.receive(), None
            arrived[name] = joined(member, response) if response.name == "JoinGroupResponse" else synced(response)
    return arrived


def joined(member, response):
    if response.error_code:
        if error(response.error_code) in ("UNKNOWN_MEMBER_ID", "FENCED_INSTANCE_ID"):
            member.id = ""
        return {"error": error(response.error_code)}
    has_changed = member.has_resubscribed or member.topic != member.requested_topic
    member.has_resubscribed = has_changed and member.generation == response.generation_id
    member.id, member.generation, member.protocol = response.member_id, response.generation_id, response.protocol_name
    member.topic = member.requested_topic
    member.led = tuple(one.member_id for one in response.members)
    # The broker may choose any member as the group leader, so that is not compared.
    return {"generation": response.generation_id, "protocol": response.protocol_name}


def synced(response):
    return {"error": error(response.error_code), "assignment": bytes(response.assignment or b"")}


@operation(
    member=st.sampled_from(NAMES),
    restarts=mostly(False, True),
    protocol=mostly("range", "range", "range", "sticky"),
    topic=TOPICS,
    session=mostly(TIMEOUT_MS, TIMEOUT_MS, TIMEOUT_MS, 1),
    version=versions(0, 9),
)
def join_group(client, member, restarts, protocol, topic, session, version):
    state = member_of(client, member)
    if state.pending:
        return {"error": "skipped"}
    if restarts and member in STATIC:
        state.id = ""
    state.starts += member in STATIC and not state.id
    subscription = ConsumerProtocolSubscription(version=0, topics=[client.name(topic)], user_data=b"").encode()
    offer = {"protocol_type": "consumer", "protocols": [{"name": protocol, "metadata": subscription}]}
    fields = {**offer, "session_timeout_ms": session, "rebalance_timeout_ms": TIMEOUT_MS}
    version = max(version, 5) if member in STATIC else version
    if not state.id and member not in STATIC and version >= 4:
        response = client.call("JoinGroup", version, **member_fields(client, member), **fields)
        if error(response.error_code) != "MEMBER_ID_REQUIRED":
            return {"error": error(response.error_code)}
        state.id = response.member_id
    state.requested_topic = topic
    state.pending = client.send("JoinGroup", version, **member_fields(client, member), **fields)
    assert until(lambda: state.pending.has_arrived() or describe_group(client, 5)["state"] == "PreparingRebalance")
    return {}


def send_sync(client, member, drift, version):
    state = member_of(client, member)
    shares = [
        {"member_id": other, "assignment": f"{name_of(client, other)} {state.generation}".encode()}
        for other in state.led
    ]
    fields = {"generation_id": state.generation + drift, "protocol_type": "consumer", "protocol_name": state.protocol}
    state.pending = client.send("SyncGroup", version, **member_fields(client, member), **fields, assignments=shares)


@operation(drift=DRIFTS, version=versions(0, 5))
def sync_group(client, drift, version):
    """All members that do not wait send SyncGroup, because the broker chooses which of them leads."""
    members = [name for name, member in client.members.items() if member.id and not member.pending]
    for name in members:
        send_sync(client, name, drift, version)
    return {} if members else {"error": "skipped"}


@operation()
def rejoin_all(client):
    """The members that have noticed a rebalance join again."""
    members = [name for name in client.members if heartbeat(client, name, 0, 4)["error"] == "REBALANCE_IN_PROGRESS"]
    for name in members:
        join_group(client, name, False, client.members[name].protocol, "a", TIMEOUT_MS, 9)
    return {"members": members} if members else {"error": "skipped"}


@operation(member=MEMBERS, drift=DRIFTS, version=versions(0, 4))
def heartbeat(client, member, drift, version):
    member = chosen(client, member)
    generation = member_of(client, member).generation + drift
    return {
        "error": error(
            client.call("Heartbeat", version, **member_fields(client, member), generation_id=generation).error_code
        )
    }


@operation(member=MEMBERS, version=versions(0, 5))
def leave_group(client, member, version):
    member = chosen(client, member)
    fields = member_fields(client, member)
    instance = fields.pop("group_instance_id")
    response = client.call(
        "LeaveGroup", version, **fields, members=[{"member_id": fields["member_id"], "group_instance_id": instance}]
    )
    code = response.error_code or sum(one.error_code for one in response.members or [])
    return {"error": error(code), "member": member}


@operation(version=versions(0, 6))
def describe_group(client, version):
    group = client.call("DescribeGroups", version, groups=[client.name(GROUP)]).groups[0]
    members = sorted(
        (name_of(client, one.member_id), one.group_instance_id or "", bytes(one.member_assignment))
        for one in group.members
    )
    return {
        "error": error(group.error_code),
        "state": group.group_state,
        "protocol": (group.protocol_type, group.protocol_data),
        "members": members,
    }


@operation(version=versions(0, 2))
def delete_group(client, version):
    return {
        "error": error(client.call("DeleteGroups", version, groups_names=[client.name(GROUP)]).results[0].error_code)
    }


COMMIT = {
    "member": st.none() | MEMBERS,
    "drift": DRIFTS,
    "topic": TOPICS,
    "partition": PARTITIONS,
    "offset": st.integers(-1, 9),
    "metadata": mostly(0, 5, 5, 5000),
}


def commit_fields(client, member, drift, topic, partition, offset, metadata):
    """Returns the generation, and the other fields. Without a member, the commit is an admin client's."""
    change = {"partition_index": partition, "committed_offset": offset, "committed_metadata": "m" * metadata}
    topics = [{"name": client.name(topic), "partitions": [change]}]
    if member is None:
        return -1, {"group_id": client.name(GROUP), "member_id": "", "topics": topics}
    member = chosen(client, member)
    return member_of(client, member).generation + drift, {**member_fields(client, member), "topics": topics}


def commit_result(client, response):
    partitions = sorted(response.topics[0].partitions, key=lambda one: one.partition_index)
    found, *others = (error(one.error_code) for one in partitions)
    if found == "OFFSET_METADATA_TOO_LARGE":
        # Such a commit may create the group. Apache Kafka shows it only after the coordinator's next write.
        _, fields = commit_fields(client, None, 0, COMPACTED, 0, 0, 0)
        client.call("OffsetCommit", 8, **{**fields, "group_id": "other"})
    return {"error": found, "other partitions": others}


@operation(**COMMIT, version=versions(2, 9))
def commit_offset(client, version, **commit):
    generation, fields = commit_fields(client, **commit)
    response = client.call("OffsetCommit", version, generation_id_or_member_epoch=generation, **fields)
    return commit_result(client, response)


def send_offsets(client, producer, zombie, version, **fields):
    """`fields` are those of TxnOffsetCommit, without the producer's."""
    transaction = identity(client, producer, session_of(client, producer, zombie))
    if producer != NEW and (
        code := client.call("AddOffsetsToTxn", version, **transaction, group_id=fields["group_id"]).error_code
    ):
        return {"error": error(code), "request": "AddOffsetsToTxn"}
    response = client.call("TxnOffsetCommit", 5 if producer == NEW else version, **transaction, **fields)
    return commit_result(client, response)


@operation(producer=TRANSACTIONAL, zombie=ZOMBIES, **COMMIT, version=versions(0, 4))
def commit_offset_in_transaction(client, producer, zombie, version, **commit):
    generation, fields = commit_fields(client, **commit)
    return send_offsets(client, producer, zombie, version, generation_id=generation, **fields)


@operation(topic=st.none() | TOPICS, stable=st.booleans(), version=versions(2, 9))
def fetch_offsets(client, topic, stable, version):
    """Without a topic, asks for all offsets of the group."""
    wanted = {
        "group_id": client.name(GROUP),
        "topics": topic and [{"name": client.name(topic), "partition_indexes": [0, 1]}],
    }
    response = client.call("OffsetFetch", version, **wanted, groups=[wanted], require_stable=stable)
    group = response.groups[0] if version >= 8 else response
    offsets = [
        (
            client.short(one.name),
            found.partition_index,
            found.committed_offset,
            len(found.metadata or ""),
            error(found.error_code),
        )
        for one in group.topics
        for found in one.partitions
    ]
    return {"error": error(group.error_code), "offsets": sorted(offsets)}


@operation(topic=TOPICS, partition=PARTITIONS)
def delete_offset(client, topic, partition):
    topics = [{"name": client.name(topic), "partitions": [{"partition_index": partition}]}]
    response = client.call("OffsetDelete", 0, group_id=client.name(GROUP), topics=topics)
    code = response.error_code or response.topics[0].partitions[0].error_code
    group = describe_group(client, 5)
    listed = [name for name, _, _ in group["members"]]
    subscribed = [
        member.requested_topic if member.pending else member.topic
        for name, member in client.members.items()
        if member.pending or name in listed
    ]
    return {
        "error": error(code),
        "state": group["state"],
        "is subscribed": topic in subscribed,
        "has resubscribed": any(member.has_resubscribed for name, member in client.members.items() if name in listed),
    }


def is_stored(client):
    """Whether the group would survive a restart of its coordinator as it is."""
    group = describe_group(client, 5)
    if group["state"] == "Empty" and group["protocol"] == ("", ""):
        # A group that never had members is stored only with its offsets, which may be in an open transaction.
        return any(offset >= 0 or code for _, _, offset, _, code in fetch_offsets(client, "a", True, 7)["offsets"])
    return not is_waiting(client) and group["state"] in ("Stable", "Empty", "Dead")
