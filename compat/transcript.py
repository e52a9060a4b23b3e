"""Kafka's own tools: the commands of tools.txt must print what they print on Apache Kafka.

tools.txt was recorded with `compat/run record`. It has "$ COMMAND" lines, each followed by the output.
"""

import re
import subprocess
from collections import Counter
from functools import partial

from registries import HERE

RECORDED = HERE / "tools.txt"

MASKS = [
    (r"\s+", " "),
    (r"127\.0\.0\.1:\d+", "BROKER"),
    (r"--bootstrap-server BROKER(,BROKER)+", "--bootstrap-server BROKER"),
    (r"^ at .*|^ \.\.\. \d+ more|^\[kafka-admin-client-thread.*", ""),
    # Messages of the broker are its own; the error code counts.
    (r"(errors\.\w+Exception): .*", r"\1"),
    (r"(Error while executing topic command) : .*", r"\1"),
    (r"(TopicId: |Cluster ID: |ClusterId: |Epoch: )\S+", r"\1ID"),
    (r"member-[0-9a-f-]{36}", "member-ID"),
    (r"BROKER \(\d\)", "BROKER (ID)"),
    (r'"(size|logDir|endpoints)": ?(\[[^]]*\]|"[^"]*"|\d+)', r'"\1":MASKED'),
    (r"(\d \S+) \d+ null", r"\1 PORT null"),
    # Defaults that differ: smaller segments, and two replicas that must be in sync.
    (r"(DEFAULT_CONFIG:(log\.segment\.bytes|min\.insync\.replicas))=\d+", r"\1=DEFAULT"),
    (r"^ ?min\.insync\.replicas=\d+(?= \S+ synonyms=\{DEFAULT)", "min.insync.replicas=DEFAULT"),
    # Kafka's default is log.retention.hours, which it does not name here.
    (r", DEFAULT_CONFIG:log\.retention\.ms=604800000", ""),
]
# These print little but ids, offsets and times.
NUMBERS = ("kafka-transactions", "kafka-metadata-quorum")


def masked(command, line):
    for pattern, mask in MASKS:
        line = re.sub(pattern, mask, line)
    return re.sub(r"\d+( ms ago)?", "N", line).strip() if command.startswith(NUMBERS) else line.strip()


def parse(text):
    """Returns [(command, masked output)]."""
    parts = []
    for line in text.splitlines():
        if line.startswith("$ "):
            parts.append((line[2:], []))
        elif parts and not line.startswith("#"):
            parts[-1][1].append(masked(parts[-1][0], line))
    return [(command, [line for line in output if line]) for command, output in parts]


def run(command, bootstrap):
    words = [*command("Tools.java"), bootstrap, RECORDED]
    options = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True, "timeout": 500}
    result = subprocess.run(words, **options)
    assert result.returncode == 0, result.stdout[-1000:] + result.stderr[-3000:]
    return result.stdout


def tools(command, cluster):
    printed = parse(run(command, cluster.bootstrap))
    counts = Counter()
    for (name, expected), (_, actual) in zip(parse(RECORDED.read_text()), printed, strict=True):
        counts[name] += 1
        number = f" (number {counts[name]})" if counts[name] > 1 else ""
        yield name + number, partial(compare, expected, actual)


def compare(expected, actual):
    """Lines may come in any order, because the tools print maps."""
    wrong = "\n".join(["on Apache Kafka:", *expected, "here:", *actual])
    assert sorted(expected) == sorted(actual), wrong


def record(command, bootstrap):
    text = run(command, bootstrap)
    lines, current = [], ""
    for line in text.splitlines():
        current = line[2:] if line.startswith("$ ") else current
        lines.append(line if line[:1] in ("$", "#", "") else masked(current, line))
    RECORDED.write_text("\n".join(line for line in lines if line) + "\n")
