"""Tests that fail on purpose. test_evidence.py runs them, and checks their output."""

import time

import pytest

from chronik_dev import start


@pytest.fixture(scope="module")
def shared():
    with start(topics=["orders", "invoices"]) as cluster:
        yield cluster


def provoke_warning(cluster, node):
    cluster.fill_disk(node)
    deadline = time.monotonic() + 30
    while not cluster.command("logs", node, "--grep", "nearly full"):
        assert time.monotonic() < deadline, f"node {node} does not warn"


def test_passes(shared):
    provoke_warning(shared, "1")
    shared.heal()


@pytest.mark.xfail
def test_is_expected_to_fail(shared):
    raise AssertionError


def test_verdict(shared):
    shared.command("produce", "orders", "--count=1", "--key=1")
    verdict = shared.verdict("orders -> invoices", settle="1s")
    assert verdict["verdict"] == "pass", verdict["text"]


def test_faults(shared):
    provoke_warning(shared, "2")
    shared.heal()
    shared.kill("3")
    raise AssertionError("no invoice")


def test_faults_are_still_active(shared):
    assert [active["fault"] for active in shared.command("status")["faults"]] == ["kill node-3"]


def test_without_a_cluster():
    raise AssertionError("no invoice")


@pytest.fixture
def service(chronik):
    chronik.kill("1")
    raise AssertionError("no service")


def test_setup(service):
    pass


def test_outage(chronik):
    chronik.pause("all")
    raise AssertionError("no invoice")


def test_closed(chronik):
    chronik.close()
    raise AssertionError("no invoice")
