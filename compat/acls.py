"""The ACLs that the verdicts of `run` suggest are enough for the service of examples/acls, here and on Apache Kafka."""

import json
import os
import re
import shlex
import shutil
import socket
import subprocess
import tempfile
import tomllib
from functools import partial
from pathlib import Path
from typing import NamedTuple

from apache import Apache
from applications import EXAMPLES, command
from engines import NEWEST
from production import until
from registries import INSTALLED, PROGRAMS, maven, run

QUICK = "the example"
EXAMPLE = EXAMPLES / "acls"
PROJECT = (EXAMPLE / "chronik.toml").read_text()
PASSWORD = tomllib.loads(PROJECT)["security"]["users"]["billing"]
SEED = (EXAMPLE / "orders.jsonl").read_text()
LINE_PREFIX = "add to acls in chronik.toml: "
COMMAND_PREFIX = "or run as an administrator: "
SASL_PORT = 18191
# The administrator uses the PLAINTEXT listener, so the suggested commands need no further option.
KAFKA_SETTINGS = f"""\
controller.quorum.voters=1@127.0.0.1:29191
listeners=PLAINTEXT://127.0.0.1:19191,SASL_PLAINTEXT://127.0.0.1:{SASL_PORT},CONTROLLER://127.0.0.1:29191
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
sasl.enabled.mechanisms=PLAIN
listener.name.sasl_plaintext.plain.sasl.jaas.config=\
org.apache.kafka.common.security.plain.PlainLoginModule required user_billing="{PASSWORD}";
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
default.replication.factor=1
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
group.initial.rebalance.delay.ms=0
"""
KAFKA_CLIENT = {
    "KAFKA_BOOTSTRAP_SERVERS": f"127.0.0.1:{SASL_PORT}",
    "KAFKA_SECURITY_PROTOCOL": "SASL_PLAINTEXT",
    "KAFKA_SASL_MECHANISM": "PLAIN",
    "KAFKA_SASL_USERNAME": "billing",
    "KAFKA_SASL_PASSWORD": PASSWORD,
}
STREAMS = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True, "timeout": 180}


class Suggestions(NamedTuple):
    """What one verdict suggests: lines for chronik.toml, and the same ACLs as commands."""

    lines: list[str]
    commands: list[str]


def service():
    return command(EXAMPLE / "billing.py")


def judge(binary, project):
    """Runs the service with this project file. Returns `None` if it passes without a suggestion."""
    with tempfile.TemporaryDirectory(prefix="compat-") as folder:
        shutil.copy(EXAMPLE / "orders.jsonl", folder)
        Path(folder, "chronik.toml").write_text(project)
        words = [binary, "run", "--expect", "orders => invoices", "--json", "--", *service()]
        result = subprocess.run(words, cwd=folder, **STREAMS)
    data = json.loads(result.stdout)["data"]
    assert data, result.stdout + result.stderr
    application = data["application"]
    details = [detail for finding in application["findings"] for detail in finding["details"]]
    lines = [detail.removeprefix(LINE_PREFIX) for detail in details if detail.startswith(LINE_PREFIX)]
    commands = [detail.removeprefix(COMMAND_PREFIX) for detail in details if detail.startswith(COMMAND_PREFIX)]
    expected = (1, "fail") if lines else (0, "pass")
    assert (result.returncode, application["verdict"]) == expected, application["text"] + result.stderr
    return Suggestions(lines, commands) if lines else None


def follow_suggestions(binary, project):
    """Adds the suggested lines to the project file until the service passes. Returns the suggestions of each run."""
    runs = []
    while suggestions := judge(binary, project):
        for line in suggestions.lines:
            assert line not in project, f"the verdict suggests a line that the file has: {line}"
            project = project.replace("acls = [\n", f"acls = [\n{line}\n")
        runs.append(suggestions)
    assert runs, "the service has passed with too few rights"
    return runs


def complete_example(binary):
    """The example lacks only the rights for its group and its transactional id, so no other ACL may be suggested."""
    lines = [line for suggestions in follow_suggestions(binary, PROJECT) for line in suggestions.lines]
    resources = {re.search(r'(\w+ = "[^"]+") },$', line)[1] for line in lines}
    assert resources == {'group = "billing"', 'transactional_id = "billing-1"'}, lines


def replay_on_kafka(binary):
    """Starts without any ACL. On Apache Kafka, too, the service must fail until it has the last run's ACLs."""
    runs = follow_suggestions(binary, re.sub(r" *{ allow .*\n", "", PROJECT))
    java = maven("kafka_2.13", "kafka-tools")(INSTALLED / f"apache-kafka-{NEWEST}", NEWEST)
    with Apache(java, 1, KAFKA_SETTINGS) as kafka:
        until("Apache Kafka listens", is_listening)
        run(binary, "topic", "create", "orders", "invoices", "--bootstrap", kafka.bootstrap)
        produce = [binary, "produce", "orders", "--format", "json", "--bootstrap", kafka.bootstrap]
        subprocess.run(produce, input=SEED, text=True, check=True, capture_output=True, timeout=120)
        administrator = Administrator(kafka)
        for suggestions in runs:
            result = run_on_kafka()
            is_denied = result.returncode != 0 and "AUTHORIZATION_FAILED" in result.stderr
            assert is_denied, f"Apache Kafka does not require {suggestions.lines}\n{result.stderr}"
            administrator.add(suggestions.commands)
        result = run_on_kafka()
        assert result.returncode == 0, result.stderr
        consume = [binary, "consume", "invoices", "--from-beginning", "--read-committed", "--format", "{key}"]
        keys = run(*consume, "--bootstrap", kafka.bootstrap).split()
        assert sorted(keys) == sorted(json.loads(line)["key"] for line in SEED.splitlines()), keys


def fault_on_denied_writes(binary):
    """The example's user may write to `invoices`, but not to `orders`. A fault on denied writes has tested nothing."""
    program = command(PROGRAMS / "paced_writes.py")
    words = [binary, "run", "--allow", "denied", "--faults", "retry-produce", "--", *program]
    for topic, exit_code in ("invoices", 0), ("orders", 7):
        result = subprocess.run([*words, topic], cwd=EXAMPLE, **STREAMS)
        assert result.returncode == exit_code, result.stdout + result.stderr


def is_listening():
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", SASL_PORT)) == 0


def run_on_kafka():
    return subprocess.run(service(), env=os.environ | KAFKA_CLIENT, **STREAMS)


class Administrator:
    """A shell with `kafka-acls` in its PATH, and the address of Apache Kafka in $BOOTSTRAP_SERVERS."""

    def __init__(self, kafka):
        script = Path(kafka.folder.name, "kafka-acls")
        script.write_text(f'#!/bin/sh\nexec {shlex.join(kafka.command("org.apache.kafka.tools.AclCommand"))} "$@"\n')
        script.chmod(0o755)
        path = f"{script.parent}:{os.environ['PATH']}"
        self.environment = os.environ | {"PATH": path, "BOOTSTRAP_SERVERS": kafka.bootstrap}
        self.added = 0

    def shell(self, line):
        return run("sh", "-c", line, env=self.environment, timeout=120)

    def add(self, commands):
        """Runs commands that add one ACL each. The broker learns of an ACL only after the controller has responded."""
        for line in commands:
            self.shell(line)
        self.added += len(commands)
        listing = "kafka-acls --bootstrap-server $BOOTSTRAP_SERVERS --list"
        until("the broker has the ACLs", lambda: self.shell(listing).count("(principal=") == self.added)


def cases(binary):
    yield "the example", partial(complete_example, binary)
    yield "a fault that hits only denied writes", partial(fault_on_denied_writes, binary)
    yield "from no ACL, here and on Apache Kafka", partial(replay_on_kafka, binary)
