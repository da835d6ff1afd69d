"""A server on loopback for the tests of the OpenAPI document."""

import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, TextIO

# The time limit for a request, in seconds.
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
    # No setting may lead a command to another cluster.
    environment = {key: os.environ[key] for key in os.environ if not key.startswith("FOLKMOOT_")}
    environment |= {"HOME": str(home), "XDG_CONFIG_HOME": str(home)}
    settings: dict[str, Any] = {"cwd": home, "env": environment, "stdout": log, "stderr": log}

    def run(line: str) -> None:
        subprocess.run([program, *line.split()], check=True, **settings)

    def start(line: str) -> None:
        process = running.enter_context(subprocess.Popen([program, *line.split()], **settings))
        running.callback(process.terminate)

    options = ["--folkmoot", str(program), "--keep-in", str(home)]
    command = [os.environ["LOCAL_CLUSTER"], "http", *options, 'anonymous = "client"']
    with (
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, start_new_session=True) as runner,
        contextlib.ExitStack() as running,
    ):
        assert runner.stdout
        if not (document := runner.stdout.readline()):
            sys.exit(f"the server has not started: see {log.name}")
        started = json.loads(document)
        environment["FOLKMOOT_CONTEXT"] = f"{started['folder']}/context.toml"
        for line in SETUP:
            run(line)
        for line in JOBS:
            start(line)
        yield f"http://{started['addresses'][0]}"
    if runner.returncode:
        sys.exit(f"the server has met a bug: see {log.name}")
