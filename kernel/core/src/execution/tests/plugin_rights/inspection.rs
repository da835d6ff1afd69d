//! The recordings, shadows and failure detectors of two teams.

use std::collections::BTreeSet;

use folkmoot_proto::client::{Operation, ReadRefusal, RecordingEnd};
use folkmoot_proto::group::{GroupOperation, MemberSpec};
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{Digest, SessionId};

use super::super::clients::{create_ephemeral, invoke, member_write};
use super::super::cluster::Proposals;
use super::super::policies::{policy_config, strings, table, trapped, u64s};
use super::super::recordings::{Reader, ended};
use super::super::shadow::{report, shadow};
use super::*;
use crate::policy::PolicyCall;
use crate::state::Key;

fn with_mounts() -> (Cluster, Client) {
    let (mut cluster, mut root) = two_teams();
    let digest = cluster.install(&mut root, "memory");
    cluster.mount(&mut root, "/pay", digest);
    cluster.mount(&mut root, "/shop", digest);
    (cluster, root)
}

#[test]
fn r56_a_recording_has_only_the_sessions_that_use_the_mount() {
    let (mut cluster, root) = with_mounts();
    let (mut web, mut early) = (open(&mut cluster, "shop/web"), open(&mut cluster, "shop/a"));
    let mut reader = Reader::new(open(&mut cluster, "pay/ann"));
    while reader.read(&mut cluster, "/pay").expect("the state") > 0 {}
    let mut late = open(&mut cluster, "shop/b");
    cluster.call_ok(&mut early, create_ephemeral("/shop/own"));
    cluster.call_ok(&mut late, Operation::CloseSession);
    cluster.call_ok(&mut web, invoke("/pay", "add"));
    while reader.read(&mut cluster, "/pay").expect("the calls") > 0 {}
    let contains = |client: &Client| {
        let mut key = Vec::new();
        Key::Session(client.session).encode(&mut key);
        reader.bytes.windows(key.len()).any(|bytes| bytes == key)
    };
    let sessions = [&web, &early, &late, &root];
    assert_eq!(sessions.map(contains), [true, false, false, false]);
}

#[test]
fn r56_each_team_has_a_recording_of_its_own() {
    let (mut cluster, root) = with_mounts();
    let [mut pay, mut second, mut shop] =
        ["pay/a", "pay/b", "shop/a"].map(|name| Reader::new(open(&mut cluster, name)));
    assert!(pay.read(&mut cluster, "/pay").is_ok());
    assert_eq!(second.read(&mut cluster, "/pay"), ended(RecordingEnd::Busy));
    // More reads than can wait. The other team's read is neither refused nor behind them.
    for _ in 0..20 {
        let mut flood = Reader::new(open(&mut cluster, "pay/c"));
        (0..4).for_each(|_| flood.ask(&mut cluster, "/pay"));
    }
    shop.ask(&mut cluster, "/shop");
    cluster.pass_ms(60);
    assert!(shop.receive(&mut cluster).is_ok());
    cluster.pass_ms(1_500);
    assert!(pay.read(&mut cluster, "/pay").is_ok());

    // A read is checked for the path that it names, so it must not continue another recording.
    let mut root = Reader::new(root);
    assert!(root.read(&mut cluster, "/pay").is_ok());
    let other = root.read(&mut cluster, "/shop");
    assert_eq!(other, ended(RecordingEnd::LeaderChanged));
}

/// The leader has executed the end of the session, and the server that forwards the read has not.
#[test]
fn r56_the_reader_of_a_recording_is_not_denied_for_the_end_of_its_session() {
    let (mut cluster, _) = with_mounts();
    let mut client = open(&mut cluster, "pay/a");
    let mut reader = Reader::new(client.clone());
    assert!(reader.read(&mut cluster, "/pay").is_ok());
    cluster.proposals = Proposals::Hold;
    cluster.submit(&mut client, Operation::CloseSession);
    let read = reader.read(&mut cluster, "/pay");
    assert_eq!(read, Err(ReadRefusal::NoLeader));
}

#[test]
fn r56_each_team_has_a_shadow_of_its_own() {
    let (mut cluster, mut root) = with_mounts();
    let [mut pay, mut second, mut shop] =
        ["pay/a", "pay/b", "shop/a"].map(|name| open(&mut cluster, name));
    cluster.call_waiting(&mut pay, shadow("/pay", "memory"));
    let refused = cluster.call(&mut second, shadow("/pay", "memory"));
    assert_matches!(refused, Err(Refusal::TooLarge { .. }));
    cluster.call_waiting(&mut shop, shadow("/shop", "memory"));
    cluster.call_waiting(&mut root, shadow("/pay", "memory"));
    cluster.call_ok(&mut second, invoke("/pay", "add"));
    cluster.pass_ms(1_000);
    let compared = [pay, shop, root].map(|client| report(&mut cluster, &client)["compared"].take());
    assert_eq!(compared, [1, 0, 1]);
}

/// Makes a session a member of a group, in a zone that is named after the group.
fn join(cluster: &mut Cluster, client: &mut Client, group: &str) {
    let spec = MemberSpec {
        zone: format!("zone-of-{group}"),
        ..MemberSpec::at("a:1")
    };
    let predecessor = None;
    let join = GroupOperation::Join { spec, predecessor };
    let member = format!("m{}", client.session);
    cluster.call_ok(client, member_write(group, &member, join));
}

/// Creates a cluster with a default detector, in which a member of `shop` has expired and another one
/// is silent. Returns also a silent member of `pay`, which is in the group `a` too.
fn with_members() -> (Cluster, Client, SessionId) {
    let (mut cluster, _) = two_teams();
    let session = |cluster: &mut Cluster, timeout_ms| {
        cluster.connect_with(Credential::named("root"));
        cluster.open_for(server(1), timeout_ms)
    };
    let mut root = session(&mut cluster, 300_000);
    let default = cluster.install(&mut root, "failure-detector");
    cluster.install(&mut root, "failure-detector-2");
    let (group, choice) = (String::new(), Some(policy_config(default, "private")));
    cluster.call_ok(&mut root, Operation::SetDetector { group, choice });
    let [mut gone, mut shop, mut pay] = [2_000, 12_000, 12_000].map(|ms| session(&mut cluster, ms));
    join(&mut cluster, &mut gone, "shop");
    join(&mut cluster, &mut shop, "shop");
    join(&mut cluster, &mut pay, "a");
    join(&mut cluster, &mut pay, "pay");
    questions(&mut cluster, 3_500);
    assert!(crate::state::View::session(cluster.state(server(1)), gone.session).is_none());
    (cluster, root, pay.session)
}

/// Lets time pass while the default detector has no verdicts, and returns the questions to the other.
fn questions(cluster: &mut Cluster, millis: u64) -> Vec<PolicyCall> {
    let mut asked = Vec::new();
    for _ in 0..millis / 50 {
        cluster.pass_ms(50);
        for (at, id, call) in cluster.questions() {
            if call.digest == Digest::sha256(b"failure-detector") {
                cluster.answer(at, id, super::super::detectors::no_verdicts(&call));
            } else {
                cluster.answer(at, id, Err(trapped()));
                asked.push(call);
            }
        }
    }
    asked
}

fn assert_only_of_pay(call: &PolicyCall, member: SessionId) {
    assert_eq!(u64s(table(call, "subjects"), "key"), [member.0]);
    assert_eq!(strings(table(call, "subjects"), "class"), ["pay"]);
    assert_eq!(strings(table(call, "zones"), "name"), ["zone-of-pay"]);
    assert_eq!(call.configuration, b"");
}

#[test]
fn r56_the_detector_of_a_group_sees_only_that_group() {
    let (mut cluster, mut root, member) = with_members();
    let choice = Some(policy_config(Digest::sha256(b"failure-detector-2"), ""));
    let group = "pay".to_owned();
    cluster.call_ok(&mut root, Operation::SetDetector { group, choice });
    assert_only_of_pay(&questions(&mut cluster, 500)[0], member);
}

#[test]
fn r56_a_candidate_beside_the_default_detector_sees_only_its_group() {
    let (mut cluster, _, member) = with_members();
    for group in ["pay", "shop"] {
        let mut client = open(&mut cluster, &format!("{group}/a"));
        cluster.call_waiting(&mut client, shadow(group, "failure-detector-2"));
    }
    let mut classes = BTreeSet::new();
    for call in questions(&mut cluster, 1_000) {
        let class = strings(table(&call, "subjects"), "class").join(" ");
        if class != "shop" {
            assert_only_of_pay(&call, member);
        }
        classes.insert(class);
    }
    assert_eq!(Vec::from_iter(classes), ["pay", "shop"]);
}
