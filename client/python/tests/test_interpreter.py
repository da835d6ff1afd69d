"""The GIL, Ctrl-C, fork and exit, each in an interpreter of its own."""

import signal

import pytest

from folkmoot import Session
from folkmoot.testing import Server
from support import PATIENCE, Child, paused, until, waiters


def test_a_lock_survives_the_gil_being_held_for_three_timeouts(other: Session, name: str) -> None:
    code = f"""
        import ctypes, threading, time
        ticks = []
        def tick():
            while True:
                ticks.append(time.monotonic())
                time.sleep(0.01)
        threading.Thread(target=tick, daemon=True).start()
        with folkmoot.connect(session_timeout=8) as session, session.lock("{name}") as grant:
            print("locked")
            input()
            # Unlike `CDLL`, this keeps the GIL.
            ctypes.PyDLL(None).sleep(24)
            grant.session.create("/{name}")
            while not grant.is_safe():
                time.sleep(0.01)
            ticks.append(time.monotonic())
            assert max(later - earlier for earlier, later in zip(ticks, ticks[1:])) >= 24
    """
    with Child(code) as child:
        assert child.line() == "locked"
        child.proceed()
        with other.lock(name):
            assert other.exists(f"/{name}")
        assert child.end() == (0, "")


def test_ctrl_c_leaves_the_queue(other: Session, name: str) -> None:
    code = f"""
        import signal
        signal.signal(signal.SIGINT, signal.default_int_handler)
        session = folkmoot.connect()
        try:
            session.lock("{name}").acquire()
        except KeyboardInterrupt:
            print("interrupted")
            input()
        session.lock("{name}").acquire()
    """
    first = other.lock(name).acquire()
    with Child(code) as child:
        until(lambda: waiters(other, name))
        child.process.send_signal(signal.SIGINT)
        assert child.line() == "interrupted"
        until(lambda: not waiters(other, name))
        first.release()
        other.lock(name).acquire(PATIENCE).release()
        child.proceed()
        assert child.end() == (0, "")


def test_ctrl_c_releases_a_grant_that_has_just_arrived(other: Session, name: str) -> None:
    code = f"""
        import signal
        session = folkmoot.connect()
        def interrupt(*_):
            print("handling")
            input()
            # The grant arrives before this reply.
            session.sync()
            raise KeyboardInterrupt
        signal.signal(signal.SIGINT, interrupt)
        try:
            session.lock("{name}").acquire()
        except KeyboardInterrupt:
            print("interrupted")
            input()
    """
    first = other.lock(name).acquire()
    with Child(code) as child:
        until(lambda: waiters(other, name))
        child.process.send_signal(signal.SIGINT)
        assert child.line() == "handling"
        first.release()
        assert other.lock(name).try_acquire() is None
        child.proceed()
        assert child.line() == "interrupted"
        assert other.lock(name).try_acquire(PATIENCE)


def test_ctrl_c_stops_the_work_on_partitions_before_the_member_leaves(
    session: Session, folkmoot_server: Server, name: str
) -> None:
    folkmoot_server.run("partition", "create", name, "--ranges", "1")
    code = f"""
        import signal, threading, time
        signal.signal(signal.SIGINT, signal.default_int_handler)
        waiting = threading.Event()
        class Worker(folkmoot.PartitionHandler):
            def assigned(self, partition):
                assert waiting.wait(60)
                os.kill(os.getpid(), signal.SIGINT)
            def revoked(self, partition):
                time.sleep(0.2)
                session.guarded_by(partition.guard).create("/{name}")
        try:
            with folkmoot.connect() as session, session.group("{name}").join("a") as member:
                with member.partitions(Worker()) as owner:
                    waiting.set()
                    owner.wait_ended()
        except KeyboardInterrupt:
            pass
    """
    with Child(code) as child:
        assert child.end() == (0, "")
    assert session.exists(f"/{name}")


def test_a_child_of_fork_closes_nothing_and_can_connect(session: Session, name: str) -> None:
    code = f"""
        import asyncio, folkmoot.aio, gc, warnings
        warnings.simplefilter("ignore", DeprecationWarning)
        session = folkmoot.connect()
        grant = session.lock("{name}").acquire()
        watch = session.watch("/{name}")
        member = session.group("{name}").join("a")
        owner = member.partitions()
        if os.fork() == 0:
            for use in [
                session.sync, session.close, lambda: session.state, grant.is_safe, grant.release,
                watch.next, watch.close, member.leave, owner.owned, owner.close, owner.wait_ended,
            ]:
                try:
                    use()
                except folkmoot.Forked:
                    continue
                sys.exit(f"{{use}} has not raised")
            del session, grant, watch, member, owner, use
            gc.collect()
            own = folkmoot.connect()
            assert own.lock("{name}").try_acquire() is None
            own.create("/{name}")
            assert asyncio.run(folkmoot.aio.connect()).id > own.id
            sys.exit(0)
        assert os.wait()[1] == 0
        assert watch.next().changes[0].kind == "created"
        assert grant.is_safe() and not owner.wait_ended(0)
        grant.session.delete("/{name}")
        member.leave()
    """
    with Child(code) as child:
        assert child.end() == (0, "")


OPEN_THINGS = """
    import threading
    class Chatty(folkmoot.PartitionHandler):
        def lost(self, partition):
            print("lost", file=sys.stderr)
    session = folkmoot.connect(session_timeout=300)
    session.lock("{name}").acquire()
    watch = session.watch("/{name}")
    session.group("{name}").join("a").partitions(Chatty())
    if {daemon}:
        threading.Thread(target=list, args=[watch], daemon=True).start()
    print("open")
    input()
"""


@pytest.mark.parametrize("daemon", [False, True])
def test_exit_closes_sessions_unless_a_thread_may_use_their_locks(
    session: Session, name: str, daemon: bool
) -> None:
    with Child(OPEN_THINGS.format(name=name, daemon=daemon)) as child:
        assert child.line() == "open"
        child.proceed()
        assert child.end() == (0, "")
    assert bool(session.lock(name).try_acquire(0 if daemon else PATIENCE)) != daemon


def test_exit_does_not_wait_for_a_silent_server(
    session: Session, folkmoot_server: Server, name: str
) -> None:
    with Child(OPEN_THINGS.format(name=name, daemon=False)) as child:
        assert child.line() == "open"
        session.close()
        with paused(folkmoot_server):
            child.proceed()
            assert child.end() == (0, "")


def test_waiting_threads_share_one_socket_even_without_poll(session: Session, name: str) -> None:
    code = f"""
        import resource, select, threading, time
        del select.poll
        resource.setrlimit(resource.RLIMIT_NOFILE, (64, 64))
        session = folkmoot.connect()
        with session.lock("{name}") as grant:
            threads = [threading.Thread(target=grant.wait_lost) for _ in range(100)]
            for thread in threads:
                thread.start()
            while len(session._connection.waiting) < sum(it.is_alive() for it in threads):
                time.sleep(0.01)
    """
    with Child(code) as child:
        assert child.end() == (0, "")


def test_calls_work_if_no_thread_can_start(session: Session) -> None:
    code = """
        import threading
        def refuse(thread):
            raise RuntimeError("can't create new thread at interpreter shutdown")
        threading.Thread.start = refuse
        with folkmoot.connect() as session:
            assert session.exists("/")
    """
    with Child(code) as child:
        assert child.end() == (0, "")
