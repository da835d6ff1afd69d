"""A server for tests. The package's pytest fixtures use it, and other frameworks can."""

from __future__ import annotations

import json
import os
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from folkmoot import codes

__all__ = ["Server", "ServerError"]

_PATIENCE = 120
_STANDARD_MOUNTS = {
    "lock": "/locks",
    "counter": "/counter",
    "semaphore": "/semaphores",
    "election": "/elections",
    "queue": "/queues",
    "barrier": "/barriers",
    "latch": "/latches",
    "rate-limit": "/rate-limits",
}


class ServerError(RuntimeError):
    """The program `folkmoot` is missing, or has failed."""


def _program() -> str:
    named = os.environ.get("FOLKMOOT_PROGRAM")
    found = shutil.which(named or "folkmoot")
    if found:
        return os.path.abspath(found)
    problem = (
        f"FOLKMOOT_PROGRAM names {named}, which is not a program"
        if named
        else "the program `folkmoot` is not on the PATH"
    )
    raise ServerError(
        f"{problem}: install it with `cargo install --locked --path cli` in a clone of Folkmoot, "
        "or set FOLKMOOT_PROGRAM to its path"
    )


def _free_ports() -> list[int]:
    with (
        socket.socket(type=socket.SOCK_DGRAM) as one,
        socket.socket(type=socket.SOCK_DGRAM) as other,
    ):
        one.bind(("127.0.0.1", 0))
        other.bind(("127.0.0.1", 0))
        return [one.getsockname()[1], other.getsockname()[1]]


def _error_code(log: str) -> str | None:
    """Returns the code of a command's error, which is one line of JSON in its output."""
    for line in log.splitlines():
        with suppress(ValueError, KeyError, TypeError):
            return str(json.loads(line)["error"])
    return None


class Server:
    """`folkmoot dev` on free ports and in a temporary directory, until `stop` or a block's end.

    It neither reads nor changes the user's context. The program is `FOLKMOOT_PROGRAM`, or else
    `folkmoot` on the `PATH`.

    Args:
        plugins: The standard plugins to install, such as `["lock"]`. Recipes are mounted at their
            usual paths. The default is all of them, which takes longer.
    """

    def __init__(self, plugins: Iterable[str] | None = None) -> None:
        self._program = _program()
        self._directory = Path(tempfile.mkdtemp(prefix="folkmoot-"))
        self._owner = os.getpid()
        self._process: subprocess.Popen[bytes] | None = None
        self._watchdog: subprocess.Popen[bytes] | None = None
        self.context = self._directory / "data" / "context.toml"
        """The context file, for `folkmoot.connect(context=...)`."""
        try:
            # Another process can take a port before the server has it.
            for attempts_left in reversed(range(5)):
                log = self._start(["--standard"] if plugins is None else [])
                if log is None:
                    break
                if not attempts_left or _error_code(log) != codes.PORT_TAKEN:
                    raise ServerError(f"`folkmoot dev` has not started:\n{log}")
                shutil.rmtree(self.context.parent, ignore_errors=True)
            for plugin in plugins or []:
                self.install(plugin)
        except BaseException:
            self.stop()
            raise

    @property
    def pid(self) -> int:
        """The id of the server's process, which a test can pause with a signal."""
        if self._process is None:
            raise ServerError("the server has stopped")
        return self._process.pid

    def _environment(self) -> dict[str, str]:
        # The user's variables could lead a command to another cluster.
        others = {
            name: value for name, value in os.environ.items() if not name.startswith("FOLKMOOT_")
        }
        return others | {"XDG_CONFIG_HOME": str(self._directory / "config")}

    def _start(self, options: list[str]) -> str | None:
        """Returns the server's output if it does not become ready."""
        client, peer = _free_ports()
        options = [*options, f"--client-port={client}", f"--peer-port={peer}"]
        log = self._directory / "server.log"
        with log.open("wb") as output:
            self._process = subprocess.Popen(
                [self._program, "--output=json", "dev", "--data", self.context.parent, *options],
                env=self._environment(),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        # Its input ends with this process, so that killed tests leave no server behind.
        clean_up = 'read -r line; kill -9 "$0"; rm -rf "$1"'
        self._watchdog = subprocess.Popen(
            ["/bin/sh", "-c", clean_up, str(self._process.pid), self._directory],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        deadline = time.monotonic() + _PATIENCE
        while self._process.poll() is None and time.monotonic() < deadline:
            if b"is ready" in log.read_bytes():
                return None
            time.sleep(0.02)
        self._kill()
        return log.read_text(errors="replace")

    def run(self, *arguments: str) -> str:
        """Runs a command against this server, such as `run("ls", "/")`, and returns its output."""
        ran = subprocess.run(
            [self._program, "--context", self.context, *arguments],
            env=self._environment(),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=_PATIENCE,
            check=False,
        )
        if ran.returncode != 0:
            raise ServerError(f"`folkmoot {' '.join(arguments)}` has failed: {ran.stderr}")
        return ran.stdout

    def install(self, plugin: str) -> None:
        """Installs a standard plugin, and mounts a recipe at its usual path."""
        if plugin in _STANDARD_MOUNTS:
            self.run("mount", "add", _STANDARD_MOUNTS[plugin], plugin)
        else:
            self.run("plugin", "install", plugin)

    def _kill(self) -> None:
        for process in (self._watchdog, self._process):
            if process:
                process.kill()
                process.communicate()
        self._watchdog = self._process = None

    def stop(self) -> None:
        """Stops the server, and deletes its data. In a child of `fork`, this does nothing."""
        if self._owner == os.getpid():
            self._kill()
            shutil.rmtree(self._directory, ignore_errors=True)

    def __enter__(self) -> Server:
        return self

    def __exit__(self, *exception: object) -> None:
        self.stop()
