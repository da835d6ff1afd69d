//! Rules R10–R13: exactly-once execution, waits, plugin events and guards.

use folkmoot_proto::client::{ClientFrame, Guard, NodeKind, Operation, ServerFrame, TreeOperation};
use folkmoot_proto::effect::{MountEvent, WaitEndCause};
use folkmoot_proto::limits::Limits;
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::{RequestId, Ticket, Zxid};

use super::clients::{Client, create, create_ephemeral, created, invoke, replies};
use super::cluster::{Cluster, Proposals, assert_same_state, server};
use crate::state::View;

fn locked(cluster: &mut Cluster, client: &mut Client) -> Zxid {
    token(&cluster.call(client, invoke("/lock", "acquire")))
}

fn token(reply: &Reply) -> Zxid {
    match reply {
        Ok(Outcome::Invoked(token)) => Zxid(u64::from_be_bytes(
            token.as_slice().try_into().expect("a token"),
        )),
        other => panic!("not granted: {other:?}"),
    }
}

fn waits(cluster: &mut Cluster, client: &mut Client) -> Ticket {
    match cluster.call(client, invoke("/lock", "acquire")) {
        Ok(Outcome::Waiting(ticket)) => ticket,
        other => panic!("does not wait: {other:?}"),
    }
}

/// Returns the first completion among the frames.
fn completion(frames: &[ServerFrame]) -> Option<(Ticket, Reply)> {
    frames.iter().find_map(|frame| match frame {
        ServerFrame::Completion { ticket, reply, .. } => Some((*ticket, reply.clone())),
        _ => None,
    })
}

fn lock_cluster() -> (Cluster, Client, Client) {
    let (mut cluster, mut first) = Cluster::with_client(3, server(2));
    let second = cluster.open(server(3));
    cluster.install_and_mount(&mut first, "lock", "/lock");
    (cluster, first, second)
}

/// A rejection undoes everything that a call has done. Clients whose waits the call had completed
/// would then wait forever, because no event follows.
#[test]
fn r11_a_call_that_has_completed_a_wait_cannot_be_rejected() {
    let (mut cluster, mut first, mut second) = lock_cluster();
    locked(&mut cluster, &mut first);
    waits(&mut cluster, &mut second);
    let refused = cluster.call(&mut first, invoke("/lock", "release-and-reject"));
    match refused {
        Err(Refusal::PluginFault { message, .. }) => {
            assert!(message.contains("too-late"), "{message}");
        }
        other => panic!("not a fault: {other:?}"),
    }
    assert_eq!(completion(&cluster.frames(&second)), None);
    cluster
        .call(&mut first, invoke("/lock", "release"))
        .expect("it still holds the lock");
    let (_, granted) = completion(&cluster.frames(&second)).expect("a completion");
    token(&granted);
}

#[test]
pub(super) fn r10_a_retry_gets_the_first_outcome_and_no_second_effect() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    let sequential: Operation =
        TreeOperation::create("/n", "", NodeKind::PERSISTENT_SEQUENTIAL).into();
    let first = cluster.call(&mut client, sequential.clone());
    // The reply is lost with the connection. The client resumes elsewhere and retries.
    let moved = cluster.resume(&client, server(3));
    cluster.submit_as(&moved, RequestId(1), sequential);
    assert_eq!(replies(&cluster.frames(&moved)), [(1, first)]);
    assert_eq!(cluster.state(server(1)).children("/", None, 10).len(), 2);
}

#[test]
pub(super) fn r10_a_retry_of_an_uncommitted_request_is_answered_once_it_is_applied() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    cluster.proposals = Proposals::Hold;
    cluster.submit(&mut client, create("/a"));
    let stream = cluster.try_resume(&client, server(3));
    cluster.proposals = Proposals::Commit;
    cluster.commit_one();
    if !cluster.proposed.is_empty() {
        cluster.commit_one();
    }
    let moved = cluster.attached(server(3), stream, client.secret);
    cluster.watches_resumed(&moved);
    cluster.submit_as(&moved, RequestId(1), create("/a"));
    assert_eq!(replies(&cluster.frames(&moved)), [(1, created())]);
}

/// The stream to the leader fails after the leader has executed the request.
#[test]
pub(super) fn r10_a_retry_of_an_executed_request_has_no_second_effect() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    cluster.proposals = Proposals::Hold;
    let id = cluster.submit(&mut client, create("/a"));
    cluster.lose_stream(server(1), server(2));
    let frames = cluster.frames(&client);
    assert_eq!(frames, [ServerFrame::Rewind { next: id }]);
    cluster.submit_as(&client, id, create("/a"));
    cluster.proposals = Proposals::Commit;
    cluster.commit_one();
    assert_eq!(replies(&cluster.frames(&client)), [(1, created())]);
    assert_eq!(cluster.log.len(), 4, "{:?}", cluster.log);
}

#[test]
pub(super) fn r10_opening_again_with_the_same_secret_gives_the_same_session() {
    let (mut cluster, client) = Cluster::with_client(3, server(2));
    let stream = cluster.new_stream();
    let open = ClientFrame::Open {
        secret: client.secret,
        timeout_ms: 10_000,
    };
    cluster.frame(server(3), stream, open);
    cluster.run();
    let again = cluster.attached(server(3), stream, client.secret);
    assert_eq!(again.session, client.session);
    assert_eq!(cluster.state(server(1)).counters().sessions, 1);
}

#[test]
pub(super) fn r10_a_session_with_too_many_replies_must_acknowledge_some_first() {
    let limits = Limits {
        session_replies_max: 3,
        ..Limits::default()
    };
    let mut cluster = Cluster::with_limits(1, limits);
    let mut client = cluster.open(server(1));
    for path in ["/a", "/b", "/c"] {
        assert!(cluster.call(&mut client, create(path)).is_ok());
    }
    cluster.submit_as(&client, RequestId(4), create("/d"));
    let frames = cluster.frames(&client);
    assert_matches!(frames.as_slice(), [ServerFrame::NotAdmitted { .. }]);
    client.acked = RequestId(1);
    cluster.submit_as(&client, RequestId(4), create("/d"));
    assert_eq!(replies(&cluster.frames(&client)), [(4, created())]);
    // No unacknowledged reply was dropped.
    let state = cluster.state(server(1));
    assert!(state.reply(client.session, RequestId(1)).is_none());
    assert!(state.reply(client.session, RequestId(2)).is_some());
}

#[test]
pub(super) fn r10_completions_are_kept_until_acknowledged() {
    let (mut cluster, mut first, mut second) = lock_cluster();
    locked(&mut cluster, &mut first);
    let ticket = waits(&mut cluster, &mut second);
    cluster.call_ok(&mut first, invoke("/lock", "release"));
    let sent = completion(&cluster.frames(&second));
    assert_eq!(sent.as_ref().map(|(ticket, _)| *ticket), Some(ticket));
    // The completion is sent again after the move, as it is not acknowledged.
    let mut moved = cluster.resume(&second, server(1));
    assert_eq!(completion(&cluster.frames(&moved)), sent);
    let tickets = vec![ticket, ticket, Ticket(1)];
    let acknowledge = Operation::AcknowledgeCompletions { tickets };
    assert_eq!(
        cluster.call(&mut moved, acknowledge),
        Ok(Outcome::Acknowledged)
    );
    let again = cluster.resume(&moved, server(3));
    assert_eq!(completion(&cluster.frames(&again)), None);
    assert_same_state(&cluster);
}

#[test]
pub(super) fn r11_a_contended_acquire_is_granted_in_the_transaction_that_releases() {
    let (mut cluster, mut first, mut second) = lock_cluster();
    let first_token = locked(&mut cluster, &mut first);
    let ticket = waits(&mut cluster, &mut second);
    cluster.call_ok(&mut first, invoke("/lock", "release"));
    let (granted, reply) = completion(&cluster.frames(&second)).expect("a grant");
    assert_eq!(granted, ticket);
    let holder = cluster
        .state(server(1))
        .node("/lock/holder")
        .expect("a holder")
        .stat;
    assert_eq!(holder.czxid, token(&reply));
    assert_eq!(holder.ephemeral_owner, Some(second.session));
    assert!(holder.czxid > first_token);
}

#[test]
pub(super) fn r11_a_wait_survives_a_change_of_leader() {
    let (mut cluster, mut first, mut second) = lock_cluster();
    locked(&mut cluster, &mut first);
    waits(&mut cluster, &mut second);
    cluster.change_leader(server(3));
    cluster
        .call_again(&mut first, invoke("/lock", "release"))
        .expect("released");
    assert!(completion(&cluster.frames(&second)).is_some());
    assert_same_state(&cluster);
}

#[test]
pub(super) fn r11_a_deadline_ends_a_wait_and_the_next_one_gets_the_grant() {
    let (mut cluster, mut first, mut second) = lock_cluster();
    let mut third = cluster.open(server(1));
    locked(&mut cluster, &mut first);
    let due = cluster.state(server(1)).log_time().plus_millis(700);
    cluster.call_waiting(&mut second, invoke("/lock", &format!("acquire-by:{due}")));
    waits(&mut cluster, &mut third);
    cluster.pass_ms(1000);
    let (_, reply) = completion(&cluster.frames(&second)).expect("an end");
    assert_eq!(reply, Err(Refusal::DeadlineExceeded));
    // Its place in the queue still exists. Completing its wait has no effect, so the next client
    // gets the lock.
    cluster.call_ok(&mut first, invoke("/lock", "release"));
    let (_, reply) = completion(&cluster.frames(&third)).expect("a grant");
    token(&reply);
    assert_eq!(completion(&cluster.frames(&second)), None);
}

#[test]
pub(super) fn r11_a_wait_is_cancelled_once() {
    let (mut cluster, mut first, mut second) = lock_cluster();
    locked(&mut cluster, &mut first);
    waits(&mut cluster, &mut second);
    let cancel = Operation::CancelWait {
        request: RequestId(1),
    };
    cluster.submit(&mut second, cancel.clone());
    let frames = cluster.frames(&second);
    assert_eq!(replies(&frames), [(2, Ok(Outcome::Cancelled))]);
    let (_, reply) = completion(&frames).expect("an end");
    assert_eq!(reply, Err(Refusal::WaitCancelled));
    assert_eq!(
        cluster.call(&mut second, cancel),
        Ok(Outcome::AlreadyCompleted)
    );
}

#[test]
pub(super) fn r11_unmounting_ends_the_waits() {
    let (mut cluster, mut first, mut second) = lock_cluster();
    locked(&mut cluster, &mut first);
    waits(&mut cluster, &mut second);
    let path = "/lock".to_owned();
    let unmounted = cluster.call(&mut first, Operation::Unmount { path });
    assert_eq!(unmounted, Ok(Outcome::Unmounted));
    let (_, reply) = completion(&cluster.frames(&second)).expect("an end");
    assert_eq!(reply, Err(Refusal::MountRemoved));
    assert!(cluster.state(server(1)).node("/lock").is_some());
    assert_same_state(&cluster);
}

#[test]
pub(super) fn r11_waits_and_unacknowledged_completions_share_a_limit() {
    let limits = Limits {
        session_waits_max: 2,
        ..Limits::default()
    };
    let mut cluster = Cluster::with_limits(1, limits);
    let mut client = cluster.open(server(1));
    cluster.install_and_mount(&mut client, "hostile", "/h");
    // The completion of the installation counts as well.
    cluster.call_waiting(&mut client, invoke("/h", "wait"));
    let refused = cluster.call(&mut client, invoke("/h", "wait"));
    assert_matches!(refused, Err(Refusal::TooLarge { .. }));
}

#[test]
pub(super) fn r12_a_session_ends_completely_even_if_a_plugin_faults() {
    let (mut cluster, mut owner) = Cluster::with_client(3, server(2));
    let mut admin = cluster.open(server(1));
    cluster.install_and_mount(&mut admin, "hostile", "/h");
    cluster.call_ok(&mut owner, invoke("/h", "follow"));
    cluster.server(server(1)).plugins.faults_left = 2;
    cluster.submit(&mut owner, Operation::CloseSession);
    let frames = cluster.frames(&owner);
    assert_eq!(replies(&frames), [(2, Ok(Outcome::SessionClosed))]);
    assert_eq!(
        frames.last(),
        Some(&ServerFrame::SessionEnded { expired: false })
    );
    assert!(cluster.state(server(3)).node("/h/owned").is_none());
    // The handler has faulted, and is called again until it succeeds. The faults leave nothing
    // behind.
    assert_eq!(cluster.server(server(1)).plugins.received, []);
    let failing = cluster.server(server(1)).execution.failing_events();
    let event = format!(", the end of session {}", owner.session);
    assert!(failing[0].event.describe().ends_with(&event), "{failing:?}");
    cluster.pass_ms(1000);
    assert_eq!(cluster.server(server(1)).execution.failing_events(), []);
    let received = cluster.server(server(1)).plugins.received.clone();
    let closed = MountEvent::SessionClosed {
        session: owner.session,
        removed: vec!["owned".to_owned()],
    };
    assert_eq!(received, [closed]);
    let children = cluster.state(server(2)).children("/h", None, 10);
    assert_eq!(children.len(), 1, "{children:?}");
    assert_same_state(&cluster);
}

#[test]
pub(super) fn r12_events_survive_a_leader_change_and_a_loading_component() {
    let (mut cluster, mut owner) = Cluster::with_client(3, server(2));
    let mut admin = cluster.open(server(1));
    cluster.install_and_mount(&mut admin, "hostile", "/h");
    cluster.call_ok(&mut owner, invoke("/h", "follow"));
    cluster.server(server(1)).plugins.loading = true;
    cluster.submit(&mut owner, Operation::CloseSession);
    let refused = cluster.call(&mut admin, invoke("/h", "wait"));
    let mount = "/h".to_owned();
    assert_eq!(refused, Err(Refusal::PluginLoading { mount }));
    cluster.change_leader(server(3));
    assert_eq!(cluster.server(server(3)).plugins.received.len(), 1);
}

#[test]
pub(super) fn r12_a_mount_gets_events_for_ended_waits_and_timers() {
    let (mut cluster, mut client) = Cluster::with_mount("hostile", "/h");
    let before = cluster.state(server(1)).log_time();
    cluster.call_ok(&mut client, invoke("/h", "timer"));
    let request = client.next;
    cluster.call_ok(&mut client, invoke("/h", "wait"));
    cluster.send(&mut client, Operation::CancelWait { request });
    cluster.pass_ms(600);
    let received = cluster.server(server(1)).plugins.received.clone();
    let [
        MountEvent::WaitEnded { cause, .. },
        MountEvent::Timer { name, due, .. },
    ] = received.as_slice()
    else {
        panic!("{received:?}");
    };
    assert_eq!((*cause, name.as_str()), (WaitEndCause::Cancelled, "t"));
    assert!(due.0 >= before.0 + 500);
}

#[test]
pub(super) fn r12_a_full_event_queue_becomes_one_resync() {
    let limits = Limits {
        mount_events_max: 2,
        ..Limits::default()
    };
    let mut cluster = Cluster::with_limits(1, limits);
    let mut client = cluster.open(server(1));
    cluster.install_and_mount(&mut client, "hostile", "/h");
    let mut requests = Vec::new();
    for _ in 0..4 {
        requests.push(client.next);
        cluster.call_ok(&mut client, invoke("/h", "wait"));
    }
    cluster.server(server(1)).plugins.loading = true;
    for request in requests {
        cluster.send(&mut client, Operation::CancelWait { request });
    }
    cluster.run();
    cluster.server(server(1)).plugins.loading = false;
    cluster.run();
    let received = cluster.server(server(1)).plugins.received.clone();
    assert_eq!(received.first(), Some(&MountEvent::Resync), "{received:?}");
    assert_eq!(received.len(), 2);
}

#[test]
pub(super) fn r13_a_guard_holds_only_for_the_grant_it_names() {
    let (mut cluster, mut first, mut second) = lock_cluster();
    let stale = locked(&mut cluster, &mut first);
    waits(&mut cluster, &mut second);
    cluster.call_ok(&mut first, invoke("/lock", "release"));
    let (_, reply) = completion(&cluster.frames(&second)).expect("a grant");
    let current = token(&reply);
    for (token, operation, holds) in [(stale, "/x", false), (current, "/y", true)] {
        let path = "/lock/holder".to_owned();
        let guards = vec![Guard { path, token }];
        let reply = cluster.call_guarded(&mut first, guards, create(operation));
        assert_eq!(reply.is_ok(), holds, "{reply:?}");
    }
}

#[test]
pub(super) fn r13_guards_of_a_multi_see_the_state_before_it() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    cluster.call_ok(&mut client, create_ephemeral("/grant"));
    let token = cluster
        .state(server(1))
        .node("/grant")
        .expect("a node")
        .stat
        .czxid;
    let delete_and_create = Operation::Multi(vec![
        TreeOperation::delete("/grant", None),
        TreeOperation::create("/grant", "", NodeKind::EPHEMERAL),
    ]);
    for holds in [true, false] {
        let path = "/grant".to_owned();
        let guards = vec![Guard { path, token }];
        let reply = cluster.call_guarded(&mut client, guards, delete_and_create.clone());
        assert_eq!(reply.is_ok(), holds, "{reply:?}");
    }
}
