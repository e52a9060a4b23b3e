"""Runs the tests of the libraries in ../libraries, each with its ecosystem's own runner."""

import json
import os
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path

from registries import HERE, INSTALLED, need, npm, pypi, run

LIBRARIES = HERE.parent / "libraries"
QUICK = "python|node"
TIMEOUT = 60


@dataclass
class Commands:
    tests: list
    # The arguments for `tests` that select the test for an enclosing `run`. It produces 10 records.
    under_run: list
    # Starts a cluster, prints its status and forgets it. Starts another one, changes its own environment, and prints
    # that cluster's status for each line of stdin. With the argument "handle", it handles SIGINT.
    holder: list


@cache
def python():
    folder = INSTALLED / "library-pytest"
    pypi("pytest==9.2.0", "pytest-xdist==3.9.0", "confluent-kafka=={}")(folder, "2.17.0")
    # Without autoload, an installed wheel cannot register the plugin a second time.
    words = ["env", f"PYTHONPATH={folder}:{LIBRARIES}/python", "PYTEST_DISABLE_PLUGIN_AUTOLOAD=1", sys.executable]
    tests = [*words, "-m", "pytest", "-p", "chronik_dev.pytest_plugin", "-p", "no:cacheprovider"]
    return Commands(tests, ["tests/under_run.py::test_sharing"], [*words, "tests/holder.py"])


@cache
def node():
    folder = INSTALLED / "library-node"
    npm("kafkajs@{}")(folder, "2.2.4")
    tests = ["env", f"NODE_PATH={folder}/node_modules", "node", "--test", "--test-reporter=spec"]
    return Commands(tests, ["tests/under-run.mjs"], ["node", "--expose-gc", "tests/holder.mjs"])


@cache
def java():
    need("javac", "default-jdk-headless")
    need("mvn", "maven")
    maven = ["mvn", "-q", "-B"]
    run(*maven, "test-compile", "dependency:copy-dependencies", cwd=LIBRARIES / "java")
    classes = "target/classes:target/test-classes:target/dependency/*"
    holder = ["java", "--add-opens=java.base/java.util=ALL-UNNAMED", "-cp", classes, "dev.chronik.Holder"]
    return Commands([*maven, "test"], ["-Dtest=UnderRun"], holder)


@cache
def go():
    holder = INSTALLED / "library-go/holder"
    run("go", "build", "-buildvcs=false", "-o", holder, "./holder", cwd=LIBRARIES / "go/tests")
    return Commands(["go", "test", "-C", "tests", "-count=1"], ["-run=TestUnderRun"], [holder])


@cache
def rust():
    folder = INSTALLED / "library-rust"
    flags = ["--locked", "--target-dir", folder]
    run("cargo", "build", "--examples", *flags, cwd=LIBRARIES / "rust")
    under_run = ["--", "--ignored", "cluster_of_run"]
    return Commands(["cargo", "test", *flags], under_run, [folder / "debug/examples/holder"])


def test(binary, library):
    """`library` is named after its folder. It installs what the tests need and returns their commands."""
    need("ps", "procps")
    run("env", f"CHRONIK_BIN={binary}", *library().tests, cwd=LIBRARIES / library.__name__)


def under_run(binary, library, flags, selection):
    words = [binary, "run", "--json", *flags, "--", *library().tests, *selection]
    return json.loads(run("env", f"CHRONIK_BIN={binary}", *words, cwd=LIBRARIES / library.__name__))["data"]


def acked_under_run(binary, library, flags, selection):
    with tempfile.TemporaryDirectory(prefix="compat-") as report:
        verdict = under_run(binary, library, ["--report", report, *flags], selection)["application"]
    assert verdict["verdict"] == "pass", verdict["text"]
    return sum(client["acked"] for client in verdict["clients"])


def sharing(binary, library):
    assert acked_under_run(binary, library, [], library().under_run) == 10


def parallel_faults(binary):
    selection = ["-p", "xdist.plugin", "-n2", "tests/under_run.py::test_faults"]
    assert acked_under_run(binary, python, ["--faults=leader-kill"], selection) == 800


def outage(binary):
    assert acked_under_run(binary, python, [], ["tests/under_run.py::test_outage"]) == 10


def plain_run(binary):
    under_run(binary, python, ["--sasl", "--set=num.partitions=2"], ["tests/under_run.py::test_plain_run"])


@contextmanager
def holding(binary, library, *words):
    """Yields the holder and the statuses of its clusters. The block ends the holder, and the clusters must follow."""
    need("ps", "procps")
    folder = LIBRARIES / library.__name__
    # `eval "$(chronik-dev env)"` sets the last two, and they must not make the library attach.
    variables = [f"CHRONIK_BIN=./{os.path.relpath(binary, folder)}", "CHRONIK_CLUSTER=other", "BOOTSTRAP_SERVERS=other"]
    with subprocess.Popen(
        ["env", *variables, *library().holder, *words],
        cwd=folder,
        bufsize=0,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        start_new_session=True,
        # A background job inherits an ignored SIGINT.
        preexec_fn=partial(signal.signal, signal.SIGINT, signal.SIG_DFL),
    ) as holder:
        try:
            statuses = [read_status(holder), request_status(holder)]
            yield holder, statuses
            holder.wait(TIMEOUT)
        finally:
            holder.kill()
    for status in statuses:
        wait_until_gone(status)


def read_status(holder):
    assert select.select([holder.stdout], [], [], TIMEOUT)[0], "the holder prints no status"
    line = holder.stdout.readline()
    assert line, holder.communicate(timeout=TIMEOUT)[1].decode()
    return json.loads(line)


def request_status(holder):
    holder.stdin.write(b"\n")
    return read_status(holder)


def is_running(pid):
    state = subprocess.run(["ps", "-o", "stat=", "-p", str(pid)], capture_output=True, text=True).stdout.strip()
    return state and not state.startswith("Z")


def wait_until_gone(status):
    deadline = time.monotonic() + TIMEOUT
    while running := list(filter(is_running, [status["supervisor_pid"], status["nodes"][0]["pid"]])):
        assert time.monotonic() < deadline, f"still running: {running}"
        time.sleep(0.05)
    assert not Path(status["directory"]).exists()


def handled_interrupt(binary, library):
    with holding(binary, library, "handle") as (holder, statuses):
        os.killpg(holder.pid, signal.SIGINT)
        assert request_status(holder)["state"] == "ready"
        for status in statuses:
            run(binary, "topic", "create", "orders", "--cluster", status["cluster"])
        os.killpg(holder.pid, signal.SIGKILL)


def unhandled_interrupt(binary, library):
    with holding(binary, library) as (holder, _statuses):
        os.killpg(holder.pid, signal.SIGINT)


def cases(binary):
    binary = os.path.abspath(shutil.which(binary) or binary)
    for library in (python, node, java, go, rust):
        name = library.__name__
        yield name, partial(test, binary, library)
        yield f"{name} under run", partial(sharing, binary, library)
        yield f"{name} handles Ctrl-C and is killed", partial(handled_interrupt, binary, library)
        yield f"{name} ends by Ctrl-C", partial(unhandled_interrupt, binary, library)
    yield "python in parallel under faults", partial(parallel_faults, binary)
    yield "python attaches during an outage", partial(outage, binary)
    yield "python under a run without relays and options", partial(plain_run, binary)
