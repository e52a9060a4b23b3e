"""fill_disk.py BINARY DISK CASE: runs a cluster on the small, empty file system DISK, and fills that."""

import errno
import itertools
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

from confluent_kafka import Consumer, KafkaException, Producer
from confluent_kafka.admin import AdminClient, NewTopic

BINARY, DISK, CASE = sys.argv[1], Path(sys.argv[2]), sys.argv[3]
ROUNDS = 10
TIMEOUT = 60
# Small segments make snapshots frequent.
SETTINGS = "log.segment.bytes=1048576,offsets.topic.num.partitions=1,transaction.state.log.num.partitions=1"


def run(words, code=0):
    result = subprocess.run([BINARY, *words.split()], input="", capture_output=True, text=True, timeout=2 * TIMEOUT)
    assert result.returncode == code, f"{words}: exit code {result.returncode}\n{result.stdout}{result.stderr}"
    return result.stderr if code else result.stdout


def until(what, condition):
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, f"timeout: {what}\n{run('status')}"
        time.sleep(0.1)


def pids():
    return [node["pid"] for node in json.loads(run("status --json"))["data"]["nodes"]]


def keys(topic):
    return run(f"consume {topic} --from-beginning --format {{key}}").splitlines()


@contextmanager
def cluster(options):
    started = json.loads(run(f"up -d --json {options}"))["data"]
    try:
        yield started
    except Exception:
        # The logs end with the file system.
        for node in started["nodes"]:
            print(node["name"], *Path(node["log"]).read_text().splitlines()[-100:], sep="\n", flush=True)
        raise
    finally:
        run("down")


def fill():
    """Takes all free blocks, most of them at once."""
    with open(DISK / "filler", "ab") as filler:
        size = shutil.disk_usage(DISK).free + 4096
        while size >= 512:
            try:
                os.posix_fallocate(filler.fileno(), os.fstat(filler.fileno()).st_size, size)
            except OSError as error:
                assert error.errno == errno.ENOSPC, error
                size //= 2


def free():
    (DISK / "filler").unlink()


class Load:
    """Each method that is named in `acked` is a client, and adds there what the cluster has acknowledged."""

    def __init__(self, bootstrap):
        self.config = {"bootstrap.servers": bootstrap, "log_level": 0}
        self.acked = {"orders": [], "compacted": [], "invoices": [], "group": [], "topics": []}
        self.stop = threading.Event()

    def numbers(self, pause):
        return itertools.takewhile(lambda _: not self.stop.wait(pause), itertools.count())

    def produce(self, topic, pause):
        def delivered(error, message):
            assert error is None, error
            self.acked[topic].append(message.key().decode())

        producer = Producer({**self.config, "enable.idempotence": True, "on_delivery": delivered})
        for number in self.numbers(pause):
            if len(producer) < 200:
                producer.produce(topic, bytes(500), str(number))
            producer.poll(0)
        assert producer.flush(TIMEOUT) == 0

    def orders(self):
        self.produce("orders", 0.002)

    def compacted(self):
        self.produce("compacted", 0.02)

    def invoices(self):
        producer = Producer({**self.config, "transactional.id": "invoices", "transaction.timeout.ms": 300_000})
        producer.init_transactions()
        for number in self.numbers(0.02):
            batch = [f"{number}-{partition}" for partition in range(3)]
            producer.begin_transaction()
            for partition, key in enumerate(batch):
                producer.produce("invoices", b"invoice", key, partition)
            producer.commit_transaction()
            self.acked["invoices"] += batch

    def consumer(self):
        own = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}
        return Consumer({**self.config, **own})

    def group(self):
        consumer = self.consumer()
        consumer.subscribe(["orders"])
        for _ in self.numbers(0):
            if consumer.consume(1000, 0.1):
                with suppress(KafkaException):
                    offsets = consumer.commit(asynchronous=False)
                    self.acked["group"] += [offset for offset in offsets if not offset.error and offset.offset >= 0]
        consumer.close()

    def topics(self):
        admin = AdminClient(self.config)
        for number in self.numbers(2):
            name = f"new-{number}"
            with suppress(KafkaException):
                admin.create_topics([NewTopic(name, 1, 3)])[name].result()
                self.acked["topics"].append(name)

    def wait_for_acks(self, clients):
        before = {name: len(acked) for name, acked in self.acked.items()}
        for name, client in clients.items():
            until(f"an ack for {name}", lambda name=name: clients[name].done() or len(self.acked[name]) > before[name])
            assert not client.done(), client.exception()

    def verify(self):
        for topic in ["orders", "compacted", "invoices"]:
            assert sorted(keys(topic)) == sorted(self.acked[topic]), f"{topic} differs from its acked records"
        assert set(self.acked["topics"]) <= set(run("topic list").split())
        consumer = self.consumer()
        for acked in {offset.partition: offset for offset in self.acked["group"]}.values():
            assert consumer.committed([acked], TIMEOUT)[0].offset >= acked.offset, acked
        consumer.close()


def keep_full(seconds):
    """Also takes the space that the nodes release."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        fill()
        time.sleep(0.01)


def fill_and_free(load, clients):
    seed = int(os.environ.get("SEED", random.randrange(1 << 32)))
    print(f"SEED={seed}", flush=True)
    random.seed(seed)
    for number in range(ROUNDS):
        load.wait_for_acks(clients)
        time.sleep(random.uniform(0, 2))
        before = pids()
        acked = set(load.acked["orders"])
        if number % 3 == 2:
            # As after a long time on a full disk. Writes then have to wait.
            reserves = list(DISK.glob("**/data/reserve"))
            assert len(reserves) == 3, reserves
            for reserve in reserves:
                os.truncate(reserve, 0)
        keep_full(random.uniform(1, 8))
        assert pids() == before, f"a node has exited in round {number}\n{run('status')}"
        if number % 3 == 1:
            run("pause leader:orders/0")
        assert acked <= set(keys("orders")), f"records are missing in round {number}"
        run("heal")
        free()
        load.wait_for_acks(clients)
        assert pids() == before, f"a node has exited after round {number}\n{run('status')}"


def under_load():
    with cluster(f"--set {SETTINGS}") as started:
        run("topic create orders --partitions 3")
        run("topic create invoices --partitions 3")
        run("topic create compacted --config cleanup.policy=compact --config max.compaction.lag.ms=2000")
        load = Load(started["bootstrap"])
        pool = ThreadPoolExecutor(len(load.acked))
        clients = {name: pool.submit(getattr(load, name)) for name in load.acked}
        try:
            fill_and_free(load, clients)
        finally:
            load.stop.set()
        for client in clients.values():
            client.result(TIMEOUT)
        load.verify()
        run("kill all")
        run("up -d")
        load.verify()
        print("acked:", {name: len(acked) for name, acked in load.acked.items()}, flush=True)


def registry(path, body=None):
    (url,) = (each["value"] for each in json.loads(run("env --json"))["data"] if each["name"] == "SCHEMA_REGISTRY_URL")
    request = urllib.request.Request(url + path, body, {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, timeout=TIMEOUT) as response:
        return json.load(response)


def commands():
    """The other program never frees its space."""
    with cluster("--schema-registry"):
        run("topic create large --partitions 2")
        run("topic create small")
        run("produce large --count 400 --size 100000")
        run("produce small --count 10")
        registry("/subjects/names/versions", json.dumps({"schema": '"string"'}).encode())
        fill()
        for restart in [["kill leader:small/0"], ["start all"], ["down", "up -d"]]:
            for words in restart:
                run(words)
            assert len(keys("small")) == 10, restart
            assert registry("/subjects") == ["names"], restart
        fill()
        with subprocess.Popen([BINARY, "produce", "small", "--count=1"], stderr=subprocess.PIPE, text=True) as produce:
            assert any(f"the disk is full: {DISK}" in line for line in produce.stderr)
            run("topic truncate large")
            assert produce.wait(TIMEOUT) == 0
        assert len(keys("small")) == 11


def reports():
    with tempfile.TemporaryDirectory() as data:
        os.environ["XDG_DATA_HOME"] = data
        fill()
        with cluster("--nodes 1 --client-links"):
            run("topic create orders")
            run("produce orders --count 10")
            run("verdict")
            assert "No space left" in run(f"verdict --report {DISK}/verdict", code=5)
            assert not list(DISK.glob("verdict/*"))
        assert "No space left" in run(f"scenario topic-replication --report {DISK}/report", code=5)


def main():
    with tempfile.TemporaryDirectory() as runtime:
        os.environ.update(XDG_DATA_HOME=str(DISK), XDG_RUNTIME_DIR=runtime)
        {"load": under_load, "commands": commands, "reports": reports}[CASE]()


try:
    main()
except Exception:
    sys.excepthook(*sys.exc_info())
    # A normal exit would wait for the clients of a cluster that has failed.
    os._exit(1)
