"""Waits for conditions, and child interpreters."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
import textwrap
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import folkmoot
from folkmoot.testing import Server

PATIENCE = 60


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "the condition is still false"
        time.sleep(0.01)


async def eventually(condition: Callable[[], object]) -> None:
    await asyncio.to_thread(until, condition)


def waiters(session: folkmoot.Session, name: str, mount: str = "/locks") -> int:
    """Returns the number of requests that wait for a grant."""
    if not session.exists(f"{mount}/queue"):
        return 0
    return sum(node.startswith(f"{name}#") for node in session.children(f"{mount}/queue"))


@contextmanager
def paused(server: Server) -> Iterator[None]:
    os.kill(server.pid, signal.SIGSTOP)
    try:
        os.waitid(os.P_PID, server.pid, os.WSTOPPED)
        yield
    finally:
        os.kill(server.pid, signal.SIGCONT)


@contextmanager
def silent_endpoint() -> Iterator[str]:
    """Reserves a port on which nothing answers, for QUIC and for the fallback to TCP."""
    while True:
        with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
            tcp.bind(("127.0.0.1", 0))
            try:
                udp.bind(tcp.getsockname())
            except OSError:
                continue
            yield f"127.0.0.1:{tcp.getsockname()[1]}"
            return


class Child:
    """Another interpreter, which has imported `folkmoot`, `os` and `sys`, and is killed at last."""

    def __init__(self, code: str) -> None:
        code = "import folkmoot, os, sys\n" + textwrap.dedent(code)
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(
            [sys.executable, "-u", "-c", code], stdin=pipe, stdout=pipe, stderr=pipe, text=True
        )

    def line(self) -> str:
        line = self.process.stdout.readline()
        assert line, self.process.stderr.read()
        return line.strip()

    def proceed(self) -> None:
        print(file=self.process.stdin, flush=True)

    def end(self) -> tuple[int, str]:
        """Returns the exit code and stderr."""
        _, errors = self.process.communicate(timeout=PATIENCE)
        return self.process.returncode, errors

    def __enter__(self) -> "Child":
        return self

    def __exit__(self, *exception: object) -> None:
        with self.process:
            self.process.kill()
