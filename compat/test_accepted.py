"""Tests the rules by which compat/run judges a case: python3 -m unittest discover compat"""

from unittest import TestCase

import records
import report
from accepted import ACCEPTED, Failure, Status, status_of

NO_QUOTAS = Failure("client quotas are not served", "UNSUPPORTED_VERSION", ["quotas"])


class Rules(TestCase):
    def test_only_the_listed_error_is_accepted(self):
        self.assertEqual(status_of("error: UNSUPPORTED_VERSION", NO_QUOTAS), Status.ACCEPTED)
        self.assertEqual(status_of("connection refused", NO_QUOTAS), Status.FAILED)

    def test_no_entry_accepts_an_unrelated_error(self):
        for failure in (failure for failures in ACCEPTED.values() for failure in failures):
            self.assertEqual(status_of("AssertionError: record 7 was changed", failure), Status.FAILED)

    def test_an_unexpected_pass_fails_the_run(self):
        self.assertTrue(status_of(None, NO_QUOTAS).fails_the_run)

    def test_a_lost_record_fails_even_beside_the_listed_error(self):
        records.check_stored(records.lines(0, 10), 10)
        with self.assertRaises(AssertionError) as lost:
            records.check_stored(records.lines(1, 10) * 2, 10)
        self.assertEqual(status_of(f"{lost.exception}\nUNSUPPORTED_VERSION", NO_QUOTAS), Status.FAILED)

    def test_a_skipped_case_is_not_counted_as_passed(self):
        row = report.row("client", "1", {"gzip": Status.PASSED, "zstd": Status.SKIPPED})
        self.assertEqual(row, "| client | 1 | 2 | 1 | 1 |  |")
