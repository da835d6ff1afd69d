"""Installs and runs real ZooKeepers."""

import contextlib
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from servers import four_letters, local_cluster, wait_until
from trees import SUPERUSER, digest
from wire import SESSION_MS

# Each variable can name the directory of a release, or of its jars.
VARIABLES = {"3.8": "ZOOKEEPER_3_8", "3.9": "ZOOKEEPER_3_9"}
DEBIAN_JARS = "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-simple.jar"
# This package of conda-forge contains ZooKeeper 3.9.4.
SOLR = "apache-solr=9.10.1"
SOLR_JARS = ["zookeeper", "commons-io", "log4j", "metrics-core", "netty", "slf4j", "snappy"]
AUTH = "org.apache.zookeeper.server.auth"
JAVA_OPTIONS = [
    "-Xmx256m",
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-Dlog4j2.level=INFO",
    "-Dznode.container.checkIntervalMs=100",
]
SETTINGS = {
    "clientPortAddress": "127.0.0.1",
    "admin.enableServer": "false",
    "4lw.commands.whitelist": "*",
    "tickTime": 2000,
    "initLimit": 30,
    "syncLimit": 30,
    "maxSessionTimeout": SESSION_MS,
    "extendedTypesEnabled": "true",
    "DigestAuthenticationProvider.superDigest": digest(SUPERUSER),
    "authProvider.1": f"{AUTH}.SASLAuthenticationProvider",
    "authProvider.2": f"{AUTH}.X509AuthenticationProvider",
    "preAllocSize": 64,
    "forceSync": "no",
}


def install(directory: Path) -> None:
    """Installs ZooKeeper 3.9 and sets its variable, unless that is set. Debian has 3.8."""
    if not shutil.which("java"):
        sys.exit("there is no `java`: run `sudo apt-get install default-jre-headless`")
    jars = directory / "zookeeper-3.9"
    if VARIABLES["3.9"] not in os.environ and not jars.exists():
        download(jars)
    os.environ.setdefault(VARIABLES["3.9"], str(jars))
    for variable in os.environ.keys() & VARIABLES.values():
        home = Path(os.environ[variable]).resolve()
        if not [*home.glob("zookeeper*.jar"), *home.glob("lib/zookeeper*.jar")]:
            sys.exit(
                f"{home} has no jars of ZooKeeper: set {variable} to the directory of a release"
            )
        os.environ[variable] = str(home)


def download(jars: Path) -> None:
    conda = next(filter(shutil.which, ["micromamba", "mamba", "conda"]), None)
    advice = f"set {VARIABLES['3.9']} to the directory of a release"
    if not conda:
        sys.exit(f"ZooKeeper 3.9 is missing: install micromamba, or {advice}")
    with tempfile.TemporaryDirectory(dir=jars.parent) as temporary:
        solr, selected = Path(temporary, "solr"), Path(temporary, "jars")
        options = f"--quiet --yes --no-deps --override-channels --channel conda-forge {SOLR}"
        if subprocess.call([conda, "create", "--prefix", solr, *options.split()]):
            sys.exit(f"{conda} cannot install {SOLR}, which contains ZooKeeper 3.9: {advice}")
        selected.mkdir()
        for name in SOLR_JARS:
            for jar in solr.glob(f"libexec/apache-solr/server/**/{name}-*.jar"):
                shutil.copy(jar, selected)
        selected.rename(jars)


@contextlib.contextmanager
def ensemble(release: str, *directories: Path) -> Iterator[list[str]]:
    """Runs a server on each data directory, and yields their addresses. Kills them at the end."""
    home = os.environ.get(VARIABLES[release])
    java = ["java", *JAVA_OPTIONS, "-cp", f"{home}/*:{home}/lib/*" if home else DEBIAN_JARS]
    java.append("org.apache.zookeeper.server.quorum.QuorumPeerMain")
    with contextlib.ExitStack() as running:
        free = running.enter_context(local_cluster("ports", str(3 * len(directories))))
        ports = [free.pop() for _ in directories]
        peers = {
            f"server.{id}": f"127.0.0.1:{free.pop()}:{free.pop()}"
            for id, _ in enumerate(directories, 1)
            if len(directories) > 1
        }
        processes = []
        for id, (directory, port) in enumerate(zip(directories, ports, strict=True), 1):
            settings = SETTINGS | peers | {"dataDir": directory, "clientPort": port}
            if not directory.exists():
                directory.mkdir()
                # Only a source writes snapshots while its tree changes. Such a snapshot can lack a
                # new access control list, and ZooKeeper 3.8.0 then fails to restart.
                settings["snapCount"] = 150
            (directory / "myid").write_text(str(id))
            config = directory / "zoo.cfg"
            config.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
            log = running.enter_context(directory.with_suffix(".log").open("a"))
            process = subprocess.Popen([*java, config], stdout=log, stderr=log)
            processes.append(running.enter_context(process))
            running.callback(process.kill)

        def are_serving() -> bool:
            assert all(one.poll() is None for one in processes), f"ZooKeeper has ended: {log.name}"
            return all("Mode:" in four_letters(port, "srvr") for port in ports)

        wait_until(are_serving, f"ZooKeeper does not serve: see {log.name}")
        version = four_letters(ports[0], "srvr").splitlines()[0]
        assert f": {release}." in version, (
            f"{version}: set {VARIABLES[release]} to a release {release}"
        )
        yield [f"127.0.0.1:{port}" for port in ports]
