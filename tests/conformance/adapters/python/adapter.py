"""Turns the commands of the conformance suite into calls of `folkmoot.aio`. See ../../README.md."""

import asyncio
import json
import sys
from collections.abc import Coroutine
from typing import Any

import folkmoot
from folkmoot import aio

Json = dict[str, Any]


def write(**line: object) -> None:
    print(json.dumps(line), flush=True)


class Handler(aio.PartitionHandler):
    """Writes an event for each callback."""

    def __init__(self, of: int, slow: bool) -> None:
        self.of = of
        self.guards: dict[int, folkmoot.Guard] = {}
        self.proceed = asyncio.Event()
        if not slow:
            self.proceed.set()

    async def prepare(self, partition: folkmoot.Partition) -> None:
        write(event="prepare", of=self.of, partition=partition.id)

    async def keep_following(self, partition: folkmoot.Partition) -> None:
        write(event="follow", of=self.of, partition=partition.id)

    async def replica_dropped(self, partition: folkmoot.Partition) -> None:
        write(event="dropped", of=self.of, partition=partition.id)

    async def replica_split(
        self, partition: folkmoot.Partition, parts: list[folkmoot.Partition]
    ) -> None:
        write(event="split", of=self.of, partition=partition.id, parts=[it.id for it in parts])

    async def assigned(self, partition: folkmoot.OwnedPartition) -> None:
        self.guards[partition.id] = partition.guard
        write(event="assigned", of=self.of, partition=partition.id, token=partition.token)

    async def revoked(self, partition: folkmoot.OwnedPartition) -> None:
        write(event="revoked", of=self.of, partition=partition.id)
        await self.proceed.wait()

    async def lost(self, partition: folkmoot.OwnedPartition) -> None:
        write(event="lost", of=self.of, partition=partition.id)
        await self.proceed.wait()


async def report_stop(of: int, grant: aio.Grant) -> None:
    await grant.wait_jeopardy()
    write(event="stop", of=of)


async def report_transactions(of: int, watch: aio.Watch) -> None:
    try:
        async for event in watch:
            changes = [
                {"path": change.path, "change": change.kind, "data": change.data.decode()}
                for change in event.changes
            ]
            write(event="transaction", of=of, zxid=event.zxid, changes=changes)
    except folkmoot.FolkmootError as error:
        write(event="ended", of=of, code=error.code)


async def report_leaders(of: int, leaders: aio.Stream[folkmoot.Leader | None]) -> None:
    async for leader in leaders:
        write(event="leader", of=of, leader=leader and leader.id)


class Adapter:
    """The session, and the objects of the commands."""

    session: aio.Session

    def __init__(self) -> None:
        self.objects: dict[int, Any] = {}
        self.handlers: dict[int, Handler] = {}
        self.commands: dict[int, asyncio.Task[Json | None]] = {}
        self.reporters: list[asyncio.Task[None]] = []

    def start(self, command: Json) -> None:
        task = self.commands[command["id"]] = asyncio.create_task(self.execute(command))
        task.add_done_callback(lambda _: self.reply(command["id"], task))

    def reply(self, id: int, task: asyncio.Task[Json | None]) -> None:
        try:
            write(id=id, ok=task.result() or {})
        except (Exception, asyncio.CancelledError) as error:
            facts = {
                "code": "cancelled" if task.cancelled() else getattr(error, "code", "adapter"),
                "retryable": getattr(error, "retryable", False),
                "outcome_unknown": getattr(error, "outcome_unknown", False),
                "message": repr(error),
            }
            write(id=id, error=facts)

    def report(self, reporter: Coroutine[Any, Any, None]) -> None:
        self.reporters.append(asyncio.create_task(reporter))

    async def execute(self, c: Json) -> Json | None:
        match c["op"]:
            case "open":
                timeout = c["timeout_ms"] / 1000
                self.session = await aio.connect(session_timeout=timeout, learn_servers=False)
                return {"session": self.session.id}
            case "close":
                await self.session.close()
            case "cancel":
                self.commands[c["of"]].cancel()
            case "create" | "get" | "set" | "delete" | "children" | "multi" | "watch" | "call":
                return await self.of_nodes(c)
            case "join" | "leave" | "members" | "own" | "proceed" | "owns" | "router" | "route":
                return await self.of_groups(c)
            case "decline":
                method = {"failed": "fail", "give-back": "give_back", "unready": "unready"}
                getattr(self.objects[c["of"]], method[c["kind"]])(c["partition"])
            case _:
                return await self.of_recipes(c)
        return None

    async def of_nodes(self, c: Json) -> Json | None:
        session = self.session
        match c["op"]:
            case "create":
                kind = {flag: bool(c.get(flag)) for flag in ("ephemeral", "sequential")}
                return {"path": (await session.create(c["path"], c["data"], **kind)).path}
            case "get":
                node = await session.get(c["path"])
                return {"data": node.text, "version": node.version}
            case "set":
                if c.get("partition") is not None:
                    session = session.guarded_by(self.handlers[c["under"]].guards[c["partition"]])
                elif c.get("under") is not None:
                    session = self.objects[c["under"]].session
                written = await session.set(c["path"], c["data"], version=c.get("version"))
                return {"version": written.version}
            case "delete":
                await session.delete(c["path"], version=c.get("version"))
            case "children":
                return {"children": await session.children(c["path"])}
            case "multi":
                async with session.transaction() as transaction:
                    for step in c["operations"]:
                        arguments = {key: value for key, value in step.items() if key != "op"}
                        getattr(transaction, step["op"])(**arguments)
            case "watch":
                after = c.get("from")
                snapshot = after is None
                watch = await session.watch(c["path"], "recursive", snapshot=snapshot, after=after)
                self.report(report_transactions(c["id"], watch))
                if snapshot:
                    return {"nodes": {node.path: node.text for node in watch.snapshot}}
            case "call":
                return {"reply": await session.call(c["mount"], c["operation"], c["argument"])}
        return None

    async def acquire(self, c: Json) -> aio.Grant | None:
        session, name, mount = self.session, c["name"], c["mount"]
        request: aio.GrantRequest
        if c["recipe"] == "election":
            return await session.election(name, mount=mount).campaign(c["candidate"])
        if c["recipe"] == "lock":
            request = session.lock(name, mount=mount, shared=bool(c.get("shared")))
        else:
            request = session.semaphore(name, mount=mount, permits=c.get("permits", 1))
        if c.get("wait_ms") is None:
            return await request.acquire()
        return await request.try_acquire(c["wait_ms"] / 1000)

    async def of_recipes(self, c: Json) -> Json | None:
        session, objects, name, mount = (
            self.session,
            self.objects,
            c.get("name", ""),
            c.get("mount", ""),
        )
        match c["op"]:
            case "acquire":
                grant = objects[c["id"]] = await self.acquire(c)
                if grant:
                    self.report(report_stop(c["id"], grant))
                return {"token": grant and grant.token}
            case "safe":
                return {"safe": objects[c["of"]].is_safe()}
            case "release":
                await objects[c["of"]].release()
            case "observe":
                leaders = await session.election(name, mount=mount).observe()
                self.report(report_leaders(c["id"], leaders))
            case "add":
                return {"total": await session.counter(mount=mount).add(c["amount"])}
            case "put":
                await session.queue(name, mount=mount).put(c["item"])
            case "take":
                delivery = objects[c["id"]] = await session.queue(name, mount=mount).take()
                return {"item": delivery.item, "attempt": delivery.attempt}
            case "ack":
                await objects[c["of"]].ack()
            case "latch_close":
                await session.latch(name, mount=mount).close(c["count"])
            case "latch_count_down":
                return {"count": await session.latch(name, mount=mount).count_down()}
            case "latch_wait":
                await session.latch(name, mount=mount).wait()
            case "barrier_enter":
                barrier = session.barrier(name, c["participants"], mount=mount)
                objects[c["id"]] = await barrier.enter()
            case "barrier_leave":
                await objects[c["of"]].leave()
            case "rate_try":
                limit = session.rate_limit(name, mount=mount)
                return {"granted": await limit.try_take(c["permits"])}
            case unknown:
                raise ValueError(f"there is no command {unknown}")
        return None

    async def of_groups(self, c: Json) -> Json | None:
        session, objects = self.session, self.objects
        match c["op"]:
            case "join":
                group = session.group(c["group"])
                member = objects[c["id"]] = await group.join(c["member"], c["address"])
                return {"incarnation": member.incarnation}
            case "leave":
                await objects[c["of"]].leave()
            case "members":
                members = await session.group(c["group"]).members()
                facts = [{"id": m.id, "state": m.state, "address": m.address} for m in members]
                return {"members": facts}
            case "own":
                handler = self.handlers[c["id"]] = Handler(c["id"], bool(c.get("slow")))
                objects[c["id"]] = await objects[c["of"]].partitions(handler)
            case "proceed":
                self.handlers[c["of"]].proceed.set()
            case "owns":
                owned = objects[c["of"]].owns(c["partition"])
                return {"token": owned and owned.token}
            case "router":
                objects[c["id"]] = await session.group(c["group"]).router()
            case "route":
                route = objects[c["of"]].route(c["key"])
                owner = route and route.owner
                return {
                    "partition": route and route.partition.id,
                    "owner": owner and owner.id,
                    "address": owner and owner.address,
                }
        return None


async def main() -> None:
    adapter = Adapter()
    while line := await asyncio.to_thread(sys.stdin.readline):
        adapter.start(json.loads(line))


if __name__ == "__main__":
    asyncio.run(main())
