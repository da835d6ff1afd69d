//! Read barriers (rule R20).

use folkmoot_proto::peer::{ConsensusMessage, ReadContext};
use folkmoot_replication::consensus::{
    Action, Consensus, ConsensusEvent, ProposeRefused, READS_PENDING_MAX,
};

use crate::consensus::fixtures::*;

fn request(in_term: u64, context: ReadContext) -> ConsensusMessage {
    read_request(in_term, context, Some(true))
}

fn reply(in_term: u64, context: ReadContext, at: Option<u64>) -> ConsensusMessage {
    ConsensusMessage::ReadReply {
        term: term(in_term),
        context,
        index: at.map(index),
    }
}

fn ready(context: ReadContext, at: u64) -> Action {
    Action::ToExecution(ConsensusEvent::ReadReady {
        context,
        index: index(at),
    })
}

/// R20: a round that began before a read arrived does not confirm it. The next round confirms all
/// reads that have arrived until then.
#[test]
fn r20_a_read_needs_a_round_begun_after_it() {
    let mut machine = settled_leader(3, &[3]);
    let [first, second, third] = [context(1, 1), context(1, 2), context(1, 3)];
    machine.read_barrier(at(1010), first);
    let round = heartbeat(4, 3, 2);
    assert_eq!(drain_sent(&mut machine).first(), Some(&(2, round)));
    machine.read_barrier(at(1011), second);
    machine.read_barrier(at(1011), third);
    assert_eq!(drain(&mut machine), []);
    machine.handle_message(at(1012), server(2), heartbeat_reply(4, 1, 3));
    assert_eq!(drain(&mut machine), [], "a reply to the previous round");
    machine.handle_message(at(1012), server(2), heartbeat_reply(4, 2, 3));
    let actions = drain(&mut machine);
    assert_eq!(actions[0], ready(first, 3));
    assert_eq!(sent(&actions).first(), Some(&(2, heartbeat(4, 3, 3))));
    machine.handle_message(at(1013), server(3), append_ok(4, 3, 2));
    let mut actions = drain(&mut machine);
    actions.retain(|action| {
        matches!(
            action,
            Action::ToExecution(ConsensusEvent::ReadReady { .. })
        )
    });
    assert_eq!(actions, [ready(second, 3), ready(third, 3)]);
}

/// R20: a new leader may not know yet which entries its predecessor has committed.
#[test]
fn r20_a_read_needs_a_committed_entry_of_the_leaders_own_term() {
    let (mut machine, write) = leader(3, &[3]);
    let context = context(1, 1);
    machine.read_barrier(at(1000), context);
    machine.handle_message(at(1001), server(2), heartbeat_reply(4, 1, 2));
    drain(&mut machine);
    machine.handle_message(at(1001), server(2), heartbeat_reply(4, 2, 2));
    assert!(!drain(&mut machine).contains(&ready(context, 2)));
    machine.handle_message(at(1002), server(2), append_ok(4, 2, 3));
    machine.handle_durable(at(1003), write);
    assert!(drain(&mut machine).contains(&ready(context, 3)));
}

#[test]
fn r20_a_follower_asks_its_leader_and_asks_again() {
    let mut machine = follower(3, &[3]);
    let context = context(1, 1);
    machine.read_barrier(at(0), context);
    assert_eq!(
        drain(&mut machine),
        [Action::ToExecution(ConsensusEvent::ReadLost { context })],
        "no leader is known"
    );
    machine.handle_message(at(0), server(2), heartbeat(3, 0, 1));
    drain(&mut machine);
    let asked = (2, request(3, context));
    machine.read_barrier(at(0), context);
    assert_eq!(drain_sent(&mut machine), std::slice::from_ref(&asked));
    machine.handle_timeout(at(199));
    assert_eq!(drain_sent(&mut machine), []);
    machine.handle_timeout(at(200));
    assert_eq!(drain_sent(&mut machine), [asked]);
    machine.handle_message(at(201), server(2), reply(3, context, Some(2)));
    assert_eq!(drain(&mut machine), [ready(context, 2)]);
    machine.handle_message(at(202), server(2), reply(3, context, Some(2)));
    assert_eq!(drain(&mut machine), [], "the second reply is ignored");
}

#[test]
fn r20_reads_are_lost_with_the_leader() {
    let context = context(1, 1);
    let lost = Action::ToExecution(ConsensusEvent::ReadLost { context });
    let mut machine = follower(3, &[3]);
    machine.handle_message(at(0), server(2), heartbeat(3, 0, 1));
    machine.read_barrier(at(0), context);
    drain(&mut machine);
    machine.handle_message(at(1), server(3), heartbeat(4, 0, 1));
    assert!(drain(&mut machine).contains(&lost));
    // The late reply of the old leader is ignored.
    machine.handle_message(at(2), server(2), reply(3, context, Some(2)));
    assert_eq!(drain(&mut machine), []);

    let mut machine = follower(3, &[3]);
    machine.handle_message(at(0), server(2), heartbeat(3, 0, 1));
    machine.read_barrier(at(0), context);
    drain(&mut machine);
    machine.handle_message(at(1), server(2), reply(3, context, None));
    assert_eq!(drain(&mut machine), std::slice::from_ref(&lost));

    let mut machine = settled_leader(3, &[3]);
    machine.read_barrier(at(1000), context);
    machine.handle_message(
        at(1000),
        server(3),
        request(3, super::fixtures::context(3, 9)),
    );
    drain(&mut machine);
    machine.handle_message(at(1001), server(3), heartbeat_reply(9, 0, 0));
    let actions = drain(&mut machine);
    assert!(
        actions.contains(&Action::ToExecution(ConsensusEvent::Deposed {
            term: term(4)
        }))
    );
    assert!(actions.contains(&lost));
    machine.handle_durable(at(1001), persist_id(&actions));
    let answer = reply(4, super::fixtures::context(3, 9), None);
    let messages = [sent(&actions), drain_sent(&mut machine)].concat();
    assert!(messages.contains(&(3, answer)), "{messages:?}");
}

/// R20: the request of a voter in the leader's term counts like its answer to a round.
#[test]
fn r20_a_request_needs_no_round_if_its_sender_and_the_leader_are_a_quorum() {
    let context = context(3, 7);
    let is_answered = |mut machine: Consensus, from, in_term, is_voting| {
        let request = read_request(in_term, context, is_voting);
        machine.handle_message(at(1000), server(from), request);
        let mut sent = drain_sent(&mut machine).into_iter();
        sent.any(|(_, message)| matches!(message, ConsensusMessage::ReadReply { .. }))
    };
    let settled = || settled_leader(3, &[3]);
    assert!(is_answered(settled(), 3, 4, Some(true)));
    assert!(!is_answered(settled(), 9, 4, Some(true)), "not a voter");
    assert!(!is_answered(settled(), 3, 3, Some(true)), "an earlier term");
    assert!(!is_answered(settled(), 3, 4, Some(false)), "lost data");
    assert!(!is_answered(settled(), 3, 4, None), "version 1");
    assert!(
        !is_answered(leader(3, &[3]).0, 3, 4, Some(true)),
        "no entry of its own"
    );
}

#[test]
fn a_leader_serves_followers_and_others_refuse() {
    let context = context(3, 7);
    let mut machine = settled_leader(3, &[3]);
    machine.handle_message(at(1000), server(3), request(3, context));
    drain(&mut machine);
    machine.handle_message(at(1001), server(2), heartbeat_reply(4, 2, 3));
    assert_eq!(drain_sent(&mut machine), [(3, reply(4, context, Some(3)))]);
    let mut machine = follower(3, &[3]);
    machine.handle_message(at(0), server(3), request(3, context));
    assert_eq!(drain_sent(&mut machine), [(3, reply(3, context, None))]);
}

/// R20: a reply to an append of an earlier term does not confirm a round of the current one, even if
/// the numbers of the rounds are equal.
#[test]
fn r20_an_answer_to_an_earlier_term_confirms_no_round() {
    // Server 2 is in term 4, and receives an append that server 1 sent as leader of term 3.
    let mut second = recover(2, log(3, 4, &[3]));
    let mut late = append(3, (2, 3), 0, &[]);
    if let ConsensusMessage::Append { round, .. } = &mut late {
        *round = 2;
    }
    second.handle_message(at(0), server(1), late);
    let answers = drain_sent(&mut second);
    // Server 1 leads term 4, and reads in round 2.
    let mut machine = settled_leader(3, &[3]);
    machine.read_barrier(at(1000), context(1, 1));
    drain(&mut machine);
    for (_, answer) in answers {
        machine.handle_message(at(1001), server(2), answer);
    }
    assert_eq!(drain(&mut machine), []);
}

/// A leader reads every 10 ms for a second. Servers 2 and 3 answer at once, and report each time that they
/// have no room if `are_full`. Returns whether writes were allowed or refused meanwhile.
fn read_for_a_second(machine: &mut Consensus, from: u64, are_full: bool) -> Vec<bool> {
    let mut allowed = Vec::new();
    for now in (from..from + 1000).step_by(10) {
        machine.read_barrier(at(now), context(1, now));
        if machine.poll_timeout() <= Some(at(now)) {
            machine.handle_timeout(at(now));
        }
        for action in drain(machine) {
            match action {
                Action::ToExecution(ConsensusEvent::WritesAllowed { allowed: now, .. }) => {
                    allowed.push(now)
                }
                Action::Send {
                    to,
                    message: ConsensusMessage::Heartbeat { round, .. },
                } => {
                    machine.handle_message(at(now), to, heartbeat_reply(4, round, 3));
                    if are_full {
                        let no_room = ConsensusMessage::NoRoom { term: term(4) };
                        machine.handle_message(at(now), to, no_room);
                    }
                }
                _ => {}
            }
        }
    }
    allowed
}

/// Reads begin rounds of their own, and those do not put off what a leader does with each heartbeat.
#[test]
fn a_leader_that_reads_without_pause_attends_to_room_and_transfers() {
    let mut machine = settled_leader(3, &[3]);
    assert_eq!(read_for_a_second(&mut machine, 1000, true), [false]);
    assert_eq!(read_for_a_second(&mut machine, 2000, false), [true]);
    machine.transfer_leadership(at(3000), Some(server(3)));
    let refused = machine.propose(at(3000), batch(4, 2, 3));
    assert_eq!(refused, Err(ProposeRefused::Full));
    read_for_a_second(&mut machine, 3000, false);
    assert_eq!(machine.propose(at(4000), batch(4, 2, 3)), Ok(index(4)));
}

#[test]
fn reads_that_wait_have_a_cap() {
    let count = READS_PENDING_MAX as u64;
    let lost = |actions: Vec<Action>| {
        let is_lost = |action: &&Action| {
            matches!(action, Action::ToExecution(ConsensusEvent::ReadLost { .. }))
        };
        actions.iter().filter(is_lost).count()
    };
    let mut leader = settled_leader(3, &[3]);
    let mut follower = follower(3, &[3]);
    follower.handle_message(at(0), server(2), heartbeat(3, 0, 1));
    for machine in [&mut leader, &mut follower] {
        let now = at(1000);
        for sequence in 0..count {
            machine.read_barrier(now, context(1, sequence));
        }
        assert_eq!(lost(drain(machine)), 0);
        machine.read_barrier(now, context(1, count));
        assert_eq!(lost(drain(machine)), 1);
    }
}

/// R16, R20: a server that cannot vote also notices the loss of its leader, and reports its reads
/// as lost.
#[test]
fn r20_a_wiped_server_loses_its_reads_with_the_leader() {
    let mut recovered = log(3, 3, &[3]);
    recovered.wiped = true;
    recovered.admitted = false;
    let mut machine = recover(1, recovered);
    machine.handle_message(at(0), server(2), heartbeat(3, 0, 1));
    drain(&mut machine);
    machine.read_barrier(at(1), context(1, 1));
    let confirms_nothing = read_request(3, context(1, 1), Some(false));
    assert_eq!(drain_sent(&mut machine), [(2, confirms_nothing)]);
    let due = machine.poll_timeout().unwrap();
    assert!(due < at(1001), "{due:?}");
    machine.handle_timeout(at(1001));
    let actions = drain(&mut machine);
    let lost = Action::ToExecution(ConsensusEvent::ReadLost {
        context: context(1, 1),
    });
    assert!(actions.contains(&lost), "{actions:?}");
    let leaderless = leader_changed(3, None);
    assert!(actions.contains(&leaderless), "{actions:?}");
}
