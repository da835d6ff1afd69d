//! Appends that are delayed or lost while heartbeats pass (rule R18).

use std::ops::RangeInclusive;

use folkmoot_proto::peer::ConsensusMessage;
use folkmoot_replication::consensus::Consensus;

use crate::consensus::fixtures::*;

/// Returns the new appends to server 2: (previous entry, bytes of payload).
fn appends(machine: &mut Consensus) -> Vec<(u64, usize)> {
    let mut appends = Vec::new();
    for (to, message) in drain_sent(machine) {
        if let ConsensusMessage::Append {
            prev_index,
            entries,
            ..
        } = message
            && to == 2
        {
            let bytes = entries.iter().map(|entry| entry.payload.len()).sum();
            appends.push((prev_index.0, bytes));
        }
    }
    appends
}

/// Returns a leader that has sent the entries 4 and 5.
fn sending_leader() -> Consensus {
    let mut machine = settled_leader(3, &[3]);
    machine.propose(at(1000), batch(4, 2, 3)).unwrap();
    machine.propose(at(1000), batch(4, 3, 4)).unwrap();
    assert_eq!(appends(&mut machine), [(3, 5), (4, 5)]);
    machine
}

/// Lets server 2 answer heartbeats, while no append reaches it.
fn stall(machine: &mut Consensus, rounds: RangeInclusive<u64>) {
    for round in rounds {
        let now = at(1000 + 50 * (round - 1));
        machine.handle_timeout(now);
        machine.handle_message(now, server(2), heartbeat_reply(4, round, 3));
    }
}

#[test]
fn r18_delayed_entries_are_sent_once() {
    let mut machine = sending_leader();
    stall(&mut machine, 2..=31);
    assert_eq!(appends(&mut machine), [(5, 0); 10]);
    machine.propose(at(2500), batch(4, 4, 5)).unwrap();
    assert_eq!(appends(&mut machine), [(5, 5)], "the pipeline continues");
    for matched in [4, 5, 5, 5] {
        machine.handle_message(at(2501), server(2), append_ok(4, 31, matched));
    }
    assert_eq!(appends(&mut machine), []);
}

#[test]
fn lost_appends_are_sent_again() {
    let mut machine = sending_leader();
    stall(&mut machine, 2..=7);
    assert_eq!(appends(&mut machine), [(5, 0); 2]);
    for _ in 0..2 {
        machine.handle_message(at(1300), server(2), append_conflict(4, 5, None, 4));
    }
    assert_eq!(appends(&mut machine), [(3, 10)], "once for both answers");
    // The copy is lost too.
    stall(&mut machine, 8..=13);
    assert_eq!(appends(&mut machine), [(3, 0); 2]);
    for matched in [3, 3, 5] {
        machine.handle_message(at(1600), server(2), append_ok(4, 13, matched));
    }
    machine.propose(at(1601), batch(4, 4, 5)).unwrap();
    assert_eq!(appends(&mut machine), [(3, 10), (5, 5)]);
}
