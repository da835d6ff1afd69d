"""The adapter of the blocking API, which runs each command in a thread. See ../../README.md."""

import json
import os
import re
import signal
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from queue import SimpleQueue
from types import ModuleType
from typing import Any

Json = dict[str, Any]


def load_commands() -> ModuleType:
    """Returns `commands.py` without `async` and `await`, as the client derives its blocking API."""
    source = Path(__file__).with_name("commands.py")
    text = re.sub(r"\b(?:async|await) ", "", source.read_text())
    text = text.replace("from asyncio import", "from threading import")
    text = text.replace("from folkmoot import aio as api", "import folkmoot as api")
    module = ModuleType("commands")
    exec(compile(text, source, "exec"), module.__dict__)
    return module


commands = load_commands()


class Threads:
    """The `Runtime` of threads. Only a signal cancels a call, and only in the main thread."""

    thread_per_command = True

    def __init__(self) -> None:
        self.commands = commands.Commands(self)
        self.for_main: SimpleQueue[Json] = SimpleQueue()
        self.in_main: int | None = None
        self.interrupted: SimpleQueue[None] = SimpleQueue()

    def main(self) -> None:
        signal.signal(signal.SIGINT, self.interrupt)
        self.spawn(self.read)
        while command := self.for_main.get():
            self.in_main = command["id"]
            self.run(command)
            self.in_main = None

    def read(self) -> None:
        for command in map(json.loads, sys.stdin):
            if command.get("cancellable") or command["op"] == "until_signal":
                self.for_main.put(command)
            else:
                self.spawn(self.run, command)
        # The main thread can be in a call that never returns.
        os._exit(0)

    def run(self, command: Json) -> None:
        try:
            commands.write(id=command["id"], ok=self.commands.execute(command) or {})
        except (Exception, KeyboardInterrupt) as error:
            commands.write_error(command["id"], error)

    def spawn(self, work: Callable[..., None], *arguments: object) -> None:
        threading.Thread(target=work, args=arguments, daemon=True).start()

    def interrupt(self, *_: object) -> None:
        self.interrupted.put(None)
        raise KeyboardInterrupt

    def cancel(self, id: int) -> None:
        if self.in_main != id:
            raise ValueError(f"the command {id} does not run, or is not `cancellable`")
        os.kill(os.getpid(), signal.SIGINT)
        self.interrupted.get()

    def stop_on_signals(self, id: int) -> None:
        signal.signal(signal.SIGINT, signal.default_int_handler)
        signal.signal(signal.SIGTERM, signal.default_int_handler)


if __name__ == "__main__":
    Threads().main()
