"""Proves each fix in client_fixes.rs: an example fails a round with the mistake, and passes it with the fix.

The examples are in programs/fixes/, one for each library. Their first argument is a mistake or `correct`. A second
argument, `in-order` or `exactly-once`, makes an example promise more than at least once. If PAYMENTS_URL is set, an
example posts each order there before it writes the invoice.
"""

import json
import re
import subprocess
import tempfile
import threading
from contextlib import contextmanager
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple

import client_releases as releases
from client_faults import service
from client_releases import AT_LEAST_ONCE, CURRENT, EXACTLY_ONCE, Library, Release
from registries import HERE, INSTALLED, PROGRAMS, go, once, run

TABLE = HERE.parent / "src/application/explanation/client_fixes.rs"
ROW = re.compile(r'Library::(\w+),\s*ClientChange::(\w+),\s*("(?:[^"\\]|\\.)*")')
EXAMPLES = PROGRAMS / "fixes"
QUICK = None
# The cases mostly wait.
JOBS = 6


class Row(NamedTuple):
    library: str
    change: str
    text: str


class Check(NamedTuple):
    round: str
    rule: str = AT_LEAST_ONCE
    # The second argument of the example.
    promise: str | None = None
    has_dependency: bool = False


class Mistake(NamedTuple):
    name: str
    check: Check
    finding: str = "missing-output"


# By the variant of `ClientChange` that repairs the mistake.
MISTAKES = {
    "CommitAfterWrite": Mistake("early-commit", Check("kill-before-produce")),
    "AwaitSend": Mistake("unawaited-send", Check("kill-before-produce")),
    "RetryRecord": Mistake("skipped-record", Check("write-error", has_dependency=True)),
    "StartAtEarliest": Mistake("latest", Check("no-offsets")),
    "ReadCommitted": Mistake("dirty-read", Check("aborted-input", EXACTLY_ONCE, "exactly-once"), "unexpected-output"),
    "Idempotence": Mistake(
        "no-idempotence", Check("retry-produce", "orders.id -> invoices.id in order", "in-order"), "out-of-order"
    ),
    "AllAcks": Mistake("no-acks", Check("leader-kill")),
    "OffsetsInTransaction": Mistake(
        "offsets-outside", Check("kill-after-end-txn", EXACTLY_ONCE, "exactly-once"), "repeated-output"
    ),
}
# In a framework, one setting turns on both the transaction and the offsets in it. Without it, there is no `end-txn`.
NO_TRANSACTION = Mistake("no-transaction", Check("kill-after-produce", EXACTLY_ONCE, "exactly-once"), "repeated-output")
FRAMEWORK_MISTAKES = {
    ("Spring", "OffsetsInTransaction"): NO_TRANSACTION,
    ("KafkaStreams", "OffsetsInTransaction"): NO_TRANSACTION,
}


def install_spring(folder, _version):
    """Like the functions of registries.py, but frameworks.xml has the version."""
    jars = INSTALLED / "framework-Spring"
    copy = ["mvn", "-q", "-B", "-f", PROGRAMS / "frameworks.xml", "-P", "Spring", "dependency:copy-dependencies"]
    once(jars, lambda unfinished: run(*copy, f"-DoutputDirectory={unfinished}"))

    def command(source):
        run("javac", "-d", folder, "-cp", f"{jars}/*", source)
        return ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{folder}:{jars}/*", source]

    return command


def current(library, example):
    """Returns the current release of a library, with an example in place of its service."""
    version = next(release.version for release in CURRENT if release.library == library)
    return Release(library._replace(service=EXAMPLES / example), version, False)


KAFKA_GO = Library("kafka-go", go("github.com/segmentio/kafka-go@v{}"), EXAMPLES / "invoices_kafka_go.go")
SPRING = Library("Spring", install_spring, EXAMPLES / "InvoicesSpring.java")
# By the variant of `Library`.
RELEASES = {
    "Java": current(releases.JAVA, "InvoicesJava.java"),
    "Spring": Release(SPRING, "Boot", False),
    "KafkaStreams": current(releases.STREAMS, "InvoicesStreams.java"),
    "Librdkafka": current(releases.CONFLUENT, "invoices_confluent.py"),
    "KafkaJs": current(releases.KAFKAJS, "invoices_kafkajs.js"),
    "Sarama": current(releases.SARAMA, "invoices_sarama.go"),
    "FranzGo": current(releases.FRANZ, "invoices_franz.go"),
    "KafkaGo": Release(KAFKA_GO, "0.4.51", False),
    "KafkaPython": current(releases.KAFKA_PYTHON, "invoices_kafka_python.py"),
    "Aiokafka": current(releases.AIOKAFKA, "invoices_aiokafka.py"),
}


class Payments(BaseHTTPRequestHandler):
    """An HTTP API that accepts each request. Its errors come from `crash-test`."""

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_):
        pass


@contextmanager
def payments_url():
    with ThreadingHTTPServer(("127.0.0.1", 0), Payments) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/payments"
        finally:
            server.shutdown()


def rows():
    source = TABLE.read_text()
    found = [Row(library, change, json.loads(text)) for library, change, text in ROW.findall(source)]
    assert len(found) == source.count("ClientChange::"), f"cannot read each row of {TABLE}"
    return found


def mistake_of(row):
    return FRAMEWORK_MISTAKES.get((row.library, row.change)) or MISTAKES.get(row.change)


def has_case(row):
    if row.library not in RELEASES or not mistake_of(row):
        return False
    return f'"{mistake_of(row).name}"' in RELEASES[row.library].library.service.read_text()


def crash_test(binary, library, variant, check):
    """Returns the exit code and the verdict for a variant of the library's example."""
    example = [*service(RELEASES[library]), variant, *([check.promise] if check.promise else [])]
    words = [binary, "crash-test", "--json", "--expect", check.rule, "--only", check.round]
    with tempfile.TemporaryDirectory(prefix="compat-") as folder, payments_url() as url:
        if check.has_dependency:
            words = ["env", f"PAYMENTS_URL={url}", *words, "--dependency", "PAYMENTS_URL"]
        streams = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True}
        result = subprocess.run([*words, "--", *example], cwd=folder, timeout=900, **streams)
    data = json.loads(result.stdout)["data"]
    assert data, result.stdout + result.stderr
    return result.returncode, data


def rounds_with(result, data):
    return [each["round"] for each in data["rounds"] if each["result"] == result]


def assert_shows_fix(data, row):
    shown = [fix["text"] for fix in data["explanation"]["client_fixes"]]
    assert row.text in shown, f"the verdict lacks this fix: {row.text}\n{data['text']}"


def mistake_fails(binary, row):
    assert has_case(row), f"no example has the mistake that this row repairs: {row}"
    mistake = mistake_of(row)
    code, data = crash_test(binary, row.library, mistake.name, mistake.check)
    assert (code, rounds_with("fail", data)) == (1, [mistake.check.round]), data["text"]
    assert data["findings"][0]["kind"] == mistake.finding, data["text"]
    assert_shows_fix(data, row)


def fix_passes(binary, library, check):
    code, data = crash_test(binary, library, "correct", check)
    assert code == 0 and check.round in rounds_with("pass", data), data["text"]


def cases(binary):
    table = rows()
    for row in table:
        yield f"{row.library}/{row.change} fails", partial(mistake_fails, binary, row)
    # Rows with the same round share the run of the correct example.
    for library, check in dict.fromkeys((row.library, mistake_of(row).check) for row in table if has_case(row)):
        yield f"{library}/{check.round} passes", partial(fix_passes, binary, library, check)
