"""Runs plugins in memory, for pytest and unittest.

These tests run the plugin's own code on a model of the kernel, so an exception reaches the test
with its traceback. The scenarios of `folkmoot plugin test` run the component on the real kernel.
"""

from .mount import Fault, Mount, Pending
from .partition_map import PartitionMap

__all__ = ["Fault", "Mount", "PartitionMap", "Pending"]
