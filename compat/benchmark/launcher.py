"""What a user waits for besides records, and what a cluster costs while it is not used."""

import os
import subprocess
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import replace
from multiprocessing import get_context
from pathlib import Path

from applications import command
from registries import HERE, PROGRAMS, run

from .figures import Figures
from .subject import ROUNDS, Usage, election_ms, in_turns, running

FEW, MANY = 10, 1000
# The seconds after a topic's creation that do not count as idle, and the seconds of one sample.
SETTLING, SAMPLE = 20, 5
OLD_TESTS = 20_000
SHORT_EXPIRY = [
    "offsets.retention.minutes=1",
    "offsets.retention.check.interval.ms=1000",
    "producer.id.expiration.ms=20000",
    "transactional.id.expiration.ms=20000",
]
STARTS = 2000
STARTS_AT_ONCE = 8
# All clusters of a user share these, so they stay.
SHARED_DIRECTORIES = {"chronik-dev", "chronik-dev/clusters", "chronik-dev/supervisors"}
# In seconds.
BUILD_TIMEOUT = 3 * 3600
HISTORY_TIMEOUT = 3600


@contextmanager
def timed(figures, row, column):
    began = time.monotonic()
    yield
    figures.add(f"{row}: s", column, time.monotonic() - began)


def sample_idle(clusters, figures, partitions):
    """Returns the KiB of a node of each cluster."""
    usages = {name: Usage(cluster) for name, cluster in clusters.items()}
    time.sleep(SETTLING)
    for _ in range(ROUNDS):
        before = {name: usage.cpu_seconds() for name, usage in usages.items()}
        time.sleep(SAMPLE)
        for name, usage in usages.items():
            share = (usage.cpu_seconds() - before[name]) / SAMPLE
            figures.add(f"{partitions:,} partitions: % of a core", name, 100 * share)
            figures.add(f"{partitions:,} partitions: MiB/node", name, usage.kib_per_node() / 1024)
    return {name: usage.kib_per_node() for name, usage in usages.items()}


def idle(subjects, figures):
    """What does a cluster cost while you do not use it? Three nodes run without clients, and the measurement begins 20
    s after their topics were created. The CPU time is that of all nodes and the supervisor, and the memory is
    resident memory.

    Kafka is not warmed up here. Its memory depends more on the size of its heap than on the number of partitions.
    """
    with running(subjects) as clusters:
        for cluster in clusters.values():
            cluster.run("topic", "create", "few", "--partitions", str(FEW))
        few = sample_idle(clusters, figures, FEW)
        for cluster in clusters.values():
            cluster.run("topic", "create", "many", "--partitions", str(MANY - FEW))
        for name, kib in sample_idle(clusters, figures, MANY).items():
            figures.add("each further partition: KiB/node", name, (kib - few[name]) / (MANY - FEW))


def start(subjects, figures):
    """How long does a test wait for a new cluster? `run -- true` starts three nodes, waits until they are ready, runs a
    command that does nothing, and removes the cluster. Kafka's time includes formatting its storage and starting three
    JVMs. Each program runs once before we measure, so that its files are in the page cache.
    """

    def run_once(figures, subject):
        with timed(figures, "`run -- true`", subject.name):
            run(subject.binary, "run", *subject.options, "--", "true")

    for subject in subjects:
        run_once(Figures(), subject)
    for subject in in_turns(subjects):
        run_once(figures, subject)


def commands(subjects, figures):
    """How long do the commands for faults take? The elections are those of the controller, in a cluster without
    clients. That cluster has just started, except in the row `idle`, for which it has been idle for 20 s.
    """
    for subject in in_turns(subjects, 3 * ROUNDS):
        for action in "kill", "pause":
            with subject.cluster() as cluster:
                figures.add(f"election after `{action}`: ms", subject.name, election_ms(cluster, action, "leader"))
    for _ in range(ROUNDS):
        with running(subjects) as clusters:
            time.sleep(SETTLING)
            for name, cluster in clusters.items():
                figures.add("election after `pause`, idle: ms", name, election_ms(cluster, "pause", "leader"))
    for subject in in_turns(subjects):
        with timed(figures, "`scenario all`", subject.name):
            run(subject.binary, "scenario", "all")


def start_after_history(subjects, figures):
    """Does a cluster start more slowly after months of use? We kill all nodes, and measure the next `up`. Both clusters
    have the same topics, but one of them has served 20,000 tests before. Each of these tests had a topic, a group
    and a transactional producer of its own. The topics were deleted, and the groups and producers have expired.
    """
    subject = replace(subjects[0], settings=SHORT_EXPIRY)
    with subject.cluster() as new, subject.cluster() as old:
        for cluster, tests in (new, 1), (old, OLD_TESTS):
            cluster.run("topic", "create", "few", "--partitions", str(FEW))
            history = [*command(PROGRAMS / "history.py"), cluster.bootstrap, str(tests), "few"]
            subprocess.run(history, check=True, timeout=HISTORY_TIMEOUT)
        clusters = {"new": new, f"after {OLD_TESTS:,} tests": old}
        for number, (name, cluster) in enumerate(in_turns(clusters.items())):
            cluster.run("kill", "all")
            cluster.run("down")
            with timed(figures, "first `up`" if number < len(clusters) else "later `up`", name):
                cluster.run("up", "-d")


def processes_with(variable):
    """The ids of the processes that have this `NAME=VALUE` in their environment."""
    for path in Path("/proc").glob("[0-9]*/environ"):
        with suppress(OSError):
            if variable.encode() in path.read_bytes().split(b"\0"):
                yield path.parent.name


def many_starts(subjects, figures):
    """Can a test suite start many clusters in parallel? We run `run -- true` 2,000 times, eight at a time. The
    benchmark fails if a start fails, or if a process or a file is left behind.
    """

    def start_one(subject, folder):
        variables = dict.fromkeys(["HOME", "TMPDIR", "XDG_DATA_HOME", "XDG_RUNTIME_DIR"], folder)
        with timed(figures, "one start", subject.name):
            run(subject.binary, "run", "--", "true", env=os.environ | variables, cwd=folder)

    for subject in subjects:
        with tempfile.TemporaryDirectory(prefix="compat-") as folder:
            with timed(figures, "all starts", subject.name), ThreadPoolExecutor(STARTS_AT_ONCE) as pool:
                list(pool.map(start_one, [subject] * STARTS, [folder] * STARTS))
            left = list(processes_with(f"TMPDIR={folder}"))
            left += {str(path.relative_to(folder)) for path in Path(folder).rglob("*")} - SHARED_DIRECTORIES
            assert not left, f"left behind: {left[:20]}"


def build_cpu_seconds(commit):
    """Must run in a process of its own, because it counts the time of all children."""
    with tempfile.TemporaryDirectory(prefix="compat-") as folder:
        run("git", "clone", "--quiet", HERE.parent, folder)
        run("git", "checkout", "--quiet", commit, cwd=folder)
        run("cargo", "fetch", "--locked", cwd=folder)
        before = os.times()
        run("cargo", "build", "--locked", "--target-dir", "target", cwd=folder, timeout=BUILD_TIMEOUT)
        after = os.times()
    return after.children_user + after.children_system - before.children_user - before.children_system


def first_build(revisions, figures):
    """`cargo build`, the build of the README's first command, in a fresh clone. The builds run at the same time. CPU
    time is the sum over all cores.
    """
    commits = [run("git", "rev-parse", "--short", revision, cwd=HERE).strip() for revision in revisions]
    with ProcessPoolExecutor(len(commits), get_context("fork")) as pool:
        for commit, seconds in zip(commits, pool.map(build_cpu_seconds, commits), strict=True):
            figures.add("CPU time: s", commit, seconds)
