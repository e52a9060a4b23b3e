"""Writes docs/compatibility.md. Rows of clients that did not run stay as they are."""

from collections import Counter
from pathlib import Path

from accepted import Status, expected_failure
from matrix import MATRIX

PAGE = Path(__file__).parent.parent / "docs/compatibility.md"
HEAD = """\
# Compatibility

Written by `compat/run`, which runs each client against a cluster of its own. A case is a compression codec,
a run in which nodes are killed while the client produces and consumes, a copy in transactions, or a test of
the client's own suite. No acknowledged record may be lost, repeated or out of order. A skipped test is one that
its suite leaves out here. A failure is accepted only with the error that `compat/accepted.py` names.

| client | version | cases | passed | skipped | failed, and why |
|---|---|---|---|---|---|
"""


def row(client, version, results):
    """`results` has the status of each case."""
    reasons = {}
    for case, status in results.items():
        if status is Status.FAILED:
            reasons.setdefault("**not expected**", []).append(case)
        elif status in (Status.ACCEPTED, Status.PASSED_THIS_TIME):
            prefix = "" if status is Status.ACCEPTED else "in other runs: "
            reasons.setdefault(prefix + expected_failure(client, version, case).reason, []).append(case)
    counts = Counter(results.values())
    passed = counts[Status.PASSED] + counts[Status.PASSED_THIS_TIME] + counts[Status.UNEXPECTED_PASS]
    why = "; ".join(f"{why} ({', '.join(cases)})" for why, cases in reasons.items())
    return f"| {client} | {version} | {len(results)} | {passed} | {counts[Status.SKIPPED]} | {why} |"


def write(results):
    rows = {}
    if PAGE.exists():
        lines = [line for line in PAGE.read_text().splitlines() if line.startswith("| ")][1:]
        rows = {tuple(cell.strip() for cell in line.split("|")[1:3]): line for line in lines}
    for (client, version), cases in results.items():
        rows[client, version] = row(client, version, cases)
    known = [(client.name, version) for client in MATRIX for version in client.versions]
    missing = "| {} | {} | | | | no complete run yet |"
    PAGE.parent.mkdir(exist_ok=True)
    PAGE.write_text(HEAD + "".join(rows.get(key, missing.format(*key)) + "\n" for key in known))
