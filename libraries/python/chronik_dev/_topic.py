"""The topics that a test declares."""

import time
from dataclasses import dataclass, field

from ._cli import ChronikError, config_text, flags

# Longer than the longest fault of `run`.
_SETUP_SECONDS = 60
_RETRY_SECONDS = 0.1
# A fault may have ended just after it made an attempt fail.
_MAX_FAILURES_WITHOUT_FAULT = 3


@dataclass(frozen=True)
class Topic:
    """Values that are not set come from the cluster's settings."""

    name: str
    partitions: int | None = None
    replication_factor: int | None = None
    config: dict = field(default_factory=dict)


def set_up(cli, topic):
    """Retries, because an enclosing `run` injects faults at any time."""
    deadline = time.monotonic() + _SETUP_SECONDS
    failures = 0
    while True:
        try:
            return _create(cli, topic)
        except ChronikError:
            failures += not cli.command("status")["faults"]
            if failures == _MAX_FAILURES_WITHOUT_FAULT or time.monotonic() > deadline:
                raise
        time.sleep(_RETRY_SECONDS)


def _create(cli, topic):
    wanted = _flags(topic)
    if cli.command("topic", "create", topic.name, "--if-not-exists", *wanted)["topics"][0]["created"]:
        return
    actual = _flags(_describe(cli, topic.name))
    if missing := [flag for flag in wanted if flag not in actual]:
        hints = ["choose another name, or the same options as chronik.toml and the other tests"]
        raise ChronikError(f"topic {topic.name} exists without {' '.join(missing)}", "TOPIC_EXISTS", hints)


def _describe(cli, name):
    topic = cli.command("topic", "describe", name)
    config = {entry["name"]: entry["value"] for entry in topic["configs"]}
    return Topic(name, len(topic["partitions"]), len(topic["partitions"][0]["replicas"]), config)


def _flags(topic):
    counts = flags({"partitions": topic.partitions, "replication-factor": topic.replication_factor})
    return counts + [f"--config={key}={config_text(value)}" for key, value in topic.config.items()]
