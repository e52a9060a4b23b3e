"""A client that sends single Kafka requests in a given version, and the registry of operations."""

import select
import socket
import time

from hypothesis import strategies as st
from kafka import errors
from kafka.protocol import admin, consumer, metadata, producer

# Longer than any response takes, unless it waits for another client.
TIMEOUT_SECONDS = 20
# Every client repeats a request after these errors, so no application observes them.
TRANSIENT = {
    "LEADER_NOT_AVAILABLE",
    "NOT_LEADER_OR_FOLLOWER",
    "COORDINATOR_LOAD_IN_PROGRESS",
    "COORDINATOR_NOT_AVAILABLE",
    "NOT_COORDINATOR",
    "NOT_ENOUGH_REPLICAS",
    "CONCURRENT_TRANSACTIONS",
}
NAMES = {
    -1: "UNKNOWN_SERVER_ERROR",
    3: "UNKNOWN_TOPIC_OR_PARTITION",
    6: "NOT_LEADER_OR_FOLLOWER",
    128: "INVALID_REGULAR_EXPRESSION",
}

OPERATIONS = {}


def operation(**strategies):
    """Registers a function of a `Client` that returns what an application observes, as a dict.

    Its key `error` has the name of Kafka's error, if there is one. The first value of each strategy is the
    plain one, towards which a sequence shrinks.
    """

    def register(function):
        OPERATIONS[function.__name__] = function, strategies
        return function

    return register


def mostly(usual, *unusual):
    """Gives `usual` three times in four."""
    return st.sampled_from([usual] * 3 * len(unusual) + list(unusual))


def versions(first, last):
    return st.sampled_from([last, *range(first, last + 1)])


def error(code):
    return None if code == 0 else NAMES.get(code) or errors.for_code(code).message or f"error {code}"


def errors_in(value):
    """The names of all errors in a response that was turned into dicts and lists."""
    if isinstance(value, list):
        return {name for item in value for name in errors_in(item)}
    if isinstance(value, dict):
        own = {error(code) for key, code in value.items() if key.endswith("error_code")}
        return own | errors_in(list(value.values()))
    return set()


def until(condition, seconds=TIMEOUT_SECONDS):
    """Returns the first true value of `condition`, or its last one."""
    deadline = time.monotonic() + seconds
    while not (value := condition()) and time.monotonic() < deadline:
        time.sleep(0.005)
    return value


def message_class(name):
    return next(getattr(module, name) for module in (admin, consumer, metadata, producer) if hasattr(module, name))


def build(kind, fields, **version):
    """Turns lists of dicts into the structs of the protocol."""
    for name, value in fields.items():
        if value and kind.fields[name].is_struct_array():
            fields = {**fields, name: [build(kind.fields[name].data_class, item) for item in value]}
    return kind(**fields, **version)


class PendingResponse:
    """A request on a connection of its own, because a broker handles those of one connection in turn."""

    def __init__(self, address, api, version, fields):
        self.kind, self.version = message_class(f"{api}Response"), version
        request = build(message_class(f"{api}Request"), fields, version=version)
        request.with_header(client_id="differential")
        self.socket = socket.create_connection(address, TIMEOUT_SECONDS)
        self.socket.sendall(request.encode(header=True, framed=True))

    def has_arrived(self):
        return bool(select.select([self.socket], [], [], 0)[0])

    def receive(self):
        with self.socket, self.socket.makefile("rb") as stream:
            frame = stream.read(int.from_bytes(stream.read(4), "big"))
        if not frame:
            raise ConnectionResetError
        return self.kind.decode(frame, version=self.version, header=True)


class Client:
    """The clients of one sequence on one broker. Their names begin with `prefix`."""

    def __init__(self, cluster, prefix, epoch_ms):
        self.address = ("127.0.0.1", cluster.ports[0]["kafka"])
        self.prefix = prefix
        # The timestamps of records are relative to this time.
        self.epoch_ms = epoch_ms
        self.producers, self.members, self.assigned_members = {}, {}, {}
        # All members of the group with the protocol of KIP-848 ask for the assignor of the first one.
        self.assignor = None
        self.records_sent = 0
        # When each topic was last created.
        self.created_at = {}
        # The short name and the number of each topic that was created, by its id.
        self.topic_labels = {}
        # Set if the broker is our node.
        self.own_cluster = None

    def name(self, short):
        return self.prefix + short

    def short(self, name):
        return name.removeprefix(self.prefix)

    def send(self, api, version, **fields):
        return PendingResponse(self.address, api, version, fields)

    def call(self, api, version, **fields):
        """Repeats the request while the response has a transient error."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            response = self.send(api, version, **fields).receive()
            if not TRANSIENT & errors_in(response.to_dict(json=False)) or time.monotonic() > deadline:
                return response
            time.sleep(0.01)
