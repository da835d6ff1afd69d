//! Scenarios of a follower: what it acknowledges, applies and answers, and when it may vote.

use bytes::Bytes;
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::peer::{ConsensusMessage, ReadContext};
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::{Incarnation, LogIndex, LogTime, ServerId, Term, Zxid};
use folkmoot_replication::consensus::{Action, ConsensusEvent, RecoveredLog};

use super::consensus::{Machine, recovered, restarted};
use crate::server::CLUSTER;
use crate::world::bootstrap;

pub(super) fn entry(index: u64, term: u64) -> Entry {
    Entry {
        index: LogIndex(index),
        term: Term(term),
        last_zxid: Zxid::ZERO,
        kind: EntryKind::NoOp,
        payload: Bytes::new(),
    }
}

/// Returns an append after the entry `prev`, an index and its term.
pub(super) fn append(
    term: u64,
    prev: (u64, u64),
    commit: u64,
    entries: Vec<Entry>,
) -> ConsensusMessage {
    ConsensusMessage::Append {
        term: Term(term),
        prev_index: LogIndex(prev.0),
        prev_term: Term(prev.1),
        commit: LogIndex(commit),
        round: 1,
        entries,
    }
}

pub(super) const fn heartbeat(term: u64, commit: u64, round: u64) -> ConsensusMessage {
    ConsensusMessage::Heartbeat {
        term: Term(term),
        commit: LogIndex(commit),
        round,
        durable: None,
    }
}

/// Returns a snapshot of entry 4, from term 5.
pub(super) fn snapshot() -> StateMeta {
    StateMeta {
        cluster: CLUSTER,
        index: LogIndex(4),
        term: Term(5),
        zxid: Zxid::ZERO,
        log_time: LogTime::ZERO,
        state_hash: 0,
        feature_level: 1,
        bootstrap: bootstrap(3),
        members: Bytes::new(),
    }
}

/// Returns the announcement of the leader of term 2 that an entry is on its disk.
const fn announcement(durable: u64) -> ConsensusMessage {
    ConsensusMessage::Heartbeat {
        term: Term(2),
        commit: LogIndex::ZERO,
        round: 1,
        durable: Some(LogIndex(durable)),
    }
}

/// A write that began before a snapshot becomes durable. This does not make the entries after the
/// snapshot durable, although they have the same positions in the log (rule R17).
pub(super) fn a_snapshot_ends_the_durability_of_writes() -> Result<(), String> {
    replaced_entries_wait_for_their_own_write(|follower| {
        let now = follower.now;
        follower
            .consensus
            .snapshot_installed(now, Term(5), snapshot());
        follower.receive(3, append(5, (4, 5), 0, vec![entry(5, 5)]));
    })
}

/// The same holds for the entries after a truncation (rule R17).
pub(super) fn a_truncation_ends_the_durability_of_writes() -> Result<(), String> {
    replaced_entries_wait_for_their_own_write(|follower| {
        follower.receive(3, append(5, (4, 2), 0, vec![entry(5, 5)]));
    })
}

/// `replace` gives a follower another entry 5, while it still writes the entries 3 to 6.
fn replaced_entries_wait_for_their_own_write(replace: fn(&mut Machine)) -> Result<(), String> {
    let mut follower = restarted(false)?;
    follower.unwritten = Some(Vec::new());
    let replaced = (3..=6).map(|index| entry(index, 2)).collect();
    follower.receive(2, append(2, (2, 2), 0, replaced));
    follower.receive(3, heartbeat(5, 0, 1));
    let before = follower.unwritten.as_ref().and_then(|all| all.last());
    let before = *before.ok_or("the new term is not written")?;
    replace(&mut follower);
    follower.consensus.handle_durable(follower.now, before);
    follower.settle();
    let acknowledges = |message: &ConsensusMessage| match message {
        ConsensusMessage::AppendReply { result, .. } => matches!(result, Ok(LogIndex(5))),
        _ => false,
    };
    if follower.has_sent(acknowledges) {
        return Err("entry 5 is acknowledged before it is written".to_owned());
    }
    follower.write();
    match follower.has_sent(acknowledges) {
        true => Ok(()),
        false => Err("entry 5 is written, but not acknowledged".to_owned()),
    }
}

/// A follower that applied an entry, and lost the term in which it was committed, could accept the
/// log of an earlier leader that never had the entry (rule R17).
pub(super) fn entries_wait_for_the_term() -> Result<(), String> {
    let mut follower = restarted(false)?;
    follower.unwritten = Some(Vec::new());
    follower.receive(3, append(4, (2, 2), 2, Vec::new()));
    let applies = |action: &Action| {
        matches!(
            action,
            Action::ToExecution(ConsensusEvent::Committed { .. })
        )
    };
    if follower.done.iter().any(applies) {
        return Err("entries are applied before the term is durable".to_owned());
    }
    follower.write();
    match follower.done.iter().any(applies) {
        true => Ok(()),
        false => Err("the term is durable, but nothing is applied".to_owned()),
    }
}

/// A follower that applied an entry, and lost it in a crash, would start with a state that does not
/// follow from its log (rule R17).
pub(super) fn entries_wait_for_the_disk() -> Result<(), String> {
    let mut follower = restarted(false)?;
    follower.receive(2, heartbeat(2, 0, 1));
    follower.unwritten = Some(Vec::new());
    follower.receive(2, append(2, (2, 2), 3, vec![entry(3, 2)]));
    let applies = |action: &Action| matches!(action, Action::ToExecution(ConsensusEvent::Committed { entries }) if entries.iter().any(|it| it.index.0 == 3));
    if follower.done.iter().any(applies) {
        return Err("entry 3 is applied before it is on disk".to_owned());
    }
    follower.write();
    match follower.done.iter().any(applies) {
        true => Ok(()),
        false => Err("entry 3 is on disk, but not applied".to_owned()),
    }
}

/// Entries that match the former leader's log may not match the next leader's (rule R18).
pub(super) fn a_candidate_has_verified_nothing() -> Result<(), String> {
    let mut follower = restarted(false)?;
    follower.receive(2, append(2, (2, 2), 0, vec![entry(3, 2)]));
    follower.pass(2_000);
    follower.grant(true);
    // Another candidate wins the term.
    follower.receive(3, heartbeat(3, 3, 1));
    match follower.commit() {
        LogIndex::ZERO => Ok(()),
        commit => Err(format!(
            "entry {commit} is committed, but was not compared with the leader's log"
        )),
    }
}

/// The reply to a deposed leader names the new term, but no round. The same server may lead that
/// term, and have a round with the same number (rule R19).
pub(super) fn a_reply_to_a_deposed_leader_confirms_no_round() -> Result<(), String> {
    let mut follower = restarted(false)?;
    follower.receive(3, heartbeat(5, 0, 1));
    follower.done.clear();
    follower.receive(2, heartbeat(2, 0, 7));
    match follower.done.as_slice() {
        [
            Action::Send {
                message:
                    ConsensusMessage::HeartbeatReply {
                        term: Term(5),
                        round: 0,
                        ..
                    },
                ..
            },
        ] => Ok(()),
        done => Err(format!("the reply is {done:?}")),
    }
}

/// A new server votes only after a majority of the *others* has confirmed it, which is both of two.
/// A single one could later confirm another incarnation of the data directory (rule R21).
pub(super) fn a_new_server_is_admitted_by_a_majority_of_the_others() -> Result<(), String> {
    is_admitted_by_two(Machine::start(3, RecoveredLog::empty())?)
}

/// Checks that a new server may vote once servers 2 and 3 have confirmed it, and no earlier.
fn is_admitted_by_two(mut new: Machine) -> Result<(), String> {
    for (peer, may_vote) in [(2, false), (3, true)] {
        let known = Incarnation(1);
        new.receive(peer, ConsensusMessage::IdentityReply { known });
        if new.consensus.status().may_vote != may_vote {
            return Err(format!(
                "after the answer of server {peer}, it may vote: {}",
                !may_vote
            ));
        }
    }
    Ok(())
}

/// The disk of a server that may not vote counts for no quorum (rule R48).
pub(super) fn a_follower_without_a_vote_waits_for_the_commit_index() -> Result<(), String> {
    for is_admitted in [true, false] {
        let log = RecoveredLog {
            admitted: is_admitted,
            ..recovered(false)
        };
        let mut follower = Machine::recover(log)?;
        follower.receive(2, append(2, (2, 2), 0, vec![entry(3, 2)]));
        follower.receive(2, announcement(3));
        let commit = follower.commit();
        if (commit == LogIndex(3)) != is_admitted {
            return Err(format!(
                "with a vote: {is_admitted}; commit index: {commit}"
            ));
        }
    }
    Ok(())
}

/// A follower commits an announced entry only once its own disk has it (rule R48).
pub(super) fn an_announced_entry_waits_for_the_disk() -> Result<(), String> {
    let mut follower = restarted(false)?;
    follower.unwritten = Some(Vec::new());
    follower.receive(2, append(2, (2, 2), 0, vec![entry(3, 2)]));
    follower.receive(2, announcement(3));
    match follower.commit() {
        LogIndex(3) => Err("entry 3 is committed, but on one disk only".to_owned()),
        _ => Ok(()),
    }
}

/// An announcement says nothing about the disk of the next leader (rule R48).
pub(super) fn an_announcement_ends_with_its_term() -> Result<(), String> {
    let mut follower = restarted(false)?;
    follower.receive(2, announcement(3));
    follower.receive(3, append(3, (2, 2), 0, vec![entry(3, 3)]));
    match follower.commit() {
        LogIndex(3) => Err("entry 3 is committed, but on one disk only".to_owned()),
        _ => Ok(()),
    }
}

/// A server that may have forgotten a later term cannot confirm the leader (rule R20).
pub(super) fn a_read_without_a_vote_confirms_no_leader() -> Result<(), String> {
    let mut follower = restarted(true)?;
    follower.receive(2, heartbeat(2, 0, 1));
    let context = ReadContext {
        server: ServerId(1),
        run: 2,
        sequence: 1,
    };
    follower.consensus.read_barrier(follower.now, context);
    follower.settle();
    let has_no_vote = |message: &ConsensusMessage| {
        matches!(
            message,
            ConsensusMessage::ReadRequest {
                is_voting: Some(false),
                ..
            }
        )
    };
    match follower.has_sent(has_no_vote) {
        true => Ok(()),
        false => Err(format!("a damaged server has sent {:?}", follower.done)),
    }
}

/// Servers that have never started keep no record. So two of the four others must confirm a new
/// server themselves, or three could confirm another incarnation (rule R21).
pub(super) fn absent_servers_do_not_replace_all_records() -> Result<(), String> {
    let mut new = Machine::start(5, RecoveredLog::empty())?;
    new.consensus.count_never_started(&[4, 5].map(ServerId));
    is_admitted_by_two(new)
}
