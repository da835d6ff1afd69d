"""The manual, the generated files, the stub and the server for tests."""

import ast
import re
import socket
from pathlib import Path

import generate
import pytest

import folkmoot
from folkmoot import _native, aio
from folkmoot.testing import Server, ServerError, _error_code
from support import Child, until


def test_the_code_of_the_manual(
    session: folkmoot.Session, folkmoot_server: Server, capsys: pytest.CaptureFixture[str]
) -> None:
    page = (Path(__file__).parents[3] / "docs/use/python.md").read_text()
    (command,) = re.findall(r"`folkmoot (partition create .*?)`", page)
    folkmoot_server.run(*command.split())
    code = "\n".join(re.findall(r"```python\n(.*?)```", page, re.DOTALL))
    names: dict[str, object] = {}
    exec(code, names)
    names["test_only_one_job_runs"](session)
    assert capsys.readouterr().out.splitlines() == re.findall(r"print\(.*\)  # (.*)", code)


def code_in(page: str) -> str:
    text = (Path(__file__).parents[3] / f"docs/use/{page}.md").read_text()
    return "\n".join(re.findall(r"```python\n(.*?)```", text, re.DOTALL))


def test_the_holders_of_the_manual_write_their_reports(session: folkmoot.Session) -> None:
    session.put("/reports/last", "", parents=True)
    names: dict[str, object] = {}
    exec(code_in("sessions") + code_in("grants"), names)
    names["session"].close()
    for report in ("sales", "stock", "last"):
        assert session.linearizable().get(f"/reports/{report}").text == "today"


def test_the_watch_of_the_manual_follows_its_snapshot(session: folkmoot.Session) -> None:
    printed = []

    def record(*values: object) -> None:
        printed.append(values)
        if len(printed) == 1:
            session.create("/services/a", "up")
        else:
            names["watch"].close()

    session.create("/services")
    names: dict[str, object] = {"session": session, "print": record}
    exec(code_in("watches"), names)
    assert printed == [(1, "nodes"), ([folkmoot.Change("created", "/services/a", b"up", 0)],)]


def test_the_blocking_api_is_generated() -> None:
    stale = [path.name for path, text in generate.generate().items() if path.read_text() != text]
    assert stale == [], "run generate.py"
    assert set(aio.__all__) < set(folkmoot.__all__)


def test_the_stub_has_the_native_methods() -> None:
    stub = ast.parse(Path(_native.__file__).with_name("_native.pyi").read_text())
    declared = {
        kind.name: {method.name for method in kind.body}
        for kind in stub.body
        if isinstance(kind, ast.ClassDef)
    }
    assert declared == {
        name: {method for method in vars(kind) if not method.startswith("_")}
        for name, kind in vars(_native).items()
        if isinstance(kind, type)
    }


def test_a_missing_program_is_explained(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("FOLKMOOT_PROGRAM", str(tmp_path / "none"))
    with pytest.raises(ServerError, match="none, which is not a program"):
        Server()
    monkeypatch.delenv("FOLKMOOT_PROGRAM")
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(ServerError, match="not on the PATH: install it with"):
        Server()


def test_only_the_code_shows_a_taken_port() -> None:
    assert _error_code('a note\n7\n{"error":"port-taken","exit":1}\n') == folkmoot.codes.PORT_TAKEN
    assert _error_code("the port is in use") is None


def test_killed_tests_leave_no_server() -> None:
    with Child(
        "from folkmoot.testing import *; s = Server([]); print(s.context); input()"
    ) as child:
        context = Path(child.line())
        port = int(re.search(r"127.0.0.1:(\d+)", context.read_text())[1])

        def is_free() -> bool:
            with socket.socket(type=socket.SOCK_DGRAM) as probe:
                try:
                    probe.bind(("127.0.0.1", port))
                except OSError:
                    return False
                return True

        assert not is_free()
    until(lambda: is_free() and not context.exists())
