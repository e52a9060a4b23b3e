"""Builds the wheel and the npm packages, installs them into empty environments, and starts a cluster from each."""

import os
import subprocess
import sys
import tempfile
from functools import cache, partial
from pathlib import Path

from registries import HERE, INSTALLED, pypi, run

# Matches nothing: a release build takes too long.
QUICK = "(?!)"
PYTHON_TEST = """
def test_cluster(chronik):
    chronik.command("topic", "create", "orders")
    chronik.command("produce", "orders", "--count", 10)
    assert chronik.verdict()["verdict"] == "pass"
"""
NODE_TEST = """
import assert from "node:assert";
import { start } from "chronik-dev";
const cluster = await start();
await cluster.command("topic", "create", "orders");
await cluster.command("produce", "orders", "--count", 10);
assert.equal((await cluster.verdict()).verdict, "pass");
await cluster.close();
"""


@cache
def build():
    """Returns the paths of the packages. `run` would end a release build on a slow machine too early."""
    maturin = INSTALLED / "maturin-zig"
    pypi("maturin=={}", "ziglang==0.17.1")(maturin, "1.17.3")
    words = ["env", f"PATH={maturin}/bin:{os.environ['PATH']}", f"PYTHONPATH={maturin}"]
    words += [HERE.parent / "packaging/build", INSTALLED / "packages"]
    return subprocess.check_output(words, text=True, timeout=7200).splitlines()


def packages(suffix):
    return [path for path in build() if path.endswith(suffix)]


def wheel(folder, user):
    user(sys.executable, "-m", "venv", "venv")
    user("venv/bin/pip", "install", "pytest==9.2.0", *packages(".whl"))
    (folder / "test_cluster.py").write_text(PYTHON_TEST)
    user("venv/bin/pytest", "test_cluster.py")
    return "venv/bin/chronik-dev"


def npm(folder, user):
    (folder / "package.json").write_text("{}")
    user("npm", "install", "--offline", "--no-audit", *packages(".tgz"))
    user("npm", "ci", "--offline", "--no-audit")
    user("node", "--input-type=module", "--eval", NODE_TEST)
    return "node_modules/.bin/chronik-dev"


def test(install):
    """`install` installs a package, tests its library and returns its command."""
    with tempfile.TemporaryDirectory(prefix="compat-") as name:
        # Hides any chronik-dev on the PATH, so that only the packaged binary can pass.
        Path(name, "chronik-dev").symlink_to("/usr/bin/false")
        user = partial(run, "env", "-u", "CHRONIK_BIN", f"PATH={name}:{os.environ['PATH']}", cwd=name)
        command = install(Path(name), user)
        assert "127.0.0.1:" in user(command, "run", "--", "printenv", "KAFKA_BOOTSTRAP_SERVERS")


def cases(_binary):
    for install in (wheel, npm):
        yield install.__name__, partial(test, install)
