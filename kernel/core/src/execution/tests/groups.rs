//! Members of groups: how they join, and the records that remain when they leave.

use folkmoot_proto::client::{Guard, NodeKind, Operation, TreeOperation};
use folkmoot_proto::group::{GroupOperation, MemberRecord, MemberSpec, MemberState};
use folkmoot_proto::limits::Limits;
use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::{SessionSecret, Zxid};

use super::clients::{created, join_at, member_write};
use super::cluster::{Cluster, assert_same_state, server};
use crate::state::View;

const RECORD: &str = "/folkmoot/groups/workers/members/w1";
const LIVE: &str = "/folkmoot/groups/workers/live/w1";

fn group(operation: GroupOperation) -> Operation {
    member_write("workers", "w1", operation)
}

fn join_with(predecessor: Option<SessionSecret>) -> Operation {
    group(join_at("10.0.0.1:80", predecessor))
}

fn join() -> Operation {
    join_with(None)
}

const CHANGED: Result<Outcome, Refusal> = Ok(Outcome::GroupChanged);

fn record(cluster: &Cluster) -> MemberRecord {
    let node = cluster.state(server(3)).node(RECORD);
    serde_json::from_slice(node.expect("a record").data).expect("a member's record")
}

fn incarnation(cluster: &Cluster) -> Option<Zxid> {
    let node = cluster.state(server(3)).node(LIVE);
    node.map(|node| node.stat.czxid)
}

/// Returns a write that takes effect only while the member lives in this incarnation.
fn guarded_write(incarnation: Zxid) -> (Guard, Operation) {
    let guard = Guard {
        path: LIVE.to_owned(),
        token: incarnation,
    };
    let create = TreeOperation::create("/proof", "", NodeKind::PERSISTENT).into();
    (guard, create)
}

#[test]
fn a_member_lives_as_long_as_its_session() {
    let (mut cluster, mut worker) = Cluster::with_client(3, server(2));
    assert_eq!(cluster.call(&mut worker, join()), CHANGED);
    let joined = record(&cluster);
    assert_eq!(joined.state, MemberState::Alive);
    assert_eq!(joined.incarnation, incarnation(&cluster));
    assert_eq!(joined.session, Some(worker.session));
    let closed = cluster.call(&mut worker, Operation::CloseSession);
    assert_eq!(closed, Ok(Outcome::SessionClosed));
    let gone = record(&cluster);
    assert_eq!(
        (gone.state, gone.why.as_str()),
        (MemberState::Gone, "session-closed")
    );
    assert_eq!((gone.incarnation, incarnation(&cluster)), (None, None));
    assert!(
        gone.offline_until.is_some(),
        "its partitions wait for it (rule R38)"
    );
    assert_same_state(&cluster);
}

/// Rule R34: a paused worker has nothing in common with a new process that joins with its id.
#[test]
fn r34_a_returning_id_is_a_new_incarnation() {
    let (mut cluster, mut paused) = Cluster::with_client(3, server(1));
    assert_eq!(cluster.call(&mut paused, join()), CHANGED);
    let before = incarnation(&cluster).expect("it lives");
    let mut started = cluster.open(server(2));
    let lives = Err(Refusal::MemberInUse {
        group: "workers".to_owned(),
        member: "w1".to_owned(),
    });
    assert_eq!(cluster.call(&mut started, join()), lives);
    let wrong = join_with(Some(SessionSecret([9; 32])));
    assert_eq!(cluster.call(&mut started, wrong), lives);
    assert_eq!(incarnation(&cluster), Some(before), "nothing has changed");
    let with_secret = join_with(Some(paused.secret));
    assert_eq!(cluster.call(&mut started, with_secret), CHANGED);
    let after = incarnation(&cluster).expect("it lives");
    assert!(after > before);
    assert!(cluster.state(server(3)).session(paused.session).is_none());
    let (guard, write) = guarded_write(before);
    let refused = cluster.call_guarded(&mut started, vec![guard], write);
    assert_matches!(refused, Err(Refusal::GuardFailed { .. }));
    let (guard, write) = guarded_write(after);
    let done = cluster.call_guarded(&mut started, vec![guard], write);
    assert_eq!(done, created());
}

#[test]
fn a_member_can_change_its_spec_and_stays_the_same_incarnation() {
    let (mut cluster, mut worker) = Cluster::with_client(3, server(2));
    assert_eq!(cluster.call(&mut worker, join()), CHANGED);
    let before = incarnation(&cluster);
    let spec = MemberSpec {
        zone: "b".to_owned(),
        ..MemberSpec::at("10.0.0.2:80")
    };
    let predecessor = None;
    let again = group(GroupOperation::Join { spec, predecessor });
    assert_eq!(cluster.call(&mut worker, again), CHANGED);
    assert_eq!(incarnation(&cluster), before);
    assert_eq!(record(&cluster).zone, "b");
}

#[test]
fn draining_outlives_the_session() {
    let mut cluster = Cluster::new(3);
    let (mut worker, mut operator) = (cluster.open(server(2)), cluster.open(server(1)));
    let drain = |drain| group(GroupOperation::Drain { drain });
    let unknown = cluster.call(&mut operator, drain(true));
    assert_matches!(unknown, Err(Refusal::UnknownMember { .. }));
    assert_eq!(cluster.call(&mut worker, join()), CHANGED);
    assert_eq!(cluster.call(&mut operator, drain(true)), CHANGED);
    assert_eq!(record(&cluster).state, MemberState::Draining);
    let leave = group(GroupOperation::Leave);
    assert!(
        cluster.call(&mut operator, leave.clone()).is_err(),
        "only the member's own session can leave"
    );
    assert_eq!(cluster.call(&mut worker, leave), CHANGED);
    assert_eq!(record(&cluster).state, MemberState::Gone);
    assert_eq!(cluster.call(&mut worker, join()), CHANGED);
    assert_eq!(record(&cluster).state, MemberState::Draining);
    assert_eq!(cluster.call(&mut operator, drain(false)), CHANGED);
    assert_eq!(record(&cluster).state, MemberState::Alive);
}

#[test]
fn a_member_reports_its_health_and_restart_delay() {
    let (mut cluster, mut worker) = Cluster::with_client(3, server(2));
    assert_eq!(cluster.call(&mut worker, join()), CHANGED);
    let report = |restart_delay_ms| {
        group(GroupOperation::Report {
            healthy: false,
            restart_delay_ms: Some(restart_delay_ms),
        })
    };
    let too_long = cluster.call(&mut worker, report(u64::MAX));
    assert_matches!(too_long, Err(Refusal::TooLarge { .. }));
    assert_eq!(cluster.call(&mut worker, report(120_000)), CHANGED);
    assert!(!record(&cluster).healthy);
    let version = |cluster: &Cluster| {
        let node = cluster.state(server(3)).node(RECORD);
        node.map(|node| node.stat.version)
    };
    let reported = version(&cluster);
    assert_eq!(cluster.call(&mut worker, report(120_000)), CHANGED);
    assert_eq!(
        version(&cluster),
        reported,
        "a repeated report changes nothing"
    );
    let before = cluster.state(server(3)).log_time();
    let _ = cluster.call(&mut worker, Operation::CloseSession);
    let until = record(&cluster).offline_until.expect("its partitions wait");
    assert!(until >= before.plus_millis(120_000));
}

#[test]
fn the_record_of_an_offline_member_can_be_removed() {
    let (mut cluster, mut worker) = Cluster::with_client(3, server(2));
    let forget = group(GroupOperation::Forget);
    assert_eq!(cluster.call(&mut worker, join()), CHANGED);
    assert!(
        cluster.call(&mut worker, forget.clone()).is_err(),
        "it is alive"
    );
    assert_eq!(
        cluster.call(&mut worker, group(GroupOperation::Leave)),
        CHANGED
    );
    assert_eq!(cluster.call(&mut worker, forget.clone()), CHANGED);
    let unknown = cluster.call(&mut worker, forget);
    assert_matches!(unknown, Err(Refusal::UnknownMember { .. }));
}

#[test]
fn names_and_specs_are_checked_and_a_refusal_leaves_nothing() {
    let (mut cluster, mut worker) = Cluster::with_client(3, server(2));
    let bad_spec = group(GroupOperation::Join {
        spec: MemberSpec {
            capacity: vec![0],
            ..MemberSpec::at("a")
        },
        predecessor: None,
    });
    let bad_name = member_write("a/b", "w1", GroupOperation::Leave);
    for bad in [bad_spec, bad_name] {
        let refused = cluster.call(&mut worker, bad);
        assert_matches!(refused, Err(Refusal::BadMember { .. }));
    }
    let groups = cluster
        .state(server(3))
        .node("/folkmoot/groups")
        .expect("the node exists");
    assert_eq!(groups.stat.num_children, 0);
}

/// Rule R32: everything that the end of a session writes for its memberships fits into one
/// transaction.
#[test]
fn r32_the_memberships_of_a_session_are_limited() {
    let max = folkmoot_proto::limits::SESSION_MEMBERSHIPS_MAX;
    assert_eq!(joined_until_refused(Limits::default()), max);
    let small = Limits {
        txn_bytes_max: folkmoot_proto::limits::TXN_BYTES_MIN,
        ..Limits::default()
    };
    assert_eq!(joined_until_refused(small), max);
}

/// A member's spec is the value of a node, and has the same limit.
#[test]
fn the_spec_of_a_member_has_the_limit_of_values() {
    let limits = Limits {
        value_bytes_max: 4 * 1024,
        ..Limits::default()
    };
    let mut cluster = Cluster::with_limits(1, limits);
    let mut worker = cluster.open(server(1));
    let join = |bytes| {
        let mut spec = MemberSpec::at("a");
        spec.meta.insert("k".to_owned(), "v".repeat(bytes));
        let predecessor = None;
        group(GroupOperation::Join { spec, predecessor })
    };
    let refused = cluster.call(&mut worker, join(4 * 1024));
    assert_matches!(refused, Err(Refusal::TooLarge { .. }));
    assert_eq!(cluster.call(&mut worker, join(2 * 1024)), CHANGED);
}

/// Rule R12: a session always ends. The limit for values does not apply to its member's record,
/// which the kernel writes.
#[test]
fn r12_a_member_ends_with_its_session_if_values_are_small() {
    let limits = Limits {
        value_bytes_max: 64,
        ..Limits::default()
    };
    let mut cluster = Cluster::with_limits(3, limits);
    let mut worker = cluster.open(server(2));
    assert_eq!(cluster.call(&mut worker, join()), CHANGED);
    let closed = cluster.call(&mut worker, Operation::CloseSession);
    assert_eq!(closed, Ok(Outcome::SessionClosed));
    assert_eq!(record(&cluster).state, MemberState::Gone);
}

/// Returns the number of groups that one session can join. The session then ends with all of them.
fn joined_until_refused(limits: Limits) -> usize {
    let mut cluster = Cluster::with_limits(3, limits);
    let mut worker = cluster.open(server(2));
    let name = "n".repeat(100);
    let join = |number: usize| {
        let spec = MemberSpec {
            zone: name.clone(),
            ..MemberSpec::at(name.clone())
        };
        let predecessor = None;
        let join = GroupOperation::Join { spec, predecessor };
        member_write(&format!("{name}{number}"), &name, join)
    };
    let mut joined = 0;
    let refused = loop {
        match cluster.call(&mut worker, join(joined)) {
            CHANGED => joined += 1,
            refused => break refused,
        }
    };
    assert_matches!(refused, Err(Refusal::TooLarge { .. }));
    let closed = cluster.call(&mut worker, Operation::CloseSession);
    assert_eq!(closed, Ok(Outcome::SessionClosed));
    assert_same_state(&cluster);
    joined
}
