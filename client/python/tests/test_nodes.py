"""Connections, nodes, transactions, watches and errors."""

import pickle
import re
from pathlib import Path

import pytest

import folkmoot
from folkmoot import Session, SessionState
from folkmoot.testing import Server
from support import PATIENCE, paused, silent_endpoint, until


def test_nodes(session: Session, other: Session, name: str) -> None:
    top = f"/{name}"
    with pytest.raises(folkmoot.NoParent):
        session.create(f"{top}/a/b")
    created = session.create(f"{top}/a/b", b"\xff\0", parents=True)
    node = other.linearizable().get(created.path)
    assert (node.data, node.stat.czxid, node.stat.data_length) == (b"\xff\0", created.zxid, 2)
    assert session.set(created.path, "\u00e9", version=0).version == 1
    assert session.get(created.path).text == "\u00e9"
    own = other.create(f"{top}/n-", ephemeral=True, sequential=True)
    assert re.fullmatch(top + r"/n-\d{20}", own.path)
    assert session.sync() >= own.zxid
    assert session.exists(own.path).ephemeral_owner == other.id
    other.close()
    assert session.children(top) == ["a"]
    session.delete(created.path, version=1)
    assert session.exists(created.path) is None
    session.create(f"{top}/b/c/d", parents=True)
    session.delete(top, recursive=True)
    assert session.exists(top) is None


def test_errors_have_classes_and_codes(session: Session, name: str) -> None:
    path = session.create(f"/{name}/child", parents=True).path
    for attempt, kind, code in [
        (lambda: session.get("/none"), folkmoot.NoNode, "no-node"),
        (lambda: session.create(path), folkmoot.NodeExists, "node-exists"),
        (lambda: session.delete(f"/{name}"), folkmoot.NotEmpty, "not-empty"),
        (lambda: session.set(path, "", version=7), folkmoot.BadVersion, "bad-version"),
        (lambda: session.get("relative"), folkmoot.Refused, "bad-path"),
        (lambda: session.set(path, bytes(2 << 20)), folkmoot.Refused, "too-large"),
        (lambda: session.lock("a", mount="/none").acquire(), folkmoot.Refused, "unknown-mount"),
        (lambda: session.lock("a#b").acquire(), folkmoot.Rejected, "bad-name"),
    ]:
        with pytest.raises(folkmoot.FolkmootError) as raised:
            attempt()
        # Pools of processes pickle exceptions.
        error = pickle.loads(pickle.dumps(raised.value))
        assert (type(error), error.code, error.outcome_unknown) == (kind, code, False)


def test_the_codes_of_classes_have_constants() -> None:
    constants = {code for name, code in vars(folkmoot.codes).items() if name.isupper()}
    assert set(folkmoot.errors._BY_CODE) <= constants


def test_bad_arguments_raise_the_usual_exceptions(session: Session, name: str) -> None:
    for attempt, kind in [
        (lambda: session.create(f"/{name}", 5), TypeError),
        (lambda: session.delete("/", recursive=True), ValueError),
        (lambda: session.watch("/", "all"), ValueError),
        (lambda: session.watch("/", snapshot=True, after=1), ValueError),
        (lambda: session.lock("/elsewhere/a"), ValueError),
        (lambda: session.lock(name).acquire(-1), ValueError),
        (lambda: session.latch(name).wait(float("nan")), ValueError),
        (lambda: session.barrier(name, 1).enter(-1), ValueError),
        (lambda: session.queue(name).put(object()), TypeError),
        (lambda: folkmoot.connect(session_timeout=float("inf")), ValueError),
    ]:
        with pytest.raises(kind):
            attempt()


def test_transactions(session: Session, name: str) -> None:
    top = session.create(f"/{name}").path
    with session.transaction() as writes:
        writes.check(top, version=0).create(f"{top}/n-", sequential=True).set(top, "a")
    assert [result.version for result in writes.results] == [None, 0, 1]
    assert session.exists(writes.results[1].path).czxid == writes.results[2].zxid
    with pytest.raises(RuntimeError):
        writes.commit()
    with pytest.raises(folkmoot.TransactionRefused) as refused:
        session.transaction().set(top, "b").delete(top).commit()
    assert (refused.value.index, refused.value.reason) == (1, "not-empty")
    with pytest.raises(KeyError), session.transaction() as writes:
        writes.set(top, "c")
        raise KeyError
    stale = folkmoot.Guard(top, 1)
    for guarded in [session.transaction().guard(stale), session.guarded_by(stale).transaction()]:
        with pytest.raises(folkmoot.GuardFailed):
            guarded.set(top, "d").commit()
    assert session.get(top).text == "a"


def test_a_watch_has_no_gaps_and_resumes(session: Session, name: str) -> None:
    top = session.create(f"/{name}", "0").path
    with session.watch(top, "children", snapshot=True) as watch:
        assert [(node.path, node.text) for node in watch.snapshot] == [(top, "0")]
        with pytest.raises(folkmoot.WaitEnded):
            watch.next(timeout=0.01)
        # More than the native module reads ahead.
        zxids = [session.set(top, str(number)).zxid for number in range(40)]
        assert [watch.next().zxid for _ in range(30)] == zxids[:30]
        assert watch.age() == 0
    assert list(watch) == []
    until(watch.age)
    resumed = session.watch(top, after=watch.position)
    assert resumed.next().changes == [folkmoot.Change("set", top, b"30", 31)]
    session.close()
    with pytest.raises(folkmoot.SessionEnded):
        list(resumed)


def test_a_closed_session_refuses_everything(session: Session) -> None:
    states = session.states()
    assert states.next() is SessionState.ACTIVE
    session.close()
    session.close()
    assert list(states)[-1] is session.state is SessionState.CLOSED
    for attempt in [lambda: session.get("/"), session.sync, session.lock("a").acquire]:
        with pytest.raises(folkmoot.SessionEnded) as ended:
            attempt()
        assert not ended.value.outcome_unknown


def test_an_outage(session: Session, folkmoot_server: Server, name: str) -> None:
    short = folkmoot.connect(session_timeout=10)
    grant = short.lock(name).acquire()
    impatient = folkmoot.connect(request_timeout=5)
    watch = short.watch(f"/{name}")
    with paused(folkmoot_server):
        with pytest.raises(folkmoot.OutcomeUnknown) as unknown:
            impatient.create(f"/{name}")
        assert (unknown.value.outcome_unknown, unknown.value.retryable) == (True, False)
        assert grant.wait_lost(PATIENCE) and not grant.is_safe()
        assert short.state is SessionState.LEASE_EXPIRED
        assert watch.age() > short.timeout * 2 / 3
        with pytest.raises(folkmoot.Unavailable) as unavailable:
            impatient.get("/")
        assert (unavailable.value.outcome_unknown, unavailable.value.retryable) == (False, True)
        watching = short.states()
        short.close()
        with pytest.raises(folkmoot.FolkmootError):
            list(watching)
    until(lambda: session.exists(f"/{name}"))
    impatient.close()


def test_the_ways_to_connect(
    session: Session, folkmoot_server: Server, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    context = folkmoot_server.context
    entries = dict(re.findall(r'(\w+) = \[?"(.*)"', context.read_text()))
    endpoint = entries.pop("endpoints")
    files = {name: context.parent / path for name, path in entries.items()}
    monkeypatch.delenv("FOLKMOOT_CONTEXT")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    with pytest.raises(folkmoot.ConfigurationError, match="pass `context`"):
        folkmoot.connect()
    with pytest.raises(folkmoot.ConfigurationError, match="HOST:PORT"):
        folkmoot.connect("no port", **files)
    with pytest.raises(folkmoot.ConfigurationError, match="has a scheme"):
        folkmoot.connect([f"http://{endpoint}"], **files)
    with pytest.raises(folkmoot.ConfigurationError, match="token"):
        folkmoot.connect(context=context, token="not a token")
    with pytest.raises(folkmoot.Refused, match="timeout"):
        folkmoot.connect(context=context, session_timeout=0.001)
    folkmoot.connect([endpoint], **files).close()
    for name, value in {"endpoints": endpoint, **files}.items():
        monkeypatch.setenv(f"FOLKMOOT_{name.upper()}", str(value))
    folkmoot.connect().close()
    with silent_endpoint() as silent:
        monkeypatch.setenv("FOLKMOOT_ENDPOINTS", silent)
        with pytest.raises(folkmoot.Unavailable) as unreachable:
            folkmoot.connect()
    assert (unreachable.value.code, unreachable.value.retryable) == ("no-server-reachable", True)
    folkmoot.connect(context=context).close()


def test_a_token_has_the_rights_of_its_identity(tmp_path: Path) -> None:
    with Server(plugins=[]) as server:
        reader = '\n[role.reader]\nmembers = ["reader"]\nread = ["/"]\n'
        (tmp_path / "access.toml").write_text(server.run("auth", "export") + reader)
        server.run("auth", "apply", str(tmp_path))
        token = server.run("auth", "token", "reader", "--valid-for", "1d").strip()
        with folkmoot.connect(context=server.context, token=token) as session:
            assert session.exists("/")
            with pytest.raises(folkmoot.AccessDenied):
                session.create("/a")


def test_times_to_live(session: Session, name: str) -> None:
    top = f"/{name}"
    session.create(f"{top}/a", ttl=3600, parents=True)
    assert (session.ttl(top), session.ttl(f"{top}/a")) == (None, 3600)
    both = session.transaction().create(f"{top}/b", ttl=60).set_with_ttl(f"{top}/a", "", None)
    both.commit()
    assert (session.ttl(f"{top}/a"), session.ttl(f"{top}/b")) == (None, 60)
    assert session.set_with_ttl(f"{top}/b", "", 0.01).version == 1
    until(lambda: session.children(top) == ["a"])


def test_put_creates_or_sets(session: Session, name: str) -> None:
    path = f"/{name}/a"
    with pytest.raises(folkmoot.NoParent):
        session.put(path, "one")
    assert session.put(path, "one", parents=True, ttl=600).version == 0
    assert (session.put(path, "two").version, session.ttl(path)) == (1, 600)
    session.put(path, "three", ttl=900)
    assert (session.get(path).text, session.ttl(path)) == ("three", 900)


def test_habits_from_kazoo(session: Session, name: str) -> None:
    path = session.create(f"/{name}").path
    session.set(path, "", version=-1)
    session.transaction().check(path, version=-1).commit()
    with pytest.raises(ValueError, match="not a version"):
        session.delete(path, version=-2)
    with pytest.warns(FutureWarning, match="one second"):
        session.lock(name).acquire(True)
