//! Votes, terms and leadership.

use folkmoot_proto::Zxid;
use folkmoot_proto::peer::ConsensusMessage;
use folkmoot_replication::consensus::{Action, Consensus, ConsensusEvent, ProposeRefused, Role};
use folkmoot_replication::log::LogRecord;

use crate::consensus::fixtures::*;

fn timeout_now(in_term: u64) -> ConsensusMessage {
    ConsensusMessage::TimeoutNow {
        term: term(in_term),
    }
}

fn transfer_vote_request(in_term: u64, last: (u64, u64)) -> ConsensusMessage {
    ConsensusMessage::VoteRequest {
        term: term(in_term),
        pre: false,
        last_index: index(last.0),
        last_term: term(last.1),
        transfer: true,
    }
}

#[test]
fn a_follower_requests_pre_votes_first() {
    let mut machine = follower(3, &[1, 3]);
    let due = machine.poll_timeout().unwrap();
    assert!(due >= at(500) && due < at(1000), "{due}");
    machine.handle_timeout(due);
    let request = vote_request(4, true, (3, 3));
    assert_eq!(
        drain_sent(&mut machine),
        [(2, request.clone()), (3, request)]
    );
    assert_eq!(machine.status().role, Role::PreCandidate);
    assert_eq!(machine.status().term, term(3));
}

#[test]
fn different_seeds_give_different_timeouts_and_one_seed_one() {
    let due = |seed| {
        let log = log(3, 1, &[]);
        let machine =
            folkmoot_replication::consensus::Consensus::recover(config(1), log, seed, at(0));
        let mut machine = machine.unwrap();
        // It first sends its incarnation.
        machine.handle_timeout(at(0));
        machine.poll_timeout().unwrap()
    };
    assert_eq!(due(1), due(1));
    assert!((2..10).any(|seed| due(seed) != due(1)));
}

/// R17: a candidate requests votes, and counts its own, only after that vote is durable.
#[test]
fn r17_a_candidacy_waits_for_its_vote_to_be_durable() {
    let mut machine = follower(3, &[1, 3]);
    machine.handle_timeout(at(1000));
    drain(&mut machine);
    machine.handle_message(at(1000), server(2), vote_reply(4, true, true));
    let actions = drain(&mut machine);
    let vote = LogRecord::HardState {
        term: term(4),
        vote: Some(server(1)),
    };
    assert_eq!(records(&actions), [vote]);
    assert_eq!(sent(&actions), []);
    machine.handle_durable(at(1001), persist_id(&actions));
    let request = vote_request(4, false, (3, 3));
    assert_eq!(
        drain_sent(&mut machine),
        [(2, request.clone()), (3, request)]
    );
    assert_eq!(machine.status().role, Role::Candidate);
}

/// R17: a vote is sent only after it is durable.
#[test]
fn r17_a_vote_waits_for_the_disk() {
    let mut machine = follower(3, &[1, 3]);
    machine.handle_message(at(0), server(2), vote_request(4, false, (3, 3)));
    let actions = drain(&mut machine);
    assert_eq!(sent(&actions), []);
    machine.handle_durable(at(1), persist_id(&actions));
    assert_eq!(drain_sent(&mut machine), [(2, vote_reply(4, false, true))]);
}

#[test]
fn one_vote_a_term_and_it_survives_a_restart() {
    let mut voted = log(3, 4, &[1, 3]);
    voted.vote = Some(server(2));
    let mut machine = recover(1, voted);
    machine.handle_message(at(0), server(3), vote_request(4, false, (9, 3)));
    assert_eq!(drain_sent(&mut machine), [(3, vote_reply(4, false, false))]);
    machine.handle_message(at(0), server(2), vote_request(4, false, (3, 3)));
    assert_eq!(drain_sent(&mut machine), [(2, vote_reply(4, false, true))]);
}

/// Raft §5.4.1: a server rejects candidates whose log is shorter than its own or ends in an earlier
/// term.
#[test]
fn a_candidate_with_a_shorter_log_gets_no_vote() {
    for (last, granted) in [
        ((2, 3), false),
        ((9, 2), false),
        ((3, 3), true),
        ((4, 3), true),
        ((2, 4), true),
    ] {
        for pre in [true, false] {
            let mut machine = follower(4, &[1, 3]);
            machine.handle_message(at(0), server(2), vote_request(5, pre, last));
            let actions = drain(&mut machine);
            if !pre {
                machine.handle_durable(at(0), persist_id(&actions));
            }
            let sent = sent(&[actions, drain(&mut machine)].concat());
            let reply_term = if pre && !granted { 4 } else { 5 };
            assert_eq!(
                sent,
                [(2, vote_reply(reply_term, pre, granted))],
                "{last:?}"
            );
        }
    }
}

/// A pre-vote has no effect on the voter, and can be given to several candidates.
#[test]
fn a_pre_vote_leaves_the_term_alone() {
    let mut machine = follower(3, &[1, 3]);
    for candidate in [2, 3] {
        machine.handle_message(at(0), server(candidate), vote_request(4, true, (3, 3)));
    }
    let granted = vote_reply(4, true, true);
    let actions = drain(&mut machine);
    assert_eq!(sent(&actions), [(2, granted.clone()), (3, granted)]);
    assert_eq!(records(&actions), []);
    assert_eq!(machine.status().term, term(3));
}

/// Raft thesis §4.2.3: a follower with a live leader neither votes nor takes over a candidate's
/// term, unless the leader itself has requested the election.
#[test]
fn a_follower_with_a_leader_rejects_candidates() {
    let following = || {
        let mut machine = follower(3, &[1, 3]);
        machine.handle_message(at(0), server(2), heartbeat(3, 0, 1));
        drain(&mut machine);
        machine
    };
    for pre in [true, false] {
        let mut machine = following();
        machine.handle_message(at(499), server(3), vote_request(7, pre, (9, 6)));
        assert_eq!(drain_sent(&mut machine), [(3, vote_reply(3, pre, false))]);
        assert_eq!(machine.status().term, term(3));
    }
    let mut machine = following();
    machine.handle_message(at(500), server(3), vote_request(7, true, (9, 6)));
    assert_eq!(drain_sent(&mut machine), [(3, vote_reply(7, true, true))]);
    let mut machine = following();
    machine.handle_message(at(1), server(3), transfer_vote_request(4, (3, 3)));
    let actions = drain(&mut machine);
    machine.handle_durable(at(2), persist_id(&actions));
    assert_eq!(drain_sent(&mut machine), [(3, vote_reply(4, false, true))]);
}

/// A leader with a quorum is not deposed by a server that returns with a higher term.
#[test]
fn a_leader_with_a_quorum_rejects_candidates() {
    let mut machine = settled_leader(3, &[3]);
    machine.handle_message(at(1100), server(3), vote_request(9, false, (9, 8)));
    assert_eq!(drain_sent(&mut machine), [(3, vote_reply(4, false, false))]);
    assert_eq!(machine.status().role, Role::Leader);
}

#[test]
fn an_elected_leader_appends_a_no_op_of_its_term() {
    let mut machine = follower(3, &[1, 3]);
    machine.handle_timeout(at(1000));
    drain(&mut machine);
    machine.handle_message(at(1000), server(2), vote_reply(4, true, true));
    make_durable(&mut machine, at(1000));
    drain(&mut machine);
    machine.handle_message(at(1000), server(3), vote_reply(4, false, true));
    let actions = drain(&mut machine);
    let first_index = index(4);
    let elected = Action::ToExecution(ConsensusEvent::Elected {
        term: term(4),
        first_index,
    });
    let changed = leader_changed(4, Some(server(1)));
    assert_eq!(actions[..2], [elected, changed]);
    // R3: the no-op has no zxid of its own.
    let no_op = no_op(4, 4, 3);
    assert_eq!(records(&actions), [LogRecord::Entry(no_op.clone())]);
    let append = append(4, (3, 3), 0, &[no_op]);
    let heartbeat = heartbeat(4, 0, 1);
    assert_eq!(
        sent(&actions),
        [
            (2, heartbeat.clone()),
            (3, heartbeat),
            (2, append.clone()),
            (3, append)
        ]
    );
}

#[test]
fn a_single_voter_leads_immediately() {
    let mut machine = recover(1, log(1, 3, &[3]));
    assert_eq!(machine.poll_timeout(), Some(at(0)));
    machine.handle_timeout(at(0));
    make_durable(&mut machine, at(1));
    let write = persist_id(&drain(&mut machine));
    assert_eq!(machine.status().role, Role::Leader);
    machine.handle_durable(at(2), write);
    assert_eq!(committed(&drain(&mut machine)), [1, 2, 3]);
    // A single voter never loses contact with itself.
    machine.handle_timeout(at(100_000));
    assert_eq!(machine.status().role, Role::Leader);
}

/// R19: a leader without a quorum for one election timeout steps down and sends nothing.
#[test]
pub(crate) fn r19_a_leader_without_a_quorum_steps_down() {
    let mut machine = settled_leader(3, &[3]);
    machine.handle_timeout(at(1050));
    machine.handle_message(at(1060), server(2), heartbeat_reply(4, 2, 3));
    drain(&mut machine);
    machine.handle_timeout(at(1559));
    assert_eq!(machine.status().role, Role::Leader);
    drain(&mut machine);
    machine.handle_timeout(at(1560));
    let actions = drain(&mut machine);
    assert_eq!(sent(&actions), []);
    assert_eq!(
        actions[0],
        Action::ToExecution(ConsensusEvent::Deposed { term: term(4) })
    );
    assert_eq!(machine.status().leader, None);
}

/// R8: a late answer counts from its arrival. After a silence, the server does not act as a leader, whatever
/// input comes first.
#[test]
pub(crate) fn r8_contact_counts_from_the_arrival_of_an_answer() {
    let mut machine = settled_leader(3, &[3]);
    machine.handle_timeout(at(1050));
    drain(&mut machine);
    machine.handle_message(at(1450), server(2), heartbeat_reply(4, 2, 3));
    machine.handle_timeout(at(1949));
    assert_eq!(machine.status().role, Role::Leader);
    machine.handle_timeout(at(1950));
    assert_eq!(machine.status().role, Role::Follower);

    let mut machine = settled_leader(3, &[3]);
    let refused = machine.propose(at(11_000), batch(4, 2, 3));
    assert_eq!(refused, Err(ProposeRefused::NotLeading { term: term(4) }));
    assert_eq!(drain_sent(&mut machine), []);
}

/// R19: a follower with a higher term reports it to a deposed leader, and names round 0. If it
/// repeated the round, the reply could count for a round of the same server in the higher term.
#[test]
fn r19_a_deposed_leader_receives_the_new_term() {
    let mut machine = follower(5, &[3]);
    for message in [append(3, (2, 3), 0, &[]), heartbeat(3, 0, 7)] {
        machine.handle_message(at(0), server(2), message);
        let reply = uncounted(heartbeat_reply(5, 0, 0));
        assert_eq!(drain_sent(&mut machine), [(2, reply)]);
    }
    let mut machine = settled_leader(3, &[3]);
    machine.handle_message(at(1001), server(3), heartbeat_reply(5, 0, 0));
    assert_eq!(machine.status().role, Role::Follower);
    assert_eq!(machine.status().term, term(5));
}

#[test]
fn a_follower_without_heartbeats_has_no_leader() {
    let mut machine = follower(3, &[3]);
    machine.handle_message(at(0), server(2), heartbeat(3, 0, 1));
    drain(&mut machine);
    machine.handle_timeout(at(1000));
    let actions = drain(&mut machine);
    let lost = leader_changed(3, None);
    assert_eq!(actions[0], lost);
    assert_eq!(machine.status().role, Role::PreCandidate);
}

/// Following the leader of a new term counts as a vote for it: after a restart, the follower does
/// not vote for another server in that term.
#[test]
fn following_a_leader_counts_as_a_vote() {
    let mut machine = follower(3, &[3]);
    machine.handle_message(at(0), server(2), heartbeat(6, 0, 1));
    let hard_state = LogRecord::HardState {
        term: term(6),
        vote: Some(server(2)),
    };
    assert_eq!(records(&drain(&mut machine)), [hard_state]);
}

#[test]
fn leadership_is_handed_to_a_server_that_has_the_whole_log() {
    let mut machine = settled_leader(3, &[3]);
    machine.transfer_leadership(at(1000), Some(server(3)));
    assert_eq!(drain_sent(&mut machine), []);
    let refused = machine.propose(at(1001), batch(4, 2, 3));
    assert_eq!(refused, Err(ProposeRefused::Full));
    machine.handle_message(at(1002), server(3), append_ok(4, 1, 3));
    assert!(drain_sent(&mut machine).contains(&(3, timeout_now(4))));
    // The other server is not elected within an election timeout, and the leader continues.
    machine.handle_timeout(at(1050));
    machine.handle_message(at(1400), server(2), heartbeat_reply(4, 2, 3));
    machine.handle_timeout(at(1500));
    assert_eq!(machine.propose(at(1500), batch(4, 2, 3)), Ok(index(4)));
}

#[test]
fn a_follower_campaigns_at_its_leaders_request() {
    let mut machine = follower(4, &[4]);
    machine.handle_message(at(0), server(2), timeout_now(4));
    assert_eq!(
        machine.status().role,
        Role::Follower,
        "it has no leader yet"
    );
    machine.handle_message(at(0), server(2), heartbeat(4, 0, 1));
    drain(&mut machine);
    machine.handle_message(at(1), server(3), timeout_now(4));
    machine.handle_message(at(1), server(2), timeout_now(3));
    assert_eq!(machine.status().role, Role::Follower);
    machine.handle_message(at(1), server(2), timeout_now(4));
    let actions = drain(&mut machine);
    machine.handle_durable(at(2), persist_id(&actions));
    let request = transfer_vote_request(5, (2, 4));
    assert_eq!(
        drain_sent(&mut machine),
        [(2, request.clone()), (3, request)]
    );
}

/// After a crash of the leader, its followers need not wait for the election timeout.
#[test]
fn an_ended_leader_is_replaced_at_once() {
    let mut machine = follower(4, &[4]);
    machine.handle_message(at(100), server(2), heartbeat(4, 0, 1));
    drain(&mut machine);
    assert_eq!(machine.poll_timeout(), Some(at(175)), "a heartbeat is late");
    machine.handle_timeout(at(175));
    let check = Action::CheckLeader {
        leader: server(2),
        term: term(4),
    };
    assert_eq!(drain(&mut machine), [check]);
    assert_eq!(machine.poll_timeout(), Some(at(225)), "it checks again");

    machine.handle_leader_ended(at(180), term(3));
    assert_eq!(machine.status().leader, Some(server(2)), "an earlier term");
    machine.handle_leader_ended(at(180), term(4));
    assert_eq!(machine.status().leader, None);
    // It grants a pre-vote, and requests them itself within a heartbeat interval.
    machine.handle_message(at(181), server(3), vote_request(5, true, (4, 4)));
    let granted = vote_reply(5, true, true);
    assert_eq!(drain_sent(&mut machine), [(3, granted)]);
    machine.handle_timeout(at(230));
    assert_eq!(machine.status().role, Role::PreCandidate);
}

/// Only the follower with the longer log can win, and its own timer may end much later.
#[test]
fn a_pre_vote_for_a_shorter_log_hastens_the_election() {
    let asks_soon = |machine: &mut Consensus, ms| {
        machine.handle_message(at(ms), server(3), vote_request(5, true, (1, 0)));
        machine.handle_timeout(at(ms + 50));
        let is_request =
            |(_, message): &(_, _)| matches!(message, ConsensusMessage::VoteRequest { .. });
        drain_sent(machine).iter().any(is_request)
    };
    let mut machine = follower(4, &[4]);
    machine.handle_message(at(100), server(2), heartbeat(4, 0, 1));
    assert!(!asks_soon(&mut machine, 125), "the leader is alive");
    machine.handle_timeout(at(650));
    assert_eq!(machine.status().role, Role::Follower, "its own timer runs");
    assert!(asks_soon(&mut machine, 650));

    // This server has voted for a candidate that may still win.
    let mut machine = follower(3, &[3]);
    machine.handle_message(at(600), server(2), vote_request(4, false, (2, 3)));
    make_durable(&mut machine, at(600));
    assert!(!asks_soon(&mut machine, 601));
}

/// R3: a batch that does not follow the last appended entry is refused, and so are all batches
/// after it.
#[test]
pub(crate) fn r3_a_batch_is_chained() {
    let mut machine = settled_leader(3, &[3]);
    assert_eq!(machine.propose(at(1000), batch(4, 2, 4)), Ok(index(4)));
    let (base, last) = (Zxid(5), Zxid(4));
    let refused = machine.propose(at(1000), batch(4, 5, 6));
    assert_eq!(refused, Err(ProposeRefused::Chain { base, last }));
    let refused = machine.propose(at(1000), batch(4, 2, 3));
    let base = Zxid(2);
    assert_eq!(refused, Err(ProposeRefused::Chain { base, last }));
    let refused = machine.propose(at(1000), batch(3, 4, 5));
    assert_eq!(refused, Err(ProposeRefused::NotLeading { term: term(3) }));
    assert_eq!(machine.last_appended(), index(4));
    assert_eq!(machine.propose(at(1000), batch(4, 4, 5)), Ok(index(5)));
}

/// R21: servers that are not voters get replies, but their votes do not count.
#[test]
fn r21_votes_of_other_servers_do_not_count() {
    let mut machine = follower(3, &[3]);
    machine.handle_message(at(0), server(9), vote_request(4, true, (2, 3)));
    assert_eq!(drain_sent(&mut machine), [(9, vote_reply(4, true, true))]);
    machine.handle_timeout(at(1000));
    for stranger in [8, 9] {
        machine.handle_message(at(1000), server(stranger), vote_reply(4, true, true));
    }
    assert_eq!(machine.status().role, Role::PreCandidate);
}
