//! The behaviour of elections, natively and in WebAssembly.

use folkmoot_sdk::prelude::*;
use folkmoot_test_kernel::{Completion, Mount};
use serde_json::{Value, json};

pub(crate) fn run_all(mount: impl Fn() -> Mount) {
    for scenario in [
        observers_can_read_the_leader,
        only_the_leader_changes_its_data_and_keeps_its_token,
        candidates_lead_in_the_order_of_their_campaigns,
        preferred_candidates_lead_first_but_replace_nobody,
        the_next_candidate_leads_after_the_end_of_a_session,
        a_leader_can_campaign_again,
        elections_are_independent,
        a_request_that_cannot_wait_is_rejected,
        bad_arguments_are_rejected,
    ] {
        scenario(mount());
    }
}

fn observers_can_read_the_leader(mut mount: Mount) {
    let session = mount.open_session();
    let arguments = json!({"name": "reports", "id": "alice", "data": "10.0.0.7:80"});
    let grant = mount.call(session, "acquire", arguments);
    assert_eq!(grant["guard"], "leaders/reports");
    let node = mount.node("leaders/reports").expect("the leader's node");
    assert_eq!(json!(node.stat.czxid), grant["token"]);
    assert_eq!(node.stat.owner, Some(session));
    let value: Value = serde_json::from_slice(&node.data).expect("JSON");
    assert_eq!(value, json!({"id": "alice", "data": "10.0.0.7:80"}));
    mount.call(session, "release", grant);
    assert_eq!(mount.node("leaders/reports"), None);
}

fn only_the_leader_changes_its_data_and_keeps_its_token(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    let grant = lead(&mut mount, one, "a");
    let with = |data: &str| json!({"token": grant["token"], "guard": grant["guard"], "data": data});
    mount.call(one, "proclaim", with("web:80"));
    let large = "x".repeat(16 * 1024);
    for (session, data, code) in [(two, "", "not-holder"), (one, large.as_str(), "too-large")] {
        assert_eq!(
            mount.call_rejected(session, "proclaim", with(data)).code,
            code
        );
    }
    let node = mount.node("leaders/reports").expect("the leader's node");
    assert_eq!(node.data, br#"{"id":"a","data":"web:80"}"#);
    assert_eq!(json!(node.stat.czxid), grant["token"]);
    mount.call(one, "release", grant.clone());
    lead(&mut mount, one, "a");
    assert_eq!(
        mount.call_rejected(one, "proclaim", with("late")).code,
        "not-holder"
    );
}

fn candidates_lead_in_the_order_of_their_campaigns(mut mount: Mount) {
    let session = mount.open_session();
    let mut leader = lead(&mut mount, session, "a");
    let waiting = ["b", "c"].map(|id| {
        let session = mount.open_session();
        (id, session, wait(&mut mount, session, id, 0))
    });
    let mut holder = session;
    for (id, session, ticket) in waiting {
        assert!(mount.waits(ticket));
        let token = leader["token"].as_u64();
        mount.hold_events();
        mount.call(holder, "release", leader);
        // The same transaction elects the next leader.
        assert_eq!(leader_of(&mount), id);
        leader = elected(&mount, ticket);
        assert!(leader["token"].as_u64() > token, "tokens rise");
        holder = session;
    }
}

fn preferred_candidates_lead_first_but_replace_nobody(mut mount: Mount) {
    let session = mount.open_session();
    let mut leader = lead(&mut mount, session, "first");
    let waiting: Vec<_> = [("b", 0), ("c", 5), ("d", 9), ("e", 5)]
        .into_iter()
        .map(|(id, priority)| (id, wait(&mut mount, session, id, priority)))
        .collect();
    assert_eq!(leader_of(&mount), "first");
    for next in [2, 1, 3, 0] {
        mount.call(session, "release", leader);
        let (id, ticket) = waiting[next];
        leader = elected(&mount, ticket);
        assert_eq!(leader_of(&mount), id);
    }
}

fn the_next_candidate_leads_after_the_end_of_a_session(mut mount: Mount) {
    let (one, two) = (mount.open_session(), mount.open_session());
    lead(&mut mount, one, "a");
    let ticket = wait(&mut mount, two, "b", 0);
    mount.close_session(one);
    elected(&mount, ticket);
    assert_eq!(leader_of(&mount), "b");
}

/// Two tasks of a program can share a session. The release of one must not end the leadership of
/// the other.
fn a_leader_can_campaign_again(mut mount: Mount) {
    let session = mount.open_session();
    let first = lead(&mut mount, session, "a");
    let ticket = wait(&mut mount, session, "a", 0);
    mount.call(session, "release", first.clone());
    elected(&mount, ticket);
    let late = mount.call_rejected(session, "release", first);
    assert_eq!(late.code, "not-holder");
    assert_eq!(leader_of(&mount), "a");
}

fn elections_are_independent(mut mount: Mount) {
    let session = mount.open_session();
    for name in ["reports", "report", "reports!"] {
        let arguments = json!({"name": name, "id": "a"});
        mount.call(session, "acquire", arguments);
    }
    assert_eq!(mount.children("leaders").len(), 3);
}

fn a_request_that_cannot_wait_is_rejected(mut mount: Mount) {
    let session = mount.open_session();
    lead(&mut mount, session, "a");
    let arguments = json!({"name": "reports", "id": "b", "wait_ms": 0});
    let rejection = mount.call_rejected(session, "acquire", arguments);
    assert_eq!(rejection.code, "held");
}

fn bad_arguments_are_rejected(mut mount: Mount) {
    let session = mount.open_session();
    let candidate = |bytes| json!({"name": "a", "id": "b", "data": "d".repeat(bytes)});
    for (operation, arguments, code) in [
        ("acquire", json!({"name": "a"}), "bad-arguments"),
        (
            "acquire",
            json!({"name": "a", "id": "b", "priority": -1}),
            "bad-arguments",
        ),
        ("acquire", json!({"name": "a//b", "id": "b"}), "bad-name"),
        ("acquire", candidate(16 * 1024), "too-large"),
        ("release", json!({"guard": "a"}), "bad-arguments"),
        ("steal", json!({"name": "a"}), "unknown-operation"),
    ] {
        let rejection = mount.call_rejected(session, operation, arguments);
        assert_eq!(rejection.code, code);
    }
    mount.call(session, "acquire", candidate(16 * 1024 - 1));
}

fn lead(mount: &mut Mount, session: SessionId, id: &str) -> Value {
    mount.call(session, "acquire", json!({"name": "reports", "id": id}))
}

fn wait(mount: &mut Mount, session: SessionId, id: &str, priority: u32) -> Ticket {
    let arguments = json!({"name": "reports", "id": id, "priority": priority});
    mount.call_and_wait(session, "acquire", arguments)
}

/// Returns the id of the leader.
#[track_caller]
fn leader_of(mount: &Mount) -> String {
    let node = mount.node("leaders/reports").expect("the leader's node");
    let value: Value = serde_json::from_slice(&node.data).expect("JSON");
    value["id"].as_str().expect("an id").to_owned()
}

#[track_caller]
fn elected(mount: &Mount, ticket: Ticket) -> Value {
    match mount.completion(ticket) {
        Some(Completion::Reply(grant)) => grant,
        other => panic!("the candidate should lead, but its wait is {other:?}"),
    }
}
