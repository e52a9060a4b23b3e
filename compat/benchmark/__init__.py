"""Measures this binary beside Apache Kafka, and writes docs/performance.md.

It needs Linux, a quiet machine, and a release build as $CHRONIK_BIN.
No figure makes it fail, but a missing record does.

  BUILD='release of 1a2b3c4d' the profile and the commit of $CHRONIK_BIN, which the page names
  OTHERS='before=PATH ...'   further binaries of chronik-dev, each with the name of its column
  REVISIONS='HEAD REV ...'   also measures the first build of these commits
  ROUNDS=5                   measurements of each figure
"""

import os
import shlex
from functools import partial

from engines import NEWEST, engine

from . import failover, launcher, overview, suite_loads, throughput
from .figures import Figures
from .subject import Subject

QUICK = None
OUR_SETTINGS = ["max.partitions=5000"]
# Otherwise Kafka keeps the files of each round's topic for a minute. With 0, an idle Kafka stays busy.
KAFKA_SETTINGS = ["log.segment.delete.delay.ms=500"]


def run_section(title, measure, subjects, figures):
    """The docstring of `measure` becomes the text of the section."""
    measure(subjects, figures)
    figures.publish(title, measure.__doc__)


def cases(binary):
    assert "CHRONIK_BIN" in os.environ, "a debug build would be measured; set CHRONIK_BIN to a release build"
    assert "BUILD" in os.environ, "the page must name the build; set BUILD to its profile and commit"
    others = dict(word.split("=", 1) for word in shlex.split(os.environ.get("OTHERS", "")))
    stored_others = [Subject(name, os.path.abspath(path), OUR_SETTINGS) for name, path in others.items()]
    kafka = Subject(f"Kafka {NEWEST}", binary, KAFKA_SETTINGS, engine(NEWEST))
    ours = [Subject("chronik-dev", binary, OUR_SETTINGS), *stored_others]
    with_kafka = [*ours, kafka]
    temporary = Subject("temporary", binary, [*OUR_SETTINGS, "storage.sync=simulated"])
    both_kinds = [temporary, Subject("stored", binary, OUR_SETTINGS), *stored_others, kafka]
    ratios = [("temporary", kafka.name), *(("stored", name) for name in others)]
    sections = [
        ("Start", launcher.start, with_kafka, ()),
        ("Throughput", throughput.measure, both_kinds, ratios),
        ("Test suite", suite_loads.measure, both_kinds, ratios),
        ("Many partitions", suite_loads.many_partitions, both_kinds, ratios),
        ("Killed leader", failover.killed, with_kafka, ()),
        ("Isolated leader", failover.isolated, with_kafka, ()),
        ("Paused leader", failover.paused, with_kafka, ()),
        ("Idle cluster", launcher.idle, with_kafka, ()),
        ("Commands", launcher.commands, ours, ()),
        ("Start after a long history", launcher.start_after_history, ours[:1], ()),
        ("Many starts", launcher.many_starts, ours[:1], ()),
    ]
    results = {}
    for title, measure, subjects, compared in sections:
        figures = results[title] = Figures(compared)
        figures.notes.append(f"Build: {os.environ['BUILD']}.")
        yield title, partial(run_section, title, measure, subjects, figures)
    yield overview.TITLE, partial(overview.publish, results, kafka.name)
    if revisions := os.environ.get("REVISIONS", "").split():
        yield "First build", partial(run_section, "First build", launcher.first_build, revisions, Figures())
