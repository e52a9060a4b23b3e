"""What every Kafka client has to do: records arrive once, unchanged and in order, also when nodes are killed.

A program of programs/ gets the servers, then one of these commands:

    create TOPIC...               with 3 partitions and 3 replicas
    produce TOPIC CODEC           the lines of stdin, "key|value"; ends when all are acknowledged
    consume TOPIC GROUP COUNT     prints "partition|offset|key|value"; only committed records
    copy SOURCE TARGET GROUP      in transactions, until it is terminated
    share TOPIC GROUP LOCKS       prints values until stdin has a line; it has a directory in LOCKS for each of its
                                  partitions, and fails if that exists already
"""

import os
import subprocess
import sys
import threading
import time
from contextlib import contextmanager, suppress

ALL = "none gzip snappy lz4 zstd"
COUNT = 10000
KILLS = int(os.environ.get("KILLS", "20"))
PER_KILL = 1000
# The coordinators of groups and of transactions: these topics have one partition, see cluster.py.
GROUPS = "leader:__consumer_offsets/0"
TRANSACTIONS = "leader:__transaction_state/0"
KEYS = 97
PATIENCE = 120
LOST = "the brokers lost acknowledged records"


def lines(start, end):
    return [f"key-{i % KEYS}|{i}:{'x' * (i % 200)}" for i in range(start, end)]


def judge(read, count):
    """`read` has the lines that a consumer printed."""
    numbers, last_offset, last_of_key = set(), {}, {}
    for line in read:
        partition, offset, key, value = line.split("|")
        i, offset = int(value.split(":")[0]), int(offset)
        assert [f"{key}|{value}"] == lines(i, i + 1), f"record {i} was changed"
        assert i not in numbers, f"record {i} is there twice"
        numbers.add(i)
        assert last_offset.get(partition, -1) < offset, f"offset {offset} of partition {partition} goes back"
        last_offset[partition] = offset
        assert last_of_key.get(key, -1) < i, f"record {i} of {key} is out of order"
        last_of_key[key] = i
    missing = set(range(count)) - numbers
    assert not missing, f"{len(missing)} records are missing, the first is {min(missing)}"
    assert len(last_offset) == 3, f"{len(last_offset)} of 3 partitions were used"


def check_stored(stored, count):
    """`stored` was read without the client, so that a defect of its consumer cannot explain a missing record."""
    missing = set(lines(0, count)) - set(stored)
    assert not missing, f"{LOST}: {len(missing)} of {count}"


class Program:
    """A client's program with the cluster that it connects to."""

    def __init__(self, command, cluster):
        self.command = command
        self.cluster = cluster

    def start(self, *words, **streams):
        words = [*self.command, self.cluster.bootstrap, *map(str, words)]
        return subprocess.Popen(words, text=True, env=self.cluster.environment(), **streams)

    def run(self, *words, given=()):
        text = "".join(line + "\n" for line in given)
        pipe = subprocess.PIPE
        process = self.start(*words, stdin=pipe, stdout=pipe, stderr=pipe)
        try:
            output, errors = process.communicate(text, timeout=180)
        finally:
            process.kill()
        assert process.returncode == 0, f"{words[0]} failed: {errors[-3000:]}"
        return output.splitlines()

    @contextmanager
    def running(self, *words):
        """Runs beside the block, which gets the lines that it prints, and is terminated at the end."""
        log = self.log(words[0])
        process = self.start(*words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log)
        try:
            yield process.stdout
        finally:
            status = process.poll()
            process.terminate()
            with suppress(subprocess.TimeoutExpired):
                process.wait(30)
            process.kill()
            assert status is None, f"{words[0]} ended early: {open(log.name).read()[-3000:]}"

    def log(self, name):
        return open(f"{self.cluster.folder.name}/{name}.log", "w")


def compression(program, codec):
    topic = f"compressed-{codec}"
    program.run("create", topic)
    program.run("produce", topic, codec, given=lines(0, COUNT))
    judge(program.run("consume", topic, f"{topic}-group", COUNT), COUNT)


def failover(program):
    """The leader of each partition and the group's coordinator are killed in turns."""
    program.run("create", "killed")
    count = KILLS * PER_KILL
    with consuming(program, "killed", count) as read:
        produce_under_kills(program, "killed", [GROUPS])
        check_stored(program.cluster.read("killed"), count)
    judge([line for _, line in sorted(read.items())], count)
    check_all(program, "killed", count)


def one_address(program):
    """New clients know only the bootstrap port, and start while each node is down in turn."""
    assert "," not in program.cluster.bootstrap
    for node in range(1, program.cluster.nodes + 1):
        topic = f"without-node-{node}"
        program.run("create", topic)
        program.cluster.run("kill", str(node))
        program.run("produce", topic, "none", given=lines(0, PER_KILL))
        judge(program.run("consume", topic, topic, PER_KILL), PER_KILL)
        program.cluster.run("start", "all")


def at_least_once(program, copier):
    program.run("create", "often", "copy.often")
    with copier.running("copy", "often", "copy.often", "often-copier"):
        with consuming(program, "copy.often", KILLS * PER_KILL, by=record):
            produce_under_kills(program, "often", [GROUPS])


def transactions(program, copier):
    program.run("create", "source", "copy.source")
    program.run("produce", "source", "none", given=lines(0, COUNT))
    with copier.running("copy", "source", "copy.source", "copier"), consuming(program, "copy.source", COUNT):
        pass
    check_all(program, "copy.source", COUNT)


def transactions_and_failover(program, copier):
    program.run("create", "exact", "copy.exact")
    count = KILLS * PER_KILL
    with copier.running("copy", "exact", "copy.exact", "exact-copier"), consuming(program, "copy.exact", count):
        produce_under_kills(program, "exact", [GROUPS, TRANSACTIONS])
    check_all(program, "copy.exact", count)


def check_all(program, topic, count):
    """Produces one more record for each key, so that a duplicate at the end of a partition is read, too."""
    program.run("produce", topic, "none", given=lines(count, count + KEYS))
    judge(program.run("consume", topic, "check", count + KEYS), count + KEYS)


def position(line):
    partition, offset, _, _ = line.split("|")
    return int(partition), int(offset)


def record(line):
    return line.split("|")[3]


@contextmanager
def consuming(program, topic, count, by=position):
    """Consumes beside the block, until `count` different positions or records were read."""
    read = {}
    with program.running("consume", topic, f"{topic}-group", sys.maxsize) as lines:
        thread = threading.Thread(target=collect, args=(lines, read, count, by))
        thread.start()
        yield read
        thread.join(PATIENCE)
        assert not thread.is_alive(), f"{len(read)} of {count} records were read {PATIENCE} s after the last kill"


def collect(lines, read, count, by):
    """A consumer that lost its coordinator begins again at the committed offset, so records may return."""
    for line in lines:
        read[by(line)] = line.rstrip()
        if len(read) == count:
            return


def produce_under_kills(program, topic, coordinators):
    log = program.log("produce")
    producer = program.start("produce", topic, "none", stdin=subprocess.PIPE, stderr=log)
    selectors = [f"leader:{topic}/{partition}" for partition in range(3)] + coordinators
    for kill in range(KILLS):
        given = lines(kill * PER_KILL, (kill + 1) * PER_KILL)
        writer = threading.Thread(target=write_slowly, args=(producer.stdin, given))
        writer.start()
        program.cluster.kill(selectors[kill % len(selectors)])
        writer.join()
    with suppress(BrokenPipeError):
        producer.stdin.close()
    assert producer.wait(180) == 0, f"the producer failed: {open(log.name).read()[-3000:]}"


def write_slowly(stream, given):
    """Takes about as long as a node's restart, so that records are produced before, during and after it."""
    with suppress(BrokenPipeError):  # The producer's exit code and log say more.
        for line in given:
            stream.write(line + "\n")
            stream.flush()
            time.sleep(0.001)
