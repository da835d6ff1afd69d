"""Tests in memory. `folkmoot plugin test` runs them, and so does pytest."""

import unittest

from folkmoot_sdk.testing import Mount

from plugin import Stock


class StockTest(unittest.TestCase):
    def test_items_are_taken_only_if_there_are_enough(self) -> None:
        mount = Mount(Stock)
        session = mount.open_session()
        self.assertEqual(mount.call(session, "add", {"amount": 5}), 5)
        self.assertEqual(mount.call(session, "take", {"amount": 3}), 2)
        self.assertEqual(mount.call_rejected(session, "take", {"amount": 3}).code, "too-few")
