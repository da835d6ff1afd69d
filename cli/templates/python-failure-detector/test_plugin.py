"""Tests in memory. `folkmoot plugin test` runs them, and so does pytest."""

import unittest

from folkmoot_sdk.detector import Observer, Subject

from plugin import Share


class ShareTest(unittest.TestCase):
    def test_a_session_is_suspect_after_its_share(self) -> None:
        subjects = [Subject(silent_ms, timeout_ms=10_000) for silent_ms in (7_999, 8_000)]
        verdicts = Share(percent=80).assess(subjects, Observer())
        self.assertEqual([verdict.suspect for verdict in verdicts], [False, True])
