"""After SIGTERM, a process cleans up for as long as it needs, but does not merely live on."""

import signal
import textwrap

import pytest

from folkmoot import Session
from support import Child, until, waiters

SET_UP = """
import asyncio, atexit, folkmoot.aio, signal, threading, time
from concurrent.futures import ThreadPoolExecutor
folkmoot._aftermath._GRACE = 0.5
CLEAN_UP = 2
def work(leadership, stop):
    print("leading")
    stop.wait()
async def async_work(leadership, stop):
    print("leading")
    await stop.wait()
def lead():
    folkmoot.lead(work, "/elections", NAME, "a")
def async_lead():
    return folkmoot.aio.lead(async_work, "/elections", NAME, "a")
def consume():
    folkmoot.consume(print, "/queues", NAME)
async def serve():
    while True:
        await asyncio.sleep(0.05)
"""

LINGERING = {
    "gather": """
        async def main():
            await asyncio.gather(async_lead(), serve())
        asyncio.run(main())
    """,
    "after a clean-up": """
        async def lead_and_clean_up():
            await async_lead()
            await asyncio.sleep(CLEAN_UP)
        async def main():
            task = asyncio.create_task(lead_and_clean_up())
            await serve()
        asyncio.run(main())
    """,
    "thread": """
        threading.Thread(target=threading.Event().wait).start()
        lead()
    """,
    "executor": """
        ThreadPoolExecutor().submit(threading.Event().wait)
        lead()
    """,
    "service with an event": """
        arguments = {"shutdown": threading.Event(), "mount": "/queues", "name": NAME}
        threading.Thread(target=folkmoot.consume, args=[print], kwargs=arguments).start()
        lead()
    """,
    "task for each request": """
        async def accept():
            while True:
                request = asyncio.create_task(asyncio.sleep(0.3))
                await asyncio.sleep(0.05)
        async def main():
            await asyncio.gather(async_lead(), accept())
        asyncio.run(main())
    """,
}

CLEANING_UP = {
    "thread": """
        lead()
        time.sleep(CLEAN_UP)
    """,
    "at exit": """
        atexit.register(time.sleep, CLEAN_UP)
        lead()
    """,
    "task": """
        async def main():
            await async_lead()
            await asyncio.sleep(CLEAN_UP)
        asyncio.run(main())
    """,
    "waiting task": """
        async def main():
            tasks = [asyncio.create_task(it) for it in (async_lead(), serve())]
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            await asyncio.sleep(CLEAN_UP)
        asyncio.run(main())
    """,
    "next run of the loop": """
        loop = asyncio.new_event_loop()
        loop.run_until_complete(async_lead())
        loop.run_until_complete(asyncio.sleep(CLEAN_UP))
    """,
    "new task": """
        async def clean_up():
            await asyncio.sleep(CLEAN_UP)
            loop.stop()
        loop = asyncio.new_event_loop()
        service = loop.create_task(async_lead())
        service.add_done_callback(lambda _: loop.create_task(clean_up()))
        loop.run_forever()
    """,
    "new thread": """
        lead()
        threading.Thread(target=time.sleep, args=[CLEAN_UP]).start()
    """,
    "waiting thread": """
        def flush():
            done.wait()
            time.sleep(CLEAN_UP)
        done = threading.Event()
        threading.Thread(target=flush).start()
        lead()
        done.set()
    """,
    "item of a service with an event": """
        def process(delivery, stop):
            working.set()
            while not done.is_set():
                time.sleep(0.01)
            time.sleep(CLEAN_UP)
        working, done = threading.Event(), threading.Event()
        folkmoot.connect().queue(NAME).put("item")
        arguments = {"shutdown": done, "mount": "/queues", "name": NAME}
        threading.Thread(target=folkmoot.consume, args=[process], kwargs=arguments).start()
        working.wait()
        lead()
        done.set()
    """,
}

STARTING_LATE = {
    "task": """
        async def set_up_and_consume(leading):
            await leading
            await folkmoot.aio.consume(async_work, "/queues", NAME)
        async def main():
            leading = asyncio.create_task(async_lead())
            await asyncio.gather(leading, set_up_and_consume(leading))
        asyncio.run(main())
    """,
    "thread": """
        def set_up_and_consume():
            done.wait()
            consume()
        done = threading.Event()
        thread = threading.Thread(target=set_up_and_consume)
        thread.start()
        lead()
        done.set()
        thread.join()
    """,
}


def program(name: str, code: str) -> Child:
    return Child(f"NAME = '{name}'\n{SET_UP}{textwrap.dedent(code)}")


def terminate(child: Child) -> tuple[int, str]:
    assert child.line() == "leading"
    child.process.terminate()
    return child.end()


@pytest.mark.parametrize("kind", LINGERING)
def test_a_process_that_lives_on_gets_the_signal(session: Session, name: str, kind: str) -> None:
    with program(name, LINGERING[kind]) as child:
        code, errors = terminate(child)
    assert code == -signal.SIGTERM and "lives on" in errors, errors
    assert session.election(name).leader() is None


@pytest.mark.parametrize("kind", CLEANING_UP)
def test_a_clean_up_is_not_killed(session: Session, name: str, kind: str) -> None:
    with program(name, CLEANING_UP[kind]) as child:
        assert terminate(child) == (0, "")


@pytest.mark.parametrize("kind", STARTING_LATE)
def test_a_service_that_starts_after_the_signal_ends(
    session: Session, name: str, kind: str
) -> None:
    with program(name, STARTING_LATE[kind]) as child:
        assert terminate(child) == (0, "")


def test_the_former_handler_gets_the_signal(session: Session, name: str) -> None:
    code = """
        signal.signal(signal.SIGTERM, lambda *_: os._exit(3))
        async def main():
            await asyncio.gather(async_lead(), asyncio.to_thread(consume), serve())
        asyncio.run(main())
    """
    with program(name, code) as child:
        until(lambda: waiters(session, name, "/queues"))
        assert terminate(child)[0] == 3


def test_the_services_of_all_threads_end(session: Session, name: str) -> None:
    code = """
        def consume_and_clean_up():
            consume()
            time.sleep(CLEAN_UP)
        def stay(own, stop):
            with own.group(NAME).join("b"):
                stop.wait()
        threading.Thread(target=consume_and_clean_up).start()
        threading.Thread(target=folkmoot.Client().join, args=(NAME, "a")).start()
        threading.Thread(target=folkmoot.run, args=[stay]).start()
        lead()
    """
    group = session.group(name)
    with program(name, code) as child:
        until(lambda: waiters(session, name, "/queues") and len(group.members()) == 2)
        assert terminate(child) == (0, "")
    assert [it.state for it in group.members()] == ["gone", "gone"]
