"""A server on loopback for the tests of the OpenAPI document."""

import contextlib
import os
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, TextIO

# The time limit for the start of the server, in seconds.
PATIENCE = 60

# The data that the examples of the document name.
SETUP = [
    "plugin install --standard",
    "create --parents /app/config blue",
    "partition create shards --ranges 12 --replicas 2 --policy sticky-balanced --readiness false",
]
JOBS = [
    "lock /locks/nightly -- sleep 86400",
    "member join shards --id w1 -- sleep 86400",
]


@contextlib.contextmanager
def server(program: Path, home: Path, log: TextIO) -> Iterator[str]:
    """Runs a server with the standard plugins and some data, and yields its URL."""
    http = free_port(socket.SOCK_STREAM)
    peer, client = free_port(socket.SOCK_DGRAM), free_port(socket.SOCK_DGRAM)
    # No setting may lead a command to another cluster.
    environment = {key: os.environ[key] for key in os.environ if not key.startswith("FOLKMOOT_")}
    environment |= {"HOME": str(home), "XDG_CONFIG_HOME": str(home)}
    settings: dict[str, Any] = {"cwd": home, "env": environment, "stdout": log, "stderr": log}

    def run(line: str) -> None:
        subprocess.run([program, *line.split()], check=True, **settings)

    def start(line: str) -> None:
        process = running.enter_context(subprocess.Popen([program, *line.split()], **settings))
        running.callback(process.terminate)

    run(f"init --servers 1=127.0.0.1:{peer}/{client} --out cluster --segment-bytes {8 << 20}")
    environment["FOLKMOOT_CONTEXT"] = str(home / "cluster/context.toml")
    with (home / "cluster/server-1/server.toml").open("a") as config:
        config.write(f'\n[http]\nlisten = "127.0.0.1:{http}"\nanonymous = "client"\n')
    with contextlib.ExitStack() as running:
        start("server --config cluster/server-1/server.toml")
        deadline = time.monotonic() + PATIENCE
        while subprocess.run([program, "ls"], check=False, **settings).returncode:
            if time.monotonic() > deadline:
                sys.exit(f"the server has not started: see {log.name}")
        for line in SETUP:
            run(line)
        for line in JOBS:
            start(line)
        yield f"http://127.0.0.1:{http}"


def free_port(kind: socket.SocketKind) -> int:
    with socket.socket(type=kind) as bound:
        bound.bind(("127.0.0.1", 0))
        return int(bound.getsockname()[1])
