//! Followers that commit together with their leader (rule R48).

use folkmoot_proto::peer::ConsensusMessage;
use folkmoot_replication::consensus::{Action, Consensus, ConsensusEvent};

use crate::consensus::cluster::Cluster;
use crate::consensus::fixtures::*;
use crate::consensus::script::run;

/// Runs a script after server 1 was elected, and has proposed entry 3.
fn proposed(servers: u64, script: &str) -> Cluster {
    let mut cluster = Cluster::new(servers, 1, |_| {});
    run(&mut cluster, "settle\n elect 1\n propose 1 a");
    run(&mut cluster, script);
    cluster
}

/// Entry 3 reaches the disks of servers 1 and 2, and server 2 receives the announcement.
const ON_TWO_DISKS: &str = "sync 1
    deliver 1 2
    deliver 1 2
    commit 2 2
    sync 2";

#[test]
fn r48_a_follower_commits_before_its_leader() {
    let mut cluster = proposed(3, ON_TWO_DISKS);
    run(&mut cluster, "applied 2 3\n commit 1 2");
    run(&mut cluster, "deliver 2 1\n commit 1 3");
    let to_follower = cluster
        .flights
        .iter()
        .filter(|flight| flight.to == server(2));
    assert_eq!(to_follower.count(), 0, "it needs no commit index");
}

#[test]
fn r48_an_announcement_in_flight_replaces_the_commit_index() {
    let mut cluster = proposed(3, "deliver 1 2\n sync 2\n sync 1\n deliver 2 1");
    run(&mut cluster, "commit 2 2\n deliver 1 2\n commit 2 3");
    assert!(cluster.flights.iter().all(|flight| flight.to != server(2)));
}

/// The leader never learns that the entry is committed, and the next one has it.
#[test]
fn r48_the_entry_survives_either_server() {
    for (lost, next) in [(1, 2), (2, 1)] {
        let mut cluster = proposed(3, ON_TWO_DISKS);
        let script = format!(
            "lose-all
             crash 1
             crash 2
             start {next}
             elect 3
             follows 3
             elect {next}
             start {lost}
             pass 500
             log 3 1 1 2
             all 4"
        );
        run(&mut cluster, &script);
    }
}

#[test]
fn r48_the_leader_announces_only_what_is_on_its_disk() {
    proposed(
        3,
        "stall 1
         propose 1 b
         cut 1 3
         settle
         commit 2 2",
    );
}

#[test]
fn r48_one_follower_of_five_commits_nothing() {
    proposed(
        5,
        "cut 1 3
         cut 1 4
         cut 1 5
         lose 1 3
         lose 1 4
         lose 1 5
         settle
         commit 2 2",
    );
}

/// A client of server 2 has the reply to its write, and reads from each of the others.
#[test]
fn r48_a_read_includes_what_a_follower_has_committed() {
    let mut cluster = proposed(3, ON_TWO_DISKS);
    run(
        &mut cluster,
        "lose 2 1
         stall 3
         read 1
         read 3
         settle
         reads 0 0
         recover 3
         settle
         reads 2 0",
    );
}

/// Sessions continue while no follower's disk works, although reads wait for an announced entry.
#[test]
fn r48_a_confirmation_of_the_leader_waits_for_no_disk() {
    let mut machine = settled_leader(3, &[3]);
    machine.propose(at(1001), batch(4, 2, 3)).unwrap();
    make_durable(&mut machine, at(1002));
    let (read, confirmation) = (context(1, 1), context(1, 2));
    machine.read_barrier(at(1003), read);
    machine.confirm_leadership(at(1003), confirmation);
    for round in [2, 3] {
        machine.handle_message(at(1004), server(2), heartbeat_reply(4, round, 4));
    }
    let ready = drain(&mut machine)
        .into_iter()
        .filter_map(|action| match action {
            Action::ToExecution(ConsensusEvent::ReadReady { context, .. }) => Some(context),
            _ => None,
        });
    assert_eq!(ready.collect::<Vec<_>>(), [confirmation]);
}

fn announce(machine: &mut Consensus, in_term: u64, durable: u64) {
    let heartbeat = ConsensusMessage::Heartbeat {
        term: term(in_term),
        commit: index(0),
        round: 1,
        durable: Some(index(durable)),
    };
    machine.handle_message(at(0), server(2), heartbeat);
}

/// As for a leader, two disks do not commit an entry of an earlier term (Raft §5.4.2).
#[test]
fn r48_a_follower_commits_only_up_to_an_entry_of_the_term() {
    let mut machine = follower(3, &[3]);
    machine.handle_message(at(0), server(2), append(4, (2, 3), 0, &[]));
    announce(&mut machine, 4, 3);
    assert_eq!(machine.status().commit_index, index(0));
    machine.handle_message(at(0), server(2), append(4, (2, 3), 0, &[entry(3, 4)]));
    make_durable(&mut machine, at(0));
    assert_eq!(machine.status().commit_index, index(3));
}

/// The next leader has announced nothing.
#[test]
fn r48_an_announcement_ends_with_its_term() {
    let mut machine = follower(3, &[3]);
    announce(&mut machine, 4, 9);
    machine.handle_message(at(0), server(3), append(5, (2, 3), 0, &[entry(3, 5)]));
    make_durable(&mut machine, at(0));
    assert_eq!(machine.status().commit_index, index(0));
}
