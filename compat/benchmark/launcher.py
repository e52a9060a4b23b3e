"""What a user waits for besides records, and what a cluster costs while it is not used."""

import os
import tempfile
import time
from contextlib import contextmanager

from registries import HERE, run

from .subject import ROUNDS, Usage, election_ms, in_turns, running

FEW, MANY = 10, 1000
# The seconds after a topic's creation that do not count as idle, and the seconds of one sample.
SETTLING, SAMPLE = 20, 5
# In seconds. A build with link-time optimization needs most of an hour on one core.
BUILD_TIMEOUT = 3 * 3600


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
    """Three nodes without clients, from 20 s after the creation of their topics. CPU time is that of all nodes and the
    supervisor. Memory is resident memory. The clusters run at the same time. Kafka is not warmed up here, and its
    memory follows the size of its heap more than the number of partitions.
    """
    with running(subjects) as clusters:
        for cluster in clusters.values():
            cluster.run("topic", "create", "few", "--partitions", str(FEW))
        few = sample_idle(clusters, figures, FEW)
        for cluster in clusters.values():
            cluster.run("topic", "create", "many", "--partitions", str(MANY - FEW))
        for name, kib in sample_idle(clusters, figures, MANY).items():
            figures.add("each further partition: KiB/node", name, (kib - few[name]) / (MANY - FEW))


def commands(subjects, figures):
    """`run -- true` starts three nodes, waits until they are ready, and removes them. The elections are those of
    the metadata leader, in a cluster without clients that has just started or has been idle for 20 s.
    """
    for subject in in_turns(subjects, 3 * ROUNDS):
        with timed(figures, "`run -- true`", subject.name):
            run(subject.binary, "run", "--", "true")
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


def cpu_seconds_of_children():
    times = os.times()
    return times.children_user + times.children_system


def first_build(revisions, figures):
    """`cargo build --release`, the build of `cargo install`, in a fresh clone. CPU time is the sum over all cores."""
    for revision in revisions:
        commit = run("git", "rev-parse", "--short", revision, cwd=HERE).strip()
        with tempfile.TemporaryDirectory(prefix="compat-") as folder:
            run("git", "clone", "--quiet", HERE.parent, folder)
            run("git", "checkout", "--quiet", commit, cwd=folder)
            run("cargo", "fetch", "--locked", cwd=folder)
            before = cpu_seconds_of_children()
            run("cargo", "build", "--release", "--locked", "--target-dir", "target", cwd=folder, timeout=BUILD_TIMEOUT)
            figures.add("CPU time: s", commit, cpu_seconds_of_children() - before)
            figures.add("binary: MB", commit, os.path.getsize(f"{folder}/target/release/chronik-dev") / 1e6)
