"""The adapter of `folkmoot.aio`, which runs each command in a task. See ../../README.md."""

import asyncio
import json
import signal
import sys
from collections.abc import Callable, Coroutine
from typing import Any

from commands import Commands, Json, write, write_error


class Tasks:
    """The `Runtime` of asyncio."""

    thread_per_command = False

    def __init__(self) -> None:
        self.commands = Commands(self)
        self.running: dict[int, asyncio.Task[Json | None]] = {}
        self.reporters: list[asyncio.Task[None]] = []

    def start(self, command: Json) -> None:
        task = self.running[command["id"]] = asyncio.create_task(self.commands.execute(command))
        task.add_done_callback(lambda _: self.reply(command["id"], task))

    def reply(self, id: int, task: asyncio.Task[Json | None]) -> None:
        try:
            write(id=id, ok=task.result() or {})
        except (Exception, asyncio.CancelledError) as error:
            write_error(id, error)

    def spawn(self, work: Callable[..., Coroutine[Any, Any, None]], *arguments: object) -> None:
        self.reporters.append(asyncio.create_task(work(*arguments)))

    def cancel(self, id: int) -> None:
        self.running[id].cancel()

    def stop_on_signals(self, id: int) -> None:
        # At Ctrl-C, `asyncio.run` cancels a program's main task in the same way.
        for number in (signal.SIGINT, signal.SIGTERM):
            asyncio.get_running_loop().add_signal_handler(number, self.cancel, id)


async def main() -> None:
    tasks = Tasks()
    while line := await asyncio.to_thread(sys.stdin.readline):
        tasks.start(json.loads(line))


if __name__ == "__main__":
    asyncio.run(main())
