//! Rules R7 and R14–R16: throttling, warm instances, attachments, heartbeats and expiry.

use folkmoot_proto::client::{AttachRefused, Operation, ServerFrame};
use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::{Digest, RequestId, SessionId};

use super::clients::{Client, create, create_ephemeral, invoke, mount, replies};
use super::cluster::{Cluster, Proposals, assert_same_state, server};
use crate::state::{State, View};

fn total(cluster: &mut Cluster, client: &mut Client) -> u64 {
    match cluster.call(client, invoke("/m", "add")) {
        Ok(Outcome::Invoked(total)) => {
            u64::from_be_bytes(total.as_slice().try_into().expect("a total"))
        }
        other => panic!("no total: {other:?}"),
    }
}

#[test]
pub(super) fn r7_a_mount_that_keeps_faulting_is_throttled() {
    let (mut cluster, mut client) = Cluster::with_mount("hostile", "/h");
    for _ in 0..3 {
        let fault = cluster.call(&mut client, invoke("/h", "trap"));
        assert_matches!(fault, Err(Refusal::PluginFault { .. }));
    }
    let throttled = cluster.call(&mut client, invoke("/h", "trap"));
    assert_matches!(throttled, Err(Refusal::MountThrottled { .. }));
    cluster.pass_ms(200);
    let fault = cluster.call(&mut client, invoke("/h", "trap"));
    assert_matches!(fault, Err(Refusal::PluginFault { .. }));
    assert!(cluster.state(server(1)).node("/h/trace").is_none());
}

/// The calls of a mount that uses much time do not delay those of others, however many there are.
#[test]
fn r7_a_busy_mount_lets_others_go_first() {
    let (mut cluster, mut quiet) = Cluster::with_mount("memory", "/quiet");
    cluster.install_and_mount(&mut quiet, "hostile", "/busy");
    let mut busy: Vec<_> = (0..8).map(|_| cluster.open(server(1))).collect();
    cluster.server(server(1)).plugins.micros = 2_000;
    for client in &mut busy {
        cluster.send(client, invoke("/busy", "wait"));
    }
    cluster.submit(&mut quiet, invoke("/quiet", "add"));
    let replied_at = |cluster: &mut Cluster, client| match cluster.next_frame(client) {
        Some(ServerFrame::Reply { zxid, reply, .. }) => {
            assert!(reply.is_ok(), "{reply:?}");
            zxid
        }
        other => panic!("no reply: {other:?}"),
    };
    let quiet = replied_at(&mut cluster, &quiet);
    let busy = busy.iter().map(|client| replied_at(&mut cluster, client));
    assert_eq!(busy.filter(|busy| *busy < quiet).count(), 1);
}

/// Calls that mount a plugin have a limited share of time, so that a session that keeps mounting
/// does not delay all others.
#[test]
fn r7_repeated_mounting_is_throttled() {
    let (mut cluster, mut client) = Cluster::with_mount("hostile", "/h");
    cluster.server(server(1)).plugins.micros = 10_000;
    let before = cluster.server(server(1)).plugins.calls;
    for number in 0..1000 {
        let path = match number % 2 {
            0 => "/h".to_owned(),
            _ => format!("/new/{number}"),
        };
        cluster.send(&mut client, mount(&path, Digest::sha256(b"hostile"), b""));
    }
    cluster.run();
    let calls = cluster.server(server(1)).plugins.calls - before;
    assert!(calls < 50, "{calls} calls of 10 ms in one run");
}

/// A mount whose component faults can get another component, although its breaker is open.
#[test]
fn r7_a_mount_that_is_throttled_can_be_upgraded() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    cluster.install(&mut client, "memory");
    cluster.install_and_mount(&mut client, "hostile", "/h");
    for _ in 0..4 {
        cluster
            .call(&mut client, invoke("/h", "trap"))
            .expect_err("a fault");
    }
    let throttled = cluster.call(&mut client, invoke("/h", "trap"));
    assert!(matches!(throttled, Err(Refusal::MountThrottled { .. })));
    let mounted = cluster.call(&mut client, mount("/h", Digest::sha256(b"memory"), b""));
    assert_eq!(mounted, Ok(Outcome::Mounted));
}

#[test]
pub(super) fn r14_an_instance_is_discarded_with_the_overlay() {
    let (mut cluster, mut client) = Cluster::with_mount("memory", "/m");
    assert_eq!(total(&mut cluster, &mut client), 1);
    cluster.proposals = Proposals::Hold;
    let id = cluster.submit(&mut client, invoke("/m", "add"));
    cluster.refuse_one();
    cluster.proposals = Proposals::Commit;
    cluster.frames(&client);
    cluster.submit_as(&client, id, invoke("/m", "add"));
    let (_, reply) = replies(&cluster.frames(&client)).pop().expect("a reply");
    assert_eq!(reply, Ok(Outcome::Invoked(2_u64.to_be_bytes().to_vec())));
}

#[test]
pub(super) fn r14_an_instance_forgets_a_call_that_was_rolled_back() {
    let (mut cluster, mut client) = Cluster::with_mount("memory", "/m");
    let rejected = cluster.call(&mut client, invoke("/m", "reject"));
    assert_matches!(rejected, Err(Refusal::Rejected { .. }));
    assert_eq!(total(&mut cluster, &mut client), 1);
}

/// The guest wrote nothing, but its instance remembers a successful call, which the kernel then
/// refused.
#[test]
fn r14_an_instance_forgets_a_wait_that_was_refused() {
    let (mut cluster, mut client) = Cluster::with_mount("memory", "/m");
    assert_eq!(total(&mut cluster, &mut client), 1);
    let refused = cluster.call(&mut client, invoke("/m", "wait"));
    assert_matches!(refused, Err(Refusal::TooLarge { .. }));
    assert_eq!(total(&mut cluster, &mut client), 2);
}

#[test]
fn a_guest_stays_in_its_mount_and_within_a_transaction() {
    let (mut cluster, mut client) = Cluster::with_mount("hostile", "/h");
    let escaped = cluster.call(&mut client, invoke("/h", "escape"));
    assert_eq!(escaped, Ok(Outcome::Invoked(vec![1; 5])));
    let flood = cluster.call(&mut client, invoke("/h", "flood"));
    assert_matches!(&flood, Err(Refusal::PluginFault { kind, .. }) if kind == "too-large");
    let wrong = cluster.call(&mut client, invoke("/h", "wrong"));
    assert_matches!(wrong, Err(Refusal::PluginFault { .. }));
    assert_eq!(
        cluster.state(server(1)).children("/h", None, 10),
        Vec::<String>::new()
    );
}

/// The scenario of rule R15: the client moves while one of its requests is queued at the old
/// server.
#[test]
pub(super) fn r15_requests_of_an_older_attachment_are_refused() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    cluster.call_ok(&mut client, create("/a"));
    let moved = cluster.resume(&client, server(3));
    assert!(moved.epoch > client.epoch);
    cluster.forward(&client, 2, create("/stale"));
    cluster.run();
    assert!(cluster.state(server(1)).node("/stale").is_none());
    let old = cluster.frames(&client);
    assert_matches!(old.as_slice(), [ServerFrame::Closing { .. }]);
    assert!(cluster.closed.contains(&client.stream));
}

#[test]
pub(super) fn r15_a_server_serves_only_what_it_has_applied() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    cluster.call_ok(&mut client, create("/a"));
    cluster.server(server(3)).lags = true;
    cluster.call_ok(&mut client, create("/b"));
    let stream = cluster.try_resume(&client, server(3));
    assert_eq!(cluster.frames_of(stream), []);
    cluster.catch_up(server(3));
    let moved = cluster.attached(server(3), stream, client.secret);
    cluster.watches_resumed(&moved);
    assert_eq!(moved.next, RequestId(3));
    // Both replies are sent again, in order, when the client repeats the requests.
    for (id, path) in [(1, "/a"), (2, "/b")] {
        cluster.send_as(&moved, RequestId(id), create(path));
    }
    cluster.run();
    let sent = replies(&cluster.frames(&moved));
    assert_eq!(sent.iter().map(|(id, _)| *id).collect::<Vec<_>>(), [1, 2]);
}

/// The leader has executed the end of a session, which is not committed: no client is notified yet.
#[test]
pub(super) fn r15_only_a_committed_entry_ends_a_session() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    cluster.proposals = Proposals::Hold;
    cluster.submit(&mut client, Operation::CloseSession);
    let stream = cluster.try_resume(&client, server(3));
    assert_eq!(cluster.frames_of(stream), []);
    // The end is lost with its leader, and the session continues.
    cluster.proposals = Proposals::Commit;
    cluster.change_leader(server(1));
    cluster.attached(server(3), stream, client.secret);
}

#[test]
pub(super) fn r15_any_server_can_report_that_a_session_has_ended() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    cluster.submit(&mut client, Operation::CloseSession);
    let stream = cluster.try_resume(&client, server(3));
    let refused = ServerFrame::AttachRefused(AttachRefused::UnknownSession);
    assert_eq!(cluster.frames_of(stream), [refused]);
    assert!(cluster.closed.contains(&stream));
}

#[test]
pub(super) fn r15_an_unknown_session_is_refused_after_a_quorum_round() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    client.session = SessionId(1_000_000);
    cluster.hold_barriers = true;
    let stream = cluster.try_resume(&client, server(3));
    assert_eq!(cluster.frames_of(stream), []);
    cluster.answer_barriers();
    cluster.run();
    let refused = ServerFrame::AttachRefused(AttachRefused::UnknownSession);
    assert_eq!(cluster.frames_of(stream), [refused]);
}

#[test]
pub(super) fn r15_a_wrong_secret_is_refused() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    client.secret = cluster.new_secret();
    let stream = cluster.try_resume(&client, server(3));
    let refused = ServerFrame::AttachRefused(AttachRefused::WrongSecret);
    assert_eq!(cluster.frames_of(stream), [refused]);
}

#[test]
fn r47_a_session_of_the_former_cluster_has_ended_for_its_client() {
    let (mut cluster, client) = Cluster::with_client(3, server(2));
    let state = cluster.server(server(3)).execution.state_mut();
    let (bootstrap, zxid) = (state.bootstrap_bytes().clone(), state.position().zxid);
    let former = core::mem::replace(state, State::new(bootstrap.clone()).expect("valid"));
    *state = former.renewed(bootstrap, zxid).expect("valid");
    assert!(state.session(client.session).is_some());
    let stream = cluster.try_resume(&client, server(3));
    let refused = ServerFrame::AttachRefused(AttachRefused::UnknownSession);
    assert_eq!(cluster.frames_of(stream), [refused]);
}

#[test]
pub(super) fn r16_a_silent_session_expires_with_its_nodes() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    cluster.call_ok(&mut client, create_ephemeral("/e"));
    cluster.pass_ms(9_900);
    assert!(cluster.state(server(1)).node("/e").is_some());
    cluster.pass_ms(200);
    assert!(cluster.state(server(1)).node("/e").is_none());
    assert_eq!(
        cluster.frames(&client),
        [ServerFrame::SessionEnded { expired: true }]
    );
    assert_same_state(&cluster);
}

#[test]
pub(super) fn r16_acknowledged_heartbeats_keep_the_session() {
    let (mut cluster, client) = Cluster::with_client(3, server(2));
    for sequence in 1..=4 {
        cluster.pass_ms(6_000);
        cluster.heartbeat(&client, sequence);
        cluster.run();
        cluster.pass_ms(100);
    }
    assert_eq!(cluster.acknowledged(&client), [1, 2, 3, 4]);
    assert!(cluster.state(server(1)).session(client.session).is_some());
}

#[test]
pub(super) fn r16_no_heartbeat_is_acknowledged_without_a_quorum() {
    let (mut cluster, client) = Cluster::with_client(3, server(1));
    cluster.hold_barriers = true;
    cluster.heartbeat(&client, 1);
    cluster.run();
    cluster.pass_ms(200);
    assert_eq!(cluster.acknowledged(&client), Vec::<u64>::new());
    cluster.answer_barriers();
    cluster.run();
    assert_eq!(cluster.acknowledged(&client), [1]);
}

#[test]
fn r48_heartbeats_are_acknowledged_while_reads_wait_for_the_disks_of_followers() {
    let (mut cluster, client) = Cluster::with_client(3, server(2));
    cluster.stall_reads = true;
    cluster.heartbeat(&client, 1);
    cluster.pass_ms(200);
    assert_eq!(cluster.acknowledged(&client), [1]);
}

#[test]
pub(super) fn r16_a_touch_that_arrived_in_time_delays_the_expiry() {
    let (mut cluster, client) = Cluster::with_client(3, server(2));
    cluster.hold_barriers = true;
    cluster.pass_ms(9_950);
    cluster.heartbeat(&client, 1);
    cluster.run();
    cluster.pass_ms(1_000);
    assert!(cluster.state(server(1)).session(client.session).is_some());
    cluster.hold_barriers = false;
    cluster.answer_barriers();
    cluster.run();
    assert_eq!(cluster.acknowledged(&client), [1]);
}

#[test]
pub(super) fn r16_touches_of_a_closing_session_are_not_acknowledged() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    cluster.proposals = Proposals::Hold;
    cluster.submit(&mut client, Operation::CloseSession);
    cluster.heartbeat(&client, 1);
    cluster.pass_ms(100);
    assert_eq!(cluster.acknowledged(&client), Vec::<u64>::new());
}

/// The client was paused for longer than its timeout. Its expiry is in the log, but not applied,
/// when the leader discards its overlay because the next batch is refused.
#[test]
pub(super) fn r16_a_leader_without_its_overlay_acknowledges_no_session_that_the_log_ends() {
    let mut cluster = Cluster::new(3);
    let holder = cluster.open_for(server(2), 1_000);
    let mut writer = cluster.open(server(3));
    cluster.proposals = Proposals::Hold;
    cluster.pass_ms(1_300);
    assert_eq!(cluster.proposed.len(), 1, "the expiry is proposed");
    cluster.submit(&mut writer, create("/b"));
    for id in 1..=3 {
        cluster.server(server(id)).lags = true;
    }
    cluster.commit_one();
    cluster.refuse_one();
    cluster.heartbeat(&holder, 1);
    cluster.pass_ms(100);
    for id in 1..=3 {
        cluster.server(server(id)).lags = false;
    }
    cluster.pass_ms(100);
    assert!(cluster.state(server(1)).session(holder.session).is_none());
    assert_eq!(cluster.acknowledged(&holder), [0_u64; 0]);
}

/// The former leader has expired the holder's session, and another client has the lock. The new
/// leader has not applied this yet when the holder's heartbeat arrives.
#[test]
fn r16_a_new_leader_that_lags_acknowledges_no_session_that_has_ended() {
    let (mut cluster, mut admin) = Cluster::with_client(3, server(1));
    cluster.install_and_mount(&mut admin, "lock", "/lock");
    let mut holder = cluster.open_for(server(2), 1_000);
    let mut waiter = cluster.open(server(3));
    let granted = cluster.call(&mut holder, invoke("/lock", "acquire"));
    assert_matches!(granted, Ok(Outcome::Invoked(_)));
    cluster.call_waiting(&mut waiter, invoke("/lock", "acquire"));
    cluster.server(server(2)).lags = true;
    cluster.pass_ms(1_300);
    let frames = cluster.frames(&waiter);
    assert!(
        matches!(
            frames.last(),
            Some(ServerFrame::Completion { reply: Ok(_), .. })
        ),
        "the other client has the lock: {frames:?}"
    );
    cluster.elect(server(2));
    cluster.heartbeat(&holder, 1);
    cluster.pass_ms(100);
    assert_eq!(cluster.acknowledged(&holder), [0_u64; 0]);
    cluster.server(server(2)).lags = false;
    cluster.pass_ms(100);
    assert_eq!(cluster.acknowledged(&holder), [0_u64; 0]);
}

/// A touch that arrives while the leader is behind is accepted once it has applied everything.
#[test]
fn r16_a_heartbeat_waits_for_a_leader_that_is_behind() {
    let (mut cluster, client) = Cluster::with_client(3, server(3));
    cluster.server(server(2)).lags = true;
    cluster.elect(server(2));
    cluster.heartbeat(&client, 1);
    cluster.hold_barriers = true;
    cluster.pass_ms(100);
    // The acknowledgement names the last revoke that was applied when the round began (rule R35).
    assert!(cluster.barriers.is_empty(), "no round begins before that");
    cluster.hold_barriers = false;
    assert_eq!(cluster.acknowledged(&client), [0_u64; 0]);
    cluster.server(server(2)).lags = false;
    cluster.pass_ms(100);
    assert_eq!(cluster.acknowledged(&client), [1]);
}

#[test]
pub(super) fn r16_a_new_leader_gives_every_session_its_whole_timeout() {
    let (mut cluster, client) = Cluster::with_client(3, server(2));
    cluster.pass_ms(9_000);
    cluster.change_leader(server(3));
    cluster.pass_ms(9_000);
    assert!(cluster.state(server(1)).session(client.session).is_some());
    cluster.pass_ms(2_000);
    assert!(cluster.state(server(1)).session(client.session).is_none());
}

#[test]
pub(super) fn r16_a_stall_of_the_leader_expires_no_session() {
    let (mut cluster, client) = Cluster::with_client(3, server(2));
    cluster.now = cluster.now.plus_millis(60_000);
    cluster.run();
    cluster.pass_ms(1_000);
    assert!(cluster.state(server(1)).session(client.session).is_some());
}

/// The overlay with an expiry is discarded, and so is its repetition. The session exists again, and expires later.
#[test]
pub(super) fn r16_a_lost_expiry_is_repeated() {
    let (mut cluster, client) = Cluster::with_client(3, server(2));
    cluster.proposals = Proposals::Hold;
    cluster.pass_ms(10_100);
    cluster.refuse_one();
    cluster.pass_ms(10);
    cluster.refuse_one();
    cluster.proposals = Proposals::Commit;
    cluster.run();
    assert!(cluster.state(server(1)).session(client.session).is_some());
    cluster.pass_ms(10_100);
    assert!(cluster.state(server(1)).session(client.session).is_none());
}
