"""The parts of transactions, as the native module takes them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Literal, NamedTuple

from folkmoot._values import Guard

Relation = Literal["equal", "not-equal", "less", "greater"]

# The leader executes this many deletions within a few milliseconds.
_DELETIONS_MAX = 1000
# A transaction with paths of this size fits the lowest `txn_bytes_max`.
_PATH_BYTES_MAX = 256 * 1024


class Step(NamedTuple):
    """An operation."""

    kind: Literal["check", "create", "set", "set-ttl", "delete", "put", "get"]
    path: str
    data: bytes = b""
    version: int | None = None
    ephemeral: bool = False
    sequential: bool = False
    parents: bool = False
    ttl: float | None = None


class Comparison(NamedTuple):
    """A condition on a node."""

    kind: Literal["exists", "missing", "version", "mzxid", "czxid", "data"]
    path: str
    relation: Relation = "equal"
    number: int = 0
    data: bytes = b""


def deletions(paths: Iterable[str], guards: Sequence[Guard]) -> Iterator[list[str]]:
    """Divides a subtree's paths into transactions, with each node after its children.

    A transaction ends with the node of a guard, because no later deletion may take effect.
    """
    guarded = {guard.path for guard in guards}
    batch: list[str] = []
    size = 0
    for path in _children_first(paths):
        batch.append(path)
        size += len(path.encode())
        is_full = len(batch) == _DELETIONS_MAX or size >= _PATH_BYTES_MAX
        if is_full or path in guarded:
            yield batch
            batch = []
            size = 0
    if batch:
        yield batch


def _children_first(parents_first: Iterable[str]) -> Iterator[str]:
    ancestors: list[str] = []
    for path in parents_first:
        while ancestors and not path.startswith(f"{ancestors[-1]}/"):
            yield ancestors.pop()
        ancestors.append(path)
    yield from reversed(ancestors)
