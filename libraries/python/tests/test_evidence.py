import re
import subprocess
import sys
import tempfile
from pathlib import Path
from xml.etree import ElementTree

import pytest

from chronik_dev import start


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("failing")


@pytest.fixture(scope="module")
def failures(folder):
    """The output of each test of failing.py that has failed, by its name."""
    options = ["-p", "chronik_dev.pytest_plugin", "-p", "no:cacheprovider", "--disable-plugin-autoload"]
    options += [f"--basetemp={folder}/base", f"--junitxml={folder}/junit.xml"]
    subprocess.run([sys.executable, "-m", "pytest", *options, Path(__file__).with_name("failing.py")], timeout=300)
    cases = ElementTree.parse(folder / "junit.xml").iter("testcase")
    return {case.get("name"): result.text for case in cases for result in case if result.tag in ("failure", "error")}


def report(output):
    return Path(re.search(r"\S+/report\.html", output)[0]).read_text()


def test_only_failed_tests_get_a_report_and_the_cluster_keeps_its_faults(failures, folder):
    with_cluster = {"test_verdict", "test_faults", "test_setup", "test_outage", "test_closed"}
    assert set(failures) == {*with_cluster, "test_without_a_cluster"}
    assert len(list(folder.glob("base/chronik-report-*"))) == len(with_cluster)


def test_a_failed_fixture_shows_the_cluster_that_it_uses(failures):
    assert "kill node-1" in report(failures["test_setup"])


def test_a_failed_test_shows_its_faults_and_a_report(failures):
    output = failures["test_faults"]
    assert "AssertionError: no invoice" in output
    assert "disk-full node-2" in output and "kill node-3" in output
    assert "kill node-3" in report(output)


def test_a_shared_cluster_shows_the_faults_and_warnings_of_this_test_only(failures):
    output = failures["test_faults"]
    assert re.search(r"\d s  disk-full node-2, until \d", output)
    assert re.search(r"\d s  node-2 WARN .* nearly full", output)
    assert "disk-full node-1" not in output
    assert not re.search(r"node-1 WARN .* nearly full", output)
    assert "the report include the time before this test" in output


def test_the_report_has_the_rules_of_this_test_only(failures):
    assert "invoices" in report(failures["test_verdict"])
    assert "invoices" not in report(failures["test_faults"])


def test_a_cluster_that_does_not_answer_still_has_evidence(failures):
    output = failures["test_outage"]
    assert "pause node-1, still active" in output
    assert "pause node-1" in report(output)


def test_missing_evidence_does_not_replace_the_failure(failures):
    assert re.search(r"AssertionError: no invoice.*no evidence from chronik-dev", failures["test_closed"], re.DOTALL)


def test_an_exception_that_leaves_the_with_block_gets_a_note(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    with pytest.raises(KeyError) as raised, start() as cluster:
        cluster.kill("2")
        raise KeyError
    [note] = raised.value.__notes__
    assert "kill node-2" in note and "kill node-2" in report(note)
