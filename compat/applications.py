"""Tests the verdict on applications: the services of examples/, and faults between real clients and brokers."""

import json
import subprocess
import tempfile
from functools import cache, partial

from cluster import Cluster
from matrix import MATRIX
from registries import HERE, INSTALLED, PROGRAMS, run

EXAMPLES = HERE.parent / "examples"
CLIENTS = {".py": "confluent-kafka", ".java": "Java", ".go": "franz-go", ".js": "kafkajs"}
PRODUCERS = {"librdkafka": PROGRAMS / "one_by_one.py", "Java": PROGRAMS / "OneByOne.java"}
# The correct service, the faulty one, the finding about it, and the fault and the options that expose it.
PAIRS = [
    (
        "python/billing.py",
        "python/billing_commits_early.py",
        "missing-output",
        "app-kill",
        "--expect=orders -> invoices",
    ),
    ("java/Payments.java", "java/PaymentsIgnoresErrors.java", "unacked", "network-partition"),
    ("go/shipping.go", "node/shipping_without_idempotence.js", "duplicate", "lost-produce-response", "--strict"),
]
RECORDS = list(range(10))
QUICK = "(billing|Ignores|without).* run 1|librdkafka net"


@cache
def command(source):
    """Builds a program with the newest version of its client, in the folder that compat/run uses for it."""
    (client,) = (client for client in MATRIX if client.name == CLIENTS[source.suffix])
    version = client.versions[-1]
    words = client.install(INSTALLED / f"{client.name}-{version}", version)(str(source))
    return [*words[:-1], source.stem] if source.suffix == ".java" else words


def run_with_fault(binary, program, fault, *options):
    """Returns the verdict on a program that ended with exit code 0."""
    with tempfile.TemporaryDirectory(prefix="compat-") as report:
        words = [binary, "run", "--faults", fault, *options, "--report", report, "--json", "--", *program]
        result = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=180)
    data = json.loads(result.stdout)["data"]
    assert data and data["exit_code"] == 0, result.stdout + result.stderr
    application = data["application"]
    assert result.returncode == {"pass": 0, "fail": 1, "unknown": 7}[application["verdict"]], result.stderr
    assert application["faults"], application["text"]
    return application


def kinds(application, severity):
    return {finding["kind"] for finding in application["findings"] if finding["severity"] == severity}


def passes(binary, service, *options):
    application = run_with_fault(binary, command(EXAMPLES / service), *options)
    assert application["verdict"] == "pass", application["text"]
    assert not kinds(application, "warning"), application["text"]


def fails(binary, service, kind, *options):
    application = run_with_fault(binary, command(EXAMPLES / service), *options)
    assert application["verdict"] == "fail", application["text"]
    assert kinds(application, "error") - {"no-idempotence", "early-commit"} == {kind}, application["text"]


def produce_with_fault(binary, producer, idempotence, *fault):
    """Returns the records in the topic and the verdict. The producer must use the fault up."""
    with Cluster(binary, options=["--client-links"]) as nodes:
        nodes.run("topic", "create", "numbers")
        nodes.run("net", *fault)
        assert nodes.run("status")["faults"], "the fault is not listed"
        servers = f"KAFKA_BOOTSTRAP_SERVERS={nodes.bootstrap}"
        run("env", servers, *command(producer), "numbers", str(len(RECORDS)), idempotence)
        left = nodes.run("status")["faults"]
        assert not left, left
        application = nodes.run("verdict")
        stored = run(binary, "consume", "numbers", "--from-beginning", "--cluster", nodes.name)
    return [int(line) for line in stored.split()], application


def stored_once(binary, producer, *fault):
    stored, application = produce_with_fault(binary, producer, "true", *fault)
    assert stored == RECORDS, stored
    assert not application["findings"], application["text"]


def stored_twice(binary, producer, *fault):
    stored, application = produce_with_fault(binary, producer, "false", *fault)
    assert stored == [0, *RECORDS], stored
    assert kinds(application, "warning") == {"duplicate", "no-idempotence"}, application["text"]


def slow_failover(binary, producer):
    program = [*command(producer), "numbers", "40", "true"]
    application = run_with_fault(binary, program, "leader-kill", "--like", "kafka")
    (client,) = application["clients"]
    assert application["verdict"] == "pass" and 9000 <= client["outage_ms"] <= 12000, application["text"]


def cases(binary):
    for correct, faulty, kind, fault, *options in PAIRS:
        for number in range(1, 6):
            yield f"{correct} run {number}", partial(passes, binary, correct, fault, *options)
        for number in range(1, 6):
            yield f"{faulty} run {number}", partial(fails, binary, faulty, kind, fault, *options)
        yield f"{correct} leader-kill", partial(passes, binary, correct, "leader-kill", *options)
    lose, fail = ["lose-response", "produce"], ["fail", "produce", "NOT_ENOUGH_REPLICAS", "--count", "5"]
    for name, producer in PRODUCERS.items():
        yield f"{name} net lose-response without idempotence", partial(stored_twice, binary, producer, *lose)
        yield f"{name} net lose-response with idempotence", partial(stored_once, binary, producer, *lose)
        yield f"{name} net fail", partial(stored_once, binary, producer, *fail)
        yield f"{name} --like kafka", partial(slow_failover, binary, producer)
