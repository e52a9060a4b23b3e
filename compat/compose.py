"""Imports a compose file, checks the override with the real Compose, and runs clients behind a bridge (Linux).

There is no container engine. A network namespace with the override's host names stands for the containers, and another
one for the host, so the ports of the file are always free.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from production import until, with_serializers
from registries import INSTALLED, PROGRAMS, maven, need, run

QUICK = None
GATEWAY = "172.17.0.1"
FILE = PROGRAMS / "compose.yml"


def compose_program():
    if found := shutil.which("docker-compose"):
        return found
    assert shutil.which("micromamba"), "install docker-compose 2.24.4 or later, or micromamba"
    program = INSTALLED / "compose/bin/docker-compose"
    if not program.exists():
        run("micromamba", "create", "-y", "-p", program.parent.parent, "-c", "conda-forge", "docker-compose")
    return program


@contextmanager
def namespace(*unshare):
    """Yields the process id of new namespaces."""
    words = [*unshare, "--net", "sh", "-c", "ip link set lo up && echo $$ && cat"]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as holder:
        yield str(int(holder.stdout.readline()))


class Stack:
    """An imported project. `host` and `container` begin the commands that run there."""

    def __init__(self, binary, folder, host_pid, container_pid):
        enter = ["nsenter", "--preserve-credentials", "--user", "--net", f"--wd={folder}"]
        homes = [f"{name}={folder}" for name in ("XDG_DATA_HOME", "XDG_RUNTIME_DIR")]
        self.folder = folder
        self.host = [*enter, "--target", host_pid, "env", *homes]
        self.container = [*enter, "--mount", "--target", container_pid]
        self.chronik = partial(run, *self.host, binary)
        for prefix, command in [
            (self.host, "link add docker0 up type bridge"),
            (self.host, f"address add {GATEWAY}/16 dev docker0"),
            (self.host, f"link add veth0 up master docker0 type veth peer name eth0 netns {container_pid}"),
            (self.container, "address add 172.17.0.2/16 dev eth0"),
            (self.container, "link set eth0 up"),
        ]:
            run(*prefix, "ip", *command.split())

    def import_file(self, file):
        """Returns the services that Compose would start, and gives the container the host names that they all have."""
        self.chronik("init", "--from", file)
        words = [compose_program(), "-f", file, "-f", "chronik.override.yml", "config", "--format", "json"]
        services = json.loads(run(*words, cwd=self.folder))["services"]
        entries = [set(service["extra_hosts"]) for service in services.values()]
        names = [entry.removesuffix("=host-gateway") for entry in set.intersection(*entries)]
        hosts = self.folder / "hosts"
        hosts.write_text(f"127.0.0.1 localhost {os.uname().nodename}\n{GATEWAY} {' '.join(names)}\n")
        run(*self.container, "mount", "--bind", hosts, "/etc/hosts")
        return services


@contextmanager
def stack(binary):
    need("ip", "iproute2")
    with tempfile.TemporaryDirectory(prefix="compat-") as folder, namespace("unshare", "--map-root-user") as host:
        enter = ["nsenter", "--preserve-credentials", "--user", "--target", host]
        with namespace(*enter, "unshare", "--mount") as container:
            project = Stack(binary, Path(folder), host, container)
            try:
                yield project
            finally:
                project.chronik("down", "--all", "--wipe")


def override(binary):
    """The import gives the same files with and without Compose."""
    results = []
    for path in Path(compose_program()).parent, "/nonexistent":
        with tempfile.TemporaryDirectory(prefix="compat-") as folder:
            run(binary, "init", "--from", FILE, cwd=folder, env=os.environ | {"PATH": str(path)})
            results.append({file.name: file.read_text() for file in Path(folder).iterdir()})
    assert results[0] == results[1], results
    with stack(binary) as project:
        services = project.import_file(FILE)
        assert set(services) == {"connect", "database", "shop"}, services
        assert set(services["shop"]["depends_on"]) == {"database"}, services
        project.chronik("up", "-d")
        listeners = run(*project.host, "ss", "--listening", "--tcp", "--numeric", "--no-header").splitlines()
        addresses = {line.split()[3].rsplit(":", 1)[0] for line in listeners}
        assert addresses - {"[::1]"} == {"127.0.0.1", GATEWAY}, addresses


def serializers(binary):
    program = with_serializers("serializers.py")
    with stack(binary) as project:
        shop = project.import_file(FILE)["shop"]["environment"]
        client = [*project.container, "env", f"SCHEMA_REGISTRY_URL={shop['REGISTRY']}", *program, shop["BROKERS"]]
        for order, node in zip("abc", ["leader", "leader:avro/0", "leader:_chronik_schemas/0"], strict=True):
            project.chronik("up", "-d")
            run(*client, "write", order)
            project.chronik("kill", node)
            run(*client, "write", order.upper(), "note")
        assert run(*client, "read", "6").split() == [*"aAbBcC"] * 3


def connect(binary):
    """MirrorMaker is a Connect cluster with its connectors."""
    program = maven("connect-mirror")(INSTALLED / "Kafka-Connect-4.1.1", "4.1.1")("connect.sh")
    with stack(binary) as project:
        brokers = project.import_file(FILE)["connect"]["environment"]["CONNECT_BOOTSTRAP_SERVERS"]
        project.chronik("up", "-d")
        project.chronik("topic", "create", "copy.orders", "--partitions", "3")
        words = [*project.container, "env", "WORK=.", "GUARANTEE=at_least_once", *program, brokers, "copy", "orders"]
        with subprocess.Popen(words, stdout=sys.stderr, stderr=subprocess.DEVNULL) as worker:
            try:
                copy_records(project, "before")
                for node in "leader", "leader:orders/0":
                    project.chronik("kill", node)
                    copy_records(project, node)
                    project.chronik("start", "all")
            finally:
                worker.kill()


def copy_records(project, prefix):
    def read(topic):
        return set(project.chronik("consume", topic, "--from-beginning", "--format", "{key}|{value}").splitlines())

    before = read("orders")
    for number in range(6):
        project.chronik("produce", "orders", "--count", "1", "-k", f"{prefix}-{number}")
    records = read("orders")
    assert len(records - before) == 6
    until(f"Connect copies the records {prefix}-N", lambda: read("copy.orders") == records)


def cases(binary):
    for case in override, serializers, connect:
        yield case.__name__, partial(case, binary)
