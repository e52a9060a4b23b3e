"""Records per second, and CPU time for each record."""

import itertools
import shutil
import tempfile
from contextlib import ExitStack
from statistics import median

from engines import NEWEST
from registries import INSTALLED, maven

from .figures import Figures
from .subject import Usage, client, in_turns, running

# The command of Throughput.java, and the number of records.
PRODUCERS = {
    "producer, default settings": ("default", 100_000),
    "producer, 256 KiB batches": ("large", 300_000),
    "one record in flight": ("single", 2_000),
}
CONSUMER = "consumer"
# One pass of the consumer takes less than a second.
READ_PASSES = 4
# A rate still rises if the median of the last rounds exceeds that of as many rounds before by this factor.
RISE, LAST_ROUNDS = 1.05, 3
# The minimum keeps one slow round from ending the warm-up early.
MIN_WARM_UP_ROUNDS, MAX_WARM_UP_ROUNDS = 8, 20
TOPIC_NUMBERS = itertools.count()


def rate_row(workload):
    return f"{workload}: records/s"


class Load:
    """One cluster and its client."""

    def __init__(self, name, cluster, ask):
        self.name, self.cluster, self.ask = name, cluster, ask
        self.usage = Usage(cluster)

    def run_round(self, figures):
        def record(workload, command, count, passes=1):
            self.usage.wait_until_idle()
            before, records = self.usage.cpu_seconds(), passes * count
            seconds = sum(float(self.ask(command, topic, count)) for _ in range(passes))
            self.usage.wait_until_idle()
            figures.add(rate_row(workload), self.name, records / seconds)
            figures.add(f"{workload}: CPU µs/record", self.name, (self.usage.cpu_seconds() - before) / records * 1e6)

        for workload, (command, count) in PRODUCERS.items():
            topic = f"load-{next(TOPIC_NUMBERS)}"
            self.cluster.run("topic", "create", topic, "--partitions", "3")
            record(workload, command, count)
            if command == "large":
                record(CONSUMER, "read", count, READ_PASSES)
            else:
                self.ask("read", topic, count)
            self.cluster.run("topic", "delete", topic)
        self.usage.wait_until_idle()

    def warm_up(self):
        """Returns a sentence for the page."""
        figures = Figures()
        for rounds in range(1, MAX_WARM_UP_ROUNDS + 1):
            self.run_round(figures)
            series = [figures.rows[rate_row(workload)][self.name] for workload in [*PRODUCERS, CONSUMER]]
            if rounds >= MIN_WARM_UP_ROUNDS and not any(map(is_rising, series)):
                return f"Warm-up of `{self.name}`: {rounds} rounds."
        return f"**The rates of `{self.name}` were still rising after {MAX_WARM_UP_ROUNDS} rounds.**"


class Floor:
    """Sends the same bytes without a broker."""

    def __init__(self, folder, ask):
        self.folder, self.ask = folder, ask

    def run_round(self, figures):
        for workload, (command, count) in PRODUCERS.items():
            figures.add(rate_row(workload), "floor", count / float(self.ask(command, "topic", count)))
            if command == "large":
                figures.add(rate_row(CONSUMER), "floor", count / float(self.ask("read", "topic", count)))
            shutil.rmtree(f"{self.folder}/topic")


def is_rising(rates):
    return median(rates[-LAST_ROUNDS:]) > RISE * median(rates[-2 * LAST_ROUNDS : -LAST_ROUNDS])


def measure(subjects, figures):
    """How many records a second can Java's client write and read? The cluster has three nodes, the topic has three
    partitions, and the producer sends records of 1 KiB with `acks=all`. Every record is read back.

    The rows are four loads. The producer runs with its default settings, with large batches, and with one record in
    flight, which means that it waits for each acknowledgment. The consumer reads the large batches from the start,
    without a group. The CPU time is that of the nodes and of the relays between them.

    Kafka runs as `--engine kafka` starts it: with the same relays, a heap of 512 MiB and the parallel collector. The
    column `floor` shows what the machine can do without a broker. It sends the same bytes over loopback into three
    files, and reads them back from one.
    """
    java = maven("kafka-clients")(INSTALLED / f"Java-{NEWEST}", NEWEST)
    with running(subjects) as clusters, ExitStack() as stack:
        loads = [
            Load(name, cluster, stack.enter_context(client(*java("Throughput.java"), cluster.bootstrap)))
            for name, cluster in clusters.items()
        ]
        figures.notes += [f"Client: Java {NEWEST}.", *(load.warm_up() for load in loads)]
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="compat-"))
        floor = Floor(folder, stack.enter_context(client(*java("Floor.java"), folder)))
        floor.run_round(Figures())
        for load in in_turns([*loads, floor]):
            load.run_round(figures)
    figures.plotted = [rate_row(workload) for workload in [*PRODUCERS, CONSUMER]]
