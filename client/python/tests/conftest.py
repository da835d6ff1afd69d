"""The fixtures of the tests. All share one server, and each test has names of its own."""

import itertools
import signal
from collections.abc import Iterator

import pytest

import folkmoot
from support import PATIENCE

_numbers = itertools.count()


@pytest.fixture(autouse=True)
def bounded(folkmoot_server: object) -> Iterator[None]:
    def fail(*_: object) -> None:
        pytest.fail("the test has not ended in time")

    signal.signal(signal.SIGALRM, fail)
    signal.alarm(2 * PATIENCE)
    yield
    signal.alarm(0)


@pytest.fixture
def session(folkmoot_session: folkmoot.Session) -> folkmoot.Session:
    return folkmoot_session


@pytest.fixture
def other(folkmoot_session: folkmoot.Session) -> Iterator[folkmoot.Session]:
    with folkmoot.connect() as other:
        yield other


@pytest.fixture
def name() -> str:
    return f"t{next(_numbers):03}"
