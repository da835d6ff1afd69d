"""Run the test suites of ZooKeeper's clients, unmodified, against clusters of three servers,
and take random trees from ZooKeeper to such clusters and back."""

import argparse
import collections
import contextlib
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

import servers
import zookeepers

HERE = Path(__file__).resolve().parent
# The directory for installed packages and for logs.
WORK = Path(os.environ["FOLKMOOT_PROGRAM"]).parents[1] / "compat"
RESULT = re.compile(r"(test_\w+\.py::\S+) (PASSED|FAILED|ERROR|SKIPPED)")
# kazoo's harness creates certificates with functions that later releases of pyOpenSSL lack.
KAZOO = "kazoo[test]==2.11.0 pyOpenSSL==24.2.1 pure-sasl==0.6.2"
# zk-shell imports `distutils`, which only setuptools still provides.
ZK_SHELL = f"zk-shell==1.3.4 setuptools {KAZOO}"
# tooz's tests import all of its drivers.
TOOZ = (
    "tooz==9.2.0 kazoo==2.11.0 ddt etcd3gw fixtures kubernetes psycopg2-binary pymemcache PyMySQL "
    "redis sysv_ipc testtools"
)


@dataclass
class Suite:
    modules: str
    # The packages that it needs.
    pypi: str = ""
    debian: str = ""
    npm: str = ""
    # Further options of pytest.
    options: str = ""
    # Whether it starts and stops servers itself, through kazoo's harness.
    starts_servers: bool = False
    # Whether it starts real ZooKeepers, and clusters of its own.
    starts_zookeepers: bool = False


SUITES = {
    "kazoo": Suite("kazoo.tests", KAZOO, starts_servers=True),
    "zk-shell": Suite("zk_shell.tests", ZK_SHELL, options="-p removed_names", starts_servers=True),
    "tooz": Suite("tooz.tests.test_coordination tooz.tests.test_partitioner", TOOZ),
    "tools": Suite("test_tools", debian="zookeeper zookeeper-bin", npm="node-zookeeper-client@1.1.3"),
    "trips": Suite(
        "test_trips",
        debian="" if zookeepers.VARIABLES["3.8"] in os.environ else "zookeeper",
        starts_zookeepers=True,
    ),
}


def main():
    parser = argparse.ArgumentParser(prog="cargo xtask compat", description=__doc__)
    parser.add_argument("suites", nargs="*", help=f"some of {', '.join(SUITES)} (default: all)")
    parser.add_argument("--seeds", type=seeds, default="0..2", help="for trips (default: 0..2)")
    arguments = parser.parse_args()
    os.environ["SEEDS"] = " ".join(map(str, arguments.seeds))
    names = arguments.suites or SUITES
    if unknown := set(names) - set(SUITES):
        parser.error(f"there is no suite {unknown.pop()}: choose from {', '.join(SUITES)}")
    failed = [name for name in names if not check(name)]
    if failed:
        sys.exit(f"unexpected results of {', '.join(failed)}: see the logs in {WORK}")


def seeds(text: str) -> range:
    """Parses one seed, or a range such as 0..10, which excludes its end."""
    first, _, end = text.partition("..")
    if selected := range(int(first), int(end or int(first) + 1)):
        return selected
    raise ValueError(text)


def check(name):
    """Runs a suite, and returns whether exactly the tests in `differences.txt` failed."""
    print(f"{name}: installing", flush=True)
    install(SUITES[name], WORK / name)
    results = run(SUITES[name], WORK / name)
    lines = map(str.split, (HERE / "differences.txt").read_text().splitlines())
    expected = {line[1] for line in lines if line[:1] == [name]}
    failed = {test for test, result in results.items() if result in ("FAILED", "ERROR")}
    counts = collections.Counter(results.values())
    print(
        f"{name}: {counts['PASSED']} passed, {counts['SKIPPED']} skipped, "
        f"{len(failed & expected)} known differences, {len(failed ^ expected)} unexpected"
    )
    for test in sorted(failed ^ expected):
        print(f"  {test} {results.get(test, 'did not run')}")
    return failed == expected and counts["PASSED"] > 0


def install(suite, directory):
    if not (directory / "bin/pip").exists():
        subprocess.run([sys.executable, "-m", "venv", directory], check=True)
    pip = [directory / "bin/pip", "install", "--quiet", "--disable-pip-version-check"]
    subprocess.run([*pip, "pytest", "pytest-timeout", *suite.pypi.split()], check=True)
    if suite.npm:
        subprocess.run(["npm", "install", "--silent", "--prefix", directory, suite.npm], check=True)
    packages = suite.debian.split()
    if packages and not shutil.which("dpkg"):
        sys.exit(f"this suite needs Debian's packages ({suite.debian}): see docs/internals/testing.md")
    status = ["dpkg", "--status", *packages]
    if packages and subprocess.run(status, capture_output=True, check=False).returncode:
        if os.geteuid() != 0:
            sys.exit(f"packages are missing: run `sudo apt-get install {suite.debian}`")
        subprocess.run(["apt-get", "update", "-qq"], check=True)
        subprocess.run(["apt-get", "install", "-qq", *packages], check=True)
    if suite.starts_zookeepers:
        zookeepers.install(directory)


def run(suite, directory):
    """Returns the result of each test."""
    with contextlib.ExitStack() as stack:
        temporary = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        log = stack.enter_context(directory.with_suffix(".log").open("w", buffering=1))
        environment = os.environ | {
            "TMPDIR": temporary,
            "PYTHONPATH": HERE,
            "NODE_PATH": directory / "node_modules",
        }
        if suite.starts_servers:
            environment["PATH"] = f"{HERE}:{directory / 'bin'}:{os.environ['PATH']}"
            environment |= {"ZOOKEEPER_VERSION": "3.8.0", "ZOOKEEPER_CLASSPATH": "unused"}
            # With it, kazoo's tests expect the settings of kazoo's own CI.
            environment.pop("CI", None)
        elif suite.starts_zookeepers:
            # The data and the logs of a failed trip remain until the next run.
            kept = [f"--basetemp={directory / 'failed'}", "-o", "tmp_path_retention_policy=failed"]
            environment["PYTEST_ADDOPTS"] = shlex.join(kept)
        else:
            _, gateways = stack.enter_context(servers.cluster(temporary / "cluster", log, {}))
            environment["GATEWAYS"] = ",".join(gateways)
            environment["TOOZ_TEST_URL"] = f"zookeeper://{gateways[0]}?timeout=5"
        options = f"-v -p no:cacheprovider -W ignore --timeout 300 --tb short --pyargs {suite.modules}"
        pytest = subprocess.Popen(
            [directory / "bin/pytest", "--rootdir", "/", *options.split(), *suite.options.split()],
            cwd=temporary,
            env=environment,
            text=True,
            stdout=subprocess.PIPE,
            stderr=log,
            start_new_session=True,
        )
        stack.callback(kill_group, pytest)
        results = {}
        for line in pytest.stdout:
            log.write(line)
            if found := RESULT.search(line):
                results[found[1]] = found[2]
                print("." if found[2] == "PASSED" else found[2][0], end="", flush=True)
        print()
        # 1 means that all tests ran, and some failed.
        if pytest.wait() not in (0, 1):
            sys.exit(f"pytest did not run all tests: see {log.name}")
        return results


def kill_group(process):
    """Ends a process and the servers that it has left behind."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


if __name__ == "__main__":
    main()
