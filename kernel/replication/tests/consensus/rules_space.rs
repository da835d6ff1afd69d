//! Full disks.

use folkmoot_proto::peer::ConsensusMessage;
use folkmoot_replication::consensus::{Action, Consensus, ConsensusEvent};

use crate::consensus::fixtures::*;

const TERM: u64 = 4;

fn no_room() -> ConsensusMessage {
    ConsensusMessage::NoRoom { term: term(TERM) }
}

/// Runs a leader of three servers, and returns its actions. The servers 2 and 3 reply every 50 ms;
/// those in `full` report a full disk.
fn lead(machine: &mut Consensus, from: u64, until: u64, full: &[u64]) -> Vec<Action> {
    let mut actions = Vec::new();
    for now in (from..until).step_by(50) {
        machine.handle_timeout(at(now));
        let done = drain(machine);
        let rounds = sent(&done).into_iter().filter_map(|(to, message)| {
            let ConsensusMessage::Heartbeat { round, .. } = message else {
                return None;
            };
            Some((to, round))
        });
        for (peer, round) in rounds.collect::<Vec<_>>() {
            machine.handle_message(at(now), server(peer), heartbeat_reply(TERM, round, 3));
            if full.contains(&peer) {
                machine.handle_message(at(now), server(peer), no_room());
            }
        }
        actions.extend(done);
        actions.extend(drain(machine));
    }
    actions
}

fn allowed(actions: &[Action]) -> Vec<bool> {
    let changes = actions.iter().filter_map(|action| match action {
        Action::ToExecution(ConsensusEvent::WritesAllowed { allowed, .. }) => Some(*allowed),
        _ => None,
    });
    changes.collect()
}

#[test]
fn a_follower_without_room_says_so_with_each_heartbeat() {
    let mut machine = follower(TERM, &[3]);
    machine.handle_message(at(0), server(2), heartbeat(TERM, 0, 1));
    assert!(!drain_sent(&mut machine).contains(&(2, no_room())));
    machine.report_room(at(1), false);
    for round in 2..4 {
        machine.handle_message(at(round), server(2), heartbeat(TERM, 0, round));
        assert!(drain_sent(&mut machine).contains(&(2, no_room())));
    }
    machine.report_room(at(4), true);
    machine.handle_message(at(4), server(2), heartbeat(TERM, 0, 4));
    assert!(!drain_sent(&mut machine).contains(&(2, no_room())));
}

/// If one of three disks is full, writes continue. If two are full, writes could no longer become
/// durable on a majority.
#[test]
fn writes_are_allowed_while_a_majority_has_room() {
    let mut machine = settled_leader(TERM - 1, &[3]);
    assert!(allowed(&lead(&mut machine, 1050, 2000, &[2])).is_empty());
    assert_eq!(allowed(&lead(&mut machine, 2000, 2200, &[2, 3])), [false]);
    assert_eq!(allowed(&lead(&mut machine, 2200, 3200, &[3])), [true]);
}

/// A peer that does not reply counts as full.
#[test]
fn a_silent_peer_does_not_count_as_one_with_room() {
    let mut machine = settled_leader(TERM - 1, &[3]);
    lead(&mut machine, 1050, 1100, &[]);
    machine.report_room(at(1100), false);
    let mut actions = Vec::new();
    for (round, now) in (3..).zip((1150..1900).step_by(50)) {
        machine.handle_timeout(at(now));
        machine.handle_message(at(now), server(2), heartbeat_reply(TERM, round, 3));
        actions.extend(drain(&mut machine));
    }
    assert_eq!(allowed(&actions), [false]);
}

/// A leader with a full disk transfers its leadership to a peer with room, unless the disks of a
/// majority are full.
#[test]
fn r19_a_leader_without_room_hands_over_to_a_peer_with_room() {
    let timeout_now = ConsensusMessage::TimeoutNow { term: term(TERM) };
    let asked = |actions: &[Action]| {
        let mut sent = sent(actions).into_iter();
        sent.find_map(|(to, message)| (message == timeout_now).then_some(to))
    };
    for (full, target) in [(&[2][..], Some(5)), (&[5], Some(4)), (&[4, 5], None)] {
        let (mut machine, write) = leader_of(5, TERM - 1, &[3]);
        machine.handle_durable(at(1000), write);
        for peer in 2..=5 {
            machine.handle_message(at(1000), server(peer), append_ok(TERM, 1, 3));
        }
        machine.report_room(at(1000), false);
        assert_eq!(asked(&lead(&mut machine, 1050, 2900, full)), None);
        let later = lead(&mut machine, 2900, 3200, full);
        assert_eq!(asked(&later), target, "full: {full:?}");
    }
}
