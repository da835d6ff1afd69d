//! The time until a leader is elected: lost requests, and reports that a leader has ended.

use folkmoot_proto::peer::ConsensusMessage;
use folkmoot_replication::consensus::{Consensus, Role};

use crate::consensus::cluster::Cluster;
use crate::consensus::fixtures::*;
use crate::consensus::script::run;

fn sent_at(machine: &mut Consensus, ms: u64) -> Vec<(u64, ConsensusMessage)> {
    machine.handle_timeout(at(ms));
    drain_sent(machine)
}

/// The connection between the followers is still being opened when the leader ends.
#[test]
fn a_lost_pre_vote_costs_no_election_timeout() {
    let mut cluster = Cluster::new(3, 1, |_| {});
    run(
        &mut cluster,
        "elect 1
         pass 100
         crash 1
         cut 2 3
         cut 3 2
         pass 150
         heal
         pass 100",
    );
    assert!(cluster.leader().is_some(), "{}", cluster.describe());
}

#[test]
fn requests_that_cross_cost_no_election_timeout() {
    for order in [[2, 3], [3, 2]] {
        let mut cluster = Cluster::new(3, 1, |_| {});
        run(&mut cluster, "elect 1\n pass 100\n crash 1");
        cluster.now = cluster.now.plus_millis(1000);
        for id in order {
            cluster.time_out(server(id));
        }
        run(&mut cluster, "settle\n leads 3 2");
    }
}

#[test]
fn pre_votes_are_repeated_to_the_voters_that_have_not_granted_them() {
    let mut machine = recover(1, log(5, 3, &[3]));
    assert_eq!(sent_at(&mut machine, 1000).len(), 4);
    machine.handle_message(at(1001), server(2), vote_reply(4, true, true));
    machine.handle_message(at(1001), server(3), vote_reply(3, true, false));
    assert_eq!(machine.poll_timeout(), Some(at(1050)));
    let again = [3, 4, 5].map(|to| (to, vote_request(4, true, (2, 3))));
    assert_eq!(sent_at(&mut machine, 1050), again);
}

#[test]
fn votes_are_repeated_once_the_own_vote_is_durable() {
    let mut machine = recover(1, log(5, 3, &[3]));
    machine.handle_message(at(0), server(2), heartbeat(3, 0, 1));
    let now = ConsensusMessage::TimeoutNow { term: term(3) };
    machine.handle_message(at(0), server(2), now);
    let write = persist_id(&drain(&mut machine));
    assert_eq!(sent_at(&mut machine, 200), []);
    assert!(machine.poll_timeout() >= Some(at(500)));
    machine.handle_durable(at(200), write);
    assert_eq!(sent_at(&mut machine, 200).len(), 4);
    machine.handle_message(at(201), server(2), vote_reply(4, false, true));
    let request = ConsensusMessage::VoteRequest {
        term: term(4),
        pre: false,
        last_index: index(2),
        last_term: term(3),
        transfer: true,
    };
    let again = [3, 4, 5].map(|to| (to, request.clone()));
    assert_eq!(sent_at(&mut machine, 250), again);

    // The election takes too long. The pre-votes for the next term are requested only once.
    let pre_votes = [2, 3, 4, 5].map(|to| (to, vote_request(5, true, (2, 3))));
    assert_eq!(sent_at(&mut machine, 2000), pre_votes);
    assert_eq!(sent_at(&mut machine, 2050), again);
}

/// The candidate receives nothing, and can never win.
#[test]
fn a_repeated_vote_does_not_postpone_the_next_election() {
    let mut machine = follower(3, &[3]);
    let request = vote_request(4, false, (2, 3));
    machine.handle_message(at(0), server(2), request.clone());
    make_durable(&mut machine, at(0));
    for ms in (50..=1000).step_by(50) {
        machine.handle_message(at(ms), server(2), request.clone());
        assert!(sent_at(&mut machine, ms).contains(&(2, vote_reply(4, false, true))));
    }
    assert_eq!(machine.status().role, Role::PreCandidate);
}

/// Any packet to the leader can be refused, even directly after its last message.
#[test]
fn the_end_of_a_leader_needs_no_check() {
    let mut machine = follower(4, &[4]);
    machine.handle_message(at(100), server(2), heartbeat(4, 0, 1));
    machine.handle_leader_ended(at(101), term(4));
    assert_eq!(machine.status().leader, None);
    machine.handle_timeout(at(151));
    assert_eq!(machine.status().role, Role::PreCandidate);
}

#[test]
fn false_reports_of_a_leaders_end_depose_nobody() {
    let mut cluster = Cluster::new(3, 1, |_| {});
    run(&mut cluster, "elect 1");
    for _ in 0..20 {
        for id in [1, 2].map(server) {
            cluster.input(id, |machine, now| machine.handle_leader_ended(now, term(1)));
        }
        run(&mut cluster, "pass 70\n leads 1 1\n propose 1 a\n settle");
    }
    run(&mut cluster, "all 22");
}

#[test]
fn reports_are_ignored_for_a_time_after_a_false_one() {
    let mut machine = follower(4, &[4]);
    let mut is_believed = |round, ms| {
        machine.handle_message(at(ms), server(2), heartbeat(4, 0, round));
        machine.handle_leader_ended(at(ms + 1), term(4));
        machine.status().leader.is_none()
    };
    assert!(is_believed(1, 100));
    assert!(!is_believed(2, 150));
    assert!(!is_believed(3, 600_000));
    assert!(is_believed(4, 600_150));
}

/// If all followers get a false report, they can elect another leader, which has every entry.
#[test]
fn false_reports_to_all_followers_lose_no_entry() {
    let mut cluster = Cluster::new(3, 1, |_| {});
    run(&mut cluster, "elect 1");
    for _ in 0..20 {
        let leader = cluster.leader().unwrap();
        cluster.propose(leader, "a").unwrap().unwrap();
        cluster.settle();
        for id in cluster.ids() {
            cluster.input(id, |machine, now| {
                machine.handle_leader_ended(now, machine.status().term);
            });
        }
        cluster.pass(1500);
    }
    let entries = cluster.committed.values();
    assert_eq!(entries.filter(|entry| entry.payload == "a").count(), 20);
}
