"""Reads of several nodes, transactions that compare and read, and recursive deletions."""

import pickle
from collections.abc import Callable

import pytest

import folkmoot
from folkmoot import Nodes, Session


def create(session: Session, top: str, names: list[str]) -> list[str]:
    """Creates a node, and those with these names below it. Each has its name as its value."""
    transaction = session.transaction().create(top)
    for name in names:
        transaction.create(f"{top}/{name}", name)
    return [written.path for written in transaction.commit()[1:]]


def test_nodes_are_a_mapping(session: Session, name: str) -> None:
    top = f"/{name}"
    written = session.put(f"{top}/a", b"\xff", parents=True, ttl=600)
    nodes = session.get_many(path for path in [f"{top}/a", f"{top}/none", top])
    assert list(nodes) == [top, f"{top}/a"]
    assert nodes.get(f"{top}/none") is None and not nodes.truncated
    node = nodes[f"{top}/a"]
    assert (node.data, node.stat.mzxid, node.ttl) == (b"\xff", written.zxid, 600)
    assert isinstance(node, folkmoot.Node) and node.zxid == nodes.zxid >= written.zxid
    assert pickle.loads(pickle.dumps(nodes)) == nodes
    assert not session.get_many([]) and not session.get_tree(f"{top}/none")


def test_a_watch_continues_a_read(session: Session, name: str) -> None:
    top = session.create(f"/{name}").path
    nodes = session.get_tree(top)
    later = session.put(f"{top}/a", "")
    with session.watch(top, "recursive", after=nodes.zxid) as watch:
        assert watch.next().zxid == later.zxid


def test_a_transaction_has_the_results_of_one_branch(session: Session, name: str) -> None:
    top = session.create(f"/{name}", "old").path
    with session.transaction() as first:
        first.when(top, exists=True, data="old").check(top).set_with_ttl(top, "new", 600)
        first.put(f"{top}/a/b", "", parents=True).create(f"{top}/n-", sequential=True)
        first.get(top).get(f"{top}/a/b").delete(f"{top}/a/b").get(f"{top}/a/b")
        first.otherwise().delete(top)
    assert first.succeeded
    assert [result.version for result in first.results] == [None, 1, 0, 0, None, None, None, None]
    assert session.exists(first.results[3].path)
    assert [(node.text, node.ttl) for node in first.nodes.values()] == [("new", 600)]

    with session.transaction() as second:
        second.when(top, exists=True, data="old").delete(top).otherwise().put(top, "other")
    assert not second.succeeded and not second.nodes
    assert [(result.path, result.version) for result in second.results] == [(top, 2)]

    with pytest.raises(folkmoot.TransactionRefused) as refused:
        session.transaction().when(top, version=0).get(top).otherwise().delete(top).commit()
    assert (refused.value.index, refused.value.reason) == (1, "not-empty")
    stale = folkmoot.Guard(top, 1)
    for guarded in [session.transaction().guard(stale), session.guarded_by(stale).transaction()]:
        with pytest.raises(folkmoot.GuardFailed):
            guarded.when(top, exists=False).otherwise().put(top, "unguarded").commit()
    assert session.get(top).text == "other"


def test_mistakes_have_errors(session: Session, name: str) -> None:
    new = session.transaction
    attempts: list[tuple[Callable[[], object], type[Exception], str]] = [
        (lambda: session.get_many("/a"), TypeError, "list of paths"),
        (lambda: session.get_many(["/a"] * 16385), folkmoot.Refused, "16384 paths"),
        (lambda: session.get_tree("/", limit=-1), ValueError, "`limit`"),
        (lambda: session.get_tree("/", after="name"), folkmoot.Refused, "name"),
        (lambda: session.put(f"/{name}", "", ttl=-1), ValueError, "not a time"),
        (lambda: new().when("/a", version=None), ValueError, "no condition"),
        (lambda: new().when("/a", version=-1), ValueError, "`version`"),
        (lambda: new().when("/a", version=1, relation="<"), ValueError, "not a relation"),
        (lambda: new().when("/a", exists=True, relation="less"), ValueError, "no `relation`"),
        (lambda: new().otherwise().when("/a", exists=True), RuntimeError, "two branches"),
        (lambda: new().otherwise().otherwise(), RuntimeError, "two branches"),
    ]
    for attempt, kind, text in attempts:
        with pytest.raises(kind, match=text):
            attempt()


def test_an_ack_refuses_conditions_and_keeps_its_item(session: Session, name: str) -> None:
    queue = session.queue(name)
    queue.put("item")
    delivery = queue.take()
    with pytest.raises(ValueError, match="`when`"):
        delivery.ack(session.transaction().when("/", exists=False).create(f"/{name}"))
    assert queue.length().taken == 1 and not session.exists(f"/{name}")
    delivery.ack()


def test_a_recursive_deletion_takes_few_transactions(session: Session, name: str) -> None:
    top = f"/{name}"
    names = ["a", *(f"a/{number:04}" for number in range(1200)), "a-b"]
    first, *children, last = create(session, top, names)
    with session.watch(top, "recursive") as watch:
        session.delete(top, recursive=True)
        events = [[change.path for change in watch.next().changes] for _ in range(3)]
    assert events == [children[:1000], [*children[1000:], first, last], [top]]
    with pytest.raises(folkmoot.NoNode):
        session.delete(top, recursive=True)


def test_a_recursive_deletion_stops_when_its_guard_ends(session: Session, name: str) -> None:
    top = f"/{name}"
    guarded, *_ = create(session, top, ["a", "a/b", "z"])
    guard = folkmoot.Guard(guarded, session.get(guarded).stat.czxid)
    with pytest.raises(folkmoot.GuardFailed):
        session.guarded_by(guard).delete(top, recursive=True)
    assert session.children(top) == ["z"]


def test_a_recursive_deletion_copes_with_other_clients(
    session: Session, other: Session, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    top = f"/{name}"
    vanishing, growing = create(session, top, ["a", "b"])
    get_tree = session.get_tree

    def read_before_changes(path: str, *, data: bool) -> Nodes:
        nodes = get_tree(path, data=data)
        if path == top:
            other.transaction().delete(vanishing).create(f"{growing}/new").commit()
        return nodes

    monkeypatch.setattr(session, "get_tree", read_before_changes)
    session.delete(top, recursive=True)
    assert not session.exists(top)
