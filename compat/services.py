"""Runs `crash-test` on the sinks of examples/postgres, each with its own PostgreSQL server. RUNS=N repeats them."""

import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import stores
from applications import EXAMPLES
from registries import INSTALLED, PROGRAMS, need, once, run

SINKS = EXAMPLES / "postgres"
# The round that finds each wrong sink, its finding, and a part of its cause.
FAILING_ROUNDS = {
    "auto_commit": ("kill-before-write", "missing-output", "before its output was stored"),
    "two_transactions": ("kill-before-write", "missing-output", "first attempt did not finish"),
    "logs_errors": ("failed-write", "missing-output", "request to the dependency failed"),
    "check_then_insert": ("frozen-instance", "repeated-output", "Both then stored the output"),
    "ignores_deadlock": ("write-error", "missing-output", "request to the dependency failed"),
    "counts_again": ("kill-after-write", "wrong-amount", "processed again"),
    "counts_once": None,
    "fixed": None,
}
# The variants of billing_database_and_topic.py, each with the round that finds it.
DEAD_LETTER_ROUNDS = {
    "ignores-retry": "produce-outage",
    "ignores-dead-letter": "produce-outage",
    "ignores-failed-row": "produce-outage",
    "unawaited-letter": "kill-before-produce",
}
COUNT = "--expect=count(orders) == postgres:totals.orders"
# `.ci/full` runs all cases. They mostly wait, so several run at a time.
QUICK = None
JOBS = 6


def server_programs():
    """The folder of initdb and pg_ctl. Debian keeps them out of PATH."""
    if found := shutil.which("initdb"):
        return Path(found).resolve().parent
    debian = partial(Path("/usr/lib/postgresql").glob, "*/bin/initdb")
    if not any(debian()):
        need("initdb", "postgresql")
    return max(debian()).parent


def psql():
    return shutil.which("psql") or server_programs() / "psql"


@contextmanager
def postgres():
    """Yields the URL of a new server on loopback."""
    programs = server_programs()
    # PostgreSQL refuses to run as root.
    user = "nobody" if os.geteuid() == 0 else None
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    with tempfile.TemporaryDirectory(prefix="compat-") as folder:
        if user:
            shutil.chown(folder, user)
        control = partial(run, programs / "pg_ctl", "-D", "data", cwd=folder, user=user)
        control("initdb", "-o", "--no-sync --username=app --auth=trust")
        control("start", "-l", "log", "-o", f"-F -h 127.0.0.1 -p {port} -k {folder}")
        try:
            url = f"postgresql://app@127.0.0.1:{port}/postgres"
            run(psql(), url, "-qf", SINKS / "schema.sql")
            yield url
        finally:
            control("stop", "-m", "immediate")


def packages():
    """Installs what the sinks import, and returns the folder."""
    folder = INSTALLED / "examples-postgres"
    install = [sys.executable, "-m", "pip", "install", "-r", SINKS / "requirements.txt", "--target"]
    once(folder, partial(run, *install))
    return folder


def crash_test(binary, url, program, *options, **variables):
    """Runs the test on `program`, which is a Python file and its arguments. Returns the exit code and the verdict."""
    with tempfile.TemporaryDirectory(prefix="compat-") as report:
        words = [binary, "crash-test", "--json", "--report", report, *options, "--", sys.executable, *program]
        variables = os.environ | variables | {"DATABASE_URL": url, "PYTHONPATH": str(packages())}
        result = subprocess.run(words, cwd=SINKS, env=variables, capture_output=True, text=True, timeout=1200)
    data = json.loads(result.stdout)["data"]
    assert data, result.stdout + result.stderr
    return result.returncode, data


def gets_its_verdict(binary, sink):
    options = [COUNT] if sink.startswith("counts") else []
    with postgres() as url:
        # The second test has the data of the first in its store.
        assert crash_test(binary, url, [f"{sink}.py"], "--only=no-fault", *options)[0] == 0
        code, data = crash_test(binary, url, [f"{sink}.py"], *options)
    if failing := FAILING_ROUNDS[sink]:
        found = code, data["rounds"][-1]["round"], data["findings"][0]["kind"]
        *expected, cause = failing
        assert found == (1, *expected) and cause in data["explanation"]["cause"], data["text"]
    else:
        assert code == 0 and not data["partial"], data["text"]


def dead_letters_need_a_rule(binary):
    """A guessed rule does not know the table of dead letters, so it must not blame the service."""
    with postgres() as url:
        guess = ["--dependency=DATABASE_URL", "--only=write-error"]
        code, data = crash_test(binary, url, ["dead_letters.py"], *guess, CHRONIK_PROJECT="none")
        assert code == 7 and "postgres:failed." in data["text"], data["text"]
        rule = "--expect=orders.id => postgres:invoices.order_id|postgres:failed.order_id"
        code, data = crash_test(binary, url, ["dead_letters.py"], rule, "--only=write-error")
        assert code == 0, data["text"]


def faults_reach_dead_letters(binary, variant, round_name):
    """The round must hit each place for dead letters, although the service's usual outputs go elsewhere."""
    rules = ["orders -> invoices|dead|postgres:failed.order_id", "orders -> postgres:seen.order_id|dead"]
    # The service may commit an order once that is in the topic `retry`.
    options = ["--dependency=DATABASE_URL", "--topic=retry", "--allow=early-commit"]
    options += [f"--expect={rule}" for rule in rules]
    program = [PROGRAMS / "services" / "billing_database_and_topic.py", variant]
    with postgres() as url:
        code, data = crash_test(binary, url, program, *options, f"--only={round_name}", CHRONIK_PROJECT="none")
    results = {result["round"]: result["result"] for result in data["rounds"]}
    expected = (0, "pass") if variant == "correct" else (1, "fail")
    assert (code, results.get(round_name)) == expected, data["text"]


def outbox_test(binary, variant, *options):
    """Kills the publisher of an outbox while it holds rows. Returns the exit code and the text of the verdict."""
    insert = "insert into outbox select generate_series($FEED_FIRST, $FEED_FIRST + $FEED_COUNT - 1)"
    options += f'--feed-command={psql()} "$DATABASE_URL" -qc "{insert}"', "--expect=postgres:outbox.order_id -> events"
    program = [PROGRAMS / "services" / "outbox_publisher.py", variant]
    with postgres() as url:
        run(psql(), url, "-qc", "create table outbox (order_id bigint, claimed_until timestamptz, sent_at timestamptz)")
        run(psql(), url, "-qc", "create table position as select 0::bigint last_id, null::timestamptz claimed_until")
        code, data = crash_test(binary, url, program, *options, "--only=kill-before-produce", CHRONIK_PROJECT="none")
    return code, data["text"]


def a_lease_is_not_a_loss(binary, variant):
    code, text = outbox_test(binary, variant)
    assert code == 7 and "--timeout" in text, text
    code, text = outbox_test(binary, variant, "--timeout=2m")
    assert code == 0, text


def a_row_that_is_marked_too_early_is_lost(binary):
    code, text = outbox_test(binary, "marks-first")
    assert code == 1, text


def cases(binary):
    yield from stores.cases(binary)
    for number in range(1, int(os.environ.get("RUNS", 1)) + 1):
        for variant in "correct", "cursor":
            yield f"outbox/{variant} run {number}", partial(a_lease_is_not_a_loss, binary, variant)
        yield f"outbox/marks-first run {number}", partial(a_row_that_is_marked_too_early_is_lost, binary)
        for sink in FAILING_ROUNDS:
            yield f"postgres/{sink} run {number}", partial(gets_its_verdict, binary, sink)
        yield f"postgres/dead_letters run {number}", partial(dead_letters_need_a_rule, binary)
        correct_cases = {("correct", round_name) for round_name in DEAD_LETTER_ROUNDS.values()}
        for variant, round_name in [*DEAD_LETTER_ROUNDS.items(), *sorted(correct_cases)]:
            case = partial(faults_reach_dead_letters, binary, variant, round_name)
            yield f"{round_name}/{variant} run {number}", case
