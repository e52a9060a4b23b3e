"""A client that sends single Kafka requests in a given version, and the registry of operations."""

import select
import socket
import time
from contextlib import contextmanager

from hypothesis import strategies as st
from kafka import errors
from kafka.protocol import admin, consumer, metadata, producer, sasl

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

# The users of a broker with an authorizer, and the address from which each connects.
HOSTS = {"alice": "127.0.0.1", "bob": "127.0.0.2"}
PASSWORD = "secret"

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
    if isinstance(value, list | tuple):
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
    modules = admin, consumer, metadata, producer, sasl
    return next(getattr(module, name) for module in modules if hasattr(module, name))


def build(kind, fields, **version):
    """Turns lists of dicts into the structs of the protocol."""
    for name, value in fields.items():
        if value and kind.fields[name].is_struct_array():
            fields = {**fields, name: [build(kind.fields[name].data_class, item) for item in value]}
        elif value and kind.fields[name].is_struct():
            fields = {**fields, name: build(kind.fields[name].data_class, value)}
    return kind(**fields, **version)


class PendingResponse:
    """A request on a connection of its own, because a broker handles those of one connection in turn."""

    def __init__(self, connection, api, version, fields):
        self.kind, self.version = message_class(f"{api}Response"), version
        request = build(message_class(f"{api}Request"), fields, version=version)
        request.with_header(client_id="differential")
        self.socket = connection
        self.socket.sendall(request.encode(header=True, framed=True))

    def has_arrived(self):
        return bool(select.select([self.socket], [], [], 0)[0])

    def receive(self):
        with self.socket:
            return self.read()

    def read(self):
        """Leaves the connection open."""
        with self.socket.makefile("rb") as stream:
            frame = stream.read(int.from_bytes(stream.read(4), "big"))
        if not frame:
            raise ConnectionResetError
        return self.kind.decode(frame, version=self.version, header=True)


def log_in(connection, user, password=PASSWORD, mechanism="PLAIN", version=2):
    """Returns the name of the error, if there is one."""
    code = PendingResponse(connection, "SaslHandshake", 1, {"mechanism": mechanism}).read().error_code
    token = {"auth_bytes": f"\0{user}\0{password}".encode()}
    return error(code or PendingResponse(connection, "SaslAuthenticate", version, token).read().error_code)


class Client:
    """The clients of one sequence on one broker. Their names begin with `prefix`."""

    def __init__(self, broker, prefix, epoch_ms):
        self.address = ("127.0.0.1", broker.ports[0]["kafka"])
        # The listener with SASL, if the broker has an authorizer. Clients of the other listener are super users.
        self.sasl_port = broker.sasl_port
        # The user who sends the requests of an API, unless the super user does.
        self.users = {}
        self.prefix = prefix
        # The timestamps of records are relative to this time.
        self.epoch_ms = epoch_ms
        self.producers, self.members, self.assigned_members = {}, {}, {}
        # All members of the group with the protocol of KIP-848 ask for the assignor of the first one.
        self.assignor = None
        self.groups_with_pattern = 0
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

    @contextmanager
    def acting_as(self, user, *apis):
        self.users = dict.fromkeys(apis, user)
        try:
            yield
        finally:
            self.users = {}

    def connect_to_sasl_port(self, user):
        return socket.create_connection(("127.0.0.1", self.sasl_port), TIMEOUT_SECONDS, (HOSTS[user], 0))

    def connect(self, api):
        user = self.users.get(api)
        if user is None:
            return socket.create_connection(self.address, TIMEOUT_SECONDS)
        connection = self.connect_to_sasl_port(user)
        assert log_in(connection, user) is None, f"{user} cannot log in"
        return connection

    def send(self, api, version, /, **fields):
        return PendingResponse(self.connect(api), api, version, fields)

    def call(self, api, version, /, **fields):
        """Repeats the request while the response has a transient error."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            response = self.send(api, version, **fields).receive()
            if not TRANSIENT & errors_in(response.to_dict(json=False)) or time.monotonic() > deadline:
                return response
            time.sleep(0.01)
