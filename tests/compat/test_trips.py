"""Takes random trees from a real ZooKeeper to Folkmoot, back, and to Folkmoot again."""

import contextlib
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest
import servers
from trees import SUPERUSER, Tree, digest
from wire import SESSION_MS
from zookeepers import ensemble

pytestmark = pytest.mark.parametrize("seed", [int(seed) for seed in os.environ["SEEDS"].split()])


class Folkmoot(NamedTuple):
    directory: Path
    address: str

    def run(self, *arguments: str | Path) -> None:
        environment = {
            "HOME": self.directory,
            "FOLKMOOT_CONTEXT": self.directory / "context.toml",
        }
        print("folkmoot", *arguments, flush=True)
        subprocess.run(servers.folkmoot(*arguments), env=environment, check=True)

    def export(self, top: str, directory: Path, *options: str | Path) -> None:
        # The session stays open, so that the export has ephemeral nodes to leave out.
        arguments = [
            top,
            "--to-snapshot",
            str(directory),
            "--accept-loss=still-running",
        ]
        self.run("export", *arguments, *options, "--dry-run")
        self.run("export", *arguments, *options)

    def copy(self, *source: str | Path) -> None:
        self.run("import", *source)
        self.run("import", *source, "--verify")


@contextlib.contextmanager
def cluster(directory: Path) -> Iterator[Folkmoot]:
    settings = {
        "super_digest": digest(SUPERUSER),
        "container_check_ms": 100,
        "timeout_max_ms": SESSION_MS,
    }
    with (
        directory.with_suffix(".log").open("w") as log,
        servers.cluster(directory, log, settings) as (folder, gateways),
    ):
        yield Folkmoot(folder, gateways[0])


def releases(seed: int) -> tuple[str, str]:
    """Returns the release that a tree leaves, and the one to which it returns."""
    return ("3.8", "3.9") if seed % 2 else ("3.9", "3.8")


def test_whole_tree(seed: int, tmp_path: Path) -> None:
    first, second = releases(seed)
    old = tmp_path / "old"
    back = [tmp_path / f"back-{id}" for id in range(3 if seed % 3 == 1 else 1)]
    with ensemble(first, old) as [address]:
        tree = Tree(f"whole {seed}", address, "")

    with cluster(tmp_path / "cluster") as folkmoot:
        folkmoot.copy("--from-snapshot", old)
        tree.move(folkmoot.address, "")
        tree.change()
        folkmoot.export("/zk", back[0])
        tree.check_same()

    for directory in back[1:]:
        shutil.copytree(back[0], directory)
    with ensemble(second, *back) as addresses:
        for address in addresses[1:]:
            tree.check_copy(address, "")
        tree.move(addresses[0], "")
        tree.change()
    with ensemble(second, *back) as addresses:
        for address in addresses:
            tree.check_same(address)

    with cluster(tmp_path / "again") as folkmoot:
        folkmoot.copy(*(f"--from-config={directory}/zoo.cfg" for directory in back))
        tree.move(folkmoot.address, "")


def test_subtree(seed: int, tmp_path: Path) -> None:
    first, second = releases(seed)
    old, alone, merged = tmp_path / "old", tmp_path / "alone", tmp_path / "merged"
    top = "/teams/moved" if seed % 3 else "/app"
    with cluster(tmp_path / "cluster") as folkmoot:
        # The paths of both neighbours begin like that of the subtree.
        settled = Tree(f"settled {seed}", folkmoot.address, "/app-settled")
        with ensemble(first, old) as [address]:
            staying = Tree(f"staying {seed}", address, "/app2")
            tree = Tree(f"subtree {seed}", address, "/app")
            tree.end_session()
            live = ["--from-zookeeper", address, "--auth", SUPERUSER, "--once"]
            folkmoot.run("import", *live, "--subtree", "/app", "--to", "/zk/live")
            tree.check_copy(folkmoot.address, "/live")
            folkmoot.copy("--from-snapshot", old, "--subtree", "/app", "--to", f"/zk{top}")
            tree.move(folkmoot.address, top)
            tree.change()
            staying.change()

        folkmoot.export(f"/zk{top}", alone, "--to", "/other/path")
        with ensemble(first, alone) as [address]:
            tree.check_copy(address, "/other/path")

        folkmoot.export(f"/zk{top}", merged, "--to", "/app", "--merge", old / "zoo.cfg", "--close")
        left = tree.client
        with ensemble(second, merged) as [address]:
            staying.check_same(address)
            staying.check_removal()
            tree.move(address, "/app")
            tree.change()
            tree.end_session()
        with ensemble(second, merged) as [address]:
            staying.check_same(address)
            tree.check_same(address)
            # An import never replaces the ephemeral nodes of an open session.
            left.close()
            # ZooKeeper has kept the export's marker, and a chroot does not hide it.
            live = ["--from-zookeeper", f"{address}/app", "--auth", SUPERUSER, "--dry-run"]
            folkmoot.run("import", *live, "--to", f"/zk{top}", "--accept-loss")

        source = ["--from-snapshot", str(merged), "--subtree", "/app"]
        folkmoot.copy(*source, "--to", "/zk/again")
        tree.check_copy(folkmoot.address, "/again")
        folkmoot.copy(*source, "--to", f"/zk{top}")
        tree.move(folkmoot.address, top)
        settled.check_same()
