//! Scenarios of sessions: attachments, leases and expiry.

use folkmoot_core::state::{State, View as _};
use folkmoot_proto::client::{MOVING, Operation, SEEN_ALL, SHARED, ServerFrame};
use folkmoot_proto::client::{NotAdmitted, TreeOperation};
use folkmoot_proto::limits::{Limits, TXN_BYTES_MIN};
use folkmoot_proto::peer::{ExecutionMessage, LeaderMessage};
use folkmoot_proto::zookeeper::{Identities, Life, NewNode, Write, WriteOperation};
use folkmoot_proto::{RequestId, Term, Zxid};
use folkmoot_replication::consensus::ConsensusEvent;

use super::leader::{Leader, create, invoke, request};
use crate::runtime::Known;
use crate::server::engine::all_records;
use crate::world::bootstrap;

/// A client has moved, and messages that it sent earlier arrive through its former server. Neither
/// the request nor the heartbeat counts (rule R15).
pub(super) fn requests_of_an_older_attachment_are_dropped() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let before = leader.open(1)?;
    let client = leader.resume(&before)?;
    let stale = ExecutionMessage::ToLeader(LeaderMessage::Requests {
        session: before.session,
        epoch: before.epoch,
        requests: vec![request(RequestId(1), create("/stale", false))],
    });
    leader.peer(2, stale);
    leader.heartbeat(&before, 1);
    leader.pass(200)?;
    if leader.state().node("/stale").is_some() {
        return Err("a request of the older attachment was executed".to_owned());
    }
    if !leader.acknowledged.is_empty() {
        return Err("a heartbeat of the older attachment was accepted".to_owned());
    }
    leader.heartbeat(&client, 2);
    leader.pass(200)?;
    match leader.acknowledged.as_slice() {
        [2] => Ok(()),
        other => Err(format!("the acknowledged heartbeats are {other:?}")),
    }
}

/// A server that replays its log can attach a stream before it has applied the requests of an earlier
/// one. The first request then has an id that is used. It gets that id's reply, or the stream ends
/// (rule R10).
pub(super) fn a_request_with_a_used_id_never_waits() -> Result<(), String> {
    for id in [RequestId(1), RequestId(2)] {
        let mut leader = Leader::new()?;
        let mut earlier = leader.open(1)?;
        leader.call_ok(&mut earlier, create("/a", false))?;
        earlier.acked = RequestId(1);
        leader.call_ok(&mut earlier, create("/b", false))?;
        let client = leader.resume(&earlier)?;
        leader.send(&client, id, create("/c", false));
        leader.run()?;
        match (id <= earlier.acked, leader.frames(client.stream).as_slice()) {
            (true, [ServerFrame::Closing { .. }]) | (false, [ServerFrame::Reply { .. }]) => {}
            (_, other) => return Err(format!("request {id} gets {other:?}")),
        }
    }
    Ok(())
}

/// A client is informed that its session has ended only once the entry that ends it is committed.
/// Until then, the session may survive under another leader (rule R15).
pub(super) fn only_a_committed_entry_ends_a_session() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    leader.hold_proposals();
    leader.ask(&mut client, Operation::CloseSession);
    leader.run()?;
    let stream = leader.ask_again(&client);
    leader.pass(100)?;
    let early = leader.frames(stream);
    if !early.is_empty() {
        return Err(format!(
            "the client receives {early:?} before anything is committed"
        ));
    }
    leader.commit()?;
    leader.pass(1_000)?;
    match leader.frames(stream).as_slice() {
        [ServerFrame::AttachRefused(_)] => Ok(()),
        other => Err(format!(
            "once the end is committed, the client receives {other:?}"
        )),
    }
}

/// A client that keeps no zxids gets its session only after a read barrier, whether that holds before
/// or after the attachment is applied (rule R15).
pub(super) fn a_client_without_zxids_is_attached_after_a_quorum_round() -> Result<(), String> {
    for holds_barriers in [true, false] {
        let mut leader = Leader::new()?;
        let client = leader.open(1)?;
        match holds_barriers {
            true => leader.hold_barriers(),
            false => leader.hold_proposals(),
        }
        let stream = leader.ask_again_after(&client, SEEN_ALL);
        leader.run()?;
        let early = leader.frames(stream);
        leader.answer_barriers()?;
        leader.commit()?;
        match (early.as_slice(), leader.frames(stream).as_slice()) {
            ([], [ServerFrame::Attached { .. }]) => {}
            (early, late) => return Err(format!("the client receives {early:?}, then {late:?}")),
        }
    }
    Ok(())
}

/// A heartbeat is acknowledged only after a quorum round, so that a deposed leader cannot extend
/// leases (rule R16).
pub(super) fn a_heartbeat_waits_for_a_quorum() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let client = leader.open(1)?;
    leader.hold_barriers();
    leader.heartbeat(&client, 1);
    leader.pass(500)?;
    if !leader.acknowledged.is_empty() {
        return Err("the heartbeat is acknowledged while no quorum answers".to_owned());
    }
    leader.answer_barriers()?;
    leader.pass(100)?;
    match leader.acknowledged.as_slice() {
        [1] => Ok(()),
        other => Err(format!("the acknowledged heartbeats are {other:?}")),
    }
}

/// The log contains a session's end that is not committed yet, and the leader has discarded its
/// overlay. It must not acknowledge the session's heartbeats, or the client relies on its lease
/// while another client gets its locks (rule R16).
pub(super) fn a_session_that_the_log_ends_has_no_lease() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let client = leader.open(1)?;
    leader.hold_proposals();
    leader.pass(11_000)?;
    leader.ask_session(2);
    leader.run()?;
    leader.append()?;
    leader.refuse()?;
    leader.heartbeat(&client, 1);
    leader.pass(200)?;
    leader.commit()?;
    leader.pass(200)?;
    if leader.state().session(client.session).is_some() {
        return Err("the session does not expire".to_owned());
    }
    match leader.acknowledged.as_slice() {
        [] => Ok(()),
        other => Err(format!(
            "heartbeats of an expired session are acknowledged: {other:?}"
        )),
    }
}

/// A session does not expire before a quorum has answered: heartbeats that arrived before its
/// deadline may not have been processed yet (rule R16).
pub(super) fn a_session_expires_after_a_quorum_round() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let client = leader.open(1)?;
    leader.hold_barriers();
    leader.pass(15_000)?;
    if leader.state().session(client.session).is_none() {
        return Err("the session expires while no quorum answers".to_owned());
    }
    leader.answer_barriers()?;
    leader.pass(1_000)?;
    match leader.state().session(client.session) {
        None => Ok(()),
        Some(_) => Err("the session does not expire once a quorum has answered".to_owned()),
    }
}

/// A client that attaches again after its session's timeout, but before the session expires, keeps
/// the session. This holds even if the leader has not executed the attachment yet (rule R16).
pub(super) fn a_session_that_attaches_does_not_expire() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let client = leader.open(1)?;
    leader.hold_barriers();
    leader.pass(11_000)?;
    leader.ask_again(&client);
    leader.answer_barriers()?;
    leader.pass(1_000)?;
    match leader.state().session(client.session) {
        Some(_) => Ok(()),
        None => Err("the session expires while its client attaches".to_owned()),
    }
}

/// A leader executes a request, and is deposed before the request is committed. The client is asked
/// to resend it as soon as there is a leader, not after a timeout (rule R2).
pub(super) fn requests_are_resent_after_a_leader_change() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    leader.hold_proposals();
    let id = leader.ask(&mut client, create("/a", false));
    leader.run()?;
    leader.elect()?;
    match leader.frames(client.stream).as_slice() {
        [ServerFrame::Rewind { next }] if *next == id => Ok(()),
        other => Err(format!("after the election, the client receives {other:?}")),
    }
}

/// A request waits long for its commit, as behind a thin link. A copy of it would make that worse (rule R2).
pub(super) fn delayed_requests_are_forwarded_once() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    leader.hold_proposals();
    let id = leader.ask(&mut client, create("/a", false));
    leader.pass(9_000)?;
    let early = leader.frames(client.stream);
    if !early.is_empty() {
        return Err(format!("during the delay, the client receives {early:?}"));
    }
    leader.commit()?;
    leader.reply(&client, id).map(drop)
}

/// A follower's leader takes no requests, as behind a thin link. They must not pile up without a limit (rule R79).
pub(super) fn a_follower_forwards_only_what_its_link_can_hold() -> Result<(), String> {
    let mut server = Leader::new()?;
    let mut client = server.open(1)?;
    server.testbed.depose();
    let change = ConsensusEvent::LeaderChanged {
        term: server.testbed.term().next(),
        leader: Some(folkmoot_proto::ServerId(2)),
    };
    server.testbed.consensus(super::leader::SERVER, change);
    let value = TreeOperation::set("/a", vec![0; 1 << 20], None);
    for _ in 0..40 {
        server.ask(&mut client, Operation::Tree(value.clone()));
    }
    server.run()?;
    match server.frames(client.stream).as_slice() {
        [
            ServerFrame::NotAdmitted {
                id,
                reason: NotAdmitted::Overloaded,
            },
        ] if id.0 == 32 => Ok(()),
        other => Err(format!("after 40 MiB, the client receives {other:?}")),
    }
}

/// The number of nodes that a session can own is limited, so that its end fits into one entry.
/// Otherwise, the session could never be closed (rule R32).
pub(super) fn a_sessions_end_fits_one_entry() -> Result<(), String> {
    let mut leader = Leader::with_limits(Limits {
        txn_bytes_max: TXN_BYTES_MIN,
        ..Limits::default()
    })?;
    let mut client = leader.open(1)?;
    let mut path = String::new();
    for _ in 0..3 {
        path = format!("{path}/{}", "n".repeat(250));
        let created = leader.call(&mut client, create(&path, false))?;
        created.map_err(|refusal| refusal.to_string())?;
    }
    let name = "n".repeat(250);
    let mut refused = false;
    for number in 0..1_200 {
        let node = create(&format!("{path}/{name}{number}"), true);
        refused |= leader.call(&mut client, node)?.is_err();
    }
    let reply = leader.call(&mut client, Operation::CloseSession)?;
    if leader.state().session(client.session).is_some() {
        return Err(format!(
            "closing the session returns {reply:?}, but the session still exists"
        ));
    }
    match refused {
        true => Ok(()),
        false => Err("the session owns 1,200 nodes, and none was refused".to_owned()),
    }
}

/// The session of a ZooKeeper client can have more nodes than one entry can delete. It ends in steps,
/// and its client cannot return to the remaining nodes, even with another leader (rule R32).
pub(super) fn a_large_session_ends_in_steps() -> Result<(), String> {
    return_during_the_end(Zxid::ZERO)
}

pub(super) fn no_stream_shares_a_session_that_is_ending() -> Result<(), String> {
    return_during_the_end(SHARED)
}

fn return_during_the_end(last_seen: Zxid) -> Result<(), String> {
    let mut leader = Leader::with_limits(Limits {
        txn_bytes_max: TXN_BYTES_MIN,
        ..Limits::default()
    })?;
    leader.raise_feature_level()?;
    let mut client = leader.open(1)?;
    for number in 0..200 {
        let node = NewNode {
            path: format!("/{}{number}", "n".repeat(8000)),
            data: Some(Vec::new()),
            acl: Vec::new(),
            ephemeral: true,
            sequential: false,
            life: Life::Unlimited,
        };
        let write = Operation::ZooKeeper(Box::new(Write {
            identities: Identities::default(),
            operations: vec![WriteOperation::Create(node)],
        }));
        let created = leader.call(&mut client, write)?;
        created.map_err(|refusal| refusal.to_string())?;
    }
    leader.hold_proposals();
    leader.ask(&mut client, Operation::CloseSession);
    leader.run()?;
    leader.append()?;
    leader.elect()?;
    let returned = leader.ask_again_after(&client, last_seen);
    leader.run()?;
    leader.commit()?;
    if leader.state().session(client.session).is_some() {
        return Err("the closed session still exists".to_owned());
    }
    match leader.frames(returned).as_slice() {
        [ServerFrame::AttachRefused(_)] => Ok(()),
        other => Err(format!("a client that returns receives {other:?}")),
    }
}

/// A client of the former cluster must not continue its session in a restored one, which may lack
/// its locks (rule R47).
pub(super) fn a_restored_cluster_has_other_secrets() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let client = leader.open(1)?;
    let state = leader.execution().state_mut();
    let secret = state.session(client.session).map(|session| session.secret);
    let (meta, records) = all_records(state).ok_or("the state has too many views")?;
    let records = records.into_iter();
    let records = records.filter_map(|record| Some((record.key, record.value?)));
    let restored = State::from_records(&meta, records).map_err(|error| error.to_string())?;
    let restored = restored.renewed(bootstrap(3), meta.zxid);
    let restored = restored.map_err(|error| error.to_string())?;
    if restored.session(client.session).is_none() {
        return Err("the restored cluster lacks the session, so that it cannot expire".to_owned());
    }
    match secret.and_then(|secret| restored.session_by_secret(secret)) {
        None => Ok(()),
        Some(session) => Err(format!("session {session} still has its secret")),
    }
}

/// An entry of the former term creates a node, and is committed only with the new leader's first
/// entry. A second creation must wait for that, and fail (rule R4).
pub(super) fn a_new_leader_waits_for_its_first_entry() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let (mut first, mut second) = (leader.open(1)?, leader.open(2)?);
    leader.hold_proposals();
    leader.ask(&mut first, create("/a", false));
    leader.run()?;
    leader.append()?;
    leader.begin_term();
    let id = leader.ask(&mut second, create("/a", false));
    leader.pass(100)?;
    if !leader.testbed.proposed.is_empty() {
        return Err("the leader executes a request before its first entry".to_owned());
    }
    leader.commit_first_entry()?;
    leader.commit()?;
    match leader.reply(&second, id)? {
        Ok(_) => Err("the node is created twice".to_owned()),
        Err(_) => Ok(()),
    }
}

/// The heartbeats of a client count while its attachment waits for a commit, but only with the session's
/// secret, and after a quorum round (rule R15).
pub(super) fn a_moving_client_renews_its_lease_through_a_quorum() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    let (stream, by_client) = (client.stream, true);
    leader.client_event(folkmoot_core::execution::ClientEvent::StreamClosed { stream, by_client });
    client.epoch = MOVING;
    leader.heartbeat(&client, 1);
    leader.pass(200)?;
    leader.hold_proposals();
    leader.hold_barriers();
    client.stream = leader.ask_again(&client);
    leader.heartbeat(&client, 2);
    leader.pass(500)?;
    let early = leader.acknowledged.clone();
    leader.answer_barriers()?;
    leader.pass(100)?;
    match (early.as_slice(), leader.acknowledged.as_slice()) {
        ([], [2]) => Ok(()),
        other => Err(format!(
            "the heartbeats acknowledged before and after the round are {other:?}"
        )),
    }
}

/// The ceiling of a former leader counts only if no later one can have extended the lease (rule R53).
pub(super) fn no_former_silence_ends_a_later_lease() -> Result<(), String> {
    for (terms_ago, has_contact) in [(1, false), (1, true), (2, false)] {
        let mut leader = Leader::new()?;
        let client = leader.open(1)?;
        leader.elect()?;
        leader.elect()?;
        if has_contact {
            leader.heartbeat(&client, 1);
        }
        leader.pass(200)?;
        let term = Term(leader.state().position().term.0 - terms_ago);
        let sessions = vec![(client.session, 100)];
        leader.peer(
            2,
            ExecutionMessage::ToLeader(LeaderMessage::Ceilings { term, sessions }),
        );
        leader.pass(1_000)?;
        let is_open = leader.state().session(client.session).is_some();
        if is_open != (has_contact || terms_ago > 1) {
            return Err(format!(
                "open: {is_open}, {terms_ago} terms later, contact: {has_contact}"
            ));
        }
    }
    Ok(())
}

/// An idle leader writes only while a deadline is pending (rule R9).
pub(super) fn only_a_pending_deadline_records_the_clock() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    leader.mount(&mut client, Known::Queue)?;
    leader.wait(
        &mut client,
        invoke(Known::Queue, "take", r#"{"name":"0","wait_ms":7000}"#),
    )?;
    let mut writes = Vec::new();
    for sequence in 1..=3 {
        let before = leader.state().zxid();
        leader.heartbeat(&client, sequence);
        leader.pass(6_500)?;
        writes.push(leader.state().zxid().0 - before.0);
    }
    match writes[..] {
        [3, _, 0] => Ok(()),
        _ => Err(format!(
            "before, around and after the deadline, there are {writes:?} writes"
        )),
    }
}
