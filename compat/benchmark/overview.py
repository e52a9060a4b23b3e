"""The first section of the page: a chart and a few sentences, made of the figures of the other sections."""

from dataclasses import dataclass
from statistics import median
from textwrap import fill
from unittest import SkipTest

from .figures import Figures, number, write_section

TITLE = "At a glance"
LINE_WIDTH = 130


@dataclass
class Highlight:
    """A row of another section."""

    section: str
    row: str
    # The heading of its bars in the chart.
    label: str
    # `{ours}` and `{kafka}` become the medians.
    sentence: str


HIGHLIGHTS = [
    Highlight(
        "Start",
        "`run -- true`: s",
        "Start and remove three nodes, in seconds (less is better)",
        "A new cluster starts and is removed in {ours} s. Apache Kafka needs {kafka} s.",
    ),
    Highlight(
        "Test suite",
        "**Java, one test**: ms",
        "One integration test with Java's client, in ms (less is better)",
        "A typical integration test takes {ours} ms, and {kafka} ms on Kafka.",
    ),
    Highlight(
        "Idle cluster",
        "10 partitions: MiB/node",
        "Memory of an idle node, in MiB (less is better)",
        "An idle node uses {ours} MiB of memory, and a Kafka node uses {kafka} MiB.",
    ),
    Highlight(
        "Throughput",
        "producer, 256 KiB batches: records/s",
        "Records of 1 KiB written per second, in large batches (more is better)",
        "With large batches, a producer writes {ours} records a second, and {kafka} to Kafka.",
    ),
    Highlight(
        "Killed leader",
        "Java: ms",
        "Wait of Java's producer after its leader is killed, in ms",
        "When its leader is killed, a producer waits for {ours} ms. On Kafka it waits for {kafka} ms, so add "
        "[`--like kafka`](slow-failover.md) when you test your timeouts.",
    ),
]


def rough_median(values):
    """Two digits, because the third differs from run to run."""
    return number(float(f"{median(values):.2g}"))


def publish(results, kafka):
    """`results` has the figures of each section by its title, and `kafka` is the name of Kafka's column."""
    chart, sentences = Figures(), []
    for highlight in HIGHLIGHTS:
        row = results[highlight.section].rows.get(highlight.row)
        if not row:
            raise SkipTest(f"it needs the section {highlight.section!r} from the same run")
        ours = row.get("temporary") or row["chronik-dev"]
        chart.rows[highlight.label] = {"chronik-dev": ours, kafka: row[kafka]}
        sentence = highlight.sentence.format(ours=rough_median(ours), kafka=rough_median(row[kafka]))
        sentences.append(fill(f"- {sentence}", LINE_WIDTH, subsequent_indent="  ", break_on_hyphens=False))
    chart.plotted = list(chart.rows)
    write_section(TITLE, [chart.save_plot(TITLE), "\n".join(sentences)])
