"""Runs the tests of the libraries in ../libraries, each with its ecosystem's own runner."""

import os
import shutil
import sys
from functools import partial

from registries import HERE, INSTALLED, need, npm, pypi, run

LIBRARIES = HERE.parent / "libraries"
QUICK = "python|node"


def python():
    folder = INSTALLED / "library-python"
    need("ps", "procps")
    pypi("pytest==8.4.2", "confluent-kafka=={}")(folder, "2.16.0")
    # Without autoload, an installed wheel cannot register the plugin a second time.
    variables = [f"PYTHONPATH={folder}", "PYTEST_DISABLE_PLUGIN_AUTOLOAD=1"]
    return [*variables, sys.executable, "-m", "pytest", "-p", "chronik_dev.pytest_plugin", "-p", "no:cacheprovider"]


def node():
    folder = INSTALLED / "library-node"
    npm("kafkajs@{}")(folder, "2.2.4")
    return [f"NODE_PATH={folder}/node_modules", "node", "--test", "--test-reporter=spec"]


def java():
    need("javac", "default-jdk-headless")
    need("mvn", "maven")
    return ["mvn", "-q", "-B", "test"]


def go():
    return ["go", "test", "-C", "tests", "-count=1"]


def rust():
    return ["cargo", "test", "--locked", "--target-dir", INSTALLED / "library-rust"]


def test(binary, library):
    """`library` is named after its folder. It installs what the tests need and returns their command."""
    binary = os.path.abspath(shutil.which(binary) or binary)
    run("env", f"CHRONIK_BIN={binary}", *library(), cwd=LIBRARIES / library.__name__)


def cases(binary):
    for library in (python, node, java, go, rust):
        yield library.__name__, partial(test, binary, library)
