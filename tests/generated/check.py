"""Makes the calls of `calls.py` through a generated client. `.ci/check-generated` runs this."""

import importlib
import io
import json
import keyword
import os
import re
import subprocess
import sys
import tempfile
import typing
import urllib.request
from pathlib import Path
from typing import Any

from calls import Call, calls
from served import PATIENCE, server


def fetch(url: str, body: object = None) -> Any:
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, timeout=PATIENCE) as response:
        return json.load(response)


def operations(document: Any) -> dict[str, tuple[str, str, Any]]:
    """Returns the method, the path and the description of each operation."""
    return {
        operation["operationId"]: (method.upper(), path, operation)
        for path, methods in document["paths"].items()
        for method, operation in methods.items()
    }


def python_name(name: str) -> str:
    name = re.sub("(?<=[a-z])(?=[A-Z])|-", "_", name).lower()
    return f"{name}_" if keyword.iskeyword(name) else name


def check_python(tools: Path, url: str, document: Any, planned: list[Call]) -> None:
    Path("options.json").write_text('{"post_hooks": []}')
    options = "--path api.json --config options.json --meta none --output-path api --fail-on-warning"
    subprocess.run([tools / "bin/openapi-python-client", "generate", *options.split()], check=True)
    sys.path.insert(0, os.getcwd())
    client = importlib.import_module("api").Client(url, timeout=PATIENCE)
    for call in planned:
        tag = operations(document)[call.operation][2].get("tags", ["default"])[0]
        module = importlib.import_module(f"api.api.{tag}.{python_name(call.operation)}")
        arguments = {python_name(name): value for name, value in call.parameters.items()}
        if isinstance(call.body, str):
            arguments["body"] = module.File(io.BytesIO(call.body.encode()))
        elif call.body is not None:
            hint = typing.get_type_hints(module.sync_detailed)["body"]
            model, *_ = typing.get_args(hint) or [hint]
            arguments["body"] = model.from_dict(call.body)
        response = module.sync_detailed(client=client, **arguments)
        assert response.status_code == call.status, (call, response.content)
        assert response.parsed is not None, call
        if response.headers["content-type"] == "application/json":
            parsed = json.dumps(response.parsed, default=lambda value: value.to_dict())
            assert json.loads(parsed) == json.loads(response.content), call


def check_typescript(tools: Path, url: str, document: Any, planned: list[Call]) -> None:
    """Writes the calls as a program, so that the compiler checks them against the types."""

    def resolve(part: Any) -> Any:
        if "$ref" not in part:
            return part
        *_, kind, name = part["$ref"].split("/")
        return document["components"][kind][name]

    lines = [
        "import createClient from 'openapi-fetch';",
        "import type { paths } from './api.js';",
        f"const client = createClient<paths>({{ baseUrl: '{url}' }});",
        "function expect(status: number, { response, error }: { response: Response; error?: unknown }) {",
        "  if (response.status !== status) throw Error(JSON.stringify([response.url, response.status, error]));",
        "}",
    ]
    for call in planned:
        method, path, operation = operations(document)[call.operation]
        places = {it["name"]: it["in"] for it in map(resolve, operation.get("parameters", []))}
        parameters: dict[str, dict[str, Any]] = {}
        for name, value in call.parameters.items():
            parameters.setdefault(places[name], {})[name] = value
        options = [f"params: {json.dumps(parameters)}"]
        if call.body is not None:
            options.append(f"body: {json.dumps(call.body)}")
        if isinstance(call.body, str):
            options.append("bodySerializer: (body) => body")
        responses = operation["responses"]
        response = resolve(responses.get(str(call.status), responses["default"]))
        if "application/json" not in response["content"]:
            options.append("parseAs: 'text'")
        request = f"client.{method}('{path}', {{ {', '.join(options)} }})"
        lines.append(f"expect({call.status}, await {request});")
    Path("calls.mts").write_text("\n".join(lines))
    Path("node_modules").symlink_to(tools / "node_modules")
    for command in [
        "node_modules/.bin/openapi-typescript api.json --output api.ts",
        "node_modules/.bin/tsc --strict --skipLibCheck --module nodenext calls.mts",
        "node calls.mjs",
    ]:
        subprocess.run(command.split(), check=True, timeout=5 * PATIENCE)


def main(language: str, program: str, tools: str) -> None:
    check = {"python": check_python, "typescript": check_typescript}[language]
    os.environ["no_proxy"] = "127.0.0.1"
    with (
        tempfile.TemporaryDirectory() as home,
        Path(tools, "server.log").open("w") as log,
        server(Path(program), Path(home), log) as url,
    ):
        os.chdir(home)
        document = fetch(f"{url}/v1/openapi.json")
        Path("api.json").write_text(json.dumps(document))
        planned = calls(fetch(f"{url}/v1/sessions", {"timeout_ms": 300_000})["session"])
        missing = operations(document).keys() - {call.operation for call in planned}
        assert not missing, f"no call of {missing}: add one to calls.py"
        check(Path(tools), url, document, planned)
    print(f"the generated client has called all {len(operations(document))} operations")


if __name__ == "__main__":
    main(*sys.argv[1:])
