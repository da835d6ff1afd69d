"""Test a server on loopback against the OpenAPI document that it serves."""

import argparse
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from served import server

HERE = Path(__file__).resolve().parent
PROGRAM = Path(os.environ["FOLKMOOT_PROGRAM"])
# The directory for the installed package, and for the log of the server.
WORK = PROGRAM.parents[1] / "schemathesis"
PACKAGE = "schemathesis==4.32.5"


def main():
    parser = argparse.ArgumentParser(
        prog="cargo xtask schemathesis",
        description=__doc__,
        epilog="Other options go to `schemathesis run`, such as --seed and --include-tag.",
    )
    parser.add_argument("--seconds", type=int, default=300, help="time for tests (default: 300)")
    arguments, options = parser.parse_known_args()
    print(f"installing {PACKAGE}", flush=True)
    if not (WORK / "bin/pip").exists():
        subprocess.run([sys.executable, "-m", "venv", WORK], check=True)
    pip = [WORK / "bin/pip", "install", "--quiet", "--disable-pip-version-check"]
    subprocess.run([*pip, PACKAGE], check=True)
    with tempfile.TemporaryDirectory() as home, (WORK / "server.log").open("w") as log:
        print(f"starting a server, whose log is {log.name}", flush=True)
        with server(PROGRAM, Path(home), log) as url:
            command = [WORK / "bin/schemathesis", "--config-file", HERE / "schemathesis.toml", "run"]
            command += [f"{url}/v1/openapi.json", "--url", url, "--max-time", str(arguments.seconds)]
            settings = {"SCHEMATHESIS_HOOKS": str(HERE / "hooks.py"), "no_proxy": "127.0.0.1"}
            environment = os.environ | settings
            tested = subprocess.run([*command, *options], check=False, cwd=home, env=environment)
    if "panicked" in (WORK / "server.log").read_text():
        sys.exit(f"the server has panicked: see {log.name}")
    sys.exit(tested.returncode)


if __name__ == "__main__":
    main()
