//! A candidate that runs beside the recipe of a mount. `partitions/shadow.rs` and
//! `detectors/shadow.rs` have the tests for policies.

use folkmoot_proto::client::{Operation, ServerFrame};
use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::{Digest, ServerId};
use serde_json::Value;

use super::clients::{Client, completed, invoke};
use super::cluster::{Cluster, server};
use crate::state::View;

const LEADER: ServerId = ServerId(1);

pub(super) fn shadow(subject: &str, candidate: &str) -> Operation {
    Operation::Shadow {
        mount: subject.to_owned(),
        digest: Digest::sha256(candidate.as_bytes()),
        millis: 1_000,
    }
}

/// Creates a cluster with a mount of `memory` at `/m` and of `hostile` at `/h`, and two clients.
fn start() -> (Cluster, Client, Client) {
    let (mut cluster, mut client) = Cluster::with_client(3, server(1));
    cluster.install_and_mount(&mut client, "memory", "/m");
    cluster.install_and_mount(&mut client, "hostile", "/h");
    let author = cluster.open(server(2));
    (cluster, client, author)
}

/// Returns the report that a client has received, perhaps among other frames.
pub(super) fn report(cluster: &mut Cluster, client: &Client) -> Value {
    let frames = cluster.frames(client);
    let report = frames.iter().find_map(|frame| match frame {
        ServerFrame::Completion {
            reply: Ok(Outcome::Invoked(report)),
            ..
        } => serde_json::from_slice(report).ok(),
        _ => None,
    });
    report.unwrap_or_else(|| panic!("no report: {frames:?}"))
}

#[test]
fn a_shadow_has_no_effect_and_reports_differences() {
    let (mut cluster, mut client, mut author) = start();
    cluster.call_waiting(&mut author, shadow("/h", "memory"));
    let rejected = cluster.call(&mut client, invoke("/h", "add"));
    assert_matches!(&rejected, Err(Refusal::Rejected { code, .. }) if code == "unknown-operation");
    assert!(cluster.state(LEADER).node("/h/total").is_none());
    cluster
        .call(&mut client, invoke("/m", "add"))
        .expect("a call of another mount");
    assert_eq!(cluster.next_frame(&author), None);

    cluster.pass_ms(1_000);
    let report = report(&mut cluster, &author);
    assert_eq!([&report["compared"], &report["different"]], [1, 1]);
    let difference = &report["differences"][0];
    assert_eq!(difference["call"]["operation"], "add");
    let rejection = &difference["active"]["result"]["rejected"];
    assert_eq!(rejection["code"], "unknown-operation");
    assert_eq!(difference["candidate"]["changes"][0]["create"], "/h/total");
}

/// The candidate sees the state that the recipe sees, and its own writes do not remain in it.
#[test]
fn a_recipe_agrees_with_itself() {
    let (mut cluster, mut client, mut author) = start();
    let _ = cluster.call(&mut author, shadow("/m", "memory"));
    for total in 1..=3_u64 {
        let reply = cluster.call(&mut client, invoke("/m", "add"));
        assert_eq!(reply, Ok(Outcome::Invoked(total.to_be_bytes().to_vec())));
    }
    cluster.pass_ms(1_000);
    let report = report(&mut cluster, &author);
    assert_eq!([&report["compared"], &report["different"]], [3, 0]);
}

#[test]
fn r7_a_candidate_uses_a_tenth_of_the_time() {
    let (mut cluster, mut client, mut author) = start();
    let _ = cluster.call(&mut author, shadow("/m", "memory"));
    cluster.server(LEADER).plugins.micros = 10_000;
    // The first call is compared, and another one after ten times as long.
    for pass_ms in [0, 99, 1, 0] {
        cluster.pass_ms(pass_ms);
        cluster.call_ok(&mut client, invoke("/m", "add"));
    }
    cluster.pass_ms(900);
    let report = report(&mut cluster, &author);
    assert_eq!([&report["calls"], &report["compared"]], [4, 2]);
}

#[test]
fn there_is_one_shadow_at_a_time() {
    let (mut cluster, mut client, mut author) = start();
    let _ = cluster.call(&mut author, shadow("/m", "memory"));
    let second = cluster.call(&mut client, shadow("/h", "memory"));
    assert_matches!(second, Err(Refusal::TooLarge { .. }));
    // It ends when nobody waits for its report.
    let closed = cluster.call(&mut author, Operation::CloseSession);
    assert_eq!(closed, Ok(Outcome::SessionClosed));
    cluster.call_waiting(&mut client, shadow("/h", "memory"));
}

#[test]
fn a_candidate_of_another_kind_is_refused() {
    let (mut cluster, mut client, mut author) = start();
    cluster.install(&mut client, "rebalancer-1");
    cluster.install(&mut client, "failure-detector");
    for (subject, candidate, advice) in [
        ("/m", "rebalancer-1", "give the name of a group"),
        ("/m", "failure-detector", "give the name of a group"),
        ("workers", "memory", "give the path of a mount"),
        ("workers", "rebalancer-1", "workers has no partition map"),
        ("workers", "other", "is not installed"),
        ("/m", "other", "is not installed"),
    ] {
        let refused = cluster.call(&mut author, shadow(subject, candidate));
        let refusal = refused.expect_err("a refusal").to_string();
        assert!(refusal.contains(advice), "{refusal}");
    }
}

#[test]
fn a_shadow_ends_with_the_term_of_its_leader() {
    let (mut cluster, _, mut author) = start();
    let _ = cluster.call(&mut author, shadow("/m", "memory"));
    cluster.pass_ms(100);
    assert_eq!(cluster.next_frame(&author), None);
    cluster.change_leader(server(3));
    let ended = completed(cluster.next_frame(&author));
    assert_eq!(ended, Err(Refusal::DeadlineExceeded));
}
