"""A thread that watches work and local copies, even while their thread or event loop is blocked."""

from __future__ import annotations

import logging
import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from folkmoot import _connections
from folkmoot._connections import CallbackDispatcher, Connection
from folkmoot._retry import is_curable
from folkmoot.errors import FolkmootError

_log = logging.getLogger("folkmoot")

TICK = 0.1
"""The seconds between two calls of a check. Checks count their calls and read no clock, so that a
pause of the process uses up no grace."""

_OVERRUN_GRACE = 1.0
# A last guarded write can fail exactly when the lease ends, and the work must then get to return.
_LEASE_GRACE = 0.3
_OVERRUN_STATUS = 70

Check = Callable[[], bool]
"""A function that returns whether it must be called again."""

# Without a lock, because one could be held during a fork or a signal.
_checks: set[Check] = set()
_threads: dict[int, CallbackDispatcher] = {}


def start() -> None:
    """Starts the thread of this process, unless it runs."""
    process = os.getpid()
    if process in _threads:
        return
    new = CallbackDispatcher(target=_run, args=(process,), name="folkmoot-watchdog", daemon=True)
    if _threads.setdefault(process, new) is new:
        try:
            new.start()
        except RuntimeError:
            # The system has no thread left, or the interpreter is exiting.
            del _threads[process]


def add(check: Check) -> None:
    _checks.add(check)
    start()


@contextmanager
def checking(check: Check) -> Iterator[None]:
    try:
        add(check)
        yield
    finally:
        _checks.discard(check)


def _run(process: int) -> None:
    # Unlike a thread, a greenlet continues in the child of a fork.
    while process == os.getpid() and not _connections.exiting:
        for check in _checks.copy():
            if not _continues(check):
                _checks.discard(check)
        time.sleep(TICK)


def _continues(check: Check) -> bool:
    try:
        return check()
    except FolkmootError:
        # The program has closed the object of the check.
        return False
    except Exception:
        _log.exception("a check of the watchdog has failed: report this bug")
        return False


@contextmanager
def overrun(
    connection: Connection,
    work: str,
    is_stopped: Callable[[], bool],
    has_no_lease: Callable[[], bool],
) -> Iterator[None]:
    """Reports if the block runs without a lease, and has had the time to obey its stop."""
    stopped_ticks = 0
    leaseless_ticks = 0

    def check() -> bool:
        nonlocal stopped_ticks, leaseless_ticks
        stopped_ticks = stopped_ticks + 1 if is_stopped() else 0
        leaseless_ticks = leaseless_ticks + 1 if has_no_lease() else 0
        ignores_stop = stopped_ticks > round(_OVERRUN_GRACE / TICK)
        is_overrun = ignores_stop and leaseless_ticks > round(_LEASE_GRACE / TICK)
        if is_overrun:
            _report_overrun(connection, work)
        return not is_overrun

    with checking(check):
        yield


def _report_overrun(connection: Connection, work: str) -> None:
    if connection.exits_on_overrun:
        _log.error("%s outlasts its lease: `exit_on_overrun` ends the process", work)
        os._exit(_OVERRUN_STATUS)
    _log.error(
        "%s outlasts its lease, and can overlap with its successor: return at the stop request,"
        " or set `exit_on_overrun`",
        work,
    )


def report_incidents(connection: Connection) -> None:
    """Logs the incidents that Rust has detected. Its own thread never calls Python."""
    for kind, detail in connection.native.take_incidents():
        if kind == "overrun":
            _report_overrun(connection, detail)
        else:
            _log.warning(
                "the cluster has not answered within the shutdown timeout of %s s: leaving the"
                " session to expire",
                detail,
            )


class Staleness:
    """The warning that a local copy gets no updates, once for each outage."""

    _OUTAGE = "outage"

    def __init__(self, what: str) -> None:
        self._what = what
        self._reported: str | None = None
        """The last cause that was logged, until the copy recovers."""

    def update(self, is_stale: bool) -> None:
        if is_stale:
            self.report("it keeps its last state, and `age` grows")
        elif self._reported:
            self._reported = None
            _log.info("%s gets updates again", self._what)

    def failed(self, error: Exception) -> None:
        # An outage must not hide a later error that time does not cure.
        is_lasting = not is_curable(error, has_worked=False)
        cause = getattr(error, "code", type(error).__name__) if is_lasting else self._OUTAGE
        self.report(f"trying again: {error!r}", cause)

    def report(self, detail: str, cause: str = _OUTAGE) -> None:
        if self._reported is None or cause not in (self._reported, self._OUTAGE):
            self._reported = cause
            _log.warning("%s gets no updates: %s", self._what, detail)


os.register_at_fork(after_in_child=_checks.clear)
