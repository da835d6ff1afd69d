"""A client with locks, writes and caches, on one repeated request. docs/use/http-clients.md explains it."""

import contextlib
import http.client
import itertools
import json
import logging
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from typing import Any

Json = dict[str, Any]


def now() -> float:
    """Read a clock that continues while the machine is suspended."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


class Client:
    def __init__(self, servers: list[str], timeout_ms: int = 10_000) -> None:
        self.servers = itertools.cycle(servers)
        self.server = next(self.servers)
        self.headers = {"Content-Type": "application/json"}
        opened = self._send("POST", "/v1/sessions", json.dumps({"timeout_ms": timeout_ms}), 10)
        self.headers["Folkmoot-Session"] = opened["session"]
        self.patience = opened["next_ms"] / 1000
        self.ids = itertools.count(1)
        # The condition protects the rest, and is notified after each response.
        self.changed = threading.Condition()
        self.wishes: dict[int, Json] = {}
        self.watches: dict[int, Json] = {}
        self.listeners: dict[int, Callable[[Json], None]] = {}
        self.unnumbered: set[int] = set()
        self.version = self.answered = self.seen = self.latest_request = 0
        self.jeopardy = self.lease_due = 0.0
        self.has_ended = False
        with self.changed:
            self._sync()

    @contextlib.contextmanager
    def lock(self, mount: str, name: str) -> Iterator[tuple[int, Callable[[], bool]]]:
        """Hold a lock. Yield its token, and a function that returns whether the work may continue."""
        with self._wish({"hold": {"mount": mount, "argument": {"name": name}}}) as news:
            token = news["body"]["reply"]["token"]
            yield token, lambda: news["is_wanted"] and news["state"] == "held" and now() < self.jeopardy

    def write(self, method: str, path: str, body: Json) -> Any:
        """Execute a write once, however often a server fails."""
        with self._wish({"write": {"method": method, "path": path, "body": body}}) as news:
            return news["body"]

    def cache(self, path: str) -> Callable[[], tuple[dict[str, str], bool]]:
        """Follow a subtree. Return a function that returns its text values, and whether they are current."""
        nodes: dict[str, str] = {}
        latest: Json = {"copy": {}, "is_current": False}

        def apply(news: Json) -> None:
            snapshot = news.get("snapshot", {})
            if snapshot.get("first"):
                nodes.clear()
            for change in (it for part in [snapshot, *news["transactions"]] for it in part.get("changes", [])):
                nodes[change["path"]] = change.get("data", "")
                if change["change"] == "deleted":
                    del nodes[change["path"]]
            if snapshot.get("last") or news["transactions"]:
                latest["copy"] = dict(nodes)
            latest["is_current"] = not news["behind"] and "error" not in news

        self._add(self.watches, {"path": path, "scope": "recursive", "data": True, "snapshot": True}, apply)
        return lambda: (latest["copy"], latest["is_current"] and now() < self.jeopardy)

    def close(self) -> None:
        """End the session. The work under its locks must have stopped."""
        with self.changed:
            self._end()
        self._send("DELETE", "/v1/session", "", 10)

    @contextlib.contextmanager
    def _wish(self, wish: Json) -> Iterator[Json]:
        news: Json = {"state": "waiting", "is_wanted": True}
        id = self._add(self.wishes, wish, news.update)
        try:
            with self.changed:
                self.changed.wait_for(lambda: news["state"] != "waiting" or self.has_ended)
            if news["state"] == "waiting" or news["status"] >= 400:
                raise RuntimeError(news.get("body", {}).get("error", "the session has ended"))
            yield news
        finally:
            with self.changed:
                if news["state"] != "ended":
                    wish["wanted"] = news["is_wanted"] = False
                    self._change(id)

    def _add(self, into: dict[int, Json], entry: Json, listener: Callable[[Json], None]) -> int:
        # An error belongs to the caller. The server would refuse the whole request, which ends the session.
        json.dumps(entry, allow_nan=False, ensure_ascii=False).encode()
        with self.changed:
            id = entry["id"] = next(self.ids)
            into[id] = entry
            self.listeners[id] = listener
            self._change(id)
            return id

    def _change(self, id: int) -> None:
        self.unnumbered.add(id)
        # A request with an unanswered version finishes first, or a busy client would never get its lease.
        if self.version == self.answered:
            self._sync()

    def _sync(self) -> None:
        for id in sorted(self.unnumbered & self.wishes.keys()):
            if self.wishes[id].get("version", 0) <= self.answered:
                self.wishes[id]["version"] = self.version = self.version + 1
        self.unnumbered.clear()
        self.latest_request += 1
        lists = {"wishes": list(self.wishes.values()), "watches": list(self.watches.values())}
        wait = max(0, self.lease_due - now())
        body = json.dumps({"answered": self.answered, "seen": self.seen, "wait_ms": int(wait * 1000), **lists})
        threading.Thread(target=self._request, args=(self.latest_request, body, wait), daemon=True).start()

    def _request(self, number: int, body: str, wait: float) -> None:
        sent = now()
        response = status = None
        try:
            response = self._send("POST", "/v1/session/sync", body, wait + self.patience)
        except (OSError, ValueError, http.client.HTTPException) as error:
            logging.warning("cannot sync with %s: %s", self.server, error)
            status = error.code if isinstance(error, urllib.error.HTTPError) else None
            time.sleep(0.1)
        with self.changed:
            if number != self.latest_request or self.has_ended:
                return
            if status in (400, 409, 410, 413):
                self._end()
            elif response is None:
                self.server = next(self.servers)
                self.lease_due = 0
                self._sync()
            else:
                self._apply(sent, response)
                self._sync()

    def _apply(self, sent: float, response: Json) -> None:
        self.jeopardy = max(self.jeopardy, sent + response["jeopardy_ms"] / 1000)
        self.lease_due = max(self.lease_due, sent + response["next_ms"] / 1000)
        self.answered = response["answered"]
        self.seen = response["seen"]
        for entries, key in [(self.wishes, "wishes"), (self.watches, "watches")]:
            for news in response[key]:
                entries[news["id"]]["mark"] = news["mark"]
                if error := news.get("body", news).get("error"):
                    logging.warning("%s has failed: %s", entries[news["id"]], error["message"])
                self.listeners[news["id"]](news)
                if news.get("again"):
                    self.unnumbered.add(news["id"])
                if news.get("forget") or "error" in news:
                    del entries[news["id"]], self.listeners[news["id"]]
        self.changed.notify_all()

    def _end(self) -> None:
        self.has_ended = True
        self.jeopardy = 0
        self.changed.notify_all()

    def _send(self, method: str, path: str, body: str, timeout: float) -> Any:
        request = urllib.request.Request(self.server + path, body.encode(), self.headers, method=method)
        with urllib.request.urlopen(request, timeout=timeout) as response:
            return json.load(response)
