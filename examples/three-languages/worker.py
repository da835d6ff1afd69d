"""Owns partitions of the group `workers`: python3 worker.py ID [SESSION_TIMEOUT_SECONDS]"""

import os
import signal
import sys

import folkmoot


def say(id: str, text: str) -> None:
    # One write for each line, because callbacks run in several threads.
    os.write(sys.stdout.fileno(), f"{id} {text}\n".encode())


class Worker(folkmoot.PartitionHandler):
    def __init__(self, session: folkmoot.Session, id: str, settings: folkmoot.Cache) -> None:
        self.settings = settings
        self.session = session
        self.id = id

    def assigned(self, partition: folkmoot.OwnedPartition) -> None:
        say(self.id, f"assigned {partition.id} {partition.token}")
        # The cluster refuses this write if the partition has moved in the meantime.
        fenced = self.session.guarded_by(partition.guard)
        entry = f"{self.id} {partition.id} {partition.token}"
        node = self.settings.get("/settings/prefix")
        prefix = node.data.decode() if node else "entry-"
        try:
            fenced.create(f"/handovers/{prefix}", entry, sequential=True)
        except folkmoot.FolkmootError as error:
            print(f"{self.id}: cannot record partition {partition.id}: {error}", file=sys.stderr)

    def revoked(self, partition: folkmoot.OwnedPartition) -> None:
        say(self.id, f"revoked {partition.id}")

    def lost(self, partition: folkmoot.OwnedPartition) -> None:
        say(self.id, f"lost {partition.id}")


def main(id: str, timeout: float) -> None:
    def work(session: folkmoot.Session, _: folkmoot.Stop) -> None:
        with (
            session.group("workers").join(id, f"{id}.example:9000") as member,
            member.partitions(Worker(session, id, settings)) as owner,
        ):
            owner.wait_ended()

    def shut_down(*_: object) -> None:
        say(id, "stopping")
        # This ends the blocks: `revoked` runs, the member leaves, and the session closes.
        sys.exit(0)

    signal.signal(signal.SIGINT, shut_down)
    signal.signal(signal.SIGTERM, shut_down)
    with folkmoot.cache("/settings") as settings:
        folkmoot.run(work, session_timeout=timeout)


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    try:
        main(sys.argv[1], float(sys.argv[2]) if len(sys.argv) == 3 else 10)
    except folkmoot.FolkmootError as error:
        sys.exit(f"error: {error}")
