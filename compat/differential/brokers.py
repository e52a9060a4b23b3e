"""Starts one of our nodes and one of Apache Kafka with the same settings.

With an authorizer, each has a second listener for the users. The clients of the first one are super users.
"""

import random
import socket
from collections import namedtuple
from contextlib import contextmanager, suppress
from pathlib import Path

from cluster import HERE, Cluster
from engines import NEWEST, engine

from .client import HOSTS, PASSWORD

SETTINGS = [
    # Records expire only when an operation asks for it, and then at once.
    "log.retention.ms=-1",
    "log.retention.check.interval.ms=100",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms=100",
    # This check deletes empty groups without offsets, and the two brokers would run it at different times.
    "offsets.retention.check.interval.ms=86400000",
]
KAFKA_SETTINGS = [
    "log.initial.task.delay.ms=0",
    "log.cleaner.backoff.ms=100",
    "log.segment.delete.delay.ms=100",
    # Kafka then computes an assignment within the heartbeat, as our node does.
    "group.consumer.assignment.interval.ms=0",
    "group.consumer.assignor.offload.enable=false",
]
AUTHORIZER_SETTINGS = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS",
    "auto.create.topics.enable=true",
]
MECHANISMS = ["PLAIN", "SCRAM-SHA-256"]
# Each of these settings gets a pair of brokers.
AUTHORIZERS = ["allow.everyone.if.no.acl.found=false", "allow.everyone.if.no.acl.found=true"]


class Brokers(namedtuple("Brokers", "ours kafka authorizer")):
    def __str__(self):
        return f"with {self.authorizer}" if self.authorizer else "without an authorizer"


class Broker(Cluster):
    sasl_port = None

    def __init__(self, binary, settings, options=()):
        super().__init__(binary, 1, settings, options)

    def write(self, name, text):
        file = Path(self.folder.name, name)
        file.write_text(text)
        return file


def accepts(binary, setting):
    """$CHRONIK_BIN may be an earlier version, which lacks some settings."""
    try:
        with Cluster(binary, 1, [setting]):
            return True
    except AssertionError:
        print(f"  our node does not start with {setting}, and runs without it")
        return False


def free_port():
    """It is below the ephemeral ports, or an outgoing connection could take it before the broker has started."""
    for port in random.sample(range(20_000, 29_000), 100):
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port
    raise AssertionError("no port is free")


def add_own_listener(ours):
    ours.sasl_port = free_port()
    users = ", ".join(f'{user} = "{PASSWORD}"' for user in HOSTS)
    security = f'[security]\nprotocol = "PLAINTEXT"\nusers = {{ {users} }}\n'
    listener = f'[listeners.users]\nprotocol = "SASL_PLAINTEXT"\nsasl = {MECHANISMS}\nports = [{ours.sasl_port}]\n'
    ours.write("chronik.toml", security + listener)


def add_kafka_listener(kafka):
    """Gives Kafka a changed copy of its engine file."""
    kafka.sasl_port = free_port()
    users = " ".join(f'user_{user}="{PASSWORD}"' for user in HOSTS)
    modules = "org.apache.kafka.common.security"
    sasl = (
        f"sasl.enabled.mechanisms={','.join(MECHANISMS)}\n"
        f"listener.name.users.plain.sasl.jaas.config={modules}.plain.PlainLoginModule required {users};\n"
        f"listener.name.users.scram-sha-256.sasl.jaas.config={modules}.scram.ScramLoginModule required;\n"
    )
    additions = {
        "CLIENT:PLAINTEXT": ",USERS:SASL_PLAINTEXT",
        "CLIENT://127.0.0.1:{kafka}": f",USERS://127.0.0.1:{kafka.sasl_port}",
        "{settings}\n": sasl,
        # Our node answers as Kafka does while share groups are disabled.
        '"format", ': '"--feature=share.version=0", ',
    }
    text = (HERE.parent / "src/model/engine/kafka.toml").read_text()
    for place, addition in additions.items():
        assert place in text, f"Kafka's engine file no longer has {place}"
        text = text.replace(place, place + addition)
    kafka.options = [kafka.write("kafka.toml", text) if word == "kafka" else word for word in kafka.options]


@contextmanager
def start(binary, authorizer):
    """`authorizer` is one of AUTHORIZERS, or None."""
    settings = [*SETTINGS, *([*AUTHORIZER_SETTINGS, authorizer] if authorizer else ["auto.create.topics.enable=false"])]
    ours = Broker(binary, [setting for setting in settings if authorizer or accepts(binary, setting)])
    kafka = Broker(binary, settings + KAFKA_SETTINGS, engine(NEWEST))
    if authorizer:
        add_own_listener(ours)
        add_kafka_listener(kafka)
    with ours, kafka:
        yield Brokers(ours, kafka, authorizer)
