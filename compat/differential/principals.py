"""Sends requests as a user to whom the ACLs apply. The super user prepares them, and observes their effects."""

import dataclasses
import uuid

from kafka.protocol.api_key import ApiKey

from . import acls, groups, server_assigned, users  # noqa: F401 - they register the operations of REUSED.
from .client import OPERATIONS, Client, error, errors_in, operation, versions

# The operations of other modules that take a `user`, and the APIs whose requests that user then sends.
REUSED = {
    "produce_idempotently": ["Produce"],
    "init_producer": ["InitProducerId"],
    "produce_in_transaction": ["AddPartitionsToTxn", "Produce"],
    "commit_offset_in_transaction": ["AddOffsetsToTxn", "TxnOffsetCommit"],
    "end_transaction": ["EndTxn"],
    "join_group": ["JoinGroup"],
    "sync_group": ["SyncGroup"],
    "heartbeat": ["Heartbeat"],
    "leave_group": ["LeaveGroup"],
    "commit_offset": ["OffsetCommit"],
    "delete_offset": ["OffsetDelete"],
    "join_assigned_group": ["ConsumerGroupHeartbeat"],
    "consumer_heartbeat": ["ConsumerGroupHeartbeat"],
    "commit_with_member_epoch": ["OffsetCommit", "AddOffsetsToTxn", "TxnOffsetCommit"],
    "fetch_with_member_epoch": ["OffsetFetch"],
    "alter_credential": ["AlterUserScramCredentials"],
}
# For each operation, the APIs that it sends as a user.
USER_APIS = {**REUSED, "create_acls": ["CreateAcls"], "describe_acls": ["DescribeAcls"], "delete_acls": ["DeleteAcls"]}
# No two brokers agree on these fields of a response.
OWN_FIELDS = {"throttle_time_ms", "throttle_time", "error_message", "cluster_id", "port", "leader_epoch"}
# The fields that have the name of a topic, a group or a transactional id.
NAME_FIELDS = ["name", "topic", "resource_name", "group_id", "transactional_id"]


def add_user(name, apis):
    function, strategies = OPERATIONS[name]

    def run(client, user=None, **arguments):
        with client.acting_as(user, *apis):
            return function(client, **arguments)

    OPERATIONS[name] = run, strategies


for reused in REUSED.items():
    add_user(*reused)


def user_operation(*apis, **strategies):
    """Like `operation`, for a function that sends these APIs as its argument `user`."""

    def register(function):
        USER_APIS[function.__name__] = apis
        acls.ONLY_WITH_AUTHORIZER.add(function.__name__)
        return operation(user=acls.USERS, **strategies)(function)

    return register


def request(api, first, last, ignored="", effect=None, **strategies):
    """Registers a function that returns the fields of a request, as an operation that compares the whole response.

    `ignored` names the fields that depend on the broker. `effect` observes what the request has changed.
    """

    def register(fields_of):
        def run(client, user, version, **arguments):
            fields = fields_of(client, **arguments)
            with client.acting_as(user, api):
                response = client.call(api, version, **fields).to_dict(json=False)
            observed = observe(client, response, ignored)
            return observed | {"effect": effect(client)} if effect else observed

        run.__name__ = fields_of.__name__
        user_operation(api, **strategies, version=versions(first, last))(run)
        return fields_of

    return register


def observe(client, response, ignored=""):
    """`response` is a dict, or a message of kio."""
    response = response if isinstance(response, dict) else dataclasses.asdict(response)
    fields = comparable(client, response, OWN_FIELDS | set(ignored.split()))
    return {"error": min(errors_in(response) - {None}, default=None), "response": fields}


def comparable(client, value, ignored):
    """Sorts lists, because clients go by the names in them."""
    if isinstance(value, dict):
        return {
            key: error(field) if key.endswith("error_code") else comparable(client, field, ignored)
            for key, field in value.items()
            if key not in ignored
        }
    if isinstance(value, list | tuple):
        return sorted((comparable(client, item, ignored) for item in value if not is_foreign(client, item)), key=str)
    if isinstance(value, uuid.UUID):
        return client.topic_labels.get(value, "another id")
    if isinstance(value, set):
        return sorted(value)
    return client.short(value) if isinstance(value, str) else value


def is_foreign(client, item):
    """Whether an item of a list is an internal topic, or belongs to another sequence."""
    names = [item.get(key) or "" for key in NAME_FIELDS] if isinstance(item, dict) else []
    return any(name.startswith("_") or (name[8:9] == "-" and not name.startswith(client.prefix)) for name in names)


def check_every_api_is_sent(broker):
    served = Client(broker, "", 0).call("ApiVersions", 3, client_software_name="a", client_software_version="1")
    missing = {ApiKey(api.api_key).name for api in served.api_keys}.difference(*USER_APIS.values())
    assert not missing, f"no user sends {sorted(missing)}; add a request to user_requests.py"
