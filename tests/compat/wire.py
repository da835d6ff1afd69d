"""A small ZooKeeper client. Unlike kazoo, it has containers and times to live, and never retries."""

import io
import socket
import struct
from typing import NamedTuple

from servers import PATIENCE

CREATE, DELETE, EXISTS, GET_DATA, SET_DATA, GET_ACL, SET_ACL, GET_CHILDREN, SYNC = range(1, 10)
MULTI, CREATE_CONTAINER, CREATE_TTL, AUTH, CLOSE = 14, 19, 21, 100, -11
PERSISTENT, EPHEMERAL, SEQUENTIAL, CONTAINER, TTL = 0, 1, 2, 4, 5
NO_NODE, NO_AUTH = -101, -102
# The client sends no pings, so a session must outlast a test.
SESSION_MS = 600_000

# The permissions, the scheme and the id of each entry.
Acl = tuple[tuple[int, str, str], ...]
OPEN: Acl = ((31, "world", "anyone"),)
Request = tuple[int, bytes]


class Stat(NamedTuple):
    czxid: int
    mzxid: int
    ctime: int
    mtime: int
    version: int
    cversion: int
    aversion: int
    owner: int
    length: int
    children: int
    pzxid: int


def number(value: int) -> bytes:
    return struct.pack(">i", value)


def blob(value: str | bytes | None) -> bytes:
    value = value.encode() if isinstance(value, str) else value
    return number(-1) if value is None else number(len(value)) + value


def entries(acl: Acl) -> bytes:
    encoded = (number(permissions) + blob(scheme) + blob(id) for permissions, scheme, id in acl)
    return number(len(acl)) + b"".join(encoded)


def create(
    path: str, data: bytes | None = b"", acl: Acl = OPEN, mode: int = PERSISTENT, ttl_ms: int = 0
) -> Request:
    body = blob(path) + blob(data) + entries(acl) + number(mode)
    if mode == TTL:
        return CREATE_TTL, body + struct.pack(">q", ttl_ms)
    return CREATE_CONTAINER if mode == CONTAINER else CREATE, body


def delete(path: str) -> Request:
    return DELETE, blob(path) + number(-1)


def set_data(path: str, data: bytes | None) -> Request:
    return SET_DATA, blob(path) + blob(data) + number(-1)


def set_acl(path: str, acl: Acl) -> Request:
    return SET_ACL, blob(path) + entries(acl) + number(-1)


def read(operation: int, path: str) -> Request:
    return operation, blob(path) + (b"" if operation in (GET_ACL, SYNC) else b"\0")


class Reply(io.BytesIO):
    def number(self, size: int = 4) -> int:
        return int.from_bytes(self.read(size), "big", signed=True)

    def blob(self) -> bytes | None:
        size = self.number()
        return None if size < 0 else self.read(size)

    def text(self) -> str:
        return (self.blob() or b"").decode()

    def stat(self) -> Stat:
        return Stat(*struct.unpack(">qqqqiiiqiiq", self.read(68)))

    def acl(self) -> Acl:
        return tuple((self.number(), self.text(), self.text()) for _ in range(self.number()))


class Client:
    def __init__(self, address: str, user: str, zxid: int = 0) -> None:
        """Opens a session. A server refuses it if `zxid` is beyond its own."""
        host, port = address.split(":")
        self.address, self.zxid = address, zxid
        self.socket = socket.create_connection((host, int(port)), PATIENCE)
        self.input = self.socket.makefile("rb")
        self.exchange(struct.pack(">iqiq", 0, zxid, SESSION_MS, 0) + blob(bytes(16)))
        self.ask((AUTH, number(0) + blob("digest") + blob(user)))
        self.ask(read(SYNC, "/"))

    def exchange(self, frame: bytes) -> Reply:
        self.socket.sendall(blob(frame))
        size = self.input.read(4)
        assert size, f"{self.address} has disconnected a client with the zxid {self.zxid:#x}"
        return Reply(self.input.read(int.from_bytes(size, "big")))

    def attempt(self, request: Request) -> tuple[int, Reply]:
        operation, body = request
        reply = self.exchange(number(-4 if operation == AUTH else 1) + number(operation) + body)
        _, zxid, error = reply.number(), reply.number(8), reply.number()
        self.zxid = max(self.zxid, zxid)
        return error, reply

    def ask(self, request: Request) -> Reply:
        error, reply = self.attempt(request)
        assert error == 0, f"error {error} of operation {request[0]}: {request[1][:200]!r}"
        return reply

    def multi(self, *requests: Request) -> bool:
        """Returns whether the transaction has taken effect."""
        parts = (
            struct.pack(">i?i", kind, kind < 0, -1) + body for kind, body in [*requests, (-1, b"")]
        )
        return self.ask((MULTI, b"".join(parts))).number() != -1

    def close(self) -> None:
        self.ask((CLOSE, b""))
        self.input.close()
        self.socket.close()
