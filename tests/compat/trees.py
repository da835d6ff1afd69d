"""Writes random trees, and checks copies of them. It uses only ZooKeeper's protocol."""

import base64
import hashlib
import random
import time
from collections.abc import Iterator
from typing import NamedTuple

import wire
from servers import wait_until
from wire import Acl, Client, Stat, create, delete, read, set_acl, set_data


def digest(user: str) -> str:
    hashed = base64.b64encode(hashlib.sha1(user.encode()).digest())
    return f"{user.split(':')[0]}:{hashed.decode()}"


SUPERUSER, USER = "super:secret", "ann:secret"
IDENTITIES = [
    ("world", "anyone"),
    ("digest", digest(USER)),
    ("digest", digest("bob:secret")),
    ("ip", "127.0.0.1"),
    ("ip", "192.0.2.0/24"),
    ("sasl", "kafka"),
    ("x509", "CN=app,O=Example"),
]
# Some sort between `a` and `a/`, and so between a parent and its children.
NAMES = ["a", "a b", "a-", "a.", "ab", "...", " ", "%2F", '\\"*', "größe", "节点", "\uffee", "zk"]
NAMES += ["zookeeper", "0000000001", "n" * 300]
SHORT_TTL_MS, LONG_TTLS_MS = 1500, [86_400_000, 1 << 32, (1 << 40) - 1]
# The child that keeps a container, or a node whose time to live has passed.
PIN = "/pin"


class Node(NamedTuple):
    # The hash of the value, unless that is null.
    value: str | None
    acl: Acl
    stat: Stat
    # For `USER`.
    is_readable: bool


# By their paths below the top, which is "".
Nodes = dict[str, Node]


def parent(path: str) -> str:
    return path.rpartition("/")[0]


class Tree:
    """The nodes of one application, which moves between servers and paths."""

    def __init__(self, seed: str, address: str, top: str) -> None:
        """Creates a random tree. The `top` of a whole ZooKeeper is ""."""
        self.random, self.top = random.Random(seed), top
        self.client = Client(address, SUPERUSER)
        # The times to live of the nodes that a server must remove, with 0 for a container.
        self.mortal: dict[str, int] = {}
        self.nodes: Nodes = {}
        if top:
            self.client.ask(create(top))
        self.change()

    def path(self, below: str) -> str:
        return self.top + below or "/"

    def change(self, steps: int = 150) -> None:
        """Writes at random, and records the result."""
        nodes = read_nodes(self.client, self.top)
        fixed = {*self.mortal, *(path + PIN for path in self.mortal)}
        fixed |= {path for path, node in nodes.items() if node.stat.owner}
        paths = sorted(nodes.keys() - fixed)
        kinds = ["create", "sequential", "set", "delete"] * 2
        kinds += ["acl", "multi", "ephemeral", "container", "unused", "short", "long"]
        for kind in self.random.sample(kinds * (steps // len(kinds)), steps):
            self.write(kind, paths, fixed)
        large = self.random.randbytes(self.random.randrange(900_000, 1_000_000))
        self.client.ask(set_data(self.path(self.random.choice(paths)), large))
        self.nodes = read_nodes(self.client, self.top)

    def write(self, kind: str, paths: list[str], fixed: set[str]) -> None:
        """Writes at or below one of `paths`. The nodes in `fixed` must stay as they are."""
        client, choice = self.client, self.random.choice
        old = choice(paths)
        new = f"{old}/{choice(NAMES)}"
        while new in paths or new in fixed or new == "/zookeeper":
            new += "+"
        at, value, acl = self.path(new), self.value(), self.acl()
        match kind:
            case "create" | "long":
                mode = wire.TTL if kind == "long" else wire.PERSISTENT
                client.ask(create(at, value, acl, mode, choice(LONG_TTLS_MS)))
                paths.append(new)
            case "sequential":
                request = create(at, value, acl, wire.SEQUENTIAL)
                paths.append(client.ask(request).text().removeprefix(self.top))
                for _ in range(choice([0, 1, 3])):
                    client.ask(delete(client.ask(request).text()))
            case "set":
                client.ask(set_data(self.path(old), value))
            case "acl":
                client.ask(set_acl(self.path(old), acl))
            case "delete":
                if leaves := sorted(set(paths) - {parent(path) for path in [*paths, *fixed]}):
                    paths.remove(leaf := choice(leaves))
                    client.ask(delete(self.path(leaf)))
            case "multi":
                requests = [create(at), delete(at), create(at, value, acl), set_data(at, value)]
                assert not client.multi(*requests, create(at))
                assert client.multi(*requests, set_data(self.path(old), self.value()))
                paths.append(new)
            case "ephemeral":
                client.ask(create(at, value, acl, wire.EPHEMERAL))
                fixed.add(new)
            case "container" | "unused" | "short":
                self.mortal[new] = ttl_ms = SHORT_TTL_MS if kind == "short" else 0
                request = create(at, value, acl, wire.TTL if ttl_ms else wire.CONTAINER, ttl_ms)
                assert client.multi(request, *([] if kind == "unused" else [create(at + PIN)]))
                fixed.add(new)

    def value(self) -> bytes | None:
        size = self.random.choice([None, 0, 1, 20, 20, 300, 5000])
        return None if size is None else self.random.randbytes(size)

    def acl(self) -> Acl:
        identities = self.random.sample(IDENTITIES, self.random.choice([0, 0, 1, 2, 5]))
        return tuple((self.random.randrange(32), *one) for one in identities) or wire.OPEN

    def end_session(self) -> None:
        """Removes the ephemeral nodes, as an application does when it stops."""
        self.client.close()
        self.client = Client(self.client.address, SUPERUSER, self.client.zxid)
        self.nodes = read_nodes(self.client, self.top)

    def check_same(self, address: str | None = None) -> None:
        """Checks that nothing has changed, in the same session or at another server."""
        if address:
            self.client = Client(address, SUPERUSER, self.client.zxid)
        compare(self.nodes, read_nodes(self.client, self.top))

    def check_copy(self, address: str, top: str) -> Nodes:
        """Checks that a copy lacks only the ephemeral nodes, and accepts the client's last zxid."""
        client = Client(address, SUPERUSER, self.client.zxid)
        found = read_nodes(client, top)
        client.close()
        expected = {path: node for path, node in self.nodes.items() if not node.stat.owner}
        for path in map(parent, self.nodes.keys() - expected.keys()):
            stat, pzxid = expected[path].stat, found[path].stat.pzxid
            assert self.nodes[path].stat.pzxid < pzxid <= client.zxid, path
            stat = stat._replace(
                cversion=stat.cversion + 1, children=stat.children - 1, pzxid=pzxid
            )
            expected[path] = expected[path]._replace(stat=stat)
        compare(expected, found)
        return found

    def move(self, address: str, top: str) -> None:
        """Continues with a copy, and also checks the state that no read shows."""
        self.nodes = self.check_copy(address, top)
        seen = self.client.zxid
        self.client, self.top = Client(address, SUPERUSER, seen), top
        self.check_counters(seen)
        self.check_removal()

    def some(self, paths: set[str]) -> list[str]:
        """Selects half of the nodes. The others reach the next server unchanged."""
        return self.random.sample(sorted(paths), len(paths) // 2)

    def check_counters(self, seen: int) -> None:
        for path in ["", *self.some(self.nodes.keys() - {"", *self.mortal})]:
            stat, prefix = self.nodes[path].stat, self.path(f"{path}/next-")
            created = self.client.ask(create(prefix, mode=wire.SEQUENTIAL)).text()
            # `cversion` counts creations and deletions, and the number only creations.
            assert created == f"{prefix}{(stat.cversion + stat.children) // 2:010}"
            assert self.client.ask(read(wire.EXISTS, created)).stat().czxid > seen
            self.client.ask(delete(created))

    def check_removal(self) -> None:
        """Empties some mortal nodes. Exactly these must go, and none before its time."""
        due = {}
        for path in self.some(set(self.mortal)):
            at = self.path(path)
            if path + PIN not in self.nodes:
                self.client.ask(create(at + PIN))
            due[path] = self.client.ask(set_data(at, b"")).stat().mtime + self.mortal.pop(path)
            self.client.ask(delete(at + PIN))
        kept = {path for path in self.nodes if path.removesuffix(PIN) not in due}

        def are_gone() -> bool:
            for path in list(due):
                if self.client.attempt(read(wire.EXISTS, self.path(path)))[0] == wire.NO_NODE:
                    assert time.time() * 1000 >= due.pop(path), f"{path} has expired early"
            return not due

        wait_until(are_gone, "containers or expired nodes remain")
        self.nodes = read_nodes(self.client, self.top)
        assert self.nodes.keys() == kept, self.nodes.keys() ^ kept


def read_nodes(client: Client, top: str) -> Nodes:
    def walk(path: str) -> Iterator[tuple[str, Node]]:
        at = top + path or "/"
        reply = client.ask(read(wire.GET_DATA, at))
        data, stat = reply.blob(), reply.stat()
        value = None if data is None else hashlib.sha1(data).hexdigest()
        acl = client.ask(read(wire.GET_ACL, at)).acl()
        is_readable = user.attempt(read(wire.GET_CHILDREN, at))[0] != wire.NO_AUTH
        yield path, Node(value, acl, stat, is_readable)
        names = client.ask(read(wire.GET_CHILDREN, at))
        for _ in range(names.number()):
            child = f"{path}/{names.text()}"
            if top + child != "/zookeeper":
                yield from walk(child)

    user = Client(client.address, USER)
    nodes = dict(walk(""))
    user.close()
    return nodes


def compare(expected: Nodes, found: Nodes) -> None:
    differences = [
        f"{path!r}\n  expected {expected.get(path)}\n  found    {found.get(path)}"
        for path in sorted(expected.keys() | found.keys())
        if expected.get(path) != found.get(path)
    ]
    assert not differences, "\n".join([f"{len(differences)} nodes differ", *differences[:5]])
