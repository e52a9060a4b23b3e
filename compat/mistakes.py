"""Runs `crash-test` on examples/mistakes: each bug must fail in its round, and each repaired twin must pass.

RUNS=N repeats each case. With CHRONIK_ENGINE=kafka and KAFKA_HOME, they run on Apache Kafka.
"""

import json
import os
import re
import subprocess
import tempfile
from functools import partial
from pathlib import Path
from typing import NamedTuple

from applications import EXAMPLES, command
from registries import INSTALLED, PROGRAMS, once, run

CATALOG = EXAMPLES / "mistakes"
DEFAULT_RULE = "orders -> invoices"
ONCE = "orders => invoices"
# `.ci/full` runs all cases. They mostly wait, so several run at a time.
QUICK = None
JOBS = 6
# By the name of a round: the variants of billing_dead_letters.py that it finds.
DEAD_LETTER_MISTAKES = {
    "produce-outage": ["ignores-dead-letter", "ignores-flush", "ignores-shipment", "one-by-one", "unawaited-letter"],
    "batch-too-large": ["commits-then-resends", "ignores-dead-letter"],
    "leader-kill": ["no-acks", "no-acks-late-commit", "no-acks-later", "no-acks-shipments"],
}
# Correct variants of billing_dead_letters.py, each with its twin that ignores a failed write to the last topic.
FALLBACK_MISTAKES = {
    "retries": "ignores-retry",
    "retries-once": "ignores-last-letter",
    "correct": "ignores-dead-letter",
}
# The variants of billing_transaction_errors.py, each with the round that finds it.
TRANSACTION_MISTAKES = {
    "assumes-abort": "end-txn-outage",
    "ignores-fencing": "retry-end-txn:INVALID_PRODUCER_EPOCH",
    "rewinds-partly": "first-write-error",
    "skips-aborted": "produce-outage",
    "skips-then-exits": "produce-outage",
}
# The exit codes for the variants of billing_two_inputs.py.
TWO_INPUTS = {"merges": 0, "drops-web": 1, "joins": 0, "slow-merges": 0, "slow-drops-web": 1, "slow-joins": 0}
SALE_AND_REFUND = ['{"type":"sale"}', '{"type":"refund"}']
# Each case has a variant of billing_two_inputs.py, the lines of its samples, and the result of `produce-outage`.
SAMPLE_CASES = {
    "correct": ("merges", SALE_AND_REFUND, "pass"),
    "skips-refunds": ("skips-refunds", SALE_AND_REFUND, "fail"),
    "events": ("merges", [f"[{','.join(SALE_AND_REFUND)}]"], "untested"),
    "too-many": ("merges", SALE_AND_REFUND * 5, "untested"),
}


class Mistake(NamedTuple):
    name: str
    round: str
    finding: str = "missing-output"
    rule: str = DEFAULT_RULE
    feed: str = "orders"


MISTAKES = [
    Mistake("commit-first", "kill-before-produce"),
    Mistake("auto-commit", "kill-before-produce"),
    Mistake("unawaited-send", "kill-before-produce"),
    Mistake("off-by-one", "kill-before-produce"),
    Mistake("sqlite", "kill-after-offset-commit", rule=f"orders -> exec:python3 '{CATALOG}/sqlite/ids.py'"),
    Mistake("no-flush", "sigterm"),
    Mistake("revoke", "second-instance"),
    Mistake("ignored-errors", "kill-before-produce|leader-kill"),
    Mistake("latest", "no-offsets"),
    Mistake("at-least-once", "kill-(before|after)-produce", "repeated-output", ONCE),
    Mistake("offsets-outside", "kill-before-(txn-)?offset-commit", "repeated-output", ONCE),
    Mistake(
        "repeated-write", "kill-before-offset-commit", "repeated-output", "orders => exec:ls invoices | cut -d. -f1"
    ),
    Mistake("dirty-read", "aborted-input", "unexpected-output", ONCE),
    Mistake("reorder", "retry-produce", "out-of-order", "orders.id -> invoices.id in order"),
    Mistake("poison", "no-fault", "stuck-group", "orders -> invoices|dead", f"orders={CATALOG}/poison/orders.jsonl"),
    Mistake("offset-gaps", "aborted-input", "stuck-group"),
]
# By the name of a mistake: a part of the cause that its explanation must name.
CAUSES = {
    "commit-first": "before its output was stored",
    "auto-commit": "before its output was stored",
    "unawaited-send": "before its output was stored",
    "off-by-one": "did not resume at the committed offset",
    "sqlite": "before its output was stored",
    "no-flush": "on SIGTERM",
    "revoke": "In a rebalance",
    "ignored-errors": "A send to Kafka failed|While a broker was unavailable",
    "latest": "no committed offset",
    "at-least-once": "had not committed the input",
    "offsets-outside": "outside its transactions",
    "repeated-write": "stored its output a second time",
    "dirty-read": "read_uncommitted",
    "reorder": "stored before its retry",
    "poison": "again and again",
    "offset-gaps": "a gap in the offsets",
}


def assert_explained(binary, data, cause):
    """The verdict names this cause, marks a step, and gives the same explanation again from its recording."""
    explanation = data["explanation"]
    assert re.search(cause, explanation["cause"] or ""), data["text"]
    assert any(step["mark"] for step in explanation["steps"]), data["text"]
    recording = Path(data["report"]).with_name("recording.msgpack")
    again = subprocess.run([binary, "verdict", "--json", recording], capture_output=True, text=True, timeout=600)
    assert json.loads(again.stdout)["data"]["explanation"] == explanation, again.stdout


def service(source, folder):
    """Returns the command that runs a source file. Java classes are written to `folder`."""
    if source.suffix != ".java":
        return command(source)
    jars = INSTALLED / "examples-java"
    copy = ["mvn", "-q", "-B", "-f", EXAMPLES / "java", "dependency:copy-dependencies"]
    once(jars, lambda unfinished: run(*copy, f"-DoutputDirectory={unfinished}"))
    run("javac", "-d", folder, "-cp", f"{jars}/*", source)
    return ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{folder}:{jars}/*", "Billing"]


def crash_test(binary, mistake, side):
    (source,) = (CATALOG / mistake.name).glob(f"{side}.*")
    with tempfile.TemporaryDirectory(prefix="compat-") as folder:
        # The test must guess the default rule and its feed.
        options = [] if mistake.rule == DEFAULT_RULE else ["--feed", mistake.feed, "--expect", mistake.rule]
        words = [binary, "crash-test", "--json", "--report", folder, *options, "--"]
        result = subprocess.run(
            [*words, *service(source, folder)], cwd=folder, capture_output=True, text=True, timeout=1200
        )
        data = json.loads(result.stdout)["data"]
        assert data, result.stdout + result.stderr
        assert result.returncode == {"fixed": 0, "bug": 1}[side], data["text"]
        if side == "bug":
            assert_explained(binary, data, CAUSES[mistake.name])
    if side == "bug":
        assert re.fullmatch(mistake.round, data["rounds"][-1]["round"]), data["text"]
        assert data["findings"][0]["kind"] == mistake.finding, data["text"]
    else:
        passed = [result["round"] for result in data["rounds"] if result["result"] == "pass"]
        assert any(re.fullmatch(mistake.round, name) for name in passed), data["text"]


def only_round(binary, program, variant, *options):
    """Returns the exit code and the verdict for a variant of a program in programs/services."""
    with tempfile.TemporaryDirectory(prefix="compat-") as folder:
        words = [binary, "crash-test", "--json", *options, "--", *command(PROGRAMS / "services" / program), variant]
        result = subprocess.run(words, cwd=folder, capture_output=True, text=True, timeout=600)
    data = json.loads(result.stdout)["data"]
    assert data, result.stdout + result.stderr
    return result.returncode, data


def dead_letters(binary, variant, round_name):
    """Only the variant `correct` may pass. The others lose records in that round."""
    options = ["--expect=orders -> invoices|dead", f"--only={round_name}"]
    if variant in ("ignores-shipment", "no-acks-shipments"):
        options.append("--expect=orders -> shipments")
    code, data = only_round(binary, "billing_dead_letters.py", variant, *options)
    errors = [finding["kind"] for finding in data["findings"] if finding["severity"] == "error"]
    expected = (0, []) if variant == "correct" else (1, ["missing-output"])
    assert (code, errors) == expected, data["text"]


def exec_output_without_acks(binary):
    """A rule reads an output with a script. The service writes only a few of its outputs with acks=0."""
    with tempfile.NamedTemporaryFile("w", suffix=".sh") as script:
        consume = f"'{binary}' consume $topic --from-beginning"
        script.write(f"for topic in invoices dead; do {consume}; done | tr -dc '0-9\\n'\n")
        script.flush()
        options = [f"--expect=orders.id -> exec:sh {script.name}", "--topic=dead", "--only=leader-kill"]
        code, data = only_round(binary, "billing_dead_letters.py", "no-acks-once", *options)
        assert code == 7 and "add --allow weak-acks" in data["text"], data["text"]
        code, data = only_round(binary, "billing_dead_letters.py", "no-acks-once", *options, "--allow=weak-acks")
        assert code == 0, data["text"]


def fallback(binary, variant, expected):
    """The outage must reach a retry topic, and dead letters that follow a retry or that only a command reads."""
    if variant in ("retries", "ignores-retry"):
        options = ["--expect=orders -> invoices", "--topic=retry"]
    elif variant in ("retries-once", "ignores-last-letter"):
        options = ["--expect=orders -> invoices|dead", "--topic=retry"]
    else:
        consume = f"'{binary}' consume $topic --from-beginning --format '{{key}}'"
        options = [f"--expect=orders -> exec:for topic in invoices dead; do {consume}; done", "--topic=dead"]
    code, data = only_round(binary, "billing_dead_letters.py", variant, *options, "--only=produce-outage")
    assert code == expected, data["text"]


def expired_consumer(binary):
    """The service reads a skipped input again, so the round cannot show its mistake, and must say that."""
    options = "--expect=orders -> invoices|dead", "--only=produce-outage"
    _, data = only_round(binary, "billing_dead_letters.py", "expires", *options)
    assert data["partial"] and "lost its partitions" in data["text"], data["text"]


def two_stages(binary, variant, expected):
    """Without options, the test must guess a rule for each stage, and feed only the first one."""
    code, data = only_round(binary, "billing_two_stages.py", variant, "--only=kill-before-produce")
    assert code == expected, data["text"]
    if expected == 0:
        for line in 'feed = ["orders"]', '"orders -> priced"', '"priced -> invoices"':
            assert line in data["text"], data["text"]


def two_inputs(binary, variant, expected):
    """The outputs for one input must not hide the losses of the other, and a join must still find its partners."""
    rules = "--expect=shop => invoices", "--expect=web => invoices"
    code, data = only_round(binary, "billing_two_inputs.py", variant, *rules, "--only=no-fault")
    assert code == expected, data["text"]


def input_without_rule(binary, variant, expected):
    """The outputs for `shop` must not hide the losses of `web`, although only `web` has a rule."""
    options = "--feed=shop", "--feed=web", "--expect=web => invoices", "--only=no-fault"
    code, data = only_round(binary, "billing_two_inputs.py", variant, *options)
    assert code == expected, data["text"]


def outage_of_each_input(binary, variant, expected):
    """The exit for a record of `shop` must not hide that the service skips a record of `web`."""
    options = "--expect=shop -> invoices", "--expect=web -> invoices", "--only=produce-outage"
    _, data = only_round(binary, "billing_two_inputs.py", variant, *options)
    assert [result["result"] for result in data["rounds"]] == ["pass", expected], data["text"]


def outage_of_each_sample(binary, variant, lines, expected):
    """The exit for a sale must not hide that the service skips a refund in the same topic."""
    with tempfile.NamedTemporaryFile("w", prefix="compat-", suffix=".jsonl") as samples:
        print(*lines, sep="\n", file=samples, flush=True)
        options = f"--feed=shop={samples.name}", "--expect=shop -> invoices", "--only=produce-outage"
        _, data = only_round(binary, "billing_two_inputs.py", variant, *options)
    assert [result["result"] for result in data["rounds"]] == ["pass", expected], data["text"]


def left_join(binary):
    """No output depends on `web`, so a rule for it cannot be tested. The hint must lead to a verdict."""
    program = command(PROGRAMS / "services/billing_two_inputs.py")
    options = "--feed=shop", "--feed=web", "--expect=shop -> invoices", "--only=no-fault"
    with tempfile.TemporaryDirectory(prefix="compat-") as folder:
        words = [binary, "crash-test", *options, "--expect=web -> invoices", "--", *program, "left-joins"]
        result = subprocess.run(words, cwd=folder, capture_output=True, text=True, timeout=600)
    assert result.returncode == 5 and "only to the main input" in result.stderr, result.stdout + result.stderr
    code, data = only_round(binary, "billing_two_inputs.py", "left-joins", *options)
    assert code == 0, data["text"]


def transaction_error(binary, mistake, round_name):
    """The round fails the variant with the mistake, and passes the correct one."""
    options = ["--expect=orders => invoices", f"--only={round_name}"]
    for variant, expected in (mistake, ["pass", "fail"]), ("correct", ["pass", "pass"]):
        _, data = only_round(binary, "billing_transaction_errors.py", variant, *options)
        assert [result["result"] for result in data["rounds"]] == expected, data["text"]


def cases(binary):
    for number in range(1, int(os.environ.get("RUNS", 1)) + 1):
        for mistake in MISTAKES:
            for side in "bug", "fixed":
                yield f"{mistake.name}/{side} run {number}", partial(crash_test, binary, mistake, side)
        for round_name, variants in DEAD_LETTER_MISTAKES.items():
            for variant in "correct", *variants:
                yield f"{round_name}/{variant} run {number}", partial(dead_letters, binary, variant, round_name)
        yield f"leader-kill/no-acks-once run {number}", partial(exec_output_without_acks, binary)
        for correct, mistake in FALLBACK_MISTAKES.items():
            for variant, expected in (correct, 0), (mistake, 1):
                yield f"fallback/{variant} run {number}", partial(fallback, binary, variant, expected)
        yield f"fallback/expires run {number}", partial(expired_consumer, binary)
        for variant, expected in ("correct", 0), ("orders", 1), ("priced", 1):
            yield f"two-stages/{variant} run {number}", partial(two_stages, binary, variant, expected)
        for variant, expected in TWO_INPUTS.items():
            yield f"two-inputs/{variant} run {number}", partial(two_inputs, binary, variant, expected)
        for variant in "merges", "drops-web", "joins":
            case = partial(input_without_rule, binary, variant, TWO_INPUTS[variant])
            yield f"two-inputs/{variant} with one rule run {number}", case
        for variant, expected in ("merges", "pass"), ("skips-web", "fail"):
            case = partial(outage_of_each_input, binary, variant, expected)
            yield f"two-inputs/{variant} in an outage run {number}", case
        for name, arguments in SAMPLE_CASES.items():
            yield f"samples/{name} run {number}", partial(outage_of_each_sample, binary, *arguments)
        yield f"two-inputs/left-joins run {number}", partial(left_join, binary)
        for mistake, round_name in TRANSACTION_MISTAKES.items():
            yield f"transactions/{mistake} run {number}", partial(transaction_error, binary, mistake, round_name)
