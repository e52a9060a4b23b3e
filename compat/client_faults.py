"""Runs `crash-test` on a correct service for each release of client_releases.py, and writes docs/client-libraries.md.

The command names no fault. It must find the defects of the release. A current or repaired release must have no other
failure. RUNS=N repeats each case. REPORTS=DIR keeps the folder in which each case has run.
"""

import json
import os
import re
import subprocess
import tempfile
import threading
from functools import cache, partial
from pathlib import Path

from client_releases import CURRENT, RELEASES
from registries import HERE, INSTALLED, INSTALLING, PROGRAMS

PAGE = HERE.parent / "docs/client-libraries.md"
HEAD = """\
# Client libraries under faults

`compat/run client-faults` writes this page. For each row, it tests a small, correct service that copies `orders` to
`invoices`. The services are in `compat/programs/services/`. The command names no [fault](concepts.md#fault):
`chronik-dev crash-test --expect RULE -- SERVICE`.

The [rule](concepts.md#rule) is `orders => invoices` for exactly once, and `orders -> invoices` for at least once. Some
clients do not fully implement KIP-447, so a rebalance can repeat their records in spite of transactions. For those
clients, the table uses the at-least-once rule even with transactions. The version of confluent-kafka is also that of
the librdkafka in it.

The defect of confluent-kafka 2.4.0 is a race, so a single run can miss it. The rows for 2.4.0 and 2.5.0 use a service
that goes on producing while it waits for acks, because such a service meets that race more often.

| library | release | transactions | rule | verdict | failing round | known defect |
|---|---|---|---|---|---|---|
"""
VERDICTS = {0: "PASS", 1: "FAIL", 7: "UNKNOWN"}
WRITING = threading.Lock()
QUICK = None
# The cases mostly wait.
JOBS = 6


@cache
def built(library, version):
    source = PROGRAMS / "services" / library.service
    folder = INSTALLED / re.sub("[^a-zA-Z0-9.]+", "-", f"{library.name}-{version}").strip("-")
    words = library.install(folder, version)(str(source))
    return [*words[:-1], source.stem if source.suffix == ".java" else words[-1], *library.arguments]


def service(release):
    """Returns the command that starts the service."""
    with INSTALLING:
        return [*built(release.library, release.version), *(["transactions"] if release.has_transactions else [])]


def crash_test(binary, release, folder):
    """Returns the verdict, and the data of the JSON output."""
    words = [binary, "crash-test", "--json", "--expect", release.rule, "--", *service(release)]
    result = subprocess.run(words, cwd=folder, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=3600)
    Path(folder, "result.json").write_text(result.stdout)
    data = json.loads(result.stdout)["data"]
    assert data and result.returncode in VERDICTS, result.stdout + result.stderr
    return VERDICTS[result.returncode], data


def failed_rounds(data):
    return [result for result in data["rounds"] if result["result"] == "fail"]


def names(finding, defect):
    text = "\n".join([finding["message"], *finding["details"]])
    return finding["kind"] == "library-defect" and re.search(defect.text, text)


def ends_at(data, defect):
    """Whether the test has ended with a failure in the round of a defect that it does not attribute."""
    return defect.round and any(re.fullmatch(defect.round, result["round"]) for result in failed_rounds(data)[-1:])


def found(release, data):
    return [
        defect
        for defect in release.defects + release.other_defects
        if ends_at(data, defect) or any(names(finding, defect) for finding in data["findings"])
    ]


def judge(release, verdict, data):
    defects = found(release, data)
    missed = [defect.summary for defect in release.defects if defect not in defects]
    assert not missed, f"not found: {'; '.join(missed)}\n{data['text']}"
    if release.defects and release not in CURRENT:
        # An old release may have further defects, which a later round finds. The table shows that round.
        return
    is_explained = any(ends_at(data, defect) for defect in defects)
    for finding in data["findings"]:
        if finding["kind"] == "library-defect":
            assert any(names(finding, defect) for defect in defects), f"an unlisted defect:\n{data['text']}"
        elif finding["severity"] == "error":
            assert is_explained, f"a failure that no listed defect explains:\n{data['text']}"
    assert verdict == "PASS" or (verdict == "FAIL" and defects), data["text"]


def key(release):
    return f"| {release.library.name} | {release.version} | {'yes' if release.has_transactions else 'no'} |"


def row(release, verdict, data):
    rounds = ", ".join(f"`{result.get('fault') or result['round']}`" for result in failed_rounds(data))
    defects = "; ".join(f"[{defect.summary}]({defect.report})" for defect in found(release, data))
    return f"{key(release)} `{release.rule}` | {verdict} | {rounds} | {defects} |"


def write(release, new_row):
    """The rows of other releases stay as they are. A release that has never run has no row."""
    with WRITING:
        old = PAGE.read_text().splitlines() if PAGE.exists() else []
        rows = [new_row, *(line for line in old if not line.startswith(key(release)))]
        ordered = sorted(RELEASES, key=lambda each: each.library.name.lstrip("@").lower())
        PAGE.write_text(HEAD + "".join(f"{line}\n" for each in ordered for line in rows if line.startswith(key(each))))


def case(binary, release):
    kept = os.environ.get("REPORTS")
    with tempfile.TemporaryDirectory(prefix="compat-") as temporary:
        folder = tempfile.mkdtemp(prefix=re.sub(r"[^\w.]+", "-", f"{release.name} "), dir=kept) if kept else temporary
        verdict, data = crash_test(binary, release, folder)
    write(release, row(release, verdict, data))
    judge(release, verdict, data)


def cases(binary):
    if "REPORTS" in os.environ:
        os.makedirs(os.environ["REPORTS"], exist_ok=True)
    for number in range(1, int(os.environ.get("RUNS", 1)) + 1):
        for release in RELEASES:
            yield f"{release.name} run {number}", partial(case, binary, release)
