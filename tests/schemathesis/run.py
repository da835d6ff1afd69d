"""Test a server on loopback against the OpenAPI document that it serves."""

import argparse
import contextlib
import os
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
PROGRAM = Path(os.environ["FOLKMOOT_PROGRAM"])
# The directory for the installed package, and for the log of the server.
WORK = PROGRAM.parents[1] / "schemathesis"
PACKAGE = "schemathesis==4.32.5"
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


def main():
    parser = argparse.ArgumentParser(
        prog="cargo xtask schemathesis",
        description=__doc__,
        epilog="Other options go to `schemathesis run`, such as --seed and --include-tag.",
    )
    parser.add_argument("--seconds", type=int, default=300, help="time for tests (default: 300)")
    arguments, options = parser.parse_known_args()
    print(f"installing {PACKAGE}", flush=True)
    if not (WORK / "bin/pip").exists():
        subprocess.run([sys.executable, "-m", "venv", WORK], check=True)
    pip = [WORK / "bin/pip", "install", "--quiet", "--disable-pip-version-check"]
    subprocess.run([*pip, PACKAGE], check=True)
    with tempfile.TemporaryDirectory() as home, (WORK / "server.log").open("w") as log:
        print(f"starting a server, whose log is {log.name}", flush=True)
        with server(Path(home), log) as url:
            command = [WORK / "bin/schemathesis", "--config-file", HERE / "schemathesis.toml", "run"]
            command += [f"{url}/v1/openapi.json", "--url", url, "--max-time", str(arguments.seconds)]
            settings = {"SCHEMATHESIS_HOOKS": str(HERE / "hooks.py"), "no_proxy": "127.0.0.1"}
            environment = os.environ | settings
            tested = subprocess.run([*command, *options], check=False, cwd=home, env=environment)
    if "panicked" in (WORK / "server.log").read_text():
        sys.exit(f"the server has panicked: see {log.name}")
    sys.exit(tested.returncode)


@contextlib.contextmanager
def server(home, log):
    """Runs a server with the standard plugins and some data, and yields its URL."""
    http = free_port(socket.SOCK_STREAM)
    peer, client = free_port(socket.SOCK_DGRAM), free_port(socket.SOCK_DGRAM)
    # No setting may lead a command to another cluster.
    environment = {key: os.environ[key] for key in os.environ if not key.startswith("FOLKMOOT_")}
    settings = {"cwd": home, "env": environment, "stdout": log, "stderr": log}

    def run(line):
        subprocess.run([PROGRAM, *line.split()], check=True, **settings)

    def start(line):
        process = running.enter_context(subprocess.Popen([PROGRAM, *line.split()], **settings))
        running.callback(process.terminate)

    run(f"init --servers 1=127.0.0.1:{peer}/{client} --out cluster --segment-bytes {8 << 20}")
    environment["FOLKMOOT_CONTEXT"] = str(home / "cluster/context.toml")
    with (home / "cluster/server-1/server.toml").open("a") as config:
        config.write(f'\n[http]\nlisten = "127.0.0.1:{http}"\nanonymous = "client"\n')
    with contextlib.ExitStack() as running:
        start("server --config cluster/server-1/server.toml")
        deadline = time.monotonic() + PATIENCE
        while subprocess.run([PROGRAM, "ls"], check=False, **settings).returncode:
            if time.monotonic() > deadline:
                sys.exit(f"the server has not started: see {log.name}")
        for line in SETUP:
            run(line)
        for line in JOBS:
            start(line)
        yield f"http://127.0.0.1:{http}"


def free_port(kind):
    with socket.socket(type=kind) as bound:
        bound.bind(("127.0.0.1", 0))
        return bound.getsockname()[1]


if __name__ == "__main__":
    main()
