"""Creates and runs Folkmoot clusters that serve ZooKeeper's clients."""

import contextlib
import json
import os
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import TextIO

# The time limit for a condition, such as the election of a leader, in seconds.
PATIENCE = 60
# The system can return a port again until its server has started.
TAKEN_PORTS: set[int] = set()


def folkmoot(*arguments: object) -> list[str]:
    return [os.environ["FOLKMOOT_PROGRAM"], *map(str, arguments)]


def init(directory: Path, ports: Mapping[int, list[int]]) -> None:
    """Creates the files of a cluster. `ports` has two UDP ports for each server's id."""
    servers = ",".join(f"{id}=127.0.0.1:{peer}/{client}" for id, (peer, client) in ports.items())
    command = folkmoot("init", "--servers", servers, "--out", directory, "--segment-bytes", 8 << 20)
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def server(directory: Path, id: int, settings: Mapping[str, object]) -> list[str]:
    """Returns the command that runs a server with these settings in `[zookeeper]`."""
    own = directory / f"server-{id}"
    lines = [f"{name} = {json.dumps(value)}" for name, value in settings.items()]
    config = own / "gateway.toml"
    config.write_text("\n".join([(own / "server.toml").read_text(), "[zookeeper]", *lines]))
    return folkmoot("server", "--config", config)


@contextlib.contextmanager
def cluster(directory: Path, log: TextIO, settings: Mapping[str, object]) -> Iterator[list[str]]:
    """Runs three servers, and yields the addresses of their gateways."""
    ports = {id: free_port(socket.SOCK_STREAM) for id in (1, 2, 3)}
    init(directory, {id: [free_port(socket.SOCK_DGRAM) for _ in range(2)] for id in ports})
    with contextlib.ExitStack() as running:
        for id, port in ports.items():
            command = server(directory, id, {"listen": f"127.0.0.1:{port}", **settings})
            process = running.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
            running.callback(process.kill)
        wait_until(
            lambda: all(four_letters(port, "isro") == "rw" for port in ports.values()),
            f"the cluster has no leader: see {log.name}",
        )
        yield [f"127.0.0.1:{port}" for port in ports.values()]


def wait_until(condition: Callable[[], bool], failure: str) -> None:
    deadline = time.monotonic() + PATIENCE
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(failure)
        time.sleep(0.05)


def free_port(kind: socket.SocketKind) -> int:
    while True:
        with socket.socket(type=kind) as bound:
            bound.bind(("127.0.0.1", 0))
            port: int = bound.getsockname()[1]
        if port not in TAKEN_PORTS:
            TAKEN_PORTS.add(port)
            return port


def four_letters(port: int, word: str) -> str:
    """Returns the answer, which is empty if the server is not ready."""
    try:
        # A ZooKeeper that is starting can leave the connection open.
        with socket.create_connection(("127.0.0.1", port), PATIENCE / 10) as connection:
            connection.sendall(word.encode())
            return connection.makefile().read()
    except OSError:
        return ""
