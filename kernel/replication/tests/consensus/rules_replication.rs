//! Replication from a leader to its followers.

use folkmoot_proto::LogIndex;
use folkmoot_proto::peer::ConsensusMessage;
use folkmoot_replication::consensus::{
    Action, Consensus, LogRead, LogReadId, LogReadRequest, ProposeRefused,
};
use folkmoot_replication::log::LogRecord;

use crate::consensus::fixtures::*;

fn snapshot_needed(to: u64, in_term: u64) -> Action {
    Action::SnapshotNeeded {
        to: server(to),
        term: term(in_term),
    }
}

/// R17: a leader sends appends before they are durable on its own disk, and counts itself only
/// afterwards.
#[test]
fn r17_a_leader_sends_first_and_counts_itself_when_durable() {
    let mut machine = settled_leader(3, &[3]);
    machine.handle_message(at(1000), server(3), append_ok(4, 1, 3));
    drain(&mut machine);
    machine.propose(at(1001), batch(4, 2, 3)).unwrap();
    let actions = drain(&mut machine);
    let write = persist_id(&actions);
    assert_eq!(sent(&actions).len(), 2);
    machine.handle_message(at(1002), server(2), append_ok(4, 1, 4));
    assert_eq!(machine.status().commit_index, index(3), "one disk of three");
    machine.handle_durable(at(1003), write);
    assert_eq!(machine.status().commit_index, index(4));
    assert_eq!(committed(&drain(&mut machine)), [4]);
}

/// R17: two followers form a quorum without the leader's disk, but the leader applies only entries
/// that are durable on its own disk.
#[test]
fn r17_committed_entries_are_applied_when_durable_here() {
    let mut machine = settled_leader(3, &[3]);
    machine.handle_message(at(1000), server(3), append_ok(4, 1, 3));
    machine.propose(at(1001), batch(4, 2, 3)).unwrap();
    let write = persist_id(&drain(&mut machine));
    for peer in [2, 3] {
        machine.handle_message(at(1002), server(peer), append_ok(4, 1, 4));
    }
    assert_eq!(machine.status().commit_index, index(4));
    assert!(committed(&drain(&mut machine)).is_empty());
    machine.handle_durable(at(1003), write);
    assert_eq!(committed(&drain(&mut machine)), [4]);
}

/// Raft §5.4.2: an entry of an earlier term is not committed merely because it is on a quorum.
#[test]
fn entries_of_earlier_terms_are_committed_by_one_of_the_own_term() {
    let (mut machine, write) = leader(3, &[2, 3]);
    machine.handle_message(at(1000), server(2), append_ok(4, 1, 3));
    assert_eq!(machine.status().commit_index, LogIndex::ZERO);
    machine.handle_message(at(1000), server(2), append_ok(4, 1, 4));
    assert_eq!(machine.status().commit_index, LogIndex::ZERO);
    machine.handle_durable(at(1000), write);
    assert_eq!(committed(&drain(&mut machine)), [1, 2, 3, 4]);
}

/// R19: if no append follows that could carry the new commit index, a heartbeat does. It names no
/// entry that the follower has not acknowledged (rule R18).
#[test]
pub(crate) fn r19_a_new_commit_index_is_sent_immediately() {
    let (mut machine, write) = leader(3, &[3]);
    machine.handle_durable(at(1000), write);
    drain(&mut machine);
    machine.handle_message(at(1000), server(2), append_ok(4, 1, 3));
    assert_eq!(drain_sent(&mut machine), [(2, heartbeat(4, 3, 1))]);
    machine.handle_message(at(1001), server(3), append_ok(4, 1, 2));
    machine.handle_message(at(1001), server(3), append_ok(4, 1, 3));
    drain(&mut machine);
    machine.propose(at(1002), batch(4, 2, 3)).unwrap();
    let commit = |(to, message)| match message {
        ConsensusMessage::Append { commit, .. } => Some((to, commit.0)),
        _ => None,
    };
    let commits: Vec<_> = drain_sent(&mut machine)
        .into_iter()
        .filter_map(commit)
        .collect();
    assert_eq!(commits, [(2, 3), (3, 3)]);
}

/// R18: a heartbeat with a commit index can overtake the append.
#[test]
fn r18_commit_is_clamped_to_what_is_verified_in_this_term() {
    let mut machine = follower(3, &[2, 2, 3]);
    let deliver = |machine: &mut Consensus, message| {
        machine.handle_message(at(0), server(2), message);
        let actions = drain(machine);
        if actions
            .iter()
            .any(|action| matches!(action, Action::Persist { .. }))
        {
            machine.handle_durable(at(0), persist_id(&actions));
        }
        machine.status().commit_index.0
    };
    assert_eq!(
        deliver(&mut machine, heartbeat(5, 4, 1)),
        0,
        "nothing is verified"
    );
    assert_eq!(deliver(&mut machine, append(5, (2, 2), 4, &[])), 2);
    assert_eq!(
        deliver(&mut machine, append(5, (2, 2), 4, &[entry(3, 2)])),
        3
    );
    assert_eq!(deliver(&mut machine, heartbeat(5, 4, 2)), 3);
    assert_eq!(
        deliver(&mut machine, append(5, (3, 2), 1, &[entry(4, 5)])),
        3,
        "it never goes back"
    );
    assert_eq!(deliver(&mut machine, heartbeat(5, 4, 3)), 4);
    // Each new term must verify the log again.
    assert_eq!(
        deliver(&mut machine, append(5, (4, 5), 4, &[entry(5, 5)])),
        4
    );
    assert_eq!(deliver(&mut machine, heartbeat(6, 5, 1)), 4);
}

/// An old message with fewer entries must not remove those of a newer one (Raft §5.3).
#[test]
fn a_late_append_truncates_nothing() {
    let mut machine = follower(3, &[3]);
    let all = [entry(3, 3), entry(4, 3)];
    machine.handle_message(at(0), server(2), append(3, (2, 3), 0, &all));
    make_durable(&mut machine, at(1));
    assert_eq!(drain_sent(&mut machine), [(2, append_ok(3, 1, 4))]);
    machine.handle_message(at(2), server(2), append(3, (2, 3), 0, &all[..1]));
    let actions = drain(&mut machine);
    assert_eq!(records(&actions), []);
    assert_eq!(sent(&actions), [(2, append_ok(3, 1, 4))]);
    assert_eq!(machine.last_appended(), index(4));
}

/// R24: a truncation is a record, in the same write as the new entries.
#[test]
fn r24_a_conflicting_entry_truncates_by_a_record() {
    let mut machine = follower(3, &[2, 2, 2]);
    let new = [entry(3, 3), entry(4, 3)];
    machine.handle_message(at(0), server(2), append(3, (2, 2), 0, &new));
    let records = records(&drain(&mut machine));
    let [third, fourth] = new;
    assert_eq!(
        records,
        [
            LogRecord::Truncate { last: index(2) },
            LogRecord::Entry(third),
            LogRecord::Entry(fourth)
        ]
    );
}

#[test]
fn a_follower_says_where_its_log_differs() {
    for (terms, prev, own, first) in [
        (&[2, 2][..], (7, 3), None, 4),
        (&[2, 2, 2], (4, 3), Some(2), 2),
        (&[1, 1, 2, 2, 3], (5, 3), Some(2), 4),
    ] {
        let mut machine = follower(4, terms);
        machine.handle_message(at(0), server(2), append(4, prev, 0, &[]));
        let answer = append_conflict(4, prev.0, own, first);
        assert_eq!(drain_sent(&mut machine), [(2, answer)]);
    }
}

/// Raft §5.3: conflicts are resolved term by term, not entry by entry.
#[test]
fn a_conflict_is_repaired_a_term_at_a_time() {
    // The leader's log: entry 1 is the bootstrap entry, 2 to 5 have the terms 1, 1, 4 and 4, and 6
    // is the no-op.
    let next = |answer: ConsensusMessage| {
        let (mut machine, _) = leader(4, &[1, 1, 4, 4]);
        machine.handle_message(at(1000), server(2), answer);
        sent_append(&mut machine).map(|(prev_index, entries)| (prev_index.0, entries.len()))
    };
    assert_eq!(
        next(append_conflict(5, 5, None, 3)),
        Some((2, 4)),
        "the follower's log is shorter"
    );
    assert_eq!(
        next(append_conflict(5, 5, Some(3), 4)),
        Some((3, 3)),
        "the leader does not have the term"
    );
    assert_eq!(
        next(append_conflict(5, 5, Some(1), 2)),
        Some((3, 3)),
        "the leader's last entry of the term"
    );
    assert_eq!(
        next(append_conflict(5, 4, None, 3)),
        None,
        "not a reply to this probe"
    );
}

/// Appends are sent without waiting for acknowledgements, up to the limit of bytes in flight.
#[test]
fn appends_are_pipelined_up_to_a_limit() {
    let mut machine = {
        let mut config = config(1);
        config.inflight_bytes_max = 3 * (64 + 5);
        let log = log(3, 3, &[3]);
        elected(Consensus::recover(config, log, 1, at(0)).unwrap())
    };
    machine.handle_message(at(1000), server(2), append_ok(4, 1, 3));
    drain(&mut machine);
    let mut to_2 = Vec::new();
    for zxid in 2..8 {
        machine.propose(at(1001), batch(4, zxid, zxid + 1)).unwrap();
        let sent = drain_sent(&mut machine);
        to_2.push(sent.iter().filter(|(to, _)| *to == 2).count());
    }
    assert_eq!(to_2, [1, 1, 1, 0, 0, 0]);
    machine.handle_message(at(1002), server(2), append_ok(4, 1, 5));
    let (prev_index, entries) = sent_append(&mut machine).expect("an append");
    assert_eq!((prev_index.0, entries.len()), (6, 3));
}

fn elected(mut machine: Consensus) -> Consensus {
    machine.handle_timeout(at(1000));
    drain(&mut machine);
    machine.handle_message(at(1000), server(2), vote_reply(4, true, true));
    make_durable(&mut machine, at(1000));
    machine.handle_message(at(1000), server(2), vote_reply(4, false, true));
    drain(&mut machine);
    machine
}

/// If an acknowledgement is lost, the leader requests it without sending the entries again.
#[test]
fn a_lost_acknowledgement_is_asked_for() {
    let mut machine = settled_leader(3, &[3]);
    machine.propose(at(1000), batch(4, 2, 3)).unwrap();
    drain(&mut machine);
    machine.handle_timeout(at(1050));
    machine.handle_message(at(1050), server(2), heartbeat_reply(4, 2, 4));
    machine.handle_timeout(at(1250));
    drain(&mut machine);
    machine.handle_message(at(1250), server(2), heartbeat_reply(4, 3, 4));
    let question = ConsensusMessage::Append {
        term: term(4),
        prev_index: index(4),
        prev_term: term(4),
        commit: index(3),
        round: 3,
        entries: vec![],
    };
    assert_eq!(drain_sent(&mut machine), [(2, question)]);
}

/// If a peer's acknowledgements are lost while its limit of bytes in flight is reached, and the log
/// no longer has these entries, the leader cannot request the acknowledgements. The peer gets a
/// snapshot instead.
#[test]
fn a_lost_acknowledgement_of_compacted_entries_ends_in_a_snapshot() {
    let mut machine = {
        let mut config = config(1);
        config.inflight_bytes_max = 64 + 5;
        elected(Consensus::recover(config, log(3, 3, &[3]), 1, at(0)).unwrap())
    };
    for peer in [2, 3] {
        machine.handle_message(at(1000), server(peer), append_ok(4, 1, 3));
    }
    drain(&mut machine);
    for zxid in 2..5 {
        machine.propose(at(1001), batch(4, zxid, zxid + 1)).unwrap();
        make_durable(&mut machine, at(1001));
        machine.handle_message(at(1001), server(2), append_ok(4, 1, zxid + 2));
    }
    assert!(committed(&drain(&mut machine)).ends_with(&[6]));
    machine.log_removed(at(1002), index(6));
    machine.handle_timeout(at(1050));
    machine.handle_message(at(1050), server(3), heartbeat_reply(4, 2, 4));
    drain(&mut machine);
    machine.handle_timeout(at(1300));
    drain(&mut machine);
    machine.handle_message(at(1300), server(3), heartbeat_reply(4, 3, 4));
    assert_eq!(drain(&mut machine), [snapshot_needed(3, 4)]);
}

/// R25: a peer that has received a snapshot, and has not made its record durable yet, reports its
/// position in the replies to heartbeats. It gets no second snapshot.
#[test]
fn r25_a_snapshot_is_not_sent_again_while_its_record_is_written() {
    let mut machine = settled_leader(3, &[3]);
    machine.log_removed(at(1000), index(3));
    machine.handle_message(at(1001), server(3), append_conflict(4, 2, None, 1));
    assert_eq!(drain(&mut machine), [snapshot_needed(3, 4)]);
    machine.snapshot_sent(at(1010), server(3));
    let mut appends = Vec::new();
    for round in 2..=12 {
        let now = at(1000 + 50 * (round - 1));
        machine.handle_timeout(now);
        machine.handle_message(now, server(2), heartbeat_reply(4, round, 3));
        machine.handle_message(now, server(3), heartbeat_reply(4, round, 3));
        let actions = drain(&mut machine);
        assert!(!actions.contains(&snapshot_needed(3, 4)));
        let to_it = sent(&actions).into_iter().filter_map(|sent| match sent {
            (3, ConsensusMessage::Append { prev_index, .. }) => Some(prev_index.0),
            _ => None,
        });
        appends.extend(to_it);
    }
    assert_eq!(appends, [3, 3, 3], "probes after the snapshot");
}

/// A peer whose disk is full refuses each snapshot. If the leader offered none because it was busy with
/// another peer, the next offer follows soon.
#[test]
fn a_snapshot_that_was_refused_is_offered_again_after_a_pause() {
    for (is_refused, pause) in [(false, 150..250), (true, 5000..5300)] {
        let mut machine = settled_leader(3, &[3]);
        machine.log_removed(at(1000), index(3));
        machine.handle_message(at(1000), server(3), append_conflict(4, 2, None, 1));
        let needed = snapshot_needed(3, 4);
        assert_eq!(drain(&mut machine), std::slice::from_ref(&needed));
        if is_refused {
            machine.snapshot_begun(at(1000), server(3), index(3));
        }
        machine.snapshot_failed(at(1000), server(3));
        let offered_after = (2..).find(|round| {
            let now = at(1000 + 50 * (round - 1));
            machine.handle_timeout(now);
            machine.handle_message(now, server(2), heartbeat_reply(4, *round, 3));
            machine.handle_message(now, server(3), heartbeat_reply(4, *round, 0));
            drain(&mut machine).contains(&needed)
        });
        let after_ms = 50 * (offered_after.unwrap() - 1);
        assert!(pause.contains(&after_ms), "{after_ms} ms");
    }
}

/// Entries that are no longer in memory are read from the log. If the log no longer has them, the
/// peer gets a snapshot.
#[test]
fn old_entries_are_read_back_or_a_snapshot_is_needed() {
    let mut recovered = log(3, 3, &[2, 2, 3, 3]);
    recovered.recent.drain(..3);
    let mut machine = elected(recover(1, recovered));
    machine.handle_message(at(1000), server(2), append_conflict(4, 5, None, 2));
    let read = |id, from, to| {
        Action::ReadLog(LogReadRequest {
            id: LogReadId(id),
            from: index(from),
            to: index(to),
            bytes_max: 1024 * 1024,
        })
    };
    assert_eq!(drain(&mut machine), [read(1, 2, 3)]);
    let (id, entries) = (LogReadId(1), vec![entry(2, 2)]);
    machine.handle_log_read(at(1001), LogRead { id, entries });
    let sent = drain_sent(&mut machine);
    assert_eq!(sent, [(2, append(4, (1, 0), 0, &[entry(2, 2)]))]);
    machine.handle_message(at(1002), server(2), append_ok(4, 1, 2));
    assert_eq!(drain(&mut machine), [read(2, 3, 3)]);
    let (id, entries) = (LogReadId(2), vec![]);
    machine.handle_log_read(at(1003), LogRead { id, entries });
    assert_eq!(drain(&mut machine), [snapshot_needed(2, 4)]);
    // The log still has entry 2, but not the one that the peer needs next.
    machine.handle_message(at(1004), server(2), heartbeat_reply(4, 1, 2));
    assert_eq!(drain(&mut machine), []);
    machine.handle_message(at(1004), server(2), append_ok(4, 1, 2));
    assert_eq!(drain(&mut machine), []);
    machine.handle_message(at(1005), server(2), heartbeat_reply(4, 1, 3));
    let rest = [entry(4, 3), entry(5, 3), no_op(6, 4, 5)];
    let sent = drain_sent(&mut machine);
    assert_eq!(sent, [(2, append(4, (3, 2), 0, &rest))]);
}

/// The leader reads entries for a peer only once, however often the peer replies meanwhile.
#[test]
fn entries_are_read_back_once() {
    let mut recovered = log(3, 3, &[2, 2, 3, 3]);
    recovered.recent.drain(..3);
    let mut machine = elected(recover(1, recovered));
    machine.handle_message(at(1000), server(2), append_conflict(4, 5, None, 2));
    let mut reads = Vec::new();
    for round in 2..=12 {
        machine.handle_timeout(at(1000 + 50 * round));
        machine.handle_message(
            at(1000 + 50 * round),
            server(2),
            heartbeat_reply(4, round, 0),
        );
        for action in drain(&mut machine) {
            if let Action::ReadLog(read) = action {
                reads.push(read.id);
            }
        }
    }
    assert_eq!(reads, [LogReadId(1)]);
    let entries = vec![entry(2, 2)];
    let id = LogReadId(1);
    machine.handle_log_read(at(1700), LogRead { id, entries });
    let read = (index(1), vec![entry(2, 2)]);
    assert_eq!(sent_append(&mut machine), Some(read));
}

/// There is at most one log read for each peer, even if its result is no longer needed.
#[test]
fn a_peer_that_moves_on_does_not_begin_another_read() {
    let mut recovered = log(3, 3, &[2, 2, 3, 3]);
    recovered.recent.drain(..4);
    let mut machine = elected(recover(1, recovered));
    let mut reads = Vec::new();
    let mut deliver = |machine: &mut Consensus, message| {
        machine.handle_message(at(1000), server(2), message);
        let actions = drain(machine);
        let new = actions.iter().filter_map(|action| match action {
            Action::ReadLog(read) => Some((read.id.0, read.from.0)),
            _ => None,
        });
        reads.extend(new);
        actions
    };
    deliver(&mut machine, append_conflict(4, 5, Some(2), 3));
    deliver(&mut machine, append_conflict(4, 3, None, 2));
    deliver(&mut machine, append_conflict(4, 3, None, 2));
    // The log no longer has the entries that were read first, but the peer does not need them any
    // more.
    let unwanted = LogRead {
        id: LogReadId(1),
        entries: vec![],
    };
    machine.handle_log_read(at(1001), unwanted);
    let actions = drain(&mut machine);
    assert_eq!(reads, [(1, 4)]);
    assert!(
        matches!(
            actions[..],
            [Action::ReadLog(LogReadRequest {
                id: LogReadId(2),
                from: LogIndex(2),
                ..
            })]
        ),
        "{actions:?}"
    );
}

/// If a peer has lost acknowledged entries without noticing, the leader sends them again.
#[test]
fn entries_that_a_peer_has_lost_are_sent_again() {
    let mut machine = settled_leader(3, &[3]);
    machine.propose(at(1000), batch(4, 2, 3)).unwrap();
    machine.handle_message(at(1000), server(2), append_ok(4, 1, 4));
    drain(&mut machine);
    machine.propose(at(1001), batch(4, 3, 4)).unwrap();
    drain(&mut machine);
    let mut firsts = Vec::new();
    for round in 2..=20 {
        let now = at(1000 + 50 * round);
        machine.handle_timeout(now);
        machine.handle_message(now, server(2), heartbeat_reply(4, round, 0));
        machine.handle_message(now, server(3), heartbeat_reply(4, round, 0));
        for (to, message) in drain_sent(&mut machine) {
            if let (2, ConsensusMessage::Append { prev_index, .. }) = (to, message) {
                firsts.push(prev_index.0);
                let answer = append_conflict(4, prev_index.0, None, 3);
                if prev_index.0 > 2 {
                    machine.handle_message(now, server(2), answer);
                }
            }
        }
    }
    assert!(firsts.starts_with(&[5, 4, 2]), "{firsts:?}");
}

/// R17: an acknowledgement does not count after the peer has lost the entry.
#[test]
fn r17_an_acknowledgement_is_not_counted_when_the_peer_lost_the_entry() {
    let mut machine = settled_leader(3, &[3]);
    machine.propose(at(1000), batch(4, 2, 3)).unwrap();
    let write = persist_id(&drain(&mut machine));
    machine.handle_message(at(1000), server(2), append_ok(4, 1, 4));
    // Server 2 restarts without the entry, and the leader sends it a probe.
    machine.handle_timeout(at(1250));
    machine.handle_message(at(1250), server(3), heartbeat_reply(4, 2, 0));
    machine.handle_message(at(1250), server(2), heartbeat_reply(4, 2, 0));
    drain(&mut machine);
    machine.handle_message(at(1251), server(2), append_conflict(4, 4, None, 4));
    let again = drain_sent(&mut machine);
    assert!(
        matches!(&again[..], [(2, ConsensusMessage::Append { entries, .. })] if entries.len() == 1),
        "{again:?}"
    );
    machine.handle_durable(at(1252), write);
    assert_eq!(machine.status().commit_index, index(3), "one disk of three");
    machine.handle_message(at(1253), server(2), append_ok(4, 1, 4));
    assert_eq!(machine.status().commit_index, index(4));
}

/// Messages that no correct leader can send are dropped without a reply.
#[test]
fn invalid_messages_are_dropped() {
    for entries in [
        vec![entry(4, 3)],
        vec![entry(3, 2)],
        vec![entry(3, 9)],
        vec![entry(3, 3), entry(5, 3)],
        vec![entry(3, 3), entry(3, 3)],
    ] {
        let mut machine = follower(3, &[3]);
        machine.handle_message(at(0), server(2), append(3, (2, 3), 9, &entries));
        let actions = drain(&mut machine);
        assert_eq!(
            (sent(&actions), records(&actions)),
            (vec![], vec![]),
            "{entries:?}"
        );
        assert_eq!(machine.last_appended(), index(2));
    }
    let mut machine = settled_leader(3, &[3]);
    machine.handle_message(at(1000), server(2), append_ok(4, 1, 99));
    machine.handle_message(at(1000), server(2), append_ok(4, 77, 3));
    machine.handle_message(at(1000), server(9), append_ok(4, 1, 3));
    assert_eq!(drain(&mut machine), []);
    assert_eq!(machine.status().commit_index, index(3));
    machine.handle_timeout(at(1300));
    drain(&mut machine);
    machine.handle_message(at(1300), server(2), heartbeat_reply(4, 2, u64::MAX));
    machine.handle_message(
        at(1300),
        server(3),
        append_conflict(4, u64::MAX, None, u64::MAX),
    );
    let mut follower = follower(3, &[3]);
    let beyond = append(3, (u64::MAX, 3), 9, &[entry(3, 3)]);
    follower.handle_message(at(0), server(2), beyond);
    assert_eq!(drain(&mut follower).len(), 1, "only the change of leader");
}

/// The entries that are not yet durable on the leader and on its peers are limited in size. One
/// batch is always accepted.
#[test]
fn unsettled_entries_have_a_cap() {
    let mut config = config(1);
    config.cache_bytes_max = 2 * (64 + 5) - 1;
    let mut machine = elected(Consensus::recover(config, log(3, 3, &[3]), 1, at(0)).unwrap());
    // The no-op takes 64 bytes.
    let first = machine.propose(at(1001), batch(4, 2, 3));
    assert_eq!(first, Ok(index(4)));
    let write = persist_id(&drain(&mut machine));
    let full = machine.propose(at(1001), batch(4, 3, 4));
    assert_eq!(full, Err(ProposeRefused::Full));
    for peer in [2, 3] {
        machine.handle_message(at(1002), server(peer), append_ok(4, 1, 4));
    }
    let full = machine.propose(at(1002), batch(4, 3, 4));
    assert_eq!(
        full,
        Err(ProposeRefused::Full),
        "the entry is not durable on the leader"
    );
    machine.handle_durable(at(1003), write);
    assert_eq!(machine.propose(at(1003), batch(4, 3, 4)), Ok(index(5)));
}

/// Acknowledgements of an earlier term do not count in this one.
#[test]
fn answers_of_earlier_terms_are_not_counted() {
    let (mut machine, write) = leader(3, &[3]);
    machine.handle_durable(at(1000), write);
    machine.handle_message(at(1000), server(2), append_ok(3, 1, 3));
    let late = append_conflict(3, 2, None, 1);
    machine.handle_message(at(1000), server(2), late);
    assert_eq!(machine.status().commit_index, LogIndex::ZERO);
}

#[test]
#[should_panic(expected = "two leaders in term 3")]
fn a_second_leader_in_a_term_stops_the_server() {
    let mut machine = follower(3, &[3]);
    machine.handle_message(at(0), server(2), heartbeat(3, 0, 1));
    machine.handle_message(at(0), server(3), heartbeat(3, 0, 1));
}

#[test]
#[should_panic(expected = "entry 2 is committed")]
fn a_leader_without_a_committed_entry_stops_the_server() {
    let mut machine = follower(3, &[3]);
    machine.handle_message(at(0), server(2), append(3, (2, 3), 2, &[]));
    machine.handle_message(at(0), server(3), append(5, (1, 0), 0, &[entry(2, 4)]));
}
