"""The loads of a test suite: short-lived topics, groups and clients."""

import itertools
from contextlib import ExitStack

from applications import command
from registries import PROGRAMS

from .figures import Figures
from .launcher import FEW, MANY, timed
from .subject import Usage, client, in_turns, running

CLIENTS = {"librdkafka": "timed_tests.py", "Java": "TimedTests.java"}
STEPS = ["create", "send", "join and read", "commit", "close", "delete"]
KINDS = {"plain": "one test", "transaction": "with a transaction"}
AT_ONCE = 8
# Each client runs this many tests of each kind before the first measurement.
WARM_UP_TESTS = 160
WARM_UP_TOPICS = 2
TOPICS = (f"test-{number}" for number in itertools.count())


def start_clients(stack, clusters, library):
    """The function that asks the client of each cluster, by the cluster's name."""
    words = command(PROGRAMS / CLIENTS[library])
    return {name: stack.enter_context(client(*words, cluster.bootstrap)) for name, cluster in clusters.items()}


def run_round(figures, library, name, ask):
    for kind, row in KINDS.items():
        steps = [1000 * float(word) for word in ask(kind, next(TOPICS)).split()]
        figures.add(f"**{library}, {row}**: ms", name, sum(steps))
        for step, took in zip(STEPS, steps, strict=True):
            if kind == "plain" or step == "send":
                figures.add(f"{library}, {row}, {step}: ms", name, took)
    with timed(figures, f"**{library}, {AT_ONCE} tests at once**", name):
        ask("plain", *itertools.islice(TOPICS, AT_ONCE))


def time_reset(figures, name, cluster):
    for topic in itertools.islice(TOPICS, AT_ONCE):
        cluster.run("topic", "create", topic)
        cluster.run("produce", topic, "--count", "10")
    with timed(figures, f"**`reset` of {AT_ONCE} topics**", name):
        cluster.run("reset")


def measure(subjects, figures):
    """How long does a typical integration test take? Our test creates a topic, sends ten records and waits for each,
    joins a new group, reads the records, commits, closes its consumer, and deletes the topic. A bold row is a whole
    test, and the rows below it are its steps.

    Each test has a new producer and a new consumer with default timers. All clusters have
    `group.initial.rebalance.delay.ms=0`.
    """
    figures.notes.append(f"Warm-up: {len(KINDS) * WARM_UP_TESTS} tests with each client.")
    with running(subjects) as clusters, ExitStack() as stack:
        clients = {library: start_clients(stack, clusters, library) for library in CLIENTS}
        for library, name, kind in itertools.product(CLIENTS, clusters, KINDS):
            for _ in range(WARM_UP_TESTS // (4 * AT_ONCE)):
                clients[library][name](kind, *itertools.islice(TOPICS, 4 * AT_ONCE))
        for name, cluster in in_turns(clusters.items()):
            Usage(cluster).wait_until_idle()
            for library in CLIENTS:
                run_round(figures, library, name, clients[library][name])
            time_reset(figures, name, cluster)


def many_partitions(subjects, figures):
    """Java's client creates a topic with 990 partitions and three replicas, and writes one record to each partition.
    Kafka answers CreateTopics before the partitions exist, so only the second row is a fair comparison.
    """

    def run_topic(figures, name):
        topic = next(TOPICS)
        created, written = map(float, clients[name]("partitions", topic, MANY - FEW).split())
        figures.add("until CreateTopics returns: s", name, created)
        figures.add("until each partition has acked a record: s", name, created + written)
        Usage(clusters[name]).wait_until_idle()
        with timed(figures, "`topic delete`", name):
            clusters[name].run("topic", "delete", topic)
        Usage(clusters[name]).wait_until_idle()

    figures.notes.append(f"Warm-up: {WARM_UP_TOPICS} such topics.")
    with running(subjects) as clusters, ExitStack() as stack:
        clients = start_clients(stack, clusters, "Java")
        for name in in_turns(clusters, WARM_UP_TOPICS):
            run_topic(Figures(), name)
        for name in in_turns(clusters):
            run_topic(figures, name)
