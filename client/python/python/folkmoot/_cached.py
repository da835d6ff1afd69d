"""The contents of a cache, which both styles share."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class CachedNode:
    """A node in a `Cache`."""

    data: bytes
    version: int

    @property
    def text(self) -> str:
        """The value, decoded as UTF-8."""
        return self.data.decode()


@dataclass(frozen=True, slots=True)
class CacheView:
    """All nodes of a `Cache` by their full paths, as of the transaction `zxid`."""

    zxid: int
    nodes: dict[str, CachedNode]
