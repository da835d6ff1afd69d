"""Rebalancers: policies that decide which members of a group hold which partitions."""

from abc import abstractmethod

from ..plugin import Policy
from .draft import Draft
from .model import Member, Partition, Plan, Sample

__all__ = ["RANGE_NEEDS", "Draft", "Member", "Partition", "Plan", "Rebalancer", "Sample"]

# A policy that splits and merges ranges lists these columns in its `needs`.
RANGE_NEEDS = (
    "partitions.load",
    "partitions.load-age",
    "partitions.first",
    "partitions.last",
    "partitions.created",
    "partitions.merging",
    "request.partitions-min",
    "request.partitions-max",
    "samples.hash",
)


class Rebalancer(Policy):
    """A rebalancer. It must keep nothing between calls."""

    @abstractmethod
    def plan(self, draft: Draft) -> Plan:
        """Changes the draft, and returns `draft.finish(…)`."""
