//! Shadows and replays of a candidate with another state version.

use folkmoot_proto::Digest;
use folkmoot_proto::client::Operation;
use folkmoot_proto::reply::Outcome;
use serde_json::{Value, json};

use super::clients::{Client, invoke, mount};
use super::cluster::{Cluster, assert_same_state, server};
use super::plugins::rejection;
use super::recordings::{Reader, replay_after};
use super::shadow::{report, shadow};
use crate::plugin::{CallResult, FaultKind, GuestCall, GuestOutcome, PluginFault, TxnView};
use crate::state::View;

/// A counter in the node `vN`, where N is the state version at the end of its name. `add` replies
/// with a grant of that node, `read` with its value, and `reset` deletes it. Words in the name select
/// mistakes.
pub(super) fn tally(name: &str, view: &mut TxnView, call: GuestCall) -> CallResult {
    let own = format!("v{}", name.rsplit('-').next().expect("a version"));
    let total = |view: &TxnView, node: &str| view.read(node).map_or(0, |(data, _)| data[0]);
    let put = |view: &mut TxnView, node: &str, total: u8| {
        let _ = view.create(node, Vec::new(), None, false);
        view.set(node, vec![total], None).expect("a total");
    };
    let operation = match call {
        GuestCall::Invoke { operation, .. } => operation,
        GuestCall::Migrate { from_state_version } => {
            let from = format!("v{from_state_version}");
            let to = match from == own {
                true => format!("v{}", from_state_version - 1),
                false => own,
            };
            let total = total(view, &from);
            put(view, &to, total);
            let _ = view.delete(&from, None);
            return match name {
                "tally-rejects-2" => Ok(Err(rejection("no-migration"))),
                "tally-traps-2" => Err(PluginFault {
                    kind: FaultKind::Trap,
                    message: "as asked".to_owned(),
                }),
                _ => Ok(Ok(GuestOutcome::Done)),
            };
        }
        _ => return Ok(Ok(GuestOutcome::Done)),
    };
    let (total, is_wrong) = (total(view, &own), name.contains("wrong"));
    let reply = match operation.as_str() {
        "add" => {
            put(view, &own, total + 1);
            json!({"token": total + 1, "guard": own})
        }
        "read" => json!(total + u8::from(is_wrong)),
        "long" => json!([name, "x".repeat(4000)]),
        "reset" if is_wrong => Value::Null,
        _ => json!(view.delete(&own, None).ok()),
    };
    Ok(Ok(GuestOutcome::Reply(reply.to_string().into_bytes())))
}

/// Returns a cluster with `active` at `/t`, after one `add`.
fn start(active: &str) -> (Cluster, Client) {
    let (mut cluster, mut client) = Cluster::with_client(3, server(1));
    cluster.install_and_mount(&mut client, active, "/t");
    cluster.call_ok(&mut client, invoke("/t", "add"));
    (cluster, client)
}

/// Makes calls beside a candidate, and returns the report.
fn compare(cluster: &mut Cluster, client: &mut Client, candidate: &str, calls: &[&str]) -> Value {
    let mut author = cluster.open(server(2));
    cluster.install(client, candidate);
    cluster.call_waiting(&mut author, shadow("/t", candidate));
    for call in calls {
        cluster.call_ok(client, invoke("/t", call));
    }
    cluster.pass_ms(1_000);
    report(cluster, &author)
}

/// Returns the name and the value of the mount's only node.
fn only_node(cluster: &Cluster) -> (String, u8) {
    assert_same_state(cluster);
    let state = cluster.state(server(1));
    let [name] = &state.children("/t", None, 10)[..] else {
        panic!("the mount has not one node");
    };
    let node = state.node(&format!("/t/{name}")).expect("a node");
    (name.clone(), node.data[0])
}

#[test]
fn a_candidate_sees_migrated_nodes_and_the_mount_does_not() {
    for (active, candidate, from, to) in [
        ("tally-1", "tally-2", 1, 2),
        ("tally-back-2", "tally-1", 2, 1),
    ] {
        let (mut cluster, mut client) = start(active);
        let report = compare(
            &mut cluster,
            &mut client,
            candidate,
            &["add", "read", "add"],
        );
        assert_eq!([&report["compared"], &report["different"]], [3, 0]);
        let migration = json!({
            "from_state_version": from,
            "to_state_version": to,
            "failed": 0,
            "failure": null,
            "layout_only": 2,
        });
        assert_eq!(report["migration"], migration);
        assert_eq!(only_node(&cluster), (format!("v{from}"), 3));
    }
}

#[test]
fn other_replies_and_missing_deletions_differ_in_any_layout() {
    let (mut cluster, mut client) = start("tally-1");
    let calls = ["add", "read", "reset"];
    let report = compare(&mut cluster, &mut client, "tally-wrong-2", &calls);
    assert_eq!(report["different"], 2, "{report}");
    let [read, reset] = [0, 1].map(|place| &report["differences"][place]);
    let part = json!({"name": "result.reply", "active": 2, "candidate": 3});
    assert_eq!(read["parts"], json!([part]));
    let part = json!({"name": "changes[/t/v1]", "active": {"delete": "/t/v1"}});
    assert_eq!(reset["parts"], json!([part]));
    // The writes of the migration are not those of the call.
    assert_eq!(reset["candidate"]["changes"], json!([]));
}

#[test]
fn a_failed_migration_is_reported_and_undone() {
    for (candidate, reason) in [
        (
            "tally-rejects-2",
            "rejected the migration with no-migration",
        ),
        ("tally-traps-2", "a fault in the migration: trap"),
    ] {
        let (mut cluster, mut client) = start("tally-1");
        let report = compare(&mut cluster, &mut client, candidate, &["add", "add"]);
        let migration = &report["migration"];
        assert_eq!([&report["compared"], &migration["failed"]], [0, 2]);
        let failure = migration["failure"].as_str().expect("a reason");
        assert!(failure.contains(reason), "{failure}");
        assert_eq!(only_node(&cluster), ("v1".to_owned(), 3));
    }
}

/// The migration of `memory` sets the total in its instance to 0.
#[test]
fn r14_the_live_instance_does_not_convert_nodes_for_a_candidate() {
    let (mut cluster, mut client) = start("memory-back-2");
    let report = compare(&mut cluster, &mut client, "memory-1", &["add"]);
    assert_eq!(report["compared"], 1);
    let total = cluster.state(server(1)).node("/t/total").expect("a total");
    assert_eq!(total.data[..], 2_u64.to_be_bytes());
}

#[test]
fn r7_migrations_count_towards_the_time_of_a_candidate() {
    let (mut cluster, mut client) = start("tally-1");
    cluster.server(server(1)).plugins.micros = 1_000;
    let report = compare(&mut cluster, &mut client, "tally-rejects-2", &["add"; 3]);
    assert_eq!([&report["calls"], &report["migration"]["failed"]], [3, 1]);
}

#[test]
fn frequent_differences_leave_room_for_a_rare_one() {
    let (mut cluster, mut client) = start("tally-1");
    let calls = [&["long"; 40][..], &["read"; 2], &["long"]].concat();
    let report = compare(&mut cluster, &mut client, "tally-wrong-1", &calls);
    assert_eq!(report["migration"], Value::Null);
    let differences = report["differences"].as_array().expect("differences");
    let bytes: usize = differences.iter().map(|one| one.to_string().len()).sum();
    assert!(bytes < 132 * 1024, "{bytes}");
    let last = differences.last().expect("a difference");
    assert_eq!(last["call"]["operation"], "read");
}

/// Records requests after the start of a mount.
fn record(active: &str, requests: Vec<Operation>) -> Vec<u8> {
    let (mut cluster, mut client) = start(active);
    cluster.install(&mut client, "tally-2");
    let mut reader = Reader::new(cluster.open(server(2)));
    reader.read(&mut cluster, "/t").expect("the state");
    for request in requests {
        let reply = cluster.call(&mut client, request);
        assert_matches!(reply, Ok(Outcome::Invoked(_) | Outcome::Mounted));
    }
    reader.read(&mut cluster, "/t").expect("the calls");
    reader.bytes
}

#[test]
fn a_replay_migrates_the_calls_before_a_recorded_upgrade() {
    let upgrade = mount("/t", Digest::sha256(b"tally-2"), b"");
    let add = || invoke("/t", "add");
    let recording = record("tally-1", vec![add(), add(), upgrade, add()]);
    let report = replay_after(&recording, ("tally-2", 2), None).expect("a report");
    // The event about the upgrade is a call too.
    assert_eq!([&report["compared"], &report["different"]], [4, 0]);
    assert_eq!(report["migration"]["layout_only"], 2);
}

#[test]
fn a_replay_needs_the_recorded_recipe_for_the_way_back() {
    let recording = record("tally-back-2", vec![invoke("/t", "add")]);
    for (recorded, failed) in [
        (None, 1),
        (Some(("tally-back-3", 3)), 1),
        (Some(("tally-back-2", 2)), 0),
    ] {
        let report = replay_after(&recording, ("tally-1", 1), recorded).expect("a report");
        assert_eq!(report["migration"]["failed"], failed, "{report}");
        assert_eq!([&report["compared"], &report["different"]], [1 - failed, 0]);
    }
}
