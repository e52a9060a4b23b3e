"""What a row of the matrix runs. Each function here returns one that yields (case, function) pairs.

A case fails if its function raises an AssertionError, and is skipped if it raises SkipTest.
"""

import json
import os
import subprocess
from functools import partial
from pathlib import Path
from unittest import SkipTest

import records
from records import Program
from registries import HERE


def kafka(program, codecs=records.ALL, copier=None):
    """`copier` is the program that copies in transactions."""

    def cases(command, cluster):
        client = Program(command(program), cluster)
        for codec in codecs.split():
            yield codec, partial(records.compression, client, codec)
        yield "one address", partial(records.one_address, client)
        yield f"{records.KILLS} kills", partial(records.failover, client)
        if copier:
            copying = Program(command(copier), cluster)
            yield "transactions", partial(records.transactions, client, copying)
            yield f"transactions, {records.KILLS} kills", partial(records.transactions_and_failover, client, copying)

    return cases


def application(program):
    """A Streams application or Connect job that copies a topic, with and without transactions."""

    def cases(command, cluster):
        client = Program(command("Java.java"), cluster)
        often, once = (
            Program(["env", f"GUARANTEE={guarantee}", *command(program)], cluster)
            for guarantee in ("at_least_once", "exactly_once_v2")
        )
        yield f"at least once, {records.KILLS} kills", partial(records.at_least_once, client, often)
        yield "transactions", partial(records.transactions, client, once)
        yield f"transactions, {records.KILLS} kills", partial(records.transactions_and_failover, client, once)

    return cases


def whole(program):
    """A program that checks everything itself."""

    def check(command, cluster):
        options = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True, "timeout": 300}
        result = subprocess.run(command(program), env=cluster.environment(), **options)
        assert result.returncode == 0, result.stdout[-1000:] + result.stderr[-3000:]

    return lambda command, cluster: [(program, partial(check, command, cluster))]


def go_tests(package, *flags, environment):
    """The tests that a Go module ships. `environment` has the variables that they need."""

    def cases(command, cluster):
        words = [*command("test"), *flags, package]
        variables = {**cluster.environment(), **environment(command, cluster)}
        result = subprocess.run(words, env=variables, stdin=subprocess.DEVNULL, capture_output=True, text=True)
        printed, ended = {}, {}
        for event in map(json.loads, filter(lambda line: line.startswith("{"), result.stdout.splitlines())):
            test = event.get("Test", "").split("/")[0]
            printed[test] = printed.get(test, "") + event.get("Output", "")
            if event.get("Test") == test and event["Action"] in ("pass", "fail", "skip"):
                ended[test] = event["Action"]
        assert ended, result.stdout[-2000:] + result.stderr[-2000:]
        # A test without an end was running when the suite crashed or timed out.
        for test in sorted(filter(None, printed)):
            yield test, partial(expect, "pass", ended.get(test), printed[test])

    return cases


def sarama_servers(command, cluster):
    """sarama's tests connect to five brokers through toxiproxy, and stop brokers with Docker."""
    servers = [f"127.0.0.1:{ports['kafka']}" for ports in cluster.ports]
    proxies = [
        {"name": f"kafka{i + 1}", "listen": f"127.0.0.1:{29091 + i}", "upstream": server, "enabled": True}
        for i, server in enumerate(servers)
    ]
    configuration = Path(cluster.folder.name) / "toxiproxy.json"
    configuration.write_text(json.dumps(proxies))
    cluster.beside(*command("github.com/Shopify/toxiproxy/v2/cmd/server"), "-config", configuration)
    path = f"{HERE}/sarama:{os.environ['PATH']}"
    return {"TOXIPROXY_ADDR": "http://localhost:8474", "KAFKA_VERSION": "4.1.1", "PATH": path}


def librdkafka_tests(command, cluster, protocol="classic"):
    """It skips those that need no broker, and slow ones."""
    report, configuration = (Path(cluster.folder.name) / name for name in ("report.json", "test.conf"))
    configuration.write_text(f"metadata.broker.list={cluster.bootstrap}\ntest.timeout.multiplier=2\n")
    own = {"TEST_REPORT": report, "RDKAFKA_TEST_CONF": configuration, "BROKERS": cluster.bootstrap}
    variables = {**cluster.environment(), **own, "TEST_KAFKA_VERSION": "4.1.1"}
    variables["TEST_CONSUMER_GROUP_PROTOCOL"] = protocol
    options = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True, "errors": "replace"}
    result = subprocess.run([*command("test-runner"), "-L", "-Q", "-E", "-p5"], env=variables, timeout=1800, **options)
    for name, test in json.loads(report.read_text())["tests"].items():
        detail = [line for line in (result.stdout + result.stderr).splitlines() if name in line][-30:]
        # The row of the summary has the error. It comes last, because only the end is shown.
        detail.sort(key=lambda line: "FAILED |" in line)
        yield name, partial(expect, "PASSED", test["state"], "\n".join(detail))


def expect(expected, actual, detail):
    if actual in ("skip", "SKIPPED"):
        raise SkipTest
    assert actual == expected, detail[-3000:]
