"""ZooKeeper's command line tools and the client for Node.js, against a running cluster."""

import os
import subprocess
from pathlib import Path

ADDRESSES = os.environ["GATEWAYS"].split(",")


def run(*command):
    ran = subprocess.run(
        command, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False
    )
    assert ran.returncode == 0, ran.stdout
    return ran.stdout


def java_shell(command):
    return run("/usr/share/zookeeper/bin/zkCli.sh", "-server", ADDRESSES[0], *command.split())


def c_shell(command):
    return run("/usr/lib/zookeeper/bin/cli_mt", "--host", ADDRESSES[1], "--cmd", command)


def test_java_shell():
    assert "Created /java" in java_shell("create /java first")
    java_shell("set -v 0 /java second")
    assert {"second", "dataVersion = 1"} <= set(java_shell("get -s /java").splitlines())
    assert "Created /java/n0000000000" in java_shell("create -s /java/n")
    java_shell("deleteall /java")
    assert "java" not in java_shell("ls /").splitlines()[-1]


def test_c_shell():
    assert "name = /c" in c_shell("create /c")
    c_shell("set /c changed")
    assert "changed" in c_shell("get /c")
    assert "\tc\n" in c_shell("ls /")
    c_shell("delete /c")
    assert "rc = -101" in c_shell("get /c")


def test_node():
    run("node", Path(__file__).with_name("session.js"), *ADDRESSES)
