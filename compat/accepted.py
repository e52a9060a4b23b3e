"""Cases that are expected to fail, each with its reason and its error, and the status of a case."""

import re
from dataclasses import dataclass
from enum import Enum

from records import KILLS, LOST


class Status(Enum):
    PASSED = "ok"
    SKIPPED = "skipped"
    ACCEPTED = "failed as expected"
    FAILED = "FAILED"
    PASSED_THIS_TIME = "ok, although it is listed as failing in some runs"
    UNEXPECTED_PASS = "PASSED UNEXPECTEDLY: remove it from compat/accepted.py"

    @property
    def fails_the_run(self):
        return self in (Status.FAILED, Status.UNEXPECTED_PASS)


@dataclass(frozen=True)
class Failure:
    reason: str
    # A regular expression. A case that fails with another error is not accepted.
    error: str
    cases: list
    # The failure depends on the moment of a kill, so a pass is reported but does not fail the run.
    is_race: bool = False


def under_kills(reason, error):
    return [Failure(reason, error, [f"{KILLS} kills"], is_race=True)]


PROXY = "the test's proxy is bypassed, because nodes name their own ports"

# By client, or by client and version.
ACCEPTED = {
    "kcat": under_kills("kcat exits when all of its connections are down at the same moment", "brokers are down"),
    "kafka-python 2.0.2": under_kills("the client has no idempotent producer: it repeats records", "is there twice"),
    "kafka-python 3.0.13": [
        *under_kills(
            "after a leader change the client checks its position before every fetch", r"records were read \d+ s after"
        ),
        Failure(
            "a new consumer gives up if it picks the killed broker twice in a row, as it does with Apache Kafka",
            r"(?s)in ensure_coordinator_ready_async.*in _do_refresh_metadata.*ECONNREFUSED",
            ["one address"],
            is_race=True,
        ),
    ],
    "kafkajs": under_kills(
        "the client drops records of a partition that moves to a broker which has already answered",
        "send returned without an ack",
    ),
    "sarama 1.43.3": under_kills(
        "the client forgets sequence numbers of buffered records (IBM/sarama#3362)",
        "out of order sequence|out of sequence",
    ),
    "sarama's tests": [
        Failure(PROXY, "expected metadata request to fail", ["TestFuncAdminNetworkErrorClosesControllerConnection"]),
        Failure(PROXY, "go:781: <nil>", ["TestFuncProducingIdempotentWithBrokerFailure"]),
        Failure(
            PROXY,
            "'request-latency-in-ms.*min >= 10",
            [
                "TestFuncProducing",
                "TestFuncProducingFlushing",
                "TestFuncProducingGzip",
                "TestFuncProducingSnappy",
                "TestFuncProducingZstd",
            ],
        ),
        Failure("client quotas are not served", "version of API is not supported", ["TestFuncAdminQuotas"]),
        Failure("features cannot be changed", "version of API is not supported", ["TestFuncAdminUpdateFeatures"]),
    ],
    "librdkafka's tests": [
        Failure(
            "access control lists are not served",
            r"failed at \S+do_test_CreateAcls|system\(.*kafka-acls\.sh|kafka-acls\.sh.*\n.*\n.*TEST FAILURE",
            ["0081_admin", "0109_auto_create_topics", "0115_producer_auth", "0119_consumer_auth"],
        ),
        Failure(
            "it asks for segments of 10,000 bytes, and Kafka 4.1 requires 1 MiB",
            r"system\(.*--create .*segment.bytes=10000",
            ["0077_compaction"],
        ),
    ],
    "Kafka's tools": [
        Failure(
            "client quotas are not served",
            "UnsupportedVersionException",
            ["kafka-configs --alter --client-defaults --add-config consumer_byte_rate=1000000"],
        ),
        Failure(
            "other features are versions of things that chronik-dev does not have",
            r"here:\nFeature: group.version .*\nFeature: transaction.version .* FinalizedVersionLevel: 2 .*$",
            ["kafka-features describe"],
        ),
    ],
}
ACCEPTED["librdkafka's tests with KIP-848"] = ACCEPTED["librdkafka's tests"]


def expected_failure(client, version, case):
    """None if the case has to pass."""
    failures = ACCEPTED.get(f"{client} {version}", []) + ACCEPTED.get(client, [])
    return next((failure for failure in failures if case in failure.cases), None)


def status_of(error, expected):
    """`error` is the text of a case's exceptions, or None if it passed.

    No entry excuses records that are missing after their producer has succeeded. If the producer fails, the case
    ends there, and says nothing about the brokers.
    """
    if expected is None:
        return Status.PASSED if error is None else Status.FAILED
    if error is None:
        return Status.PASSED_THIS_TIME if expected.is_race else Status.UNEXPECTED_PASS
    return Status.ACCEPTED if re.search(expected.error, error) and LOST not in error else Status.FAILED
