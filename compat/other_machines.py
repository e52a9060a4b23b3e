"""The ports for containers serve containers, and refuse other machines. Network namespaces stand for both.

The test runs in a user namespace and a network namespace of its own, so it needs neither root nor Docker.
"""

import json
import os
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from production import until
from registries import need, run

BRIDGE = "172.17.0.1"
ON_LAN = "192.168.77.2"
PROJECT = """
schema_registry = true

[containers]
forwarder = true
kafka = ["kafka:29092", "host.docker.internal:19092"]
schema_registry = ["host.docker.internal:18081"]
"""
# Connects, and closes its side. A server that has accepted the connection closes its side too, and sends no reset.
DIAL = """
import contextlib, socket, sys
with socket.create_connection((sys.argv[1], int(sys.argv[2])), 30) as server:
    with contextlib.suppress(OSError):
        server.shutdown(socket.SHUT_WR)
    server.recv(1)
"""


def other_machines(binary):
    need("unshare", "util-linux")
    need("ip", "iproute2")
    run("unshare", "--map-root-user", "--net", sys.executable, __file__, binary)


def ip(commands, host=()):
    run(*host, "sh", "-ec", "; ".join(f"ip {command}" for command in commands))


def add_bridge(name, address):
    ip([f"link add {name} type bridge", f"address add {address} dev {name}", f"link set {name} up"])


def add_host(stack, name, address, gateway):
    """Connects a new network namespace to our interface `name`. Returns the prefix of a command that runs there."""
    holder = stack.enter_context(subprocess.Popen(["unshare", "--net", "cat"], stdin=subprocess.PIPE))
    own = os.readlink("/proc/self/ns/net")
    until("the namespace exists", lambda: os.readlink(f"/proc/{holder.pid}/ns/net") != own)
    host = ["nsenter", "--net", f"--target={holder.pid}"]
    ip([f"link add {name} type veth peer name eth0 netns {holder.pid}", f"link set {name} up"])
    ip([f"address add {address} dev eth0", "link set eth0 up", f"route add default via {gateway}"], host)
    return host


def add_hosts(stack):
    """Returns the containers and the other machines, each by its description."""
    ip(["link set lo up"])
    add_bridge("docker0", f"{BRIDGE}/16")
    add_bridge("shop", "172.18.0.1/16")
    add_bridge("office", "10.1.0.2/24")
    containers = {
        "this machine": [],
        "the default network": add_host(stack, "veth0", "172.17.0.2/16", BRIDGE),
        "a bridge with a chosen name": add_host(stack, "veth1", "172.18.0.2/16", "172.18.0.1"),
    }
    machines = {
        "the LAN": add_host(stack, "lan0", "192.168.77.9/24", ON_LAN),
        "a LAN with Docker's addresses": add_host(stack, "lan1", "172.17.5.9/24", "172.17.5.2"),
        "a bridged LAN": add_host(stack, "lan2", "10.1.0.9/24", "10.1.0.2"),
    }
    ip(["link set veth0 master docker0", "link set veth1 master shop", "link set lan2 master office"])
    ip([f"address add {ON_LAN}/24 dev lan0", "address add 172.17.5.2/24 dev lan1", "route add default via 10.1.0.9"])
    return containers, machines


def is_served(host, address, port):
    """Only a reset counts as a refusal, so that a missing route cannot pass for one."""
    dialed = subprocess.run(
        [*host, sys.executable, "-c", DIAL, address, str(port)], capture_output=True, text=True, check=False
    )
    assert dialed.returncode == 0 or "ConnectionResetError" in dialed.stderr, dialed.stderr
    return dialed.returncode == 0


def listening_ports(address):
    sockets = run("ss", "--listening", "--tcp", "--numeric", "--no-header", "src", address)
    return [int(line.split()[3].rpartition(":")[2]) for line in sockets.splitlines()]


def check_listeners(binary, address, served, refused):
    """Starts a cluster that listens on `address`, and dials each of its ports there from each host."""
    dialed = BRIDGE if address == "0.0.0.0" else address
    started = json.loads(run(binary, "up", "-d", "--ephemeral", "--json", f"--listen-containers={address}"))
    try:
        ports = listening_ports(f"{address}/32")
        assert {18081, 19092} < set(ports) and len(ports) > len(started["data"]["nodes"]) + 2, ports
        for port in ports:
            for name, host in served.items():
                assert is_served(host, dialed, port), f"{address}:{port} refuses {name}"
            for name, host in refused.items():
                assert not is_served(host, dialed, port), f"{address}:{port} serves {name}"
    finally:
        run(binary, "down")


def main(binary):
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="compat-"))
        os.chdir(folder)
        os.environ.update(XDG_DATA_HOME=folder, XDG_RUNTIME_DIR=folder, TMPDIR=folder)
        Path("chronik.toml").write_text(PROJECT)
        containers, machines = add_hosts(stack)
        check_listeners(binary, BRIDGE, containers, machines)
        check_listeners(binary, ON_LAN, containers, machines)
        check_listeners(binary, "0.0.0.0", containers | machines, {})


if __name__ == "__main__":
    main(sys.argv[1])
