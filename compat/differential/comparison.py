"""Runs a sequence of operations on both brokers, up to the first difference."""

import json
import time
import uuid
from collections import namedtuple
from concurrent.futures import ThreadPoolExecutor

from hypothesis import strategies as st

# These modules register operations.
from . import acls, groups, logins, server_assigned, topics, user_requests, users  # noqa: F401
from .client import OPERATIONS, Client, operation, until
from .deliberate import DELIBERATE

# A request that waits for other members shows no sign of it. So a step with such a request lasts this long.
QUIET_SECONDS = 0.1
BOTH = ThreadPoolExecutor(2)


class Difference(namedtuple("Difference", "steps ours kafka")):
    """What the clients of the two brokers observed in the last of the steps."""

    def deliberate(self):
        return next((one for one in DELIBERATE if one.applies(self.steps[-1], self.ours, self.kafka)), None)

    def kind(self):
        """Equal for differences that probably have the same cause."""
        keys = sorted(key for key in {*self.ours, *self.kafka} if self.ours.get(key) != self.kafka.get(key))
        return self.steps[-1]["operation"], self.ours.get("error"), self.kafka.get("error"), *keys

    def sequence(self):
        return "".join(json.dumps(step) + "\n" for step in self.steps)

    def __str__(self):
        return f"{self.sequence()}  here:  {self.ours}\n  Kafka: {self.kafka}"


@operation(how=st.sampled_from(["kill", "stop"]))
def restart(client, how):
    """Only our node restarts, so whatever it forgets shows as a difference."""
    if not groups.is_stored(client):
        return {"error": "skipped"}
    if client.own_cluster:
        client.own_cluster.run(how, "1")
        client.own_cluster.run("start", "1")
        groups.describe_group(client, 5)
    return {}


def observe(client, step):
    arguments = dict(step)
    function, _ = OPERATIONS[arguments.pop("operation")]
    try:
        return function(client, **arguments)
    except ConnectionResetError:
        return {"error": "connection closed"}
    except Exception as failure:
        # Invalid records make the decoder raise any kind of error.
        # The address makes this a difference even if both brokers fail.
        return {"error": type(failure).__name__, "failure": f"{client.address}: {failure}"}


class Comparison:
    """One sequence. It has topics, a group and transactional ids of its own, and begins with two topics."""

    def __init__(self, brokers):
        prefix, epoch_ms = uuid.uuid4().hex[:8] + "-", int(time.time() * 1000) - 60_000
        self.brokers = brokers
        self.clients = [Client(broker, prefix, epoch_ms) for broker in (brokers.ours, brokers.kafka)]
        self.clients[0].own_cluster = brokers.ours
        self.steps, self.skipped, self.difference = [], [], None
        list(BOTH.map(self.prepare, self.clients))

    @staticmethod
    def prepare(client):
        for topic, partitions, config in [("a", 2, None), (topics.COMPACTED, 1, ("cleanup.policy", "compact,delete"))]:
            assert topics.create_topic(client, topic, partitions, config, 7) == {"error": None}
        # Creates the internal topics, and waits for their coordinators.
        for key_type in (0, 1):
            client.call("FindCoordinator", 3, key="", key_type=key_type)
        groups.describe_group(client, 5)

    def run(self, step):
        """Returns what our node's client observed. After a difference, no further step may follow."""
        self.steps.append(step)
        ours, kafka = BOTH.map(observe, self.clients, [step] * 2)
        if ours == kafka and any(map(groups.is_waiting, self.clients)):
            self.add_arrivals(ours, kafka)
        if ours.get("error") == "skipped":
            self.skipped.append(step)
        if ours != kafka:
            self.difference = Difference(self.steps, ours, kafka)
        return ours

    def forget_last_step(self):
        self.steps.pop()
        self.difference = None

    def can_continue(self):
        choices = groups.have_different_leaders, server_assigned.have_different_assignments
        return not self.difference and not any(differ(*self.clients) for differ in choices)

    def add_arrivals(self, *observations):
        quiet_at = time.monotonic() + QUIET_SECONDS

        def is_settled():
            for client, observed in zip(self.clients, observations, strict=True):
                observed.update(groups.arrivals(client))
            is_quiet = time.monotonic() > quiet_at or not any(map(groups.is_waiting, self.clients))
            return is_quiet and observations[0].keys() == observations[1].keys()

        until(is_settled, 3)

    def close(self):
        try:
            topics.describe(self.clients[0], "a")
        except ConnectionError:
            self.difference = Difference(self.steps, {"error": "the node has exited"}, {})
            self.brokers.ours.run("up", "-d")
        for client in self.clients:
            for member in client.members.values():
                if member.pending:
                    member.pending.socket.close()
            client.call("DeleteTopics", 5, topic_names=[client.name(topic) for topic in "abc"], timeout_ms=10_000)
        if self.brokers.ours.sasl_port:
            list(BOTH.map(acls.delete_all, self.clients))


def replay(brokers, steps):
    comparison = Comparison(brokers)
    for step in steps:
        if comparison.can_continue():
            comparison.run(step)
    comparison.close()
    return comparison


def read_steps(file):
    return [json.loads(line) for line in file.read_text().splitlines()]


def check_stored(brokers, file):
    steps = read_steps(file)
    comparison = replay(brokers, steps)
    difference = comparison.difference
    assert not comparison.skipped, f"these steps did nothing: {comparison.skipped}"
    listed = next((one for one in DELIBERATE if one.name == file.stem), None)
    if listed is None:
        assert difference is None, f"\n{difference}"
        assert comparison.steps == steps, "the brokers chose different leaders or partitions before the last step"
    else:
        assert difference, "the brokers no longer differ; remove the entry from deliberate.py"
        assert difference.deliberate() is listed and difference.steps == steps, f"\n{difference}"
