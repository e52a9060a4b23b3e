"""The clusters that are compared, their use of the machine, and the clients that measure them."""

import os
import re
import select
import subprocess
import time
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from cluster import Cluster
from production import until

ROUNDS = int(os.environ.get("ROUNDS", "5"))
# Longer than the request timeout of any client, in seconds.
ANSWER_TIMEOUT = 300
# A cluster is idle if it takes less than this share of a core for this many seconds.
# Three idle Kafka nodes take about half of it.
IDLE_SHARE, IDLE_SAMPLE = 0.3, 0.25


@dataclass
class Subject:
    """A column of the tables."""

    name: str
    binary: str
    settings: list
    options: list = field(default_factory=list)

    def cluster(self):
        cluster = Cluster(self.binary, options=self.options)
        cluster.settings = self.settings
        return cluster


@contextmanager
def running(subjects):
    """A cluster for each subject, by its name."""
    with ExitStack() as stack:
        yield {subject.name: stack.enter_context(subject.cluster()) for subject in subjects}


def in_turns(items, rounds=ROUNDS):
    """Yields each item once in each round. Each round begins with another one."""
    items = list(items)
    for number in range(rounds):
        first = number % len(items)
        yield from items[first:] + items[:first]


def election_ms(cluster, action, selector):
    """Kills or pauses a leader, and returns the time until there is a new one."""
    took = cluster.run(action, selector)["election_ms"]
    assert took, f"no new leader after `{action} {selector}`"
    return took


class Usage:
    """Reads what the nodes and the supervisor of a cluster use."""

    def __init__(self, cluster):
        status = cluster.run("status")
        self.nodes = [node["pid"] for node in status["nodes"]]
        self.supervisor = status["supervisor_pid"]

    def cpu_seconds(self):
        # This is the id that clock_getcpuclockid(3) returns. /proc/PID/stat counts in steps of 10 ms.
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in [self.supervisor, *self.nodes])

    def wait_until_idle(self):
        """So that the files of the last round are not written or deleted during the next one."""

        def is_idle():
            before = self.cpu_seconds()
            time.sleep(IDLE_SAMPLE)
            return self.cpu_seconds() - before < IDLE_SHARE * IDLE_SAMPLE

        until("the cluster is idle", is_idle)
        os.sync()

    def kib_per_node(self):
        statuses = [Path(f"/proc/{pid}/status").read_text() for pid in self.nodes]
        return sum(int(re.search(r"VmRSS:\s*(\d+)", status)[1]) for status in statuses) / len(statuses)


@contextmanager
def client(*command):
    """Starts a program that answers each line with a line. Yields the function that asks it."""

    def ask(*words):
        print(*words, file=process.stdin, flush=True)
        answer = select.select([process.stdout], [], [], ANSWER_TIMEOUT)[0] and process.stdout.readline()
        assert answer, f"no answer to {words} from {command}"
        return answer

    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield ask
        finally:
            process.kill()
