//! Rule R62: a server recounts its derived data, and repairs what differs.

use folkmoot_proto::client::{NodeKind, Operation, TreeOperation};
use folkmoot_proto::{ServerId, SessionId, Ticket};

use super::clients::{Client, create, create_ephemeral, create_sized, invoke};
use super::cluster::{Cluster, Proposals, assert_same_state, server};
use crate::execution::Bug;
use crate::state::{Key, Miscount, PathKey, Space, State, Value, View, usage};

const DOCUMENT: &str = r#"{
    "role": {"all": {"members": ["client"], "manage": ["*"], "sessions": 9}},
    "quota": {"all": {"on": ["/"], "bytes": 1000000}}}"#;

/// Returns three servers with a quota, a holder and a waiter, and the holder's client.
fn start() -> (Cluster, Client) {
    let (mut cluster, mut root) = Cluster::with_root(3);
    cluster.apply(&mut root, DOCUMENT);
    cluster.install_and_mount(&mut root, "lock", "/locks");
    let (mut holder, mut waiter) = (cluster.open(server(1)), cluster.open(server(2)));
    cluster.call_ok(&mut holder, invoke("/locks", "acquire"));
    cluster.call_waiting(&mut waiter, invoke("/locks", "acquire"));
    cluster.call_ok(&mut holder, create_sized("/large", 10_000));
    cluster.call_ok(&mut holder, create_ephemeral("/own"));
    (cluster, holder)
}

fn state_mut(cluster: &mut Cluster, id: u64) -> &mut State {
    cluster.server(server(id)).execution.state_mut()
}

/// Lets a server begin a recount with its next step, of a few records each.
fn demand_recount(cluster: &mut Cluster, id: u64) {
    let config = &mut cluster.server(server(id)).execution.cx.config;
    (config.recount_interval_ms, config.recount_records_max) = (0, 4);
    cluster.run();
    let config = &mut cluster.server(server(id)).execution.cx.config;
    config.recount_interval_ms = u64::MAX;
}

/// Returns the servers that have reported miscounts, each once.
fn reporters(cluster: &mut Cluster) -> Vec<ServerId> {
    let bugs = cluster.take_bugs().into_iter();
    let mut servers: Vec<_> = bugs.map(|(id, _)| id).collect();
    servers.sort_unstable();
    servers.dedup();
    servers
}

fn empty_quota(state: &mut State) {
    let space = Value::Space(Space::default());
    state.miscount_key(Key::SpaceOf("all".into()), Some(space));
}

#[test]
pub(super) fn r62_a_sum_that_is_too_small_stops_no_server() {
    let (mut cluster, mut client) = start();
    empty_quota(state_mut(&mut cluster, 1));
    state_mut(&mut cluster, 2).miscount_totals(|totals| totals.bytes = 0);
    cluster.call_ok(&mut client, TreeOperation::delete("/large", None).into());
    cluster.pass_ms(20);
    assert_eq!(reporters(&mut cluster), [server(1), server(2)]);
    assert_same_state(&cluster);
}

#[test]
fn r62_a_recount_finds_and_repairs_each_kind_of_derived_data() {
    let mistakes: [fn(&mut State, SessionId); 7] = [
        |state, _| state.miscount_totals(|totals| totals.waits += 1),
        |state, _| empty_quota(state),
        |state, _| state.miscount_key(Key::SessionsOf("all".into()), Some(Value::Count(9))),
        |state, _| state.miscount_tree("/locks"),
        |state, id| state.miscount_key(Key::EphemeralOf(id, PathKey::new("/own")), None),
        |state, id| state.miscount_key(Key::WaitOf(id, Ticket(1)), Some(Value::Present)),
        // The totals stay right.
        |state, id| {
            state.miscount_key(Key::EphemeralOf(id, PathKey::new("/own")), None);
            let other = Key::EphemeralOf(id, PathKey::new("/owl"));
            state.miscount_key(other, Some(Value::Present));
        },
    ];
    for (number, mistake) in mistakes.into_iter().enumerate() {
        let (mut cluster, client) = start();
        mistake(state_mut(&mut cluster, 3), client.session);
        demand_recount(&mut cluster, 3);
        cluster.pass_ms(1000);
        assert_eq!(reporters(&mut cluster), [server(3)], "mistake {number}");
        assert_same_state(&cluster);
    }
}

#[test]
fn r62_a_recount_ignores_the_writes_between_its_steps() {
    let (mut cluster, mut client) = start();
    demand_recount(&mut cluster, 1);
    cluster.call_ok(&mut client, invoke("/locks", "release"));
    for number in 0..40 {
        let path = format!("/{}", char::from(b'a' + number / 2));
        let write = match number % 2 {
            0 => create_ephemeral(&path),
            _ => TreeOperation::delete(&*path, None).into(),
        };
        cluster.call_ok(&mut client, write);
        cluster.pass_ms(5);
    }
    let execution = &cluster.server(server(1)).execution;
    assert_eq!(execution.recounts.timeout(), None, "the recount has ended");
    assert_eq!(reporters(&mut cluster), []);
}

#[test]
fn r62_a_busy_leader_does_not_carry_a_wrong_sum_on() {
    let (mut cluster, mut client) = start();
    empty_quota(state_mut(&mut cluster, 1));
    cluster.proposals = Proposals::Hold;
    cluster.submit(&mut client, create("/before"));
    demand_recount(&mut cluster, 1);
    cluster.pass_ms(1000);
    assert_eq!(reporters(&mut cluster), [server(1)]);
    cluster.submit(&mut client, create("/after"));
    cluster.commit_one();
    let overlay = cluster.server(server(1)).execution.cx.overlay();
    assert!(overlay.node("/after").is_some());
    assert_eq!(usage::kept(overlay), usage::recounted(overlay));
}

#[test]
fn r62_a_wrong_sum_in_a_record_is_reported_and_left_to_the_log() {
    let (mut cluster, client) = start();
    let (state, key) = (state_mut(&mut cluster, 2), Key::Session(client.session));
    let mut session = state.session(client.session).expect("open").clone();
    session.ephemerals += 1;
    state.miscount_key(key.clone(), Some(Value::Session(Box::new(session))));
    let hash = state.state_hash();
    demand_recount(&mut cluster, 2);
    cluster.pass_ms(1000);
    let bugs = cluster.take_bugs();
    assert_matches!(&bugs[..], [(_, Bug::Miscount(Miscount::Record { record, .. }))] if *record == key);
    assert_eq!(cluster.state(server(2)).state_hash(), hash);
}

#[test]
fn r62_a_recount_keeps_a_limited_amount_of_old_values() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    let paths = Vec::from_iter((0..40).map(|number| format!("/z{number}")));
    for path in &paths {
        cluster.call_ok(&mut client, create_sized(path, 1_000_000));
    }
    // Even a recount that hurries needs many steps for these.
    for chunk in 0..20 {
        let small =
            |number| TreeOperation::create(format!("/s{chunk}-{number}"), "", NodeKind::PERSISTENT);
        cluster.call_ok(
            &mut client,
            Operation::Multi((0..1000).map(small).collect()),
        );
    }
    demand_recount(&mut cluster, 1);
    for path in paths {
        cluster.call_ok(&mut client, TreeOperation::delete(path, None).into());
    }
    cluster.pass_ms(5);
    let execution = &cluster.server(server(1)).execution;
    assert_eq!(execution.recounts.timeout(), None, "the recount has ended");
    assert_eq!(reporters(&mut cluster), []);
}
