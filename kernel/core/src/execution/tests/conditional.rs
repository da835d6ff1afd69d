//! Rule R86: puts, and transactions that compare, branch and read.

use folkmoot_proto::client::{
    Comparison, FoundNode, Guard, NewTtl, NodeKind, Operation, Put, Relation, Step, StepOutcome,
    Test, TreeOperation, Txn, TxnReply,
};
use folkmoot_proto::codec::Compact as _;
use folkmoot_proto::effect::MountEvent;
use folkmoot_proto::limits::{Limits, TXN_BYTES_MIN};
use folkmoot_proto::reply::{Outcome, Refusal, Reply, TreeOutcome};
use folkmoot_proto::{RequestId, Zxid};

use super::clients::{Client, create, create_ephemeral, create_sized, created, invoke, replies};
use super::cluster::{Cluster, Proposals, assert_same_state, server};
use crate::state::View;

const CREATED: TreeOutcome = TreeOutcome::Created { sequence: None };

fn start() -> (Cluster, Client) {
    let mut cluster = Cluster::new(3);
    cluster.raise_feature_level();
    let client = cluster.open(server(2));
    (cluster, client)
}

fn with_parents(path: &str, data: impl Into<Vec<u8>>) -> Put {
    Put {
        parents: true,
        ..Put::new(path, data)
    }
}

fn put(path: &str, data: impl Into<Vec<u8>>) -> Step {
    Step::Put(Put::new(path, data))
}

fn get(path: &str) -> Step {
    let path = path.to_owned();
    Step::Get { path }
}

fn compare(path: &str, test: Test) -> Comparison {
    let path = path.to_owned();
    Comparison { path, test }
}

fn txn(comparisons: &[Comparison], then: &[Step], otherwise: &[Step]) -> Operation {
    Operation::from(Txn {
        comparisons: comparisons.to_vec(),
        then: then.to_vec(),
        otherwise: otherwise.to_vec(),
    })
}

#[track_caller]
fn decoded(reply: Reply) -> TxnReply {
    match reply {
        Ok(Outcome::Invoked(bytes)) => TxnReply::from_compact(&bytes).unwrap(),
        other => panic!("not the reply to a transaction: {other:?}"),
    }
}

/// Returns the index and the code of a refused step.
#[track_caller]
fn refused_step(reply: Reply) -> (u32, String) {
    match reply {
        Err(Refusal::MultiRefused { index, code, .. }) => (index, code),
        other => panic!("no step is refused: {other:?}"),
    }
}

fn find(cluster: &Cluster, path: &str) -> Option<FoundNode> {
    let state = cluster.state(server(2));
    let node = state.node(path)?;
    let ttl_ms = state.ttl_ms(path);
    Some(FoundNode::new(
        path.to_owned(),
        node.data.to_vec(),
        node.stat,
        ttl_ms,
    ))
}

#[test]
fn r86_a_put_creates_or_sets_and_changes_a_time_to_live_on_request() {
    let (mut cluster, mut client) = start();
    let steps = [
        (NewTtl::Millis(5000), Some(5000)),
        (NewTtl::Keep, Some(5000)),
        (NewTtl::Millis(7000), Some(7000)),
        (NewTtl::Remove, None),
        (NewTtl::Keep, None),
    ];
    for (version, (ttl, expected)) in (0..).zip(steps) {
        let value = [version as u8];
        let put = Put {
            ttl,
            ..Put::new("/a", value)
        };
        let outcome = match version {
            0 => CREATED,
            _ => TreeOutcome::Set { version },
        };
        assert_eq!(
            cluster.call(&mut client, put.into()),
            Ok(Outcome::Tree(outcome))
        );
        let node = find(&cluster, "/a").unwrap();
        assert_eq!((node.data, node.ttl_ms), (value.to_vec(), expected));
    }
    cluster.call_ok(&mut client, create_ephemeral("/e"));
    cluster.call_ok(&mut client, Put::new("/e", "v").into());
    let owner = find(&cluster, "/e").unwrap().stat.ephemeral_owner;
    assert_eq!(owner, Some(client.session));
    assert_same_state(&cluster);
}

#[test]
fn r86_a_put_creates_its_missing_parents_in_its_transaction() {
    let (mut cluster, mut client) = start();
    assert_eq!(
        cluster.call(&mut client, with_parents("/a", "top").into()),
        created()
    );
    let put = Put {
        ttl: NewTtl::Millis(5000),
        ..with_parents("/a/b/c/d", "v")
    };
    let reply = cluster.call(&mut client, put.into());
    assert_eq!(reply, Ok(Outcome::Multi(vec![CREATED; 3])));
    let expected = [
        ("/a/b", "", None),
        ("/a/b/c", "", None),
        ("/a/b/c/d", "v", Some(5000)),
    ];
    for (path, value, ttl_ms) in expected {
        let node = find(&cluster, path).unwrap();
        assert_eq!((&*node.data, node.ttl_ms), (value.as_bytes(), ttl_ms));
        assert_eq!(node.stat.czxid, cluster.last_zxid());
    }
    assert_eq!(find(&cluster, "/a").unwrap().data, b"top");
}

#[test]
fn r86_a_refused_put_leaves_no_parent() {
    let (mut cluster, mut client) = start();
    cluster.call_ok(&mut client, create_ephemeral("/e"));
    let nodes = cluster.state(server(1)).counters().nodes;
    let too_large = vec![0; Limits::default().value_bytes_max as usize + 1];
    let bad_ttl = Put {
        ttl: NewTtl::Millis(0),
        ..with_parents("/a/b", "")
    };
    let cases = [
        (Put::new("/a/b", ""), "no-parent"),
        (with_parents("/a/b/", ""), "bad-path"),
        (with_parents("/e/b/c", ""), "ephemeral-parent"),
        (with_parents("/folkmoot/a/b", ""), "reserved"),
        (Put::new("/folkmoot", ""), "reserved"),
        (with_parents("/a/b", too_large), "too-large"),
        (with_parents(&"/a".repeat(16_000), ""), "too-large"),
        (bad_ttl, "bad-arguments"),
    ];
    for (put, code) in cases {
        let refusal = cluster.call(&mut client, put.into()).unwrap_err();
        assert_eq!(refusal.code(), code);
        assert_eq!(cluster.state(server(1)).counters().nodes, nodes, "{code}");
    }
}

#[test]
fn r86_each_comparison_has_the_node_on_its_left() {
    use Relation::{Equal, Greater, Less, NotEqual};
    let (mut cluster, mut client) = start();
    for value in ["a", "b", "m"] {
        cluster.call_ok(&mut client, Put::new("/a", value).into());
    }
    let stat = find(&cluster, "/a").unwrap().stat;
    let mut holds = |path: &str, test| {
        let txn = txn(&[compare(path, test)], &[], &[]);
        decoded(cluster.call(&mut client, txn)).succeeded
    };
    for wanted in [true, false] {
        assert_eq!(holds("/a", Test::Exists(wanted)), wanted);
        assert_eq!(holds("/none", Test::Exists(wanted)), !wanted);
    }
    // The results for a given value below, at and above that of the node.
    let relations = [
        (Equal, [false, true, false]),
        (NotEqual, [true, false, true]),
        (Less, [false, false, true]),
        (Greater, [true, false, false]),
    ];
    let around = |number: u64| [number - 1, number, number + 1];
    for (relation, expected) in relations {
        let versions = around(stat.version).map(|given| Test::Version(relation, given));
        let czxids = around(stat.czxid.0).map(|given| Test::Czxid(relation, Zxid(given)));
        let mzxids = around(stat.mzxid.0).map(|given| Test::Mzxid(relation, Zxid(given)));
        let values = ["lz", "m", "m\0"].map(|given| Test::Value(relation, given.into()));
        for tests in [versions, czxids, mzxids, values] {
            assert_eq!(
                tests.clone().map(|test| holds("/a", test)),
                expected,
                "{tests:?}"
            );
        }
        // A missing node has the zxids 0, and neither a version nor a value.
        for given in [0, 1] {
            let expected = expected[given as usize + 1];
            assert_eq!(holds("/none", Test::Czxid(relation, Zxid(given))), expected);
            assert_eq!(holds("/none", Test::Mzxid(relation, Zxid(given))), expected);
            assert!(!holds("/none", Test::Version(relation, given)));
            assert!(!holds(
                "/none",
                Test::Value(relation, vec![0; given as usize])
            ));
        }
    }
}

#[test]
fn r86_each_step_of_the_selected_list_sees_those_before_it() {
    let (mut cluster, mut client) = start();
    let expiring = Put {
        ttl: NewTtl::Millis(5000),
        ..with_parents("/a/b", "v")
    };
    let sequential = TreeOperation::create("/a/n", "", NodeKind::PERSISTENT_SEQUENTIAL);
    let then = [
        get("/a/b"),
        Step::Put(expiring),
        get("/a/b"),
        Step::Tree(sequential),
    ];
    let otherwise = [get("/a/b"), put("/a/b", "w")];
    let txn = txn(&[compare("/a", Test::Exists(false))], &then, &otherwise);

    let first = decoded(cluster.call(&mut client, txn.clone()));
    let node = find(&cluster, "/a/b");
    assert_matches!(&node, Some(node) if node.data == b"v" && node.ttl_ms == Some(5000));
    let outcomes = [
        StepOutcome::Read(None),
        StepOutcome::Tree(CREATED),
        StepOutcome::Read(node.clone()),
        StepOutcome::Tree(TreeOutcome::Created { sequence: Some(0) }),
    ];
    assert_eq!((first.succeeded, first.outcomes), (true, outcomes.to_vec()));

    let second = decoded(cluster.call(&mut client, txn));
    let set = TreeOutcome::Set { version: 1 };
    let outcomes = vec![StepOutcome::Read(node), StepOutcome::Tree(set)];
    assert_eq!((second.succeeded, second.outcomes), (false, outcomes));
    assert_eq!(find(&cluster, "/a").unwrap().stat.num_children, 2);
    assert_same_state(&cluster);
}

#[test]
fn r86_a_refused_step_has_its_index_in_both_lists_and_undoes_the_others() {
    let (mut cluster, mut client) = start();
    let then = [put("/a", ""), put("/none/b", ""), get("/a")];
    let otherwise = [put("/a", ""), get("a")];
    for (exists, index, code) in [(true, 1, "no-parent"), (false, 4, "bad-path")] {
        let txn = txn(&[compare("/", Test::Exists(exists))], &then, &otherwise);
        assert_eq!(
            refused_step(cluster.call(&mut client, txn)),
            (index, code.to_owned())
        );
        assert_eq!(find(&cluster, "/a"), None);
    }
    let comparisons = ["/none", "a"].map(|path| compare(path, Test::Exists(true)));
    let reply = cluster.call(&mut client, txn(&comparisons, &[], &[put("/a", "")]));
    assert_matches!(reply, Err(Refusal::BadPath { .. }));
    assert_eq!(find(&cluster, "/a"), None);
}

#[test]
fn r86_a_failed_guard_refuses_a_put_and_both_lists() {
    let (mut cluster, mut client) = start();
    cluster.call_ok(&mut client, create_ephemeral("/grant"));
    let token = cluster.last_zxid();
    let guards = |token| {
        let path = "/grant".to_owned();
        vec![Guard { path, token }]
    };
    let writes = [
        ("/a", Put::new("/a", "").into()),
        ("/b", txn(&[], &[put("/b", "")], &[])),
        (
            "/c",
            txn(&[compare("/", Test::Exists(false))], &[], &[put("/c", "")]),
        ),
    ];
    for (path, write) in writes {
        let refused = cluster.call_guarded(&mut client, guards(token.next()), write.clone());
        assert_matches!(refused, Err(Refusal::GuardFailed { .. }));
        assert_eq!(find(&cluster, path), None);
        cluster
            .call_guarded(&mut client, guards(token), write)
            .unwrap();
        assert!(find(&cluster, path).is_some());
    }
}

#[test]
fn r86_a_plugin_is_notified_of_a_put_and_of_the_writes_of_a_transaction() {
    let (mut cluster, mut client) = Cluster::with_mount("hostile", "/m");
    let cases = [
        (with_parents("/m/a/b", "").into(), true),
        (txn(&[], &[put("/m/a/b", "v")], &[]), true),
        (txn(&[], &[get("/m/a/b")], &[put("/m/c", "")]), false),
    ];
    for (write, is_notified) in cases {
        cluster.server(server(1)).plugins.received.clear();
        cluster.call_ok(&mut client, write);
        let received = &cluster.server(server(1)).plugins.received;
        assert_eq!(
            *received == [MountEvent::Resync],
            is_notified,
            "{received:?}"
        );
    }
}

#[test]
fn r86_a_put_cannot_change_the_node_of_a_waiting_request() {
    let (mut cluster, mut holder) = Cluster::with_mount("lock", "/lock");
    cluster.call_ok(&mut holder, invoke("/lock", "acquire"));
    let mut waiter = cluster.open(server(1));
    cluster.call_waiting(&mut waiter, invoke("/lock", "acquire"));
    let place = format!("/lock/queue/n{:020}", 0);
    let refused = cluster.call(&mut holder, Put::new(place, "").into());
    assert_matches!(refused, Err(Refusal::BadArguments { .. }));
}

#[test]
fn r86_a_comparison_sees_earlier_writes_that_are_not_committed() {
    let (mut cluster, mut first) = start();
    let mut second = cluster.open(server(3));
    cluster.proposals = Proposals::Hold;
    for (client, value) in [(&mut first, "first"), (&mut second, "second")] {
        let missing = compare("/a", Test::Exists(false));
        cluster.submit(client, txn(&[missing], &[put("/a", value)], &[get("/a")]));
        assert_eq!(cluster.frames(client), []);
    }
    cluster.proposals = Proposals::Commit;
    cluster.take_all();
    cluster.run();
    let [won, lost] = [first, second].map(|client| {
        let (_, reply) = replies(&cluster.frames(&client)).remove(0);
        decoded(reply)
    });
    assert!(won.succeeded && !lost.succeeded);
    assert_eq!(lost.outcomes, [StepOutcome::Read(find(&cluster, "/a"))]);
    assert_eq!(find(&cluster, "/a").unwrap().data, b"first");
}

#[test]
fn r86_a_retry_after_a_failover_gets_the_first_reply() {
    let (mut cluster, mut client) = start();
    let mut other = cluster.open(server(3));
    let missing = compare("/t", Test::Exists(false));
    let requests = [
        with_parents("/a/b", "mine").into(),
        txn(&[missing], &[put("/t", "mine"), get("/a/b")], &[]),
    ];
    for request in &requests {
        cluster.submit(&mut client, request.clone());
    }
    let first = replies(&cluster.frames(&client));
    assert!(decoded(first[1].1.clone()).succeeded);
    cluster.call_ok(&mut other, Put::new("/a/b", "later").into());

    // The new leader has the replies from a snapshot.
    cluster.replace_machine(server(3));
    cluster.change_leader(server(3));
    let moved = cluster.resume(&client, server(3));
    for ((id, _), request) in first.iter().zip(requests) {
        cluster.submit_as(&moved, RequestId(*id), request);
    }
    assert!(replies(&cluster.frames(&moved)) == first);
    assert_eq!(find(&cluster, "/a/b").unwrap().data, b"later");
    assert_same_state(&cluster);
}

#[test]
fn r86_the_writes_and_the_reads_of_a_transaction_share_one_limit() {
    let limits = Limits {
        txn_bytes_max: TXN_BYTES_MIN,
        session_ephemerals_max: 100,
        session_waits_max: 100,
        mounts_max: 10,
        ..Limits::default()
    };
    let mut cluster = Cluster::with_limits(1, limits);
    let mut client = cluster.open(server(1));
    // A node that is read counts 128 bytes besides its path and its value.
    let half = TXN_BYTES_MIN as usize / 2 - 128 - "/a".len();
    cluster.call_ok(&mut client, create_sized("/a", half));
    cluster.call_ok(&mut client, create_sized("/b", half + 1));
    let full = cluster.call(&mut client, txn(&[], &[get("/a"), get("/a")], &[]));
    assert_eq!(decoded(full).outcomes.len(), 2);
    let too_large = [
        vec![get("/a"), get("/b")],
        vec![put("/c", ""), get("/a"), get("/a")],
        vec![get("/a"), get("/a"), put("/c", "")],
        vec![get("/a"); 30_000],
    ];
    for steps in too_large {
        let refusal = cluster.call(&mut client, txn(&[], &steps, &[])).err();
        assert_matches!(refusal, Some(Refusal::TooLarge { .. }));
        assert!(cluster.state(server(1)).node("/c").is_none());
    }
}

#[test]
fn r86_a_full_state_refuses_large_reads_and_permits_a_conditional_deletion() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    cluster.call_ok(&mut client, create_sized("/a", 100_000));
    cluster.call_ok(&mut client, create("/b"));
    let size = cluster.state(server(1)).counters().bytes;
    cluster.server(server(1)).execution.set_state_limit(size);
    let refused = cluster.call(&mut client, txn(&[], &[get("/a")], &[])).err();
    assert_matches!(refused, Some(Refusal::MemoryFull { .. }));
    let delete = Step::Tree(TreeOperation::delete("/a", None));
    let txn = txn(
        &[compare("/b", Test::Exists(true))],
        &[delete],
        &[get("/b")],
    );
    assert!(decoded(cluster.call(&mut client, txn)).succeeded);
}
