"""How long producers with default settings wait when a leader fails."""

import math
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from functools import partial

from applications import command
from matrix import MATRIX
from production import until
from registries import PROGRAMS

from .subject import ROUNDS, client, election_ms, in_turns, running

# For each line of its input, such a program writes the line to all three partitions, and prints it.
CLIENTS = {"librdkafka": "echo.py", "Java": "Echo.java", "franz-go": "echo.go", "kafkajs": "echo.js"}
# Seconds between two writes, so that the four clients leave CPU time to the cluster.
WRITE_PAUSE = 0.01
WRITES_AFTER_FAULT = 100
# In seconds, and longer than the request timeout of any client. Some clients stay with a failed leader for minutes.
LONGEST_FAULT = 75


def write_until(is_over, name, ask):
    """Returns the time of each value's acks. It goes on after `is_over` is set, to notice a second stall."""
    acked_at, left = {}, WRITES_AFTER_FAULT
    while left:
        time.sleep(WRITE_PAUSE)
        left -= is_over.is_set()
        ask(value := f"{name}-{len(acked_at)}")
        acked_at[value] = time.monotonic()
    return acked_at


def longest_gap(times, since):
    times = [since, *(at for at in times if at > since)]
    return max(later - earlier for earlier, later in zip(times, times[1:], strict=False))


def partitions(cluster, topic):
    return cluster.run("topic", "describe", topic)["partitions"]


def gaps_in_ms(cluster, inject):
    """Injects a fault while all clients write. `inject` may return figures of its own.

    The gap of a client is infinite if it still waits when the fault ends.
    """
    topic, is_over = f"failover-{random.getrandbits(32):x}", threading.Event()
    cluster.run("topic", "create", topic, "--partitions", "3")
    with ThreadPoolExecutor(len(CLIENTS)) as pool, ExitStack() as stack:
        writers = {}
        for name, source in CLIENTS.items():
            ask = stack.enter_context(client(*command(PROGRAMS / source), cluster.bootstrap, topic))
            ask("first")
            writers[name] = pool.submit(write_until, is_over, name, ask)
        # Clients have timers and rate limits of up to five seconds. The fault must not always meet the same phase.
        time.sleep(random.uniform(5, 6))
        began = time.monotonic()
        gaps = inject(cluster, topic)
        is_over.set()
        waiting = wait(writers.values(), LONGEST_FAULT).not_done
        cluster.run("heal")
        cluster.run("up", "-d")
        acks = {name: writer.result() for name, writer in writers.items()}
    until("all replicas are in sync", lambda: all(len(one["isr"]) == 3 for one in partitions(cluster, topic)))
    expected = {f"{partition}|{value}" for values in acks.values() for value in values for partition in range(3)}
    missing = expected - set(cluster.read(topic))
    assert not missing, f"acknowledged records are missing: {sorted(missing)[:10]}"
    for name, writer in writers.items():
        gaps[name] = math.inf if writer in waiting else 1000 * longest_gap(acks[name].values(), began)
    return gaps


def measure(subjects, figures, inject, rounds=ROUNDS):
    used = [one for one in MATRIX if one.name in ("confluent-kafka", *CLIENTS)]
    figures.notes += [f"Clients: {', '.join(f'{one.name} {one.versions[-1]}' for one in used)}."]
    with running(subjects) as clusters:
        for name in in_turns(clusters, rounds):
            for row, gap in gaps_in_ms(clusters[name], inject).items():
                figures.add(f"{row}: ms", name, gap)


def target_partition(cluster, topic):
    """A partition whose leader is not the controller, so that all rounds have the same kind of fault."""
    controller = cluster.run("status")["leader"]
    return next(one for one in partitions(cluster, topic) if f"node-{one['leader']}" != controller)


def signal_leader(action, cluster, topic):
    partition = target_partition(cluster, topic)["partition"]
    return {"election": election_ms(cluster, action, f"leader:{topic}/{partition}")}


def isolate_leader(cluster, topic):
    leader = str(target_partition(cluster, topic)["leader"])
    cluster.run("net", "partition", leader)
    return {}


def killed(subjects, figures):
    """How long does a producer wait when the leader of its partition dies? Four clients write with their default
    settings. Each writes a record to all three partitions, waits for the acknowledgments, and pauses for 10 ms. Then
    a leader that is not the controller gets SIGKILL.

    A client's row is its longest time without an acknowledgment, including that pause. The row `election` is the time
    that `chronik-dev kill` reports. When kafkajs gives up on a record, our program sends the record again. Kafka's
    figures follow from its `broker.session.timeout.ms` of 9 s, so we do not warm Kafka up for this test.
    """
    measure(subjects, figures, partial(signal_leader, "kill"))
    figures.plotted = list(figures.rows)


def isolated(subjects, figures):
    """The same four clients write, but the leader is cut off from the other nodes instead of being killed. The clients
    can still reach it. `stalled` means that the client was still waiting when we healed the network after 75 s.
    """
    measure(subjects, figures, isolate_leader)


def paused(subjects, figures):
    """The same four clients write, and the leader is frozen with SIGSTOP. The leader's connections stay open, so each
    client waits at least until its own request times out, even if there is a new leader much earlier. We measure
    this only once.
    """
    measure(subjects, figures, partial(signal_leader, "pause"), rounds=1)
