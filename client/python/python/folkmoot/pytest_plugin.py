"""Fixtures for pytest, which finds them when this package is installed."""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Literal

import pytest

import folkmoot
from folkmoot.testing import Server, ServerError


def pytest_addoption(parser: pytest.Parser) -> None:
    """Adds the settings `folkmoot_plugins` and `folkmoot_clean`."""
    text = "the standard plugins that `folkmoot_server` installs, or `none` (default: all)"
    parser.addini("folkmoot_plugins", text, type="args")
    parser.addini("folkmoot_clean", "whether each test gets a new server", type="bool")


def _scope(fixture_name: str, config: pytest.Config) -> Literal["function", "session"]:
    return "function" if config.getini("folkmoot_clean") else "session"


@pytest.fixture(scope=_scope)
def folkmoot_server(pytestconfig: pytest.Config) -> Iterator[Server]:
    """A Folkmoot server on free ports, which all tests share unless `folkmoot_clean` is set."""
    names: list[str] = pytestconfig.getini("folkmoot_plugins")
    try:
        server = Server([name for name in names if name != "none"] if names else None)
    except ServerError as error:
        raise pytest.fail.Exception(str(error), pytrace=False) from None
    with server:
        yield server


@pytest.fixture
def folkmoot_session(
    folkmoot_server: Server, monkeypatch: pytest.MonkeyPatch
) -> Iterator[folkmoot.Session]:
    """A new session. During the test, `connect()` and child processes also reach this server."""
    for name in ("ENDPOINTS", "CA", "CERTIFICATE", "KEY", "TOKEN"):
        monkeypatch.delenv(f"FOLKMOOT_{name}", raising=False)
    monkeypatch.setenv("FOLKMOOT_CONTEXT", os.fspath(folkmoot_server.context))
    with folkmoot.connect() as session:
        yield session
