"""A benchmark on one node: how fast a Java consumer reads beside clients that wait or never read.

It prints its figures, and fails only if the consumer does not get every record. It needs Linux, and a release
build as $CHRONIK_BIN.
"""

import re
import selectors
import socket
import statistics
import struct
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, nullcontext
from functools import partial
from pathlib import Path

from cluster import Cluster
from engines import NEWEST
from registries import INSTALLED, maven

QUICK = None
CLIENTS = 200
# With Java's 1 MiB for each partition, a fetch of this many gets the node's largest response.
PARTITIONS = 16
RECORDS, RECORD_BYTES = 1_000_000, 1024
WARM_UP_ROUNDS, ROUNDS = 3, 5


def fetch_frame(topic):
    """Fetch version 4 from offset 0 of each partition, with the wait and the sizes of Java's consumer."""
    header = struct.pack(">hhih", 1, 4, 0, -1)
    limits = struct.pack(">iiiib", -1, 500, 1, 50 << 20, 0)
    topics = struct.pack(f">ih{len(topic)}si", 1, len(topic), topic.encode(), PARTITIONS)
    partitions = b"".join(struct.pack(">iqi", index, 0, 1 << 20) for index in range(PARTITIONS))
    request = header + limits + topics + partitions
    return struct.pack(">i", len(request)) + request


@contextmanager
def fetching(cluster, topic):
    """Connections that have each sent one fetch."""
    with ExitStack() as stack:
        address = tuple(cluster.bootstrap.split(":"))
        connections = [stack.enter_context(socket.create_connection(address)) for _ in range(CLIENTS)]
        for connection in connections:
            connection.sendall(fetch_frame(topic))
        yield connections


@contextmanager
def waiting(cluster):
    """Clients that fetch an empty topic again after each response."""
    frame, is_over = fetch_frame("empty"), threading.Event()

    def repeat(selector):
        while not is_over.is_set():
            for key, _ in selector.select(0.1):
                (length,) = struct.unpack(">i", key.fileobj.recv(4, socket.MSG_WAITALL))
                key.fileobj.recv(length, socket.MSG_WAITALL)
                key.fileobj.sendall(frame)

    with (
        fetching(cluster, "empty") as connections,
        selectors.DefaultSelector() as selector,
        ThreadPoolExecutor() as pool,
    ):
        for connection in connections:
            selector.register(connection, selectors.EVENT_READ)
        repeating = pool.submit(repeat, selector)
        try:
            yield
        finally:
            is_over.set()
        repeating.result()


NEIGHBORS = {
    "alone": nullcontext,
    f"beside {CLIENTS} waiting fetches": waiting,
    f"beside {CLIENTS} unread responses": partial(fetching, topic="full"),
}


def peak_mib(pid):
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) // 1024


def reset_peak_mib(pid):
    """Returns the present resident memory."""
    Path(f"/proc/{pid}/clear_refs").write_text("5")
    return peak_mib(pid)


def records_per_second(consumer):
    print(file=consumer.stdin, flush=True)
    seconds = consumer.stdout.readline()
    assert seconds, "the consumer did not get every record"
    return RECORDS / float(seconds)


def measure(cluster, consumer):
    for _ in range(WARM_UP_ROUNDS):
        records_per_second(consumer)
    status = cluster.run("status")
    pids = {"node": status["nodes"][0]["pid"], "supervisor": status["supervisor_pid"]}
    before = {name: reset_peak_mib(pid) for name, pid in pids.items()}
    rates = {name: [] for name in NEIGHBORS}
    for _ in range(ROUNDS):
        for name, neighbors in NEIGHBORS.items():
            with neighbors(cluster):
                rates[name].append(records_per_second(consumer))
    for name, rounds in rates.items():
        median = statistics.median(rounds)
        ratio = median / statistics.median(rates["alone"])
        print(f"  {name:30}{median:10,.0f} records/s ({min(rounds):,.0f} to {max(rounds):,.0f}), ratio {ratio:.2f}")
    for name, pid in pids.items():
        print(f"  memory of the {name}: {before[name]} MiB before, {peak_mib(pid)} MiB at the peak")


def benchmark(binary, *options):
    java = maven("kafka-clients")(INSTALLED / f"Java-{NEWEST}", NEWEST)("ReadAll.java")
    with Cluster(binary, 1, options=options) as cluster:
        for topic in ("full", "empty"):
            cluster.run("topic", "create", topic, "--partitions", str(PARTITIONS))
        cluster.run("produce", "full", "--count", str(RECORDS), "--size", str(RECORD_BYTES))
        words = [*java, cluster.bootstrap, "full", str(RECORDS)]
        with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as consumer:
            measure(cluster, consumer)


def cases(binary):
    yield "at the node", partial(benchmark, binary)
    yield "through a relay", partial(benchmark, binary, "--client-links")
