"""Fixtures for pytest, which finds them when this package is installed."""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest

import folkmoot
from folkmoot.testing import Server, ServerError


def pytest_addoption(parser: pytest.Parser) -> None:
    """Adds the setting `folkmoot_plugins`."""
    text = "the standard plugins that `folkmoot_server` installs, or `none` (default: all)"
    parser.addini("folkmoot_plugins", text, type="args")


@pytest.fixture(scope="session")
def folkmoot_server(pytestconfig: pytest.Config) -> Iterator[Server]:
    """A Folkmoot server on free ports, which all tests share."""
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
