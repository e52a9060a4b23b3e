"""compat/libraries.py runs each of these tests under its own `chronik-dev run`."""

import time

import pytest
from confluent_kafka import Producer

from chronik_dev import ChronikError, Topic, start

ORDERS = Topic("orders", partitions=2, replication_factor=3, config={"retention.ms": -1})


@pytest.mark.chronik(topics=[ORDERS])
def test_sharing(chronik, monkeypatch):
    monkeypatch.setenv("XDG_DATA_HOME", "/dev/null")
    chronik.command("produce", "orders", "--count", 10)
    foreign = chronik.slow("client", "1", 1)
    with start(nodes=3, topics=[ORDERS]) as other:
        assert other.attached
        chronik.heal(other.slow("client", "2", 1))
        other.slow("client", "3", 1)
        other.command("kill", "3")
        with pytest.raises(ChronikError, match="reset would delete"):
            other.reset()
    assert [fault["id"] for fault in chronik.command("status")["faults"]] == [foreign]
    chronik.heal()
    with pytest.raises(ChronikError, match="nodes"):
        start(nodes=5)
    with pytest.raises(ChronikError, match="exists without --partitions=5"):
        start(topics=[Topic("orders", partitions=5)])


@pytest.mark.parametrize("number", range(8))
@pytest.mark.chronik(topics=[ORDERS])
def test_faults(chronik, number):
    """Produces 100 records in a second, so that later tests start during faults."""
    producer = Producer({**chronik.client_config, "enable.idempotence": True})
    for index in range(100):
        producer.produce("orders", key=f"{number}-{index}", value="order")
        time.sleep(0.01)
    assert producer.flush(60) == 0


def test_plain_run(tmp_path, monkeypatch):
    with start(sasl=True, settings={"num.partitions": 2}) as cluster:
        with pytest.raises(ChronikError, match="no relays.*\nhint: start `run` with --faults"):
            cluster.verdict()
        cluster.pause("2")
        assert "pause node-2, still active" in cluster.evidence(directory=tmp_path)
        assert len(list(tmp_path.glob("*/report.html"))) == 1
    missing = {
        "--tls": {"tls": True},
        "--schema-registry": {"schema_registry": True},
        "--set num.partitions=4": {"settings": {"num.partitions": 4}},
        "--set election.delay.ms=9000": {"like": "kafka"},
        "--nodes 5": {"nodes": 5},
    }
    for flag, options in missing.items():
        with pytest.raises(ChronikError, match=f"started without {flag}\nhint: "):
            start(**options)
    (tmp_path / "chronik.toml").write_text("[topics.orders]")
    monkeypatch.chdir(tmp_path)
    with pytest.raises(ChronikError, match="started without CHRONIK_PROJECT="):
        start()


def test_outage(chronik):
    chronik.command("kill", "all", "--for", "3s")
    with start(topics=[ORDERS]) as other:
        other.command("produce", "orders", "--count", 10)
