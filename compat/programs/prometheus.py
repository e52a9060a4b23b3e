"""Prometheus scrapes all nodes without a warning.

Uses the configuration and the dashboard that `chronik-dev metrics --export` writes.
"""

import json
import os
import re
import socket
import subprocess
import time
import urllib.parse
import urllib.request
from pathlib import Path

PROGRAM = os.environ["CHRONIK_BIN"]
CLUSTER = os.environ["CLUSTER"]
WORK = Path(os.environ["WORK"]) / "prometheus"
NODES = os.environ["METRICS"].split(",")
SCRAPES = 3
DEADLINE = 60


def chronik(*words, **options):
    words = [PROGRAM, *words, "--cluster", CLUSTER, "-q"]
    return subprocess.run(words, check=True, timeout=60, capture_output=True, **options).stdout


def get(address, path):
    with urllib.request.urlopen(f"http://{address}{path}", timeout=10) as answer:
        return answer.read().decode()


def load():
    """Produces and consumes some records, so that histograms and rates have data."""
    lines = "".join(f"record {i}\n" for i in range(500)).encode()
    chronik("produce", "scraped", input=lines)
    chronik("consume", "scraped", "--from-beginning", "--max", "500")


def check_format():
    for address in NODES:
        text = get(address, "/metrics")
        linted = subprocess.run(["promtool", "check", "metrics"], input=text, text=True, capture_output=True)
        problems = linted.stdout + linted.stderr
        assert linted.returncode == 0 and not problems.strip(), f"promtool on {address}: {problems}"


def configure():
    chronik("metrics", "--export", str(WORK))
    config = WORK / "prometheus.yml"
    subprocess.run(["promtool", "check", "config", config], check=True, capture_output=True)
    return config


def free_port():
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return listener.getsockname()[1]


def ask(address, path, **parameters):
    answer = json.loads(get(address, f"/api/v1/{path}?{urllib.parse.urlencode(parameters)}"))
    assert answer["status"] == "success", answer
    assert not answer.get("warnings"), answer["warnings"]
    return answer["data"]


def wait_for_scrapes(address, prometheus):
    """Waits until every target was scraped SCRAPES times without an error."""
    seen, targets = {}, []
    give_up = time.monotonic() + DEADLINE
    while time.monotonic() < give_up:
        assert prometheus.poll() is None, "prometheus exited"
        try:
            targets = ask(address, "targets", state="active")["activeTargets"]
        except OSError:
            targets = []
        for target in targets:
            assert not target["lastError"], target
            if target["health"] == "up":
                seen.setdefault(target["labels"]["node"], set()).add(target["lastScrape"])
        if len(seen) == len(NODES) and all(len(times) >= SCRAPES for times in seen.values()):
            return
        time.sleep(0.1)
    raise AssertionError(f"not every target was scraped {SCRAPES} times: {seen} {targets}")


def check_series(address):
    known = ask(address, "targets/metadata", metric="chronik_wal_sync_seconds", match_target='{job="chronik-dev"}')
    assert [one["type"] for one in known] == ["histogram"] * len(NODES), known
    up = ask(address, "query", query='sum(min_over_time(up{job="chronik-dev"}[1m]))')
    assert up["result"][0]["value"][1] == str(len(NODES)), up


def check_dashboard(address):
    dashboard = json.loads((WORK / "grafana/chronik-dev.json").read_text())
    expressions = [target["expr"] for panel in dashboard["panels"] for target in panel["targets"]]
    for expression in expressions:
        query = expression.replace("$cluster", CLUSTER).replace("$node", ".*")
        query = query.replace("$__rate_interval", "1m")
        assert "$" not in query, query
        assert ask(address, "query", query=query)["result"], f"nothing for {query}"
    print(f"all {len(expressions)} dashboard expressions return series")


def main():
    chronik("topic", "create", "scraped")
    load()
    check_format()
    config = configure()
    address = f"127.0.0.1:{free_port()}"
    log = WORK / "prometheus.log"
    words = ["prometheus", f"--config.file={config}", f"--storage.tsdb.path={WORK / 'data'}"]
    with log.open("w") as talk:
        prometheus = subprocess.Popen([*words, f"--web.listen-address={address}"], stdout=talk, stderr=talk)
    try:
        wait_for_scrapes(address, prometheus)
        load()
        wait_for_scrapes(address, prometheus)
        check_series(address)
        check_dashboard(address)
        # Read before the termination, because Prometheus logs a warning about that.
        said = [line for line in log.read_text().splitlines() if re.search(r"level=(warn|error)", line)]
        assert not said, said
    finally:
        prometheus.terminate()
        prometheus.wait(30)
    version = subprocess.run(["prometheus", "--version"], capture_output=True, text=True).stdout
    print(f"{' '.join(version.split()[:3])} scraped {len(NODES)} nodes without a warning")


main()
