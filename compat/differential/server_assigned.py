"""Operations of a group with the protocol of KIP-848. kafka-python lacks its messages, so kio encodes them.

Epochs and the choice of partitions are the broker's own, so only errors and members are compared.
"""

import socket
from datetime import timedelta
from io import BytesIO

from hypothesis import strategies as st
from kio.schema.consumer_group_describe import v1 as describe
from kio.schema.consumer_group_heartbeat.v1 import request, response
from kio.serial import entity_reader, entity_writer

from .client import TIMEOUT_SECONDS, TRANSIENT, error, mostly, operation, until

GROUP = "assigned"
# Members and their instance ids.
INSTANCES = {"x": None, "y": None, "s1": "s", "s2": "s"}
MEMBERS = st.sampled_from(list(INSTANCES))
MISTAKES = {
    None: {},
    "assignor": {"server_assignor": "unknown"},
    "pattern": {"subscribed_topic_regex": "("},
    "no subscription": {"subscribed_topic_names": None},
    "no partitions": {"topic_partitions": None},
    "no id": {"member_id": ""},
}


def call(client, message, response_kind):
    kind, frame = type(message), BytesIO()
    fields = {"request_api_key": kind.__api_key__, "request_api_version": kind.__version__}
    for part in kind.__header_schema__(**fields, correlation_id=0, client_id="differential"), message:
        entity_writer(type(part))(frame, part)
    with socket.create_connection(client.address, TIMEOUT_SECONDS) as connection, connection.makefile("rb") as stream:
        connection.sendall(frame.tell().to_bytes(4, "big") + frame.getvalue())
        received = stream.read(int.from_bytes(stream.read(4), "big"))
    _, header_bytes = entity_reader(response_kind.__header_schema__)(received, 0)
    return entity_reader(response_kind)(received, header_bytes)[0]


def heartbeat(client, member, epoch, **changes):
    fields = {
        "group_id": client.name(GROUP),
        "member_id": member,
        "member_epoch": epoch,
        "instance_id": INSTANCES[member],
        "rebalance_timeout": timedelta(minutes=5),
        "subscribed_topic_names": (client.name("a"),),
        "topic_partitions": (),
    }
    message = request.ConsumerGroupHeartbeatRequest(**fields | changes)

    def attempt():
        answer = call(client, message, response.ConsumerGroupHeartbeatResponse)
        return error(answer.error_code) not in TRANSIENT and answer

    answer = until(attempt)
    if not answer.error_code:
        client.member_epochs[member] = answer.member_epoch
    return {"error": error(answer.error_code)}


@operation(member=MEMBERS, mistake=mostly(*MISTAKES))
def join_assigned_group(client, member, mistake):
    if client.member_epochs.get(member, 0) > 0:
        return {"error": "skipped"}
    return heartbeat(client, member, 0, **MISTAKES[mistake])


@operation(member=MEMBERS, epoch=mostly(None, -1, -2, -3, 1000))
def consumer_heartbeat(client, member, epoch):
    if not client.member_epochs:
        return {"error": "skipped"}
    return heartbeat(client, member, epoch or max(client.member_epochs.get(member, 1), 1))


@operation(member=MEMBERS, drift=mostly(0, 1000))
def commit_with_member_epoch(client, member, drift):
    epoch = max(client.member_epochs.get(member, 1), 1) + drift
    topics = [{"name": client.name("a"), "partitions": [{"partition_index": 0, "committed_offset": 1}]}]
    fields = {"group_id": client.name(GROUP), "member_id": member, "generation_id_or_member_epoch": epoch}
    return {"error": error(client.call("OffsetCommit", 9, **fields, topics=topics).topics[0].partitions[0].error_code)}


@operation()
def describe_assigned_group(client):
    message = describe.ConsumerGroupDescribeRequest(group_ids=(client.name(GROUP),), include_authorized_operations=True)
    (group,) = call(client, message, describe.ConsumerGroupDescribeResponse).groups
    members = sorted((one.member_id, one.instance_id, one.member_epoch < 0, one.member_type) for one in group.members)
    return {"error": error(group.error_code), "assignor": group.assignor_name, "members": members}
