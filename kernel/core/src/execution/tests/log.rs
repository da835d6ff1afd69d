//! Rules R1–R6 and R9: the logging, order, base and time of transactions.

use folkmoot_proto::batch::Batch;
use folkmoot_proto::client::{NotAdmitted, ServerFrame};
use folkmoot_proto::entry::EntryKind;
use folkmoot_proto::peer::{ExecutionMessage, FrontendMessage};
use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::{LogTime, RequestId, Zxid};

use super::clients::{Client, create, create_sized, created, replies};
use super::cluster::{Cluster, Proposals, assert_same_state, server};
use crate::execution::ExecutionAction;
use crate::state::View;

fn exists(path: &str) -> Result<Outcome, Refusal> {
    Err(Refusal::NodeExists {
        path: path.to_owned(),
    })
}

/// Returns the transactions of the last entry.
fn last_txns(cluster: &Cluster) -> Vec<folkmoot_proto::batch::Txn> {
    let entry = cluster.log.last().expect("an entry");
    assert_eq!(entry.kind, EntryKind::Batch);
    Batch::decode(&entry.payload).expect("a batch").txns
}

#[test]
fn a_write_at_any_server_reaches_all_servers() {
    let mut cluster = Cluster::new(3);
    for id in 1..=3 {
        let mut client = cluster.open(server(id));
        let path = format!("/a{id}");
        assert_eq!(cluster.call(&mut client, create(&path)), created());
        assert_eq!(cluster.call(&mut client, create(&path)), exists(&path));
        assert_same_state(&cluster);
    }
}

#[test]
pub(super) fn r1_a_refusal_is_logged_and_consumes_its_request_id() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    cluster.call_ok(&mut client, create("/a"));
    assert_eq!(cluster.call(&mut client, create("/a")), exists("/a"));
    let txns = last_txns(&cluster);
    let origin = txns[0].origin.as_ref().expect("a request's");
    assert_eq!(
        (origin.request, &origin.reply),
        (RequestId(2), &exists("/a"))
    );
    assert!(txns[0].effects.is_empty());
}

/// The scenario of rule R1: a refusal is based on a node that is never committed, and is lost
/// together with it.
#[test]
pub(super) fn r1_a_refusal_based_on_a_lost_write_is_not_sent() {
    let (mut cluster, mut other) = Cluster::with_client(3, server(2));
    let mut client = cluster.open(server(1));
    cluster.proposals = Proposals::Hold;
    cluster.submit(&mut other, create("/a"));
    cluster.submit(&mut client, create("/a"));
    assert_eq!(cluster.frames(&client), []);
    cluster.proposals = Proposals::Commit;
    cluster.change_leader(server(3));
    let next = RequestId(1);
    assert_eq!(cluster.frames(&client), [ServerFrame::Rewind { next }]);
    cluster.submit_as(&client, next, create("/a"));
    assert_eq!(replies(&cluster.frames(&client)), [(1, created())]);
}

#[test]
pub(super) fn r2_only_the_next_request_is_executed() {
    let (mut cluster, client) = Cluster::with_client(3, server(1));
    for id in 2..5 {
        cluster.forward(&client, id, create(&format!("/n{id}")));
    }
    cluster.run();
    assert!(cluster.state(server(1)).node("/n2").is_none());
    assert!(cluster.state(server(1)).node("/n4").is_none());
}

#[test]
pub(super) fn r2_requests_behind_one_that_was_not_admitted_must_wait() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    cluster.depose();
    cluster.send(&mut client, create("/a"));
    cluster.submit(&mut client, create("/b"));
    let id = RequestId(1);
    let reason = NotAdmitted::NoLeader;
    assert_eq!(
        cluster.frames(&client),
        [ServerFrame::NotAdmitted { id, reason }]
    );
    // The second request arrives late, when there is a leader.
    cluster.change_leader(server(1));
    let next = id;
    assert_eq!(cluster.frames(&client), [ServerFrame::Rewind { next }]);
    cluster.submit_as(&client, RequestId(2), create("/b"));
    assert_eq!(cluster.frames(&client), []);
    cluster.send_as(&client, RequestId(1), create("/a"));
    cluster.submit_as(&client, RequestId(2), create("/b"));
    let both = [(1, created()), (2, created())];
    assert_eq!(replies(&cluster.frames(&client)), both);
}

/// A delayed message from the leader can name requests that have been answered since.
#[test]
pub(super) fn r2_a_late_rewind_does_not_repeat_answered_requests() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    cluster.call_ok(&mut client, create("/a"));
    let now = cluster.now();
    let (session, epoch) = (client.session, client.epoch);
    let execution = &mut cluster.server(server(2)).execution;
    let rewind = FrontendMessage::Rewind {
        session,
        epoch,
        next: RequestId(1),
    };
    let not_admitted = FrontendMessage::NotAdmitted {
        session,
        epoch,
        id: RequestId(1),
        reason: NotAdmitted::Overloaded,
    };
    for message in [rewind, not_admitted] {
        execution.handle_peer(now, server(1), ExecutionMessage::ToFrontend(message));
    }
    cluster.run();
    assert_eq!(cluster.frames(&client), []);
    cluster.call_ok(&mut client, create("/b"));
}

#[test]
pub(super) fn r2_requests_lost_with_a_stream_are_requested_again() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    cluster.server(server(2)).cut_off = true;
    cluster.submit(&mut client, create("/a"));
    cluster.server(server(2)).cut_off = false;
    cluster.lose_stream(server(1), server(2));
    let next = RequestId(1);
    assert_eq!(cluster.frames(&client), [ServerFrame::Rewind { next }]);
    cluster.submit_as(&client, next, create("/a"));
    assert_eq!(replies(&cluster.frames(&client)), [(1, created())]);
}

#[test]
pub(super) fn r2_requests_that_are_lost_unnoticed_are_requested_again_later() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    cluster.server(server(2)).cut_off = true;
    cluster.submit(&mut client, create("/a"));
    cluster.server(server(2)).cut_off = false;
    cluster.pass_ms(5000);
    let next = RequestId(1);
    assert_eq!(cluster.frames(&client), [ServerFrame::Rewind { next }]);
}

#[test]
fn r2_the_answer_to_a_report_does_not_hide_the_answer_to_a_probe() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    cluster.server(server(2)).cut_off = true;
    let next = cluster.submit(&mut client, create("/a"));
    cluster.server(server(2)).cut_off = false;
    for _ in 0..25 {
        cluster.pass_ms(200);
        let answer = FrontendMessage::TouchAck {
            sequence: 0,
            sessions: Vec::new(),
            revoked: Zxid::ZERO,
        };
        cluster.peer(server(2), server(1), ExecutionMessage::ToFrontend(answer));
    }
    assert_eq!(cluster.frames(&client), [ServerFrame::Rewind { next }]);
}

/// Two batches are in flight and a third is open. The first is refused, which discards all three.
#[test]
pub(super) fn r3_a_refused_batch_discards_all_later_ones() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(1));
    cluster.proposals = Proposals::Hold;
    for path in ["/a", "/b", "/c"] {
        cluster.submit(&mut client, create(path));
    }
    assert_eq!(cluster.proposed.len(), 2);
    cluster.proposals = Proposals::Commit;
    cluster.refuse_one();
    cluster.commit_one();
    let next = RequestId(1);
    assert_eq!(cluster.frames(&client), [ServerFrame::Rewind { next }]);
    assert!(cluster.state(server(1)).node("/b").is_none());
    for (id, path) in [(1, "/a"), (2, "/b"), (3, "/c")] {
        cluster.send_as(&client, RequestId(id), create(path));
    }
    cluster.run();
    let all = [(1, created()), (2, created()), (3, created())];
    assert_eq!(replies(&cluster.frames(&client)), all);
    assert_same_state(&cluster);
}

/// A new batch must not be discarded because an older one is refused.
#[test]
pub(super) fn r3_execution_waits_until_all_older_batches_are_answered() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(1));
    let mut other = cluster.open(server(1));
    cluster.proposals = Proposals::Hold;
    for path in ["/a", "/b"] {
        cluster.submit(&mut client, create(path));
    }
    assert_eq!(cluster.proposed.len(), 2);
    cluster.refuse_one();
    cluster.submit(&mut other, create("/c"));
    assert_eq!(cluster.proposed.len(), 1, "only the older batch");
    cluster.commit_one();
    assert_eq!(cluster.proposed.len(), 1, "the batch of the other client");
    cluster.commit_one();
    // The clients resend unanswered requests. A request that was executed in the meantime is not
    // executed again.
    let next = RequestId(1);
    assert_eq!(cluster.frames(&other), [ServerFrame::Rewind { next }]);
    cluster.submit_as(&other, next, create("/c"));
    assert_eq!(replies(&cluster.frames(&other)), [(1, created())]);
    assert!(cluster.state(server(1)).node("/b").is_none());
    assert_same_state(&cluster);
}

#[test]
pub(super) fn r3_execution_waits_until_appended_batches_are_applied() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(1));
    cluster.proposals = Proposals::Hold;
    cluster.submit(&mut client, create("/a"));
    cluster.submit(&mut client, create("/b"));
    // The first batch is appended, but not applied here, when the second is refused.
    cluster.server(server(1)).lags = true;
    cluster.commit_one();
    cluster.refuse_one();
    cluster.proposals = Proposals::Commit;
    assert_eq!(cluster.frames(&client), []);
    let status = cluster.server(server(1)).execution.status();
    assert_eq!(status.overlay_txns, 0);
    cluster.catch_up(server(1));
    let frames = cluster.frames(&client);
    assert_eq!(replies(&frames), [(1, created())]);
    let next = RequestId(2);
    assert_eq!(frames.last(), Some(&ServerFrame::Rewind { next }));
}

#[test]
pub(super) fn r4_a_new_leader_executes_nothing_before_its_own_first_entry() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    cluster.call_ok(&mut client, create("/a"));
    // Server 3 has not applied "/b" when it is elected.
    cluster.server(server(3)).lags = true;
    cluster.call_ok(&mut client, create("/b"));
    cluster.elect(server(3));
    cluster.submit(&mut client, create("/b"));
    assert_eq!(cluster.server(server(3)).execution.status().overlay_txns, 0);
    cluster.catch_up(server(3));
    assert_eq!(replies(&cluster.frames(&client)), [(3, exists("/b"))]);
    assert_same_state(&cluster);
}

#[test]
pub(super) fn r5_a_proposed_batch_decodes_to_what_was_applied() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(1));
    cluster.call_ok(&mut client, create("/a"));
    let is_stop = |other: &(_, ExecutionAction)| matches!(other.1, ExecutionAction::Stop { .. });
    assert!(!cluster.others.iter().any(is_stop), "{:?}", cluster.others);
    assert_same_state(&cluster);
}

#[test]
pub(super) fn r6_an_entry_that_does_not_apply_stops_the_server() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    cluster.call_ok(&mut client, create("/a"));
    let mut entry = cluster.log.last().expect("an entry").clone();
    entry.index = entry.index.next();
    cluster.log.push(entry);
    cluster.run();
    assert!(matches!(
        cluster.others.as_slice(),
        [(_, ExecutionAction::Stop { .. })]
    ));
    assert_eq!(cluster.server(server(1)).execution.poll_timeout(), None);
}

#[test]
pub(super) fn r9_the_log_clock_continues_from_the_last_leaders_time() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    cluster.pass_ms(3000);
    cluster.call_ok(&mut client, create("/a"));
    let before = cluster.state(server(1)).log_time();
    assert!(before >= LogTime(3000), "{before}");
    // Neither the time without a leader nor the new leader's uptime counts.
    cluster.depose();
    cluster.pass_ms(60_000);
    cluster.change_leader(server(3));
    cluster
        .call_again(&mut client, create("/b"))
        .expect("created");
    let after = cluster.state(server(1)).log_time();
    assert!(
        after >= before && after.0 < before.0 + 100,
        "{before} {after}"
    );
}

#[test]
fn a_batch_is_cut_while_fewer_than_two_are_in_flight() {
    let mut cluster = Cluster::new(3);
    let mut clients: Vec<Client> = (0..4).map(|_| cluster.open(server(1))).collect();
    cluster.proposals = Proposals::Hold;
    for (number, client) in clients.iter_mut().enumerate() {
        cluster.submit(client, create(&format!("/{number}")));
    }
    assert_eq!(cluster.proposed.len(), 2);
    cluster.commit_one();
    // The waiting requests went into one batch.
    let waited = cluster.proposed.back().expect("a batch");
    let batch = Batch::decode(&waited.payload).expect("a batch");
    assert_eq!(batch.txns.len(), 2);
}

#[test]
fn execution_stops_at_a_full_batch_and_continues_after_a_commit() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    cluster.proposals = Proposals::Hold;
    for number in 0..6 {
        let set = create_sized(&format!("/{number}"), 200 * 1024);
        cluster.submit(&mut client, set);
    }
    let executed = cluster.server(server(1)).execution.status().overlay_txns;
    assert_eq!((cluster.proposed.len(), executed), (2, 4));
    cluster.commit_one();
    let executed = cluster.server(server(1)).execution.status().overlay_txns;
    assert_eq!(executed, 4);
}
