"""Creates and runs Folkmoot clusters that serve ZooKeeper's clients."""

import contextlib
import json
import os
import socket
import subprocess
import time

# The time limit for a cluster to elect a leader, in seconds.
PATIENCE = 60


def folkmoot(*arguments):
    return [os.environ["FOLKMOOT_PROGRAM"], *map(str, arguments)]


def init(directory, ports):
    """Creates the files of a cluster. `ports` has two UDP ports for each server's id."""
    servers = ",".join(f"{id}=127.0.0.1:{peer}/{client}" for id, (peer, client) in ports.items())
    command = folkmoot("init", "--servers", servers, "--out", directory, "--segment-bytes", 8 << 20)
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def server(directory, id, settings):
    """Returns the command that runs a server with these settings in `[zookeeper]`."""
    own = directory / f"server-{id}"
    lines = [f"{name} = {json.dumps(value)}" for name, value in settings.items()]
    config = own / "gateway.toml"
    config.write_text("\n".join([(own / "server.toml").read_text(), "[zookeeper]", *lines]))
    return folkmoot("server", "--config", config)


@contextlib.contextmanager
def cluster(directory, log):
    """Runs three servers, and yields the addresses of their gateways."""
    ports = {id: free_port(socket.SOCK_STREAM) for id in (1, 2, 3)}
    init(directory, {id: [free_port(socket.SOCK_DGRAM) for _ in range(2)] for id in ports})
    with contextlib.ExitStack() as running:
        for id, port in ports.items():
            command = server(directory, id, {"listen": f"127.0.0.1:{port}"})
            process = running.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
            running.callback(process.kill)
        deadline = time.monotonic() + PATIENCE
        while not all(map(is_serving, ports.values())):
            if time.monotonic() > deadline:
                raise TimeoutError(f"the cluster has no leader: see {log.name}")
            time.sleep(0.05)
        yield [f"127.0.0.1:{port}" for port in ports.values()]


def free_port(kind):
    with socket.socket(type=kind) as bound:
        bound.bind(("127.0.0.1", 0))
        return bound.getsockname()[1]


def is_serving(port):
    try:
        with socket.create_connection(("127.0.0.1", port), PATIENCE) as connection:
            connection.sendall(b"isro")
            return connection.recv(4) == b"rw"
    except OSError:
        return False
