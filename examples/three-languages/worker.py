"""Owns partitions of the group `workers`: python3 worker.py ID [SESSION_TIMEOUT_SECONDS]"""

import os
import signal
import sys

import folkmoot


class Worker(folkmoot.PartitionHandler):
    def __init__(self, session: folkmoot.Session, id: str) -> None:
        self.session = session
        self.id = id

    def say(self, text: str) -> None:
        # One write for each line, because callbacks run in several threads.
        os.write(sys.stdout.fileno(), f"{self.id} {text}\n".encode())

    def assigned(self, partition: folkmoot.OwnedPartition) -> None:
        self.say(f"assigned {partition.id} {partition.token}")
        # The cluster refuses this write if the partition has moved in the meantime.
        fenced = self.session.guarded_by(partition.guard)
        entry = f"{self.id} {partition.id} {partition.token}"
        try:
            fenced.create("/handovers/entry-", entry, sequential=True)
        except folkmoot.FolkmootError as error:
            print(f"{self.id}: cannot record partition {partition.id}: {error}", file=sys.stderr)

    def revoked(self, partition: folkmoot.OwnedPartition) -> None:
        self.say(f"revoked {partition.id}")

    def lost(self, partition: folkmoot.OwnedPartition) -> None:
        self.say(f"lost {partition.id}")


def work(id: str, timeout: float) -> None:
    with folkmoot.connect(session_timeout=timeout) as session:
        worker = Worker(session, id)

        def stop(*_: object) -> None:
            worker.say("stopping")
            # This ends the blocks: the owner stops, the member leaves, and the session closes.
            sys.exit(0)

        signal.signal(signal.SIGINT, stop)
        signal.signal(signal.SIGTERM, stop)
        with (
            session.group("workers").join(id, f"{id}.example:9000") as member,
            member.partitions(worker) as owner,
        ):
            owner.wait_ended()


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    try:
        work(sys.argv[1], float(sys.argv[2]) if len(sys.argv) == 3 else 10)
    except folkmoot.FolkmootError as error:
        sys.exit(f"error: {error}")
