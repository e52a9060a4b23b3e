import multiprocessing
import os
import subprocess
import sys
import time
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest
from confluent_kafka import Producer

from chronik_dev import ChronikError, Topic, start


def produce(producer, keys):
    for key in keys:
        producer.produce("orders", key=str(key), value="order", partition=0)
    assert producer.flush(30) == 0


def runs(pid):
    state = subprocess.run(["ps", "-o", "stat=", "-p", pid], capture_output=True, text=True).stdout.strip()
    return state and not state.startswith("Z")


def test_a_producer_survives_a_leader_kill(chronik):
    chronik.command("topic", "create", "orders")
    chronik.command("topic", "create", "invoices")
    producer = Producer({"bootstrap.servers": chronik.bootstrap_servers, "enable.idempotence": True})
    produce(producer, range(10))
    chronik.kill("leader:orders/0")
    assert chronik.command("status")["state"] == "degraded"
    produce(producer, range(10, 20))
    chronik.heal()
    assert chronik.command("status")["state"] == "ready"

    verdict = chronik.verdict(strict=True)
    assert verdict["verdict"] == "pass", verdict["text"]
    assert sum(client["acked"] for client in verdict["clients"]) == 20
    assert chronik.verdict("orders -> invoices", allow_unacked=True, settle="1s")["verdict"] == "unknown"


@pytest.mark.chronik(nodes=1, like="kafka")
def test_no_traffic_does_not_pass(chronik):
    assert "," not in chronik.bootstrap_servers
    assert chronik.verdict()["verdict"] == "unknown"


def test_errors_have_a_message_and_hints(chronik, monkeypatch):
    with pytest.raises(ChronikError, match="node-9.*\nhint: "):
        chronik.kill("9")
    with pytest.raises(ChronikError, match="--nodes"):
        start(nodes=0)
    monkeypatch.setenv("CHRONIK_BIN", "no-such-program")
    with pytest.raises(ChronikError, match="set CHRONIK_BIN"):
        start()


def test_close_removes_the_cluster_while_a_forked_child_runs(chronik):
    directory = Path(chronik.command("status")["directory"])
    child = multiprocessing.get_context("fork").Process(target=time.sleep, args=[60], daemon=True)
    child.start()
    chronik.close()
    child.kill()
    assert not directory.exists()


def test_the_cluster_ends_when_the_test_process_is_killed():
    program = """
import chronik_dev
cluster = chronik_dev.start()
status = cluster.command("status")
print(status["directory"])
print(status["supervisor_pid"], *[node["pid"] for node in status["nodes"]], flush=True)
input()
"""
    with subprocess.Popen(
        [sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as test:
        directory, pids = Path(test.stdout.readline().strip()), test.stdout.readline().split()
        assert len(pids) == 4 and all(map(runs, pids))
        test.kill()
    deadline = time.monotonic() + 15
    while running := list(filter(runs, pids)):
        assert time.monotonic() < deadline, f"still running: {running}"
        time.sleep(0.05)
    assert not directory.exists()


def test_each_fault_has_a_method(chronik):
    chronik.heal(*chronik.pause("1"))
    chronik.heal(*chronik.slow_disk("1", 5))
    chronik.heal(chronik.deliver_late("end-txn"))
    chronik.fill_disk("1")
    chronik.stop("3")
    chronik.damage_disk("3")
    chronik.lose_disk("3")
    chronik.pause("2")
    chronik.partition("1")
    chronik.slow("client", "1", 5)
    chronik.reset_connections("1", "3")
    chronik.lose_response("produce")
    chronik.fail("fetch", "NOT_LEADER_OR_FOLLOWER", topic="orders", client="billing", count=2)
    chronik.heal(chronik.cut("1", "2"))
    assert [active["fault"] for active in chronik.command("status")["faults"]] == [
        "disk-full node-1",
        "stop node-3",
        "pause node-2",
        "partition node-1 node-2,node-3",
        "slow client node-1 5ms",
        "reset node-1 node-3",
        "lose-response produce",
        "fail fetch NOT_LEADER_OR_FOLLOWER --topic orders --client billing --count 2",
    ]


def test_reset_restores_the_seed_and_discards_the_traffic(tmp_path, monkeypatch):
    (tmp_path / "chronik.toml").write_text('ports = [9092]\n[topics.orders]\nseed = "seed"')
    (tmp_path / "seed").write_text('{"value": "seed"}')
    monkeypatch.chdir(tmp_path)
    with start() as cluster:
        assert len(cluster.command("status")["nodes"]) == 3
        assert cluster.bootstrap_servers != "127.0.0.1:9092"
        producer = Producer({"bootstrap.servers": cluster.bootstrap_servers, "enable.idempotence": True})
        produce(producer, range(10))
        monkeypatch.chdir("/")
        cluster.reset()
        assert cluster.verdict()["verdict"] == "unknown"
        produce(producer, range(2))
        assert cluster.command("consume", "orders", "--from-beginning")["count"] == 3
        assert cluster.verdict()["verdict"] == "pass"


@pytest.mark.chronik(
    settings={"num.partitions": 4, "auto.create.topics.enable": False},
    topics=["orders", Topic("prices", partitions=2, replication_factor=1, config={"cleanup.policy": "compact"})],
)
def test_settings_and_topics_survive_a_reset(chronik):
    for _ in range(2):
        assert len(chronik.command("topic", "describe", "orders")["partitions"]) == 4
        prices = chronik.command("topic", "describe", "prices")
        assert [len(partition["replicas"]) for partition in prices["partitions"]] == [1, 1]
        assert {"name": "cleanup.policy", "source": "topic", "value": "compact"} in prices["configs"]
        chronik.reset()


@pytest.mark.chronik(nodes=1, topics=["orders"], schema_registry=True, sasl=True, tls=True)
def test_clients_reach_a_secure_cluster_and_its_registry(chronik):
    assert chronik.env["KAFKA_SECURITY_PROTOCOL"] == "SASL_SSL"
    produce(Producer(chronik.client_config), range(2))
    assert chronik.command("consume", "orders", "--from-beginning")["count"] == 2
    assert build_opener(ProxyHandler({})).open(f"{chronik.schema_registry_url}/subjects").read() == b"[]"


@pytest.mark.parametrize(
    "options", [{"engine": "typo"}, {"settings": {"typo": 1}}, {"topics": [Topic("orders", config={"typo": 1})]}]
)
def test_a_wrong_option_is_named(options):
    with pytest.raises(ChronikError, match="typo"):
        start(nodes=1, **options)


@pytest.mark.skipif("KCAT_IMAGE" not in os.environ, reason="compat/containers.py runs this test with Docker")
@pytest.mark.chronik(topics=["orders"], containers=True)
def test_a_container_reaches_the_cluster(chronik):
    kcat = ["kcat", "-b", chronik.container_bootstrap_servers, "-Ce", "-t", "orders"]
    subprocess.run(["docker", "run", "--rm", os.environ["KCAT_IMAGE"], *kcat], check=True)
