//! Deferred appends to servers without sessions (decision 35).

use folkmoot_core::consensus::{Consensus, ProposedBatch};
use folkmoot_proto::peer::ConsensusMessage;

use crate::fixtures::*;

/// Returns the leader of term 4, whose followers have acknowledged all entries up to 3.
fn current_leader(voters: u64) -> Consensus {
    let (mut machine, write) = leader_of(voters, 3, &[3]);
    machine.handle_durable(at(1000), write);
    for peer in 2..=voters {
        machine.handle_message(at(1000), server(peer), append_ok(4, 1, 3));
    }
    drain(&mut machine);
    machine
}

/// Returns the receivers of the queued appends, with the indexes of their entries.
fn appends(machine: &mut Consensus) -> Vec<(u64, Vec<u64>)> {
    let indexes = |(to, message)| match message {
        ConsensusMessage::Append { entries, .. } => {
            Some((to, entries.iter().map(|entry| entry.index.0).collect()))
        }
        _ => None,
    };
    sent(&drain(machine))
        .into_iter()
        .filter_map(indexes)
        .collect()
}

/// Appends an entry while the `idle` servers have no sessions, and returns the resulting appends.
fn propose(machine: &mut Consensus, ms: u64, idle: &[u64]) -> Vec<(u64, Vec<u64>)> {
    let last = machine.last_appended().0;
    let batch = ProposedBatch {
        idle_servers: idle.iter().copied().map(server).collect(),
        ..batch(4, last - 1, last)
    };
    machine.propose(at(ms), batch).unwrap();
    appends(machine)
}

#[test]
fn a_server_without_sessions_receives_several_entries_together() {
    let mut machine = current_leader(3);
    for entry in 4..=6 {
        let now = 1000 + entry;
        assert_eq!(propose(&mut machine, now, &[1, 3]), [(2, vec![entry])]);
        machine.handle_message(at(now), server(2), append_ok(4, 1, entry));
        assert_eq!(appends(&mut machine), []);
    }
    // Later entries do not extend the deferral.
    let due = at(1004 + config(1).deferral_ms);
    assert_eq!(machine.poll_timeout(), Some(due));
    machine.handle_timeout(due);
    assert_eq!(appends(&mut machine), [(3, vec![4, 5, 6])]);
    assert!(machine.poll_timeout() > Some(due));
}

#[test]
fn a_new_session_ends_the_deferral() {
    let mut machine = current_leader(3);
    propose(&mut machine, 1001, &[3]);
    machine.handle_message(at(1001), server(2), append_ok(4, 1, 4));
    let appends = propose(&mut machine, 1002, &[]);
    assert_eq!(appends, [(2, vec![5]), (3, vec![4, 5])]);
}

#[test]
fn a_missing_acknowledgement_ends_the_deferral() {
    let mut machine = current_leader(3);
    propose(&mut machine, 1001, &[3]);
    let appends = propose(&mut machine, 1002, &[3]);
    assert_eq!(appends, [(2, vec![5]), (3, vec![4, 5])]);
}

#[test]
fn commits_do_not_depend_on_a_distant_follower() {
    let mut machine = current_leader(3);
    propose(&mut machine, 1001, &[]);
    machine.handle_message(at(1002), server(3), append_ok(4, 1, 4));
    machine.handle_message(at(1009), server(2), append_ok(4, 1, 4));
    assert_eq!(propose(&mut machine, 1010, &[3]).len(), 2);
}

#[test]
fn a_transfer_ends_the_deferral() {
    let mut machine = current_leader(3);
    propose(&mut machine, 1001, &[3]);
    machine.transfer_leadership(at(1001), Some(server(3)));
    assert_eq!(appends(&mut machine), [(3, vec![4])]);
}

#[test]
fn appends_are_deferred_only_if_the_other_servers_are_a_quorum() {
    let receivers = |voters, idle| propose(&mut current_leader(voters), 1001, idle).len();
    assert_eq!(receivers(3, &[2, 3]), 2);
    assert_eq!(receivers(5, &[3, 4, 5]), 4);
    assert_eq!(receivers(5, &[4, 5]), 2);
}
