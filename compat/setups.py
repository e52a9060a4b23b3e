"""What teams do with their development Kafka: run frameworks on it, and reset it between tests."""

import json
import os
import re
import statistics
import subprocess
import tempfile
import time
from functools import partial
from pathlib import Path

from cluster import assert_no_panic
from registries import HERE, INSTALLED, PROGRAMS, conda, need, once, run

QUICK = "flink|spring"
ROUNDS = 15


def java(framework, classes, *sources):
    """Compiles a program of programs/ into the folder `classes`, and returns the command that runs it."""
    need("mvn", "maven")
    jars = INSTALLED / f"framework-{framework}"
    copy = ["mvn", "-q", "-B", "-f", PROGRAMS / "frameworks.xml", "-P", framework, "dependency:copy-dependencies"]
    once(jars, lambda unfinished: run(*copy, f"-DoutputDirectory={unfinished}"))
    run("javac", "-d", classes, "-cp", f"{jars}/*", PROGRAMS / f"{framework}.java", *sources)
    return ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{classes}:{jars}/*", f"compat.{framework}"]


def flink(binary):
    with tempfile.TemporaryDirectory(prefix="compat-") as folder:
        job = [binary, "run", "--", *java("Flink", folder)]
        refused = subprocess.run(job, cwd=folder, capture_output=True, text=True, timeout=300)
        assert refused.returncode and "transaction.max.timeout.ms" in refused.stderr, refused.stderr
        Path(folder, "chronik.toml").write_text("settings.transaction.max.timeout.ms = 3600000")
        run(*job, cwd=folder)


def spring(binary):
    with tempfile.TemporaryDirectory(prefix="compat-") as folder:
        library = (HERE.parent / "libraries/java/src/main").rglob("*.java")
        Path(folder, "application.properties").write_text("spring.kafka.bootstrap-servers=127.0.0.1:1")
        tests = java("Spring", folder, PROGRAMS / "SharedCluster.java", *library)
        run("env", f"CHRONIK_BIN={binary}", *tests, cwd=folder)


def workflow(_binary):
    """Lints the recipe for GitHub Actions. Nothing here can run it."""
    guide = (HERE.parent / "docs/test-setups.md").read_text()
    with tempfile.NamedTemporaryFile("w", suffix=".yml") as file:
        file.write(re.search(r"```yaml\n(name: .*?)```", guide, re.DOTALL)[1])
        file.flush()
        run(conda("actionlint"), file.name)


def benchmark(binary):
    """Prints the times for 10 topics of 3 partitions with 1,000 seed records each, measured in turns."""
    times = {"empty up": [], "up": [], "reset": []}
    with tempfile.TemporaryDirectory(prefix="compat-") as folder:
        topics = [f'[topics.t{number}]\npartitions = 3\nseed = "seed"\n' for number in range(10)]
        Path(folder, "chronik.toml").write_text("".join(topics))
        records = [json.dumps({"key": f"k{number}", "value": "x" * 100}) for number in range(1000)]
        Path(folder, "seed").write_text("\n".join(records))
        cli = partial(run, binary, cwd=folder, env={**os.environ, "XDG_DATA_HOME": folder})

        def measure(name, *words, **options):
            started = time.monotonic()
            cli(*words, **options)
            times[name].append((time.monotonic() - started) * 1000)

        for _ in range(ROUNDS):
            try:
                measure("empty up", "up", "-d", cwd="/")
                cli("down", "--wipe", cwd="/")
                for words in ["up", "-d"], ["reset"]:
                    measure(words[0], *words)
                    assert all(cli("consume", f"t{number}", "-o", "0").count("\n") == 1000 for number in range(10))
            finally:
                cli("down", "--all", "--wipe")
        assert_no_panic(folder)
    for name, ms in times.items():
        print(f"    {name}: median {statistics.median(ms):.0f} ms, from {min(ms):.0f} to {max(ms):.0f}")


def cases(binary):
    for case in flink, spring, workflow, benchmark:
        yield case.__name__, partial(case, os.path.abspath(binary))
