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

from applications import EXAMPLES
from registries import INSTALLED, need, once, run

SINKS = EXAMPLES / "postgres"
FAILING_ROUNDS = {
    "auto_commit": ("kill-before-write", "missing-output"),
    "two_transactions": ("kill-before-write", "missing-output"),
    "logs_errors": ("failed-write", "missing-output"),
    "check_then_insert": ("frozen-instance", "repeated-output"),
    "fixed": None,
}
# `.ci/full` runs all cases. They mostly wait, so several run at a time.
QUICK = None
JOBS = 3


def server_programs():
    """The folder of initdb and pg_ctl. Debian keeps them out of PATH."""
    if found := shutil.which("initdb"):
        return Path(found).parent
    debian = partial(Path("/usr/lib/postgresql").glob, "*/bin/initdb")
    if not any(debian()):
        need("initdb", "postgresql")
    return max(debian()).parent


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
            yield f"postgresql://app@127.0.0.1:{port}/postgres"
        finally:
            control("stop", "-m", "immediate")


def crash_test(binary, sink):
    packages = INSTALLED / "examples-postgres"
    install = [sys.executable, "-m", "pip", "install", "-r", SINKS / "requirements.txt", "--target"]
    once(packages, partial(run, *install))
    with postgres() as url, tempfile.TemporaryDirectory(prefix="compat-") as report:
        words = [binary, "crash-test", "--json", "--report", report, "--", sys.executable, f"{sink}.py"]
        variables = os.environ | {"DATABASE_URL": url, "PYTHONPATH": str(packages)}
        result = subprocess.run(words, cwd=SINKS, env=variables, capture_output=True, text=True, timeout=1200)
    data = json.loads(result.stdout)["data"]
    assert data, result.stdout + result.stderr
    if failing := FAILING_ROUNDS[sink]:
        found = result.returncode, data["rounds"][-1]["round"], data["findings"][0]["kind"]
        assert found == (1, *failing), data["text"]
    else:
        assert result.returncode == 0 and not data["partial"], data["text"]


def cases(binary):
    for number in range(1, int(os.environ.get("RUNS", 1)) + 1):
        for sink in FAILING_ROUNDS:
            yield f"postgres/{sink} run {number}", partial(crash_test, binary, sink)
