"""Measures this binary beside Apache Kafka, and writes docs/performance.md.

It needs Linux, a quiet machine, and a release build as $CHRONIK_BIN.
No figure makes it fail, but a missing record does.

  OTHERS='before=PATH ...'   further binaries of chronik-dev, each with the name of its column
  REVISIONS='HEAD REV ...'   also measures the first build of these commits
  ROUNDS=5                   measurements of each figure
"""

import os
import shlex
from functools import partial

from engines import NEWEST, engine

from . import failover, launcher, throughput
from .figures import Figures
from .subject import Subject

QUICK = None
OUR_SETTINGS = ["max.partitions=5000"]
# Otherwise Kafka keeps the files of each round's topic for a minute.
KAFKA_SETTINGS = ["log.segment.delete.delay.ms=0"]


def run_section(title, measure, subjects):
    """The docstring of `measure` becomes the text of the section."""
    figures = Figures()
    measure(subjects, figures)
    figures.publish(title, measure.__doc__)


def cases(binary):
    assert "CHRONIK_BIN" in os.environ, "a debug build would be measured; set CHRONIK_BIN to a release build"
    others = (word.split("=", 1) for word in shlex.split(os.environ.get("OTHERS", "")))
    ours = [Subject(name, os.path.abspath(path), OUR_SETTINGS) for name, path in [("here", binary), *others]]
    with_kafka = [*ours, Subject(f"Kafka {NEWEST}", binary, KAFKA_SETTINGS, engine(NEWEST))]
    sections = [
        ("Throughput", throughput.measure, with_kafka),
        ("Killed leader", failover.killed, with_kafka),
        ("Isolated leader", failover.isolated, with_kafka),
        ("Paused leader", failover.paused, with_kafka),
        ("Idle cluster", launcher.idle, with_kafka),
        ("Commands", launcher.commands, ours),
        ("First build", launcher.first_build, os.environ.get("REVISIONS", "").split()),
    ]
    for title, measure, subjects in sections:
        if subjects:
            yield title, partial(run_section, title, measure, subjects)
