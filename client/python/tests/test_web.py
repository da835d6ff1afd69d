"""The web service of the manual. It needs FastAPI and uvicorn."""

import json
import re
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import folkmoot
from folkmoot.testing import Server
from support import Child, until

SERVE = """
import socket, uvicorn
listener = socket.create_server(("127.0.0.1", 0))
print(listener.getsockname()[1])
uvicorn.Server(uvicorn.Config(app, log_level="error")).run([listener])
"""


def test_it_outlives_its_session(session: folkmoot.Session, folkmoot_server: Server) -> None:
    page = (Path(__file__).parents[3] / "docs/use/web.md").read_text()
    (code,) = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    with Child(code + SERVE) as child:
        port = int(child.line())

        def ask(method: str, path: str) -> Any:
            with closing(HTTPConnection("127.0.0.1", port)) as connection:
                connection.request(method, path)
                return json.load(connection.getresponse())

        first = ask("POST", "/orders/1")["session"]
        folkmoot_server.run("session", "expire", str(first), "--now")
        until(lambda: ask("POST", "/orders/2").get("session", first) != first)
        with session.group("backends").join("a", "a:1"):
            until(lambda: ask("GET", "/backends") == ["a:1"])
