"""Creates and runs Folkmoot clusters that serve ZooKeeper's clients."""

import contextlib
import json
import os
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, TextIO

# The time limit for a condition, such as the election of a leader, in seconds.
PATIENCE = 60


def folkmoot(*arguments: object) -> list[str]:
    return [os.environ["FOLKMOOT_PROGRAM"], *map(str, arguments)]


def init(directory: Path, ports: Mapping[int, list[int]]) -> None:
    """Creates the files of a cluster. `ports` has two UDP ports for each server's id."""
    servers = ",".join(f"{id}=127.0.0.1:{peer}/{client}" for id, (peer, client) in ports.items())
    command = folkmoot("init", "--servers", servers, "--out", directory, "--segment-bytes", 8 << 20)
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def toml(settings: Mapping[str, object]) -> str:
    return "\n".join(f"{name} = {json.dumps(value)}" for name, value in settings.items())


def server(directory: Path, id: int, settings: Mapping[str, object]) -> list[str]:
    """Returns the command that runs a server with these settings in `[zookeeper]`."""
    own = directory / f"server-{id}"
    config = own / "gateway.toml"
    config.write_text("\n".join([(own / "server.toml").read_text(), "[zookeeper]", toml(settings)]))
    return folkmoot("server", "--config", config)


@contextlib.contextmanager
def local_cluster(*arguments: str | Path, log: TextIO | None = None) -> Iterator[Any]:
    """Runs `local-cluster`, which ends with its input, and yields its document."""
    command = [os.environ["LOCAL_CLUSTER"], *arguments]
    failure = f"local-cluster has failed: see {log.name if log else 'its output'}"
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, start_new_session=True) as runner:
        assert runner.stdout
        line = runner.stdout.readline()
        assert line, failure
        yield json.loads(line)
    assert runner.returncode == 0, failure


@contextlib.contextmanager
def cluster(
    directory: Path, log: TextIO, settings: Mapping[str, object]
) -> Iterator[tuple[Path, list[str]]]:
    """Runs three servers, and yields their folder and the addresses of their gateways."""
    with local_cluster("zookeeper", "--keep-in", directory, *[toml(settings)] * 3, log=log) as started:
        ports = [int(address.split(":")[1]) for address in started["addresses"]]
        wait_until(
            lambda: all(four_letters(port, "isro") == "rw" for port in ports),
            f"the cluster has no leader: see {log.name}",
        )
        yield Path(started["folder"]), started["addresses"]


def wait_until(condition: Callable[[], bool], failure: str) -> None:
    deadline = time.monotonic() + PATIENCE
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(failure)
        time.sleep(0.05)


def four_letters(port: int, word: str) -> str:
    """Returns the answer, which is empty if the server is not ready."""
    try:
        # A ZooKeeper that is starting can leave the connection open.
        with socket.create_connection(("127.0.0.1", port), PATIENCE / 10) as connection:
            connection.sendall(word.encode())
            return connection.makefile().read()
    except OSError:
        return ""
