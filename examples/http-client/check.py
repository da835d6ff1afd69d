"""Uses client.py from several threads and sessions: `python3 check.py URL...`. The cluster needs the lock at /locks."""

import contextlib
import sys
from concurrent.futures import ThreadPoolExecutor

from client import Client

THREADS = 6
TURNS = 25


def main() -> None:
    servers = sys.argv[1:]
    clients = [Client(servers), Client(servers[1:] + servers[:1])]
    clients[0].write("POST", "/v1/nodes/turns", {})
    for path, value in [("/v1/nodes/turns", float("nan")), ("/v1/nodes/\udc80", "")]:
        with contextlib.suppress(ValueError):
            clients[0].write("PUT", path, {"data": value})
            raise AssertionError("a write that is no JSON has succeeded")
    cache = clients[1].cache("/turns")
    holders: list[int] = []

    def take_turns(thread: int) -> None:
        client = clients[thread % len(clients)]
        for turn in range(TURNS):
            with client.lock("/locks", "turns") as (token, _):
                holders.append(token)
                guards = [{"path": "/locks/holders/turns", "token": token}]
                client.write("POST", "/v1/nodes/turns/turn-", {"sequential": True, "guards": guards})
                assert holders == [token], f"the lock has the holders {holders}"
                holders.clear()
            print(f"thread {thread} has had turn {turn}", flush=True)

    with ThreadPoolExecutor(THREADS) as pool:
        list(pool.map(take_turns, range(THREADS)))
    clients[0].write("PUT", "/v1/nodes/turns", {"data": "done"})
    with clients[1].changed:
        clients[1].changed.wait_for(lambda: cache()[0].get("/turns") == "done" and cache()[1])
    copy, _ = cache()
    assert len(copy) == 1 + THREADS * TURNS, f"the copy has {len(copy)} nodes"
    with clients[0].lock("/locks", "last") as (_, is_safe):
        assert is_safe()
    assert not is_safe()
    for client in clients:
        client.close()


if __name__ == "__main__":
    main()
