"""Runs the launcher and the scenarios with Apache Kafka as the engine."""

import json
import os
import signal
import subprocess
import time
from functools import partial
from pathlib import Path

from applications import PRODUCERS, run_with_fault
from cluster import Cluster
from registries import INSTALLED, maven

OLDEST, OLDER, OLD, NEW = "3.3.2", "3.6.2", "3.9.1", "4.1.1"
# This version has a version of ApiVersions that the relays cannot read.
NEWEST = "4.4.0"
SCENARIOS = (
    "clean-startup topic-replication node-failure-recovery leader-failover graceful-shutdown "
    "metadata-persistence network-partition"
).split()
UNSAFE = "--set=unclean.leader.election.enable=true,min.insync.replicas=1"
QUICK = f"{NEW} network-partition"


def engine(version):
    folder = INSTALLED / f"apache-kafka-{version}"
    maven("kafka_2.13", "kafka-tools")(folder, version)
    return ["--engine", "kafka", "--engine-home", folder / "jars"]


def run_scenario(binary, *words):
    result = subprocess.run([binary, "scenario", *words, "--json"], capture_output=True, text=True, timeout=1800)
    return json.loads(result.stdout)


def verdict(binary, expected, *words):
    envelope = run_scenario(binary, *words)
    assert envelope["data"] and envelope["data"]["verdict"] == expected, envelope["error"]


def scenario(binary, version, *words, expected="pass"):
    verdict(binary, expected, *words, *engine(version))


def old_transactions(binary):
    """In some runs, a fenced producer discards the offset of its successor (docs/anomalies.md). All else must hold."""
    envelope = run_scenario(binary, "transactions", *engine(OLD))
    assert envelope["data"], envelope["error"]
    (result,) = envelope["data"]["scenarios"]
    broken = {anomaly["invariant"] for anomaly in result["anomalies"]}
    assert result["verdict"] == "pass" or (result["verdict"], broken) == ("fail", {"committed-offsets"}), result


def runs(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rsplit(") ")[1][0] != "Z"
    except OSError:
        return False


def commands(binary):
    """Uses a running cluster as a user does, and at last kills its supervisor."""
    with Cluster(binary, options=engine(NEW)) as kafka:
        kafka.run("topic", "create", "orders")
        kafka.run("produce", "orders", "--count", "100")
        for fault, undo in (("pause", "resume"), ("stop", "start")):
            done = kafka.run(fault, "leader")
            assert done["new_leader"] not in (None, done["old_leader"]), done
            kafka.run(undo, "all")
        file = Path(kafka.folder.name) / "remote.toml"
        file.write_text("".join(f'{it} = "{binary} {it} {{id}} --cluster {kafka.name}"\n' for it in ("kill", "start")))
        verdict(binary, "pass", "leader-failover", "--bootstrap", kafka.bootstrap, "--fault-commands", file)
        status = kafka.run("status")
        assert all(node["load"]["partitions"] >= 3 for node in status["nodes"]), status
        os.kill(status["supervisor_pid"], signal.SIGKILL)
        deadline = time.monotonic() + 1
        while any(runs(node["pid"]) for node in status["nodes"]):
            assert time.monotonic() < deadline, "a JVM outlives its supervisor"
            time.sleep(0.01)


def newest_producer(binary):
    source = PRODUCERS["Java"]
    java = maven("kafka-clients")(INSTALLED / f"Java-{NEWEST}", NEWEST)(str(source))
    program = [*java[:-1], source.stem, "numbers", "40", "true"]
    application = run_with_fault(binary, program, "leader-kill", *engine(NEWEST))
    assert application["verdict"] == "pass", application["text"]


def cases(binary):
    for name in SCENARIOS:
        yield f"{NEW} {name}", partial(scenario, binary, NEW, name)
    yield f"{NEW} acks=1", partial(scenario, binary, NEW, "network-partition", "--acks", "1", expected="expected-loss")
    yield f"{NEW} commands", partial(commands, binary)
    for version in (OLDER, OLD, NEWEST):
        yield f"{version} all", partial(scenario, binary, version, "all")
    for name in ("chaos", "late-commit", "unclean-election"):
        yield f"{NEWEST} {name}", partial(scenario, binary, NEWEST, name)
    yield f"{NEWEST} unsafe settings", partial(scenario, binary, NEWEST, "unclean-election", UNSAFE, expected="fail")
    yield f"{OLDER} unsafe settings", partial(scenario, binary, OLDER, "unclean-election", UNSAFE, expected="unknown")
    yield f"{OLD} transactions", partial(old_transactions, binary)
    yield f"{OLD} late-commit", partial(scenario, binary, OLD, "late-commit", expected="fail")
    yield f"{NEWEST} Java producer", partial(newest_producer, binary)
    yield f"{OLDEST} network-partition", partial(scenario, binary, OLDEST, "network-partition")
