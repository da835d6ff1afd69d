"""Turns the commands of the suite into calls. `blocking.py` derives its own form from this text."""

import json
import logging
import threading
from asyncio import Event
from collections.abc import Callable, Coroutine
from dataclasses import asdict
from functools import partial
from typing import Any, Protocol

import folkmoot
from folkmoot import aio as api

Json = dict[str, Any]

_output = threading.Lock()


def write(**line: object) -> None:
    with _output:
        print(json.dumps(line) + "\n", end="", flush=True)


def write_error(id: int, error: BaseException) -> None:
    facts = {
        "code": getattr(error, "code", "adapter") if isinstance(error, Exception) else "cancelled",
        "retryable": getattr(error, "retryable", False),
        "outcome_unknown": getattr(error, "outcome_unknown", False),
        "message": repr(error),
    }
    write(id=id, error=facts)


class LogEvents(logging.Handler):
    """Writes the library's warnings and errors as events."""

    def emit(self, record: logging.LogRecord) -> None:
        write(event="log", level=record.levelname.lower(), message=self.format(record))


def settings_of(c: Json) -> Json:
    settings = {"session_timeout": c["timeout_ms"] / 1000, "learn_servers": False}
    for timeout in ("request_timeout", "shutdown_timeout"):
        if f"{timeout}_ms" in c:
            settings[timeout] = c[f"{timeout}_ms"] / 1000
    if "exit_on_overrun" in c:
        settings["exit_on_overrun"] = c["exit_on_overrun"]
    return settings


def patience(c: Json) -> float | None:
    return None if c.get("wait_ms") is None else c["wait_ms"] / 1000


def put_options(c: Json) -> Json:
    ttl = c["ttl_ms"] / 1000 if "ttl_ms" in c else None
    return {"parents": bool(c.get("parents")), "ttl": ttl}


def describe(nodes: folkmoot.Nodes) -> list[Json]:
    return [
        {
            "path": node.path,
            "data": node.text,
            "mzxid": node.stat.mzxid,
            "ttl_ms": round((node.ttl or 0) * 1000),
        }
        for node in nodes.values()
    ]


def describe_follower(follower: folkmoot.Follower) -> Json:
    facts = asdict(follower)
    return {"copies": facts.pop("preparation") is not None, **facts}


def describe_followers(it: folkmoot.Followers | None) -> Json:
    if it is None:
        return {"followers": None}
    facts = {"token": it.token, "min_replicas": it.min_replicas, "enough": it.are_enough}
    return {"followers": {"list": [describe_follower(one) for one in it.list], **facts}}


async def send(c: Json, follower: folkmoot.Follower) -> None:
    write(event="send", of=c["id"], member=follower.member)
    if follower.member in c["hanging"]:
        await Event().wait()
    if follower.member in c["failing"]:
        raise RuntimeError("the case has asked for a failure")


def add_steps(transaction: api.Transaction, steps: list[Json]) -> None:
    for step in steps:
        if step["op"] == "get":
            transaction.get(step["path"])
        else:
            transaction.put(step["path"], step["data"], **put_options(step))


class Runtime(Protocol):
    """The part of an adapter that differs between tasks and threads."""

    thread_per_command: bool

    def spawn(self, work: Callable[..., Coroutine[Any, Any, None]], *arguments: object) -> None: ...

    def cancel(self, id: int) -> None: ...

    def stop_on_signals(self, id: int) -> None: ...


class Handler(api.PartitionHandler):
    """Writes an event for each callback."""

    def __init__(self, session: api.Session, c: Json) -> None:
        self.session = session
        self.of = c["id"]
        self.only = c.get("only")
        self.busy = c.get("busy")
        self.failures = c.get("failures", 0)
        self.slow = c.get("slow")
        self.slow_prepare = c.get("slow_prepare")
        self.assignments: dict[int, folkmoot.OwnedPartition] = {}
        self.proceed = Event()

    async def replicas_at_start(self, replicas: list[folkmoot.Partition]) -> None:
        write(event="started", of=self.of, partitions=[it.id for it in replicas])

    async def prepare(self, partition: folkmoot.Partition) -> None:
        preparation = folkmoot.Preparation.current()
        assert preparation is not None
        write(event="prepare", of=self.of, partition=partition.id, **asdict(preparation))
        if self.slow_prepare:
            await self.proceed.wait()

    async def keep_following(self, partition: folkmoot.Partition) -> None:
        write(event="follow", of=self.of, partition=partition.id)

    async def replica_dropped(self, partition: folkmoot.Partition) -> None:
        write(event="dropped", of=self.of, partition=partition.id)

    async def replica_split(
        self, partition: folkmoot.Partition, parts: list[folkmoot.Partition]
    ) -> None:
        write(event="split", of=self.of, partition=partition.id, parts=[it.id for it in parts])

    async def replica_merged(
        self, partition: folkmoot.Partition, whole: folkmoot.Partition
    ) -> None:
        write(event="merged", of=self.of, partition=partition.id, whole=whole.id)

    async def assigned(self, partition: folkmoot.OwnedPartition) -> None:
        if self.busy:
            await self.session.get("/")
        self.assignments[partition.id] = partition
        write(event="assigned", of=self.of, partition=partition.id, token=partition.token)
        if self.failures:
            self.failures -= 1
            raise RuntimeError("the case has asked for a failure")
        if self.slow and self.busy:
            await self.proceed.wait()

    async def revoked(self, partition: folkmoot.OwnedPartition) -> None:
        write(event="revoked", of=self.of, partition=partition.id)
        if self.slow and self.only in (None, partition.id):
            await self.proceed.wait()

    async def lost(self, partition: folkmoot.OwnedPartition) -> None:
        write(event="lost", of=self.of, partition=partition.id)
        if self.slow and self.only in (None, partition.id):
            await self.proceed.wait()


async def report_stop(of: int, grant: api.Grant) -> None:
    await grant.wait_jeopardy()
    write(event="stop", of=of)


async def report_transactions(of: int, watch: api.Watch) -> None:
    try:
        async for event in watch:
            changes = [
                {"path": change.path, "change": change.kind, "data": change.data.decode()}
                for change in event.changes
            ]
            write(event="transaction", of=of, zxid=event.zxid, changes=changes)
    except folkmoot.FolkmootError as error:
        write(event="ended", of=of, code=error.code)


async def work_under(id: int, grant: api.Grant, entered: Event) -> None:
    """Stays in the block of a grant, which only the command `release` ends."""
    async with grant:
        entered.set()
        await report_stop(id, grant)
        await Event().wait()


async def report_leaders(of: int, leaders: api.Stream[folkmoot.Leader | None]) -> None:
    async for leader in leaders:
        facts = {"data": leader.data, "token": leader.token} if leader else {}
        write(event="leader", of=of, leader=leader and leader.id, **facts)


class Service:
    """The work of the commands `run`, `lead` and `consume`."""

    def __init__(self, c: Json) -> None:
        self.c, self.of = c, c["id"]
        self.ack_timeout = c.get("timeout_ms", 0) / 1000
        self.finish, self.shutdown = Event(), Event()

    async def serve(self, settings: Json) -> None:
        c, settings = self.c, {**settings, "shutdown": self.shutdown}
        mount, name = c["mount"], c["name"]
        if c["op"] == "lead":
            await api.lead(self.lead, mount, name, c["candidate"], **settings)
        elif c["op"] == "consume":
            await api.consume(self.consume, mount, name, ack_timeout=self.ack_timeout, **settings)
        else:
            await api.run(self.run, **settings)

    async def lead(self, leadership: api.Leadership, stop: api.Stop) -> None:
        if "data" in self.c:
            await leadership.proclaim(self.c["data"])
        write(event="work", of=self.of, token=leadership.token, session=leadership.session.id)
        await stop.wait()
        write(event="stop", of=self.of)
        await self.finish.wait()

    async def work_on(self, delivery: api.Delivery) -> None:
        write(event="work", of=self.of, item=delivery.item, attempt=delivery.attempt)
        await self.finish.wait()

    async def consume(self, delivery: api.Delivery, stop: api.Stop) -> None:
        await self.work_on(delivery)
        write(event="returning", of=self.of, stopped=stop.is_set())
        if delivery.attempt <= self.c.get("failures", 0):
            raise RuntimeError("the case has asked for a failure")

    async def run(self, session: api.Session, stop: api.Stop) -> None:
        queue = session.queue(self.c["name"], mount=self.c["mount"])
        while True:
            delivery = await queue.take(ack_timeout=self.ack_timeout)
            await self.work_on(delivery)
            await delivery.ack()


class OwnError(Exception):
    """An error of the program, which the library cannot cure."""

    code = "service-ended"


class Scripted:
    """The command `serve`: a service whose work ends when and how the suite commands it."""

    ADDRESS = "w.example:9000"

    def __init__(self, runtime: Runtime, c: Json) -> None:
        self.runtime = runtime
        self.c = c
        self.ending: Json = {"with": "success"}
        self.has_ending = Event()
        self.shutdown = Event()

    async def serve(self, client: api.Client) -> None:
        c = self.c
        match c["service"]:
            case "lead":
                election = c["mount"], c["name"]
                await client.lead(self.lead, *election, c["name"], shutdown=self.shutdown)
            case "consume":
                queue = c["mount"], c["name"]
                limit = c["timeout_ms"] / 1000
                await client.consume(
                    self.consume, *queue, ack_timeout=limit, shutdown=self.shutdown
                )
            case "run":
                await client.run(self.run, shutdown=self.shutdown)
            case "join":
                await client.join(c["group"], c["name"], self.ADDRESS, shutdown=self.shutdown)

    def end(self, c: Json) -> None:
        self.ending = c
        self.has_ending.set()

    async def lead(self, leadership: api.Leadership, stop: api.Stop) -> None:
        guard = leadership.guard
        await self.work(stop, session=leadership.session.id, guard=guard.path, token=guard.token)

    async def consume(self, delivery: api.Delivery, stop: api.Stop) -> None:
        facts = {"guard": delivery.guard.path, "token": delivery.token, "item": delivery.item}
        await self.work(stop, session=delivery.session.id, **facts)

    async def run(self, session: api.Session, stop: api.Stop) -> None:
        if "group" not in self.c:
            return await self.work(stop, session=session.id)
        async with await session.group(self.c["group"]).join(self.c["name"], self.ADDRESS):
            await self.work(stop, session=session.id)

    async def report_stop(self, stop: api.Stop) -> None:
        await stop.wait()
        write(event="stop", of=self.c["id"])

    async def work(self, stop: api.Stop, **facts: object) -> None:
        write(event="work", of=self.c["id"], **facts)
        if self.c.get("obeys"):
            await self.report_stop(stop)
        else:
            self.runtime.spawn(self.report_stop, stop)
            await self.has_ending.wait()
            self.has_ending.clear()
        write(event="returning", of=self.c["id"])
        match self.ending["with"]:
            case "own_error":
                raise OwnError(self.ending["text"])
            case "curable_error":
                raise folkmoot.GrantLost(self.ending["text"])
            case "cancellation":
                raise folkmoot.Stopped(self.ending["text"])


class Commands:
    """The session, and the objects of the commands."""

    session: api.Session
    client: api.Client
    settings: Json

    def __init__(self, runtime: Runtime) -> None:
        self.runtime = runtime
        self.objects: dict[int, Any] = {}
        self.handlers: dict[int, Handler] = {}
        logging.getLogger("folkmoot").addHandler(LogEvents(logging.WARNING))

    async def execute(self, c: Json) -> Json | None:
        match c["op"]:
            case "open":
                settings = settings_of(c)
                self.session = await api.connect(**settings)
                self.client, self.settings = api.Client(**settings), settings
                threads = self.runtime.thread_per_command
                return {"session": self.session.id, "thread_per_command": threads}
            case "until_signal":
                await self.until_signal(c)
            case "close":
                await self.session.close()
            case "cancel":
                self.runtime.cancel(c["of"])
            case "create" | "get" | "set" | "delete" | "children" | "multi" | "watch" | "call":
                return await self.of_nodes(c)
            case "read":
                return await self.read(c)
            case "put_node":
                written = await self.session.put(c["path"], c["data"], **put_options(c))
                return {"version": written.version, "zxid": written.zxid}
            case "txn":
                return await self.transact(c)
            case "join" | "leave" | "members" | "own" | "proceed" | "owns" | "router" | "route":
                return await self.of_groups(c)
            case "session" | "cache" | "cached" | "discover" | "discovered" | "client_router":
                return await self.of_client(c)
            case "followers" | "followers_changed" | "admit_copy" | "withdraw" | "replicate":
                return await self.of_followers(c)
            case "cluster_id":
                return {"cluster": await self.client.cluster_id()}
            case "run" | "lead" | "consume":
                service = self.objects[c["id"]] = Service(c)
                await service.serve(self.settings)
            case "serve":
                scripted = self.objects[c["id"]] = Scripted(self.runtime, c)
                await scripted.serve(self.client)
            case "end":
                self.objects[c["of"]].end(c)
            case "close_client":
                await self.client.close()
            case "finish" | "shutdown":
                getattr(self.objects[c["of"]], c["op"]).set()
            case "age":
                return {"age_ms": int(self.objects[c["of"]].age() * 1000)}
            case "record":
                self.objects[c["of"]].record_key(c["key"], c["count"])
            case "decline":
                method = {"failed": "fail", "give-back": "give_back", "unready": "unready"}
                getattr(self.objects[c["of"]], method[c["kind"]])(c["partition"])
            case _:
                return await self.of_recipes(c)
        return None

    async def until_signal(self, c: Json) -> None:
        grant, member, owner = (self.objects[id] for id in c["blocks"])
        self.runtime.stop_on_signals(c["id"])
        try:
            async with self.session, grant, member, owner:
                write(event="waiting", of=c["id"])
                await owner.wait_ended()
        except BaseException as error:
            # An interrupt or a cancellation is the expected end.
            if isinstance(error, Exception):
                raise

    async def of_client(self, c: Json) -> Json | None:
        client, objects = self.client, self.objects
        match c["op"]:
            case "session":
                session = objects[c["id"]] = await client.session()
                return {"session": session.id}
            case "cache":
                objects[c["id"]] = await client.cache(c["path"])
            case "cached":
                node, age = objects[c["of"]].get(c["path"]), objects[c["of"]].age()
                return {"data": node and node.data.decode(), "age_ms": int(age * 1000)}
            case "discover":
                objects[c["id"]] = await client.discover(c["group"])
            case "discovered":
                members, age = objects[c["of"]].members(), objects[c["of"]].age()
                return {"members": [member.id for member in members], "age_ms": int(age * 1000)}
            case "client_router":
                objects[c["id"]] = await client.router(c["group"])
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
                    assignment = self.handlers[c["under"]].assignments[c["partition"]]
                    session = session.guarded_by(assignment.guard)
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
                self.objects[c["id"]] = watch
                self.runtime.spawn(report_transactions, c["id"], watch)
                if snapshot:
                    return {"nodes": {node.path: node.text for node in watch.snapshot}}
            case "call":
                call = c["mount"], c["operation"], c["argument"]
                return {"reply": await session.call(*call, timeout=patience(c))}
        return None

    async def read(self, c: Json) -> Json:
        session = self.session if c.get("local") else self.session.linearizable()
        if "paths" in c:
            nodes = await session.get_many(c["paths"])
        else:
            nodes = await session.get_tree(
                c["path"],
                recursive=not c.get("children"),
                prefix=c.get("prefix", ""),
                after=c.get("after"),
                limit=c.get("limit"),
                data=not c.get("without_values"),
            )
        return {"zxid": nodes.zxid, "nodes": describe(nodes), "truncated": nodes.truncated}

    async def transact(self, c: Json) -> Json:
        async with self.session.transaction() as transaction:
            for comparison in c.get("when", []):
                transaction.when(**comparison)
            add_steps(transaction, c.get("then", []))
            add_steps(transaction.otherwise(), c.get("otherwise", []))
        nodes = transaction.nodes
        return {"succeeded": transaction.succeeded, "zxid": nodes.zxid, "nodes": describe(nodes)}

    def session_or_own(self, c: Json) -> api.Session:
        """Returns the session of the command `session` that `of` names, or else the adapter's."""
        session: api.Session = self.objects[c["of"]] if "of" in c else self.session
        return session

    async def acquire(self, c: Json) -> api.Grant | None:
        session = self.session_or_own(c)
        name, mount = c["name"], c["mount"]
        request: api.GrantRequest
        if c["recipe"] == "election":
            return await session.election(name, mount=mount).campaign(c["candidate"])
        if c.get("by_client"):
            request = self.client.lock(name, mount=mount)
        elif c["recipe"] == "lock":
            request = session.lock(name, mount=mount, shared=bool(c.get("shared")))
        elif c["recipe"] == "grant":
            request = session.grant(mount, {"name": name})
        else:
            request = session.semaphore(name, mount=mount, permits=c.get("permits", 1))
        if c.get("wait_ms") is None or c.get("strict"):
            return await request.acquire(patience(c))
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
                if grant and c.get("block"):
                    self.runtime.spawn(work_under, c["id"], grant, entered := Event())
                    await entered.wait()
                elif grant:
                    self.runtime.spawn(report_stop, c["id"], grant)
                return {"token": grant and grant.token, "reply": grant and grant.reply}
            case "safe":
                return {"safe": objects[c["of"]].is_safe()}
            case "release":
                await objects[c["of"]].release(outcome=c.get("outcome", ...))
            case "observe":
                leaders = await session.election(name, mount=mount).observe()
                self.runtime.spawn(report_leaders, c["id"], leaders)
            case "add":
                return {"total": await session.counter(mount=mount).add(c["amount"])}
            case "put":
                await session.queue(name, mount=mount).put(c["item"])
            case "take":
                queue = session.queue(name, mount=mount)
                delivery = objects[c["id"]] = await queue.take(patience(c))
                return {"item": delivery.item, "attempt": delivery.attempt}
            case "ack":
                await objects[c["of"]].ack()
            case "length":
                return asdict(await session.queue(name, mount=mount).length())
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

    async def of_followers(self, c: Json) -> Json | None:
        owner: api.PartitionOwner = self.objects[c["of"]]
        id, assignments = c["partition"], self.handlers[c["of"]].assignments
        match c["op"]:
            case "followers":
                followers = self.objects[c["id"]] = owner.followers(id)
                return describe_followers(followers)
            case "followers_changed":
                known = self.objects[c["known"]]
                return describe_followers(await owner.followers_changed(id, known))
            case "admit_copy":
                return {"follower": describe_follower(await owner.admit_copy(id, c["ticket"]))}
            case "withdraw":
                followers = owner.followers(id)
                assert followers is not None
                (follower,) = (it for it in followers.list if it.member == c["member"])
                await owner.withdraw(assignments[id], follower)
            case "replicate":
                limit = c["patience_ms"] / 1000
                await owner.replicate(assignments[id], partial(send, c), patience=limit)
        return None

    async def of_groups(self, c: Json) -> Json | None:
        session, objects = self.session, self.objects
        match c["op"]:
            case "join":
                group = self.session_or_own(c).group(c["group"])
                member = objects[c["id"]] = await group.join(c["member"], c["address"])
                return {"incarnation": member.incarnation}
            case "leave":
                await objects[c["of"]].leave()
            case "members":
                members = await session.group(c["group"]).members()
                facts = [{"id": m.id, "state": m.state, "address": m.address} for m in members]
                return {"members": facts}
            case "own":
                handler = self.handlers[c["id"]] = Handler(session, c)
                objects[c["id"]] = await objects[c["of"]].partitions(handler)
            case "proceed":
                self.handlers[c["of"]].proceed.set()
            case "owns":
                owned = objects[c["of"]].owns(c["partition"])
                return {"token": owned and owned.token}
            case "router":
                objects[c["id"]] = await session.group(c["group"]).router()
            case "route":
                age = objects[c["of"]].age()
                route = objects[c["of"]].route(c["key"])
                owner = route and route.owner
                return {
                    "partition": route and route.partition.id,
                    "owner": owner and owner.id,
                    "address": owner and owner.address,
                    "age_ms": int(age * 1000),
                }
        return None
