"""Measures this binary beside Apache Kafka, and writes docs/performance.md.

It needs Linux, a quiet machine, and a release build as $CHRONIK_BIN.
No figure makes it fail, but a missing record does.

  BUILD='dist of 1a2b3c4d'   the profile and the commit of $CHRONIK_BIN, which the page names
  OTHERS='before=PATH ...'   further binaries of chronik-dev, each with the name of its column
  REVISIONS='HEAD REV ...'   also measures the first build of these commits
  ROUNDS=5                   measurements of each figure
"""

import os
import shlex
from functools import partial

from engines import NEWEST, engine

from . import failover, launcher, suite_loads, throughput
from .figures import Figures
from .subject import Subject

QUICK = None
OUR_SETTINGS = ["max.partitions=5000"]
# Otherwise Kafka keeps the files of each round's topic for a minute. With 0, an idle Kafka stays busy.
KAFKA_SETTINGS = ["log.segment.delete.delay.ms=500"]


def run_section(title, measure, subjects, ratios):
    """The docstring of `measure` becomes the text of the section."""
    figures = Figures(ratios)
    measure(subjects, figures)
    if measure != launcher.first_build:
        figures.notes.append(f"Build: {os.environ['BUILD']}.")
    figures.publish(title, measure.__doc__)


def cases(binary):
    assert "CHRONIK_BIN" in os.environ, "a debug build would be measured; set CHRONIK_BIN to a release build"
    assert "BUILD" in os.environ, "the page must name the build; set BUILD to its profile and commit"
    others = dict(word.split("=", 1) for word in shlex.split(os.environ.get("OTHERS", "")))
    stored_others = [Subject(name, os.path.abspath(path), OUR_SETTINGS) for name, path in others.items()]
    kafka = Subject(f"Kafka {NEWEST}", binary, KAFKA_SETTINGS, engine(NEWEST))
    ours = [Subject("here", binary, OUR_SETTINGS), *stored_others]
    with_kafka = [*ours, kafka]
    temporary = Subject("temporary", binary, [*OUR_SETTINGS, "storage.sync=simulated"])
    both_kinds = [temporary, Subject("stored", binary, OUR_SETTINGS), *stored_others, kafka]
    ratios = [("temporary", kafka.name), *(("stored", name) for name in others)]
    sections = [
        ("Throughput", throughput.measure, both_kinds),
        ("Test suite", suite_loads.measure, both_kinds),
        ("Many partitions", suite_loads.many_partitions, both_kinds),
        ("Killed leader", failover.killed, with_kafka),
        ("Isolated leader", failover.isolated, with_kafka),
        ("Paused leader", failover.paused, with_kafka),
        ("Idle cluster", launcher.idle, with_kafka),
        ("Commands", launcher.commands, ours),
        ("First build", launcher.first_build, os.environ.get("REVISIONS", "").split()),
    ]
    for title, measure, subjects in sections:
        if subjects:
            yield title, partial(run_section, title, measure, subjects, ratios if subjects is both_kinds else ())
