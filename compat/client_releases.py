"""The releases that `compat/run client-faults` tests, each with its service and its known defects.

Each instance of a service has its own transactional id. So only the timeout ends the transaction of an instance that
never returns, and until then the group gets no offsets. The services set that timeout to 10 s, as Kafka Streams does.
"""

from collections.abc import Callable
from typing import NamedTuple

from registries import go, maven, npm, pypi

AT_LEAST_ONCE = "orders -> invoices"
EXACTLY_ONCE = "orders => invoices"


class Library(NamedTuple):
    name: str
    install: Callable
    # A file in programs/services.
    service: str
    # The rule for the service with transactions. Without KIP-447, a rebalance can repeat records in spite of them.
    transactional_rule: str = EXACTLY_ONCE
    arguments: tuple[str, ...] = ()


class Defect(NamedTuple):
    summary: str
    # A URL, or the path of our own report, as seen from docs/.
    report: str
    # A regular expression for the text of its finding `library-defect`.
    text: str
    # A regular expression for a round. A failure of that round counts as this defect, also without that finding.
    round: str | None = None


class Release(NamedTuple):
    library: Library
    version: str
    has_transactions: bool
    # The test must find each of these.
    defects: tuple[Defect, ...] = ()
    # The test may find these too. Any other failure fails the case.
    other_defects: tuple[Defect, ...] = ()

    @property
    def name(self):
        return f"{self.library.name} {self.version} {'with' if self.has_transactions else 'without'} transactions"

    @property
    def rule(self):
        return self.library.transactional_rule if self.has_transactions else AT_LEAST_ONCE


JAVA = Library("Java", maven("kafka-clients"), "BillingJava.java")
STREAMS = Library("Kafka Streams", maven("kafka-streams"), "BillingStreams.java")
CONFLUENT = Library("confluent-kafka", pypi("confluent-kafka=={}"), "billing_confluent.py")
# BATCH_NOT_REBUILT is a race. With billing_confluent.py, which waits for the acks of each poll, `burst` has met it in
# only 2 of 6 runs.
PIPELINED_CONFLUENT = CONFLUENT._replace(
    service="billing_confluent_pipelined.py", install=pypi("confluent-kafka=={}", python="3.11")
)
OLD_CONFLUENT = CONFLUENT._replace(install=pypi("confluent-kafka=={}", python="3.9"))
OLDEST_CONFLUENT = OLD_CONFLUENT._replace(arguments=("from-zero",))
FRANZ = Library("franz-go", go("github.com/twmb/franz-go@v{}"), "billing_franz.go")
SARAMA = Library("sarama", go("github.com/IBM/sarama@v{}"), "billing_sarama.go")
TRANSACTIONAL_SARAMA = SARAMA._replace(service="billing_sarama_transactions.go")
AIOKAFKA = Library("aiokafka", pypi("aiokafka=={}"), "billing_aiokafka.py", AT_LEAST_ONCE)
OLD_AIOKAFKA = AIOKAFKA._replace(install=pypi("aiokafka=={}", python="3.11"))
OLDEST_AIOKAFKA = AIOKAFKA._replace(install=pypi("aiokafka=={}", "kafka-python==2.0.2", python="3.9"))
KAFKA_PYTHON = Library("kafka-python", pypi("kafka-python=={}"), "billing_kafka_python.py")
OLD_KAFKA_PYTHON = KAFKA_PYTHON._replace(install=pypi("kafka-python=={}", python="3.11"))
KAFKAJS = Library("kafkajs", npm("kafkajs@{}"), "billing_kafkajs.js", AT_LEAST_ONCE)
PLATFORMATIC = Library("@platformatic/kafka", npm("@platformatic/kafka@{}"), "billing_platformatic.js", AT_LEAST_ONCE)

LIBRDKAFKA = "https://github.com/confluentinc/librdkafka"
OUR_REPORTS = "../compat/defects"

EARLY_FLUSH = Defect(
    "commits before a split batch is acked", "https://issues.apache.org/jira/browse/KAFKA-19479", "KAFKA-19479"
)
OFFSET_FETCH_STALL = Defect("stalls after NOT_COORDINATOR for OffsetFetch", f"{LIBRDKAFKA}/issues/5586", "/5586")
SEND_OFFSETS_HANG = Defect("hangs after it has lost the group's coordinator", f"{LIBRDKAFKA}/issues/5511", "/551[12]")
UNSTABLE_RESET = Defect(
    "resets its position if a rebalance meets an open transaction",
    f"{OUR_REPORTS}/librdkafka_unstable_offsets.md",
    "open transaction blocks",
)
BATCH_NOT_REBUILT = Defect("cannot rebuild a large batch for a retry", f"{LIBRDKAFKA}/pull/4750", "/47(50|36)")
SEQUENCE_RESET = Defect("loses records after stale Metadata", f"{LIBRDKAFKA}/pull/3672", "/3672")
EMPTY_ABORT = Defect(
    "mishandles an empty aborted transaction", f"{LIBRDKAFKA}/commit/140eb1169", "abort", "aborted-input"
)
LOADING_STALL = Defect(
    "stalls after COORDINATOR_LOAD_IN_PROGRESS", f"{LIBRDKAFKA}/pull/4030", "/4030", "retry-offset-fetch"
)
OLD_LIST_OFFSETS = Defect(
    "cannot ask a broker of Kafka 4 for the start of a partition",
    "https://cwiki.apache.org/confluence/display/KAFKA/KIP-896%3A+Remove+old+client+protocol+API+versions+in+Kafka+4.0",
    "ListOffsets",
    "no-offsets",
)
REPEATED_SEQUENCE = Defect(
    "repeats sequence numbers after an error", "https://github.com/IBM/sarama/pull/3362", "/3362"
)
IGNORED_ERROR = Defect(
    "takes an error of OffsetFetch for no offset", f"{OUR_REPORTS}/aiokafka_offset_fetch.md", "OffsetFetch"
)
DEAD_COORDINATOR = Defect("keeps a dead coordinator", "https://github.com/aio-libs/aiokafka/issues/1134", "/1134")
LONE_MARKER = Defect(
    "crashes at a lone abort marker", "https://github.com/aio-libs/aiokafka/issues/781", "/781", "aborted-input"
)
DROPPED_REQUEST = Defect(
    "a transaction hangs when its coordinator dies", f"{OUR_REPORTS}/kafka_python_transaction.md", "drops a request"
)
LOST_ASSIGNMENT = Defect(
    "does not apply the assignment of a second join", f"{OUR_REPORTS}/kafka_python_assignment.md", "assignment"
)
FORGOTTEN_BATCH = Defect(
    "a send gets no result after its transaction has timed out", f"{OUR_REPORTS}/kafka_python_timeout.md", "timed out"
)
MARKER_AS_RECORD = Defect(
    "returns markers as records", "https://github.com/dpkp/kafka-python/pull/2499", "/2499", "aborted-input"
)
ABORTED_FETCH_STALL = Defect(
    "stalls at a fetch that has only aborted records",
    "https://github.com/tulios/kafkajs/pull/1256",
    "/1256",
    "aborted-input",
)
# A mistake of the service can cause the same traffic, so the test does not name this defect.
MOVED_PARTITION = Defect(
    "loses the records of a partition whose leader has changed",
    f"{OUR_REPORTS}/kafkajs_moved_partition.md",
    "kafkajs_moved_partition",
    "(leader|coordinator)-kill",
)
PRODUCER_ID_ZERO = Defect(
    "is fenced at each restart", f"{OUR_REPORTS}/platformatic_producer_id.md", "InitProducerId|producer id"
)

CURRENT = [
    Release(JAVA, "4.4.0", False),
    Release(JAVA, "4.4.0", True),
    Release(STREAMS, "4.4.0", False),
    Release(STREAMS, "4.4.0", True),
    Release(CONFLUENT, "2.17.0", False, (OFFSET_FETCH_STALL,)),
    Release(CONFLUENT, "2.17.0", True, (OFFSET_FETCH_STALL,), (SEND_OFFSETS_HANG, UNSTABLE_RESET)),
    Release(FRANZ, "1.22.6", False),
    Release(FRANZ, "1.22.6", True),
    Release(SARAMA, "1.63.0", False),
    Release(TRANSACTIONAL_SARAMA, "1.63.0", True),
    Release(AIOKAFKA, "0.15.0", False, (IGNORED_ERROR,)),
    Release(AIOKAFKA, "0.15.0", True, (IGNORED_ERROR,)),
    Release(KAFKA_PYTHON, "3.0.13", False, (), (LOST_ASSIGNMENT,)),
    Release(KAFKA_PYTHON, "3.0.13", True, (DROPPED_REQUEST,), (LOST_ASSIGNMENT, FORGOTTEN_BATCH)),
    Release(KAFKAJS, "2.2.4", False),
    Release(KAFKAJS, "2.2.4", True),
    Release(PLATFORMATIC, "2.20.0", False),
    Release(PLATFORMATIC, "2.20.0", True, (PRODUCER_ID_ZERO,)),
]

# A release with a defect, and then one in which that defect is repaired. For Kafka Streams, that is the current one.
PAIRS = [
    Release(STREAMS, "3.9.1", False, (EARLY_FLUSH,)),
    Release(PIPELINED_CONFLUENT, "2.4.0", False, (BATCH_NOT_REBUILT,), (OFFSET_FETCH_STALL,)),
    Release(PIPELINED_CONFLUENT, "2.5.0", False, (), (OFFSET_FETCH_STALL,)),
    Release(OLD_CONFLUENT, "1.8.2", False, (SEQUENCE_RESET,), (OFFSET_FETCH_STALL, LOADING_STALL)),
    Release(OLD_CONFLUENT, "1.9.2", False, (), (OFFSET_FETCH_STALL, LOADING_STALL)),
    Release(OLDEST_CONFLUENT, "1.6.1", True, (EMPTY_ABORT,), (OFFSET_FETCH_STALL, SEQUENCE_RESET, UNSTABLE_RESET)),
    Release(
        OLDEST_CONFLUENT, "1.7.0", True, (), (OFFSET_FETCH_STALL, SEQUENCE_RESET, OLD_LIST_OFFSETS, UNSTABLE_RESET)
    ),
    Release(SARAMA, "1.45.2", False, (REPEATED_SEQUENCE,)),
    Release(SARAMA, "1.61.1", False),
    Release(OLD_AIOKAFKA, "0.12.0", True, (DEAD_COORDINATOR,)),
    Release(OLD_AIOKAFKA, "0.13.0", True, (), (IGNORED_ERROR,)),
    Release(OLDEST_AIOKAFKA, "0.7.2", False, (LONE_MARKER,)),
    Release(OLDEST_AIOKAFKA, "0.8.0", False),
    Release(OLD_KAFKA_PYTHON, "2.0.2", False, (MARKER_AS_RECORD,)),
    Release(KAFKA_PYTHON, "2.3.3", False),
    Release(KAFKAJS, "1.15.0", False, (ABORTED_FETCH_STALL,)),
    # Its partitioner differs from that of the feed, so one send has records for several brokers.
    Release(KAFKAJS, "1.16.0", False, (), (MOVED_PARTITION,)),
]

RELEASES = CURRENT + PAIRS
