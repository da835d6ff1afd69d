"""Tests in memory. `folkmoot plugin test` runs them, and so does pytest."""

import unittest

from folkmoot_sdk.testing import PartitionMap

from plugin import Fewest


class FewestTest(unittest.TestCase):
    def test_a_new_member_gets_its_share(self) -> None:
        shards = PartitionMap(Fewest(), partitions=12)
        shards.join("a")
        shards.join("b")
        self.assertEqual(shards.settle(), {"a": 6, "b": 6})
        shards.join("c")
        self.assertEqual(shards.settle(), {"a": 4, "b": 4, "c": 4})
