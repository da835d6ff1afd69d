//! Durability, lost data, and the servers that count after a loss (rules R17, R21, R23, R25).

use bytes::Bytes;
use folkmoot_proto::peer::{AppendConflict, ConsensusMessage};
use folkmoot_proto::{Incarnation, LogIndex, Zxid};
use folkmoot_replication::consensus::{
    Action, Consensus, ConsensusEvent, LogReadRequest, RecoverError, RecoveredLog, bootstrap_entry,
};
use folkmoot_replication::log::LogRecord;

use crate::consensus::fixtures::*;

fn uncounted_ok(in_term: u64, matched: u64) -> ConsensusMessage {
    uncounted(append_ok(in_term, 1, matched))
}

/// Returns the same acknowledgement, for entries that the follower has committed.
fn with_commit(mut reply: ConsensusMessage) -> ConsensusMessage {
    if let ConsensusMessage::AppendReply { is_committed, .. } = &mut reply {
        *is_committed = Some(true);
    }
    reply
}

/// R17: a follower acknowledges entries only after they are durable.
#[test]
fn r17_an_acknowledgement_waits_for_the_disk() {
    let mut machine = follower(3, &[3]);
    machine.handle_message(at(0), server(2), append(3, (2, 3), 0, &[entry(3, 3)]));
    let first = drain(&mut machine);
    machine.handle_message(at(0), server(2), append(3, (3, 3), 0, &[entry(4, 3)]));
    let second = drain(&mut machine);
    assert_eq!((sent(&first), sent(&second)), (vec![], vec![]));
    machine.handle_durable(at(1), persist_id(&first));
    assert_eq!(drain_sent(&mut machine), [(2, append_ok(3, 1, 3))]);
    machine.handle_durable(at(2), persist_id(&second));
    assert_eq!(drain_sent(&mut machine), [(2, append_ok(3, 1, 4))]);
}

/// R17: the durability of a truncated entry does not apply to the one that replaces it.
#[test]
fn r17_durability_does_not_pass_to_a_replacement() {
    let mut machine = follower(3, &[3]);
    let old = [entry(3, 3), entry(4, 3)];
    machine.handle_message(at(0), server(2), append(3, (2, 3), 0, &old));
    let of_old = persist_id(&drain(&mut machine));
    machine.handle_message(at(1), server(3), append(5, (2, 3), 0, &[entry(3, 5)]));
    let of_new = persist_id(&drain(&mut machine));
    machine.handle_durable(at(2), of_old);
    assert_eq!(machine.status().durable_index, index(2));
    machine.handle_durable(at(3), of_new);
    assert_eq!(machine.status().durable_index, index(3));
    let sent = drain_sent(&mut machine);
    assert_eq!(sent, [2, 3].map(|matched| (3, append_ok(5, 1, matched))));
}

/// R17: a server passes a committed entry to execution only after both the entry and the current
/// term are durable on it.
#[test]
fn r17_committed_entries_are_handed_out_when_durable() {
    let mut machine = follower(3, &[3]);
    machine.handle_message(at(0), server(2), append(3, (2, 3), 3, &[entry(3, 3)]));
    let actions = drain(&mut machine);
    assert_eq!(machine.status().commit_index, index(3));
    assert_eq!(committed(&actions), [1, 2]);
    machine.handle_durable(at(1), persist_id(&actions));
    assert_eq!(committed(&drain(&mut machine)), [3]);

    let mut machine = follower(3, &[3]);
    machine.handle_message(at(0), server(2), append(4, (2, 3), 2, &[]));
    let actions = drain(&mut machine);
    assert!(committed(&actions).is_empty());
    machine.handle_durable(at(1), persist_id(&actions));
    assert_eq!(committed(&drain(&mut machine)), [1, 2]);
}

/// Applied entries are not passed to execution again. Entries that are no longer in memory are read
/// from the log.
#[test]
fn committed_entries_follow_what_is_applied() {
    let mut recovered = log(3, 3, &[2, 2, 3, 3]);
    recovered.recent.drain(..3);
    recovered.applied = index(1);
    let mut machine = recover(1, recovered);
    machine.handle_message(at(0), server(2), append(3, (5, 3), 5, &[]));
    let actions = drain(&mut machine);
    let Some(Action::ReadLog(LogReadRequest { id, from, to, .. })) = actions
        .iter()
        .find(|action| matches!(action, Action::ReadLog(_)))
    else {
        panic!("{actions:?}");
    };
    assert_eq!((from.0, to.0), (2, 3));
    let entries = vec![entry(2, 2), entry(3, 2)];
    let read = folkmoot_replication::consensus::LogRead { id: *id, entries };
    machine.handle_log_read(at(1), read);
    assert_eq!(committed(&drain(&mut machine)), [2, 3, 4, 5]);
}

/// R7: if execution is behind, it receives only as many entries as it has room for. The others wait
/// in the log, not in memory, and delay neither acknowledgements nor votes.
#[test]
fn r07_slow_execution_delays_nothing_else() {
    let mut config = config(1);
    (config.unapplied_bytes_max, config.cache_bytes_max) = (200, 150);
    feed_slow_execution(Consensus::recover(config, log(3, 3, &[]), 1, at(0)).unwrap());
}

#[test]
fn r51_the_entries_in_memory_stay_within_the_allowance() {
    let mut machine = Consensus::recover(config(1), log(3, 3, &[]), 1, at(0)).unwrap();
    machine.set_allowance(200);
    feed_slow_execution(machine);
}

fn feed_slow_execution(mut machine: Consensus) {
    let mut handed = Vec::new();
    for last in 2..=40 {
        let new = append(
            3,
            (last - 1, last.min(3) * u64::from(last > 2)),
            last,
            &[entry(last, 3)],
        );
        machine.handle_message(at(last), server(2), new);
        let actions = drain(&mut machine);
        handed.extend(committed(&actions));
        machine.handle_durable(at(last), persist_id(&actions));
        let actions = drain(&mut machine);
        assert!(sent(&actions).contains(&(2, with_commit(append_ok(3, 1, last)))));
        handed.extend(committed(&actions));
    }
    assert_eq!(handed, [1], "entry 1 alone is larger than the limit");
    machine.handle_message(at(5000), server(3), vote_request(4, true, (40, 3)));
    assert_eq!(drain_sent(&mut machine), [(3, vote_reply(4, true, true))]);
    // Execution makes room entry by entry, and entries that are no longer in memory are read from
    // the log.
    let mut reads = 0;
    for applied in 1..=40 {
        machine.handle_applied(at(5001), index(applied));
        let mut actions = drain(&mut machine);
        handed.extend(committed(&actions));
        while let Some(Action::ReadLog(LogReadRequest { id, from, .. })) = actions.last() {
            reads += 1;
            let entries = vec![entry(from.0, 3)];
            let read = folkmoot_replication::consensus::LogRead { id: *id, entries };
            machine.handle_log_read(at(5001), read);
            actions = drain(&mut machine);
            handed.extend(committed(&actions));
        }
        let ahead = handed.len() as u64 - applied;
        assert!(ahead <= 3, "{ahead} entries of 68 bytes or more");
    }
    assert_eq!(handed, (1..=40).collect::<Vec<_>>());
    assert!(reads > 30, "{reads}");
}

/// R21: entry 1 is the bootstrap file, byte for byte, and is written first.
#[test]
fn r21_a_new_server_writes_entry_1_first() {
    let mut machine =
        Consensus::start(config(1), RecoveredLog::empty(), bootstrap(3), 1, at(0)).unwrap();
    let actions = drain(&mut machine);
    let first = bootstrap_entry(bootstrap(3));
    assert_eq!(records(&actions), [LogRecord::Entry(first)]);
    let voters: Vec<u64> = machine
        .status()
        .voters
        .iter()
        .map(|voter| voter.0)
        .collect();
    assert_eq!(voters, [1, 2, 3]);
}

#[test]
fn r21_a_log_that_does_not_name_this_server_is_refused() {
    let refused = Consensus::recover(config(4), log(3, 3, &[3]), 1, at(0));
    assert!(matches!(refused, Err(RecoverError::UnknownServer { .. })));
    let refused = Consensus::start(
        config(1),
        RecoveredLog::empty(),
        Bytes::from_static(b"{}"),
        1,
        at(0),
    );
    assert!(matches!(refused, Err(RecoverError::Bootstrap(_))));
    let mut beyond = log(3, 3, &[3]);
    beyond.applied = index(3);
    let refused = Consensus::recover(config(1), beyond, 1, at(0));
    assert!(matches!(refused, Err(RecoverError::Inconsistent { .. })));
    let refused = Consensus::recover(config(1), log(3, 2, &[3]), 1, at(0));
    assert!(matches!(refused, Err(RecoverError::Inconsistent { .. })));
}

/// Creates a server of three with a new log, whose entry 1 is durable.
fn new_server() -> Consensus {
    let log = RecoveredLog::empty();
    let mut machine = Consensus::start(config(1), log, bootstrap(3), 1, at(0)).unwrap();
    make_durable(&mut machine, at(0));
    machine
}

fn introduced(known: u64) -> ConsensusMessage {
    let known = Incarnation(known);
    ConsensusMessage::IdentityReply { known }
}

/// R21: a server with a new log sends its incarnation to the others until they answer. It votes
/// once a majority of them has recorded this incarnation, and this is durable on its own disk.
#[test]
fn r21_a_new_server_votes_after_its_admission() {
    let mut machine = new_server();
    let question = ConsensusMessage::IdentityRequest {
        incarnation: Incarnation(1),
    };
    machine.handle_timeout(at(0));
    let to_both = [(2, question.clone()), (3, question.clone())];
    assert_eq!(drain_sent(&mut machine), to_both);
    machine.handle_message(at(1), server(2), introduced(1));
    machine.handle_message(at(1), server(2), introduced(1));
    assert_eq!(
        drain(&mut machine),
        [],
        "one of two others is not a majority"
    );
    machine.handle_timeout(at(50));
    assert_eq!(drain_sent(&mut machine), [(3, question)]);
    machine.handle_message(at(60), server(3), introduced(1));
    let actions = drain(&mut machine);
    assert_eq!(records(&actions), [LogRecord::Admitted]);
    machine.handle_message(at(61), server(2), vote_request(1, true, (1, 0)));
    assert_eq!(
        drain_sent(&mut machine),
        [(2, vote_reply(0, true, false))],
        "the admission is not durable yet"
    );
    machine.handle_durable(at(62), persist_id(&actions));
    assert!(machine.status().may_vote);
    machine.handle_message(at(63), server(2), vote_request(1, true, (1, 0)));
    assert_eq!(drain_sent(&mut machine), [(2, vote_reply(1, true, true))]);
}

/// R21: the first start need not wait for servers that have never started. One of the others must
/// still have a record, which another incarnation would meet.
#[test]
fn r21_a_server_that_has_never_started_need_not_answer() {
    let mut machine = new_server();
    machine.count_never_started(&[server(2), server(3)]);
    machine.handle_timeout(at(0));
    assert_eq!(records(&drain(&mut machine)), []);
    machine.handle_message(at(1), server(2), introduced(1));
    assert_eq!(records(&drain(&mut machine)), [LogRecord::Admitted]);
}

/// R21: if one peer knows another incarnation of a server, the server is not admitted, whatever the
/// others know.
#[test]
fn r21_a_server_with_another_known_incarnation_is_not_admitted() {
    let mut machine = new_server();
    machine.handle_message(at(1), server(2), introduced(7));
    assert_eq!(drain(&mut machine), [Action::NotAdmitted { by: server(2) }]);
    for peer in [2, 3] {
        machine.handle_message(at(2), server(peer), introduced(1));
    }
    machine.handle_timeout(at(2000));
    assert_eq!(drain(&mut machine), []);
    assert!(!machine.status().may_vote);
}

/// R21: a server records the first incarnation of a peer durably, and never replaces it.
#[test]
fn r21_the_first_incarnation_of_a_peer_is_kept() {
    let mut machine = recover(1, log(3, 3, &[3]));
    let ask = |machine: &mut Consensus, life| {
        let incarnation = Incarnation(life);
        let message = ConsensusMessage::IdentityRequest { incarnation };
        machine.handle_message(at(1), server(2), message);
        drain(machine)
    };
    let actions = ask(&mut machine, 5);
    let met = LogRecord::PeerIncarnation {
        server: server(2),
        incarnation: Incarnation(5),
    };
    assert_eq!(records(&actions), [met]);
    assert_eq!(sent(&actions), []);
    assert_eq!(ask(&mut machine, 6), []);
    machine.handle_durable(at(2), persist_id(&actions));
    assert_eq!(drain_sent(&mut machine), [(2, introduced(5))]);
    assert_eq!(sent(&ask(&mut machine, 6)), [(2, introduced(5))]);
    let mut recovered = log(3, 3, &[3]);
    recovered
        .known_incarnations
        .insert(server(2), Incarnation(5));
    assert_eq!(
        sent(&ask(&mut recover(1, recovered), 6)),
        [(2, introduced(5))]
    );
}

/// R23: a log that has also lost entry 1 is not treated as new: its term and vote are kept.
#[test]
fn r23_a_damaged_log_without_entry_1_is_not_new() {
    let damaged = RecoveredLog {
        is_new: false,
        term: term(3),
        damaged_up_to: Some(index(500)),
        admitted: true,
        ..RecoveredLog::empty()
    };
    let mut machine = Consensus::start(config(1), damaged, bootstrap(3), 1, at(0)).unwrap();
    assert_eq!(drain(&mut machine), []);
    machine.handle_message(at(2), server(2), vote_request(4, false, (9, 1)));
    let actions = drain(&mut machine);
    machine.handle_durable(at(3), persist_id(&actions));
    assert_eq!(drain_sent(&mut machine), [(2, vote_reply(4, false, false))]);
    let all = entries(3, &[4]);
    machine.handle_message(at(4), server(3), append(4, (0, 0), 2, &all));
    let actions = drain(&mut machine);
    machine.handle_durable(at(5), persist_id(&actions));
    let actions = drain(&mut machine);
    machine.handle_durable(at(6), persist_id(&actions));
    assert!(machine.status().may_vote, "the log is repaired");
}

/// R23: a server whose log is empty, without a known loss, does not start a new cluster if it has a
/// term or a vote.
#[test]
fn r23_a_log_that_lost_its_beginning_is_refused() {
    let lost = RecoveredLog {
        is_new: false,
        term: term(2),
        vote: Some(server(3)),
        ..RecoveredLog::empty()
    };
    let refused = Consensus::start(config(1), lost, bootstrap(3), 1, at(0));
    let expected = RecoverError::BeginningLost { term: term(2) };
    assert_eq!(refused.unwrap_err().to_string(), expected.to_string());
}

/// R23: a log with a term, a vote or a loss is not accepted as new.
#[test]
fn r23_a_new_log_has_no_past() {
    let pasts: [fn(&mut RecoveredLog); 3] = [
        |log| log.term = term(1),
        |log| log.vote = Some(server(2)),
        |log| log.damaged_up_to = Some(index(3)),
    ];
    for past in pasts {
        let mut log = RecoveredLog::empty();
        past(&mut log);
        let started = Consensus::start(config(1), log, bootstrap(3), 1, at(0));
        assert!(matches!(started, Err(RecoverError::Inconsistent { .. })));
    }
}

fn wiped() -> RecoveredLog {
    RecoveredLog {
        bootstrap: Bytes::new(),
        recent: vec![],
        term_runs: vec![],
        last_index: LogIndex::ZERO,
        last_zxid: Zxid::ZERO,
        wiped: true,
        admitted: false,
        ..log(3, 0, &[])
    }
}

/// R21: a wiped server receives and applies the log from entry 1 on. It neither campaigns nor
/// votes, and marks its replies as not counting.
#[test]
fn r21_a_wiped_server_receives_and_does_not_vote() {
    let mut machine = recover(1, wiped());
    machine.handle_timeout(at(2000));
    assert_eq!(drain(&mut machine), []);
    let mut machine = recover(1, wiped());
    machine.handle_message(at(0), server(2), append(4, (2, 4), 2, &[]));
    make_durable(&mut machine, at(1));
    let answer = uncounted(append_conflict(4, 2, None, 1));
    assert_eq!(drain_sent(&mut machine), [(2, answer)]);
    machine.handle_message(at(2), server(2), append(4, (0, 0), 2, &entries(3, &[4])));
    make_durable(&mut machine, at(3));
    let actions = drain(&mut machine);
    assert_eq!(sent(&actions), [(2, with_commit(uncounted_ok(4, 2)))]);
    assert_eq!(committed(&actions), [1, 2]);
    assert_eq!(machine.status().voters.len(), 3);
    assert!(!machine.status().may_vote);
    machine.handle_timeout(at(2000));
    let lost = leader_changed(4, None);
    assert_eq!(drain(&mut machine), [lost], "it does not campaign");
    machine.handle_message(at(9000), server(3), vote_request(9, true, (9, 8)));
    assert_eq!(drain_sent(&mut machine), [(3, vote_reply(4, true, false))]);
    machine.handle_message(at(9000), server(3), vote_request(9, false, (9, 8)));
    make_durable(&mut machine, at(9001));
    assert_eq!(drain_sent(&mut machine), [(3, vote_reply(9, false, false))]);
}

/// R21: the repair of a wiped server's damaged log does not give it a vote.
#[test]
fn r21_a_wiped_server_that_is_damaged_stays_wiped() {
    let mut recovered = log(3, 4, &[3]);
    (recovered.wiped, recovered.damaged_up_to) = (true, Some(index(6)));
    recovered.admitted = false;
    let mut machine = recover(1, recovered);
    assert_eq!(drain(&mut machine), []);
    machine.handle_message(at(0), server(2), append(5, (2, 3), 0, &[no_op(3, 5, 2)]));
    make_durable(&mut machine, at(1));
    let actions = drain(&mut machine);
    assert_eq!(sent(&actions), [(2, uncounted_ok(5, 3))]);
    machine.handle_durable(at(2), persist_id(&actions));
    assert!(!machine.status().may_vote);
}

/// R21, R23: a leader replicates to a server that does not count, and commits without it.
#[test]
fn r23_a_leader_ignores_replies_that_do_not_count() {
    let (mut machine, write) = leader(3, &[3]);
    machine.handle_durable(at(1000), write);
    drain(&mut machine);
    machine.read_barrier(at(1000), context(1, 1));
    drain(&mut machine);
    let beat = uncounted(heartbeat_reply(4, 2, 3));
    machine.handle_message(at(1001), server(2), beat);
    machine.handle_message(at(1001), server(2), uncounted_ok(4, 3));
    assert_eq!(machine.status().commit_index, LogIndex::ZERO);
    assert_eq!(machine.status().peers[0].match_index, index(3));
    assert_eq!(drain(&mut machine), []);
    machine.handle_timeout(at(1500));
    assert_eq!(
        machine.status().role,
        folkmoot_replication::consensus::Role::Follower
    );
}

/// If a peer has acknowledged entries and lost its disk, it receives all of them again.
#[test]
fn r21_a_wiped_peer_receives_everything_again() {
    let mut machine = settled_leader(3, &[3]);
    let beat = |round| uncounted(heartbeat_reply(4, round, 0));
    machine.handle_timeout(at(1300));
    machine.handle_message(at(1300), server(3), append_ok(4, 2, 3));
    drain(&mut machine);
    machine.handle_message(at(1301), server(2), beat(2));
    assert_eq!(
        drain_sent(&mut machine).len(),
        1,
        "a probe after the last acknowledged entry"
    );
    let conflict = ConsensusMessage::AppendReply {
        term: term(4),
        round: 2,
        result: Err(AppendConflict {
            prev_index: index(3),
            term: None,
            first_index: index(1),
        }),
        is_voting: false,
        is_committed: Some(false),
    };
    machine.handle_message(at(1302), server(2), conflict);
    let (prev_index, entries) = sent_append(&mut machine).expect("an append");
    assert_eq!((prev_index.0, entries.len()), (0, 3));
    assert_eq!(machine.status().commit_index, index(3));
}

/// R23: a server that has lost durable data has raised its term, so that the others elect a leader
/// without it. Once its log matches that leader's up to an entry of the leader's term, it records
/// the repair, and counts again.
#[test]
fn r23_a_damaged_server_counts_when_a_leader_elected_without_it_has_repaired_it() {
    let mut damaged = log(3, 5, &[3]);
    damaged.damaged_up_to = Some(index(6));
    let mut machine = recover(1, damaged);
    assert_eq!(drain(&mut machine), [], "a restart changes nothing");
    assert!(machine.poll_timeout() > Some(at(500)), "it campaigns");
    // The leader of term 4 is deposed, because its commits may depend on the lost acknowledgements.
    machine.handle_message(at(1), server(2), heartbeat(4, 2, 9));
    let [(2, ConsensusMessage::HeartbeatReply { term: newer, .. })] = drain_sent(&mut machine)[..]
    else {
        panic!("no reply");
    };
    assert_eq!(newer, term(5));
    machine.handle_message(at(2), server(3), vote_request(6, true, (9, 4)));
    assert_eq!(drain_sent(&mut machine), [(3, vote_reply(5, true, false))]);
    // The leader of term 6 sends the lost entries, at first only those of earlier terms.
    machine.handle_message(at(3), server(3), append(6, (2, 3), 0, &[entry(3, 4)]));
    make_durable(&mut machine, at(4));
    let actions = drain(&mut machine);
    assert_eq!(sent(&actions), [(3, uncounted_ok(6, 3))]);
    assert_eq!(records(&actions), []);
    machine.handle_message(at(5), server(3), append(6, (3, 4), 0, &[no_op(4, 6, 3)]));
    make_durable(&mut machine, at(6));
    let actions = drain(&mut machine);
    assert_eq!(sent(&actions), [(3, uncounted_ok(6, 4))]);
    assert_eq!(records(&actions), [LogRecord::Repaired { up_to: index(6) }]);
    assert!(!machine.status().may_vote);
    machine.handle_durable(at(7), persist_id(&actions));
    assert_eq!(drain_sent(&mut machine), [(3, append_ok(6, 1, 4))]);
    assert!(machine.status().may_vote);
}

/// R25: a snapshot is valid once its log record is durable. Execution continues after it.
#[test]
fn r25_a_snapshot_counts_when_its_record_is_durable() {
    let mut machine = follower(5, &[3]);
    machine.handle_message(at(0), server(2), heartbeat(5, 0, 1));
    drain(&mut machine);
    let meta = meta(3, 50, 4, 70);
    machine.snapshot_installed(at(1), term(5), meta.clone());
    let actions = drain(&mut machine);
    let record = LogRecord::SnapshotInstalled { meta: meta.clone() };
    assert_eq!(records(&actions), [record]);
    assert_eq!(
        machine.status().durable_index,
        LogIndex::ZERO,
        "nothing was committed before the snapshot"
    );
    machine.handle_message(at(2), server(2), append(5, (50, 4), 51, &[entry(51, 5)]));
    let write = persist_id(&drain(&mut machine));
    machine.handle_durable(at(3), persist_id(&actions));
    let installed = drain(&mut machine);
    assert_eq!(
        installed,
        [
            ConsensusEvent::SnapshotInstalled { meta: meta.clone() }.into(),
            Action::Send {
                to: server(2),
                message: with_commit(append_ok(5, 1, 50))
            }
        ]
    );
    machine.handle_durable(at(4), write);
    assert_eq!(committed(&drain(&mut machine)), [51]);
    machine.snapshot_installed(at(5), term(5), meta.clone());
    let outdated = Action::DiscardSnapshot { meta };
    assert_eq!(drain(&mut machine), [outdated]);
}

/// R17: a write that began before a snapshot does not make the entries after the snapshot durable.
#[test]
fn r17_a_snapshot_ends_the_durability_of_writes_before_it() {
    let mut machine = follower(3, &[3]);
    let replaced = [3, 4, 5, 6].map(|at| entry(at, 3));
    machine.handle_message(at(0), server(2), append(3, (2, 3), 0, &replaced));
    drain(&mut machine);
    machine.handle_message(at(1), server(3), heartbeat(5, 0, 1));
    let before = persist_id(&drain(&mut machine));
    machine.snapshot_installed(at(2), term(5), meta(3, 4, 5, 4));
    machine.handle_message(at(3), server(3), append(5, (4, 5), 0, &[entry(5, 5)]));
    let write = persist_id(&drain(&mut machine));
    machine.handle_durable(at(4), before);
    let acknowledges = (3, append_ok(5, 1, 5));
    assert!(!drain_sent(&mut machine).contains(&acknowledges));
    machine.handle_durable(at(5), write);
    assert!(drain_sent(&mut machine).contains(&acknowledges));
}

/// R25: a snapshot that the log already covers is rejected, because it would remove acknowledged
/// entries.
#[test]
fn r25_a_snapshot_takes_no_acknowledged_entries_away() {
    let mut machine = follower(5, &[3, 4, 4, 4]);
    machine.snapshot_installed(at(1), term(5), meta(3, 3, 4, 3));
    assert_eq!(machine.last_appended(), index(5));
    machine.snapshot_installed(at(1), term(5), meta(3, 3, 5, 3));
    assert_eq!(machine.last_appended(), index(3));
}

/// A server takes over the term of a snapshot's sender, because leaders of earlier terms may not
/// have the snapshot's entries.
#[test]
fn r25_a_snapshot_brings_the_term_of_its_offer() {
    let mut machine = follower(5, &[3]);
    machine.handle_message(at(0), server(2), append(5, (2, 3), 0, &[]));
    machine.snapshot_installed(at(1), term(6), meta(3, 50, 4, 70));
    assert_eq!(machine.status().term, term(6));
    drain(&mut machine);
    machine.handle_message(at(2), server(2), append(5, (49, 4), 0, &[entry(50, 5)]));
    assert_eq!(machine.last_appended(), index(50));
}
