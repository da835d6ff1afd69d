"""The names of fair queues."""

import re

from .rejection import Rejection

# With the position of an entry, a name must fit into the 255 bytes of a node's name.
BYTES_MAX = 200
_ENCODED_BYTES_MAX = 220

_FORBIDDEN = re.compile(r"[#\x00-\x1f\x7f-\x9f\ud800-\udfff]")
_NO_PARTS = frozenset(["", ".", ".."])


class QueueName:
    """The name of a queue, and of the lock or semaphore that its requests wait for.

    It has 1 to 200 bytes, without `#` and control characters. Slashes can divide it into parts,
    none of which is empty, `.` or `..`. Any other text is rejected with `bad-name`.

    `str(name)` is the form for the names of nodes, which have no slash: `db/migrate` becomes
    `#db~migrate`. `name.original` is the form of clients, and that of JSON.
    """

    __slots__ = ("_node", "original")

    def __init__(self, name: str) -> None:
        node = _encode(name)
        if node is None:
            raise Rejection(
                "bad-name",
                "invalid name: use 1 to 200 bytes without '#' and control characters, "
                "and no part between slashes that is empty, '.' or '..'",
                name=name[:BYTES_MAX],
            )
        self.original = name
        self._node = node

    @staticmethod
    def from_path(path: str) -> QueueName | None:
        """Returns the name in a path such as `holders/NAME` or `holders/NAME#7`."""
        last = path.rpartition("/")[2]
        end = last.find("#", 1)
        node = last if end < 0 else last[:end]
        try:
            name = QueueName(_decode(node))
        except Rejection:
            return None
        return name if name._node == node else None

    def __str__(self) -> str:
        return self._node

    def __repr__(self) -> str:
        return f"QueueName({self.original!r})"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, QueueName) and self._node == other._node

    def __hash__(self) -> int:
        return hash(self._node)


def _encode(name: str) -> str | None:
    if len(name) > BYTES_MAX or _FORBIDDEN.search(name) or len(name.encode()) > BYTES_MAX:
        return None
    if not _NO_PARTS.isdisjoint(name.split("/")):
        return None
    if "/" not in name:
        return name
    node = "#" + name.replace("%", "%25").replace("~", "%7E").replace("/", "~")
    return node if len(node.encode()) <= _ENCODED_BYTES_MAX else None


def _decode(node: str) -> str:
    if not node.startswith("#"):
        return node
    return node[1:].replace("~", "/").replace("%7E", "~").replace("%25", "%")
