//! The sentences with which a server logs the changes of its role.

use folkmoot_replication::consensus::{Consensus, Handicap};

use crate::consensus::cluster::Cluster;
use crate::consensus::fixtures::*;
use crate::consensus::script::run;

const TIMEOUT: &str = "no message of a leader has arrived within the election timeout";

fn taken(machine: &mut Consensus) -> Vec<String> {
    let changes = machine.take_role_changes();
    changes.iter().map(ToString::to_string).collect()
}

/// Runs a script, and returns the changes of one server.
fn after(cluster: &mut Cluster, script: &str, id: u64) -> Vec<String> {
    run(cluster, script);
    taken(cluster.node(server(id)).machine.as_mut().unwrap())
}

/// Returns a cluster that server 1 has led for some time.
fn led() -> Cluster {
    let mut cluster = Cluster::new(3, 1, |_| {});
    run(&mut cluster, "elect 1\n pass 3000");
    for id in 1..=3 {
        after(&mut cluster, "", id);
    }
    cluster
}

#[test]
fn an_only_voter_elects_itself() {
    let changes = [
        "this server seeks election for term 1: it is the only voter",
        "this server is elected as the leader of term 1",
    ];
    let mut cluster = Cluster::new(1, 1, |_| {});
    assert_eq!(after(&mut cluster, "pass 100", 1), changes);
}

#[test]
fn a_server_without_contact_seeks_election_once() {
    let mut cluster = led();
    let changes = [
        format!("this server has lost leader 1 of term 1: {TIMEOUT}"),
        format!("this server seeks election for term 2: {TIMEOUT}"),
    ];
    let script = "isolate 1\n isolate 2\n pass 10000";
    assert_eq!(after(&mut cluster, script, 2), changes);
    let changes = [
        "this server steps down as the leader of term 1: no quorum has answered within the election \
         timeout",
        &changes[1],
    ];
    assert_eq!(after(&mut cluster, "", 1), changes);
}

#[test]
fn the_end_of_the_leader_is_the_reason_for_an_election() {
    let mut machine = follower(4, &[4]);
    machine.handle_message(at(100), server(2), heartbeat(4, 0, 1));
    machine.handle_leader_ended(at(101), term(4));
    machine.handle_timeout(at(151));
    machine.handle_timeout(at(2000));
    machine.handle_message(at(2001), server(3), heartbeat(5, 0, 1));
    let changes = [
        "this server follows leader 2 in term 4",
        "this server has lost leader 2 of term 4: the leader's process has ended",
        "this server seeks election for term 5: the leader's process has ended",
        "this server follows leader 3 in term 5",
    ];
    assert_eq!(taken(&mut machine), changes);
}

#[test]
fn all_servers_report_a_transfer() {
    let mut cluster = led();
    let changes = [
        "this server begins to transfer the leadership of term 1 to server 2: an operator has \
         requested it, or this server stops",
        "this server steps down as the leader of term 1: server 2 has the higher term 2",
        "this server follows leader 2 in term 2",
    ];
    assert_eq!(after(&mut cluster, "transfer 1 2\n pass 100", 1), changes);
    let changes = [
        "this server seeks election for term 2: the leader transfers its leadership",
        "this server is elected as the leader of term 2",
    ];
    assert_eq!(after(&mut cluster, "", 2), changes);
    let changes = [
        "this server has lost leader 1 of term 1: server 2 has the higher term 2",
        "this server follows leader 2 in term 2",
    ];
    assert_eq!(after(&mut cluster, "", 3), changes);
}

#[test]
fn a_transfer_names_its_reason() {
    let reason = |mut cluster: Cluster, script: &str| {
        let changes = after(&mut cluster, script, 1);
        changes[0].split_once(": ").unwrap().1.to_owned()
    };
    assert_eq!(
        reason(led(), "remove 1\n pass 200"),
        "it leaves the cluster"
    );
    let mut full = led();
    full.input(server(1), |machine, now| machine.report_room(now, false));
    assert_eq!(reason(full, ""), "its disk is full");
    for (handicap, text) in [
        (Handicap::Disk, "its disk is much slower"),
        (Handicap::Execution, "execution has stalled"),
        (Handicap::Plugin, "it cannot run a plugin"),
    ] {
        let mut cluster = led();
        cluster.input(server(1), |machine, now| {
            machine.give_way(now, server(2), handicap)
        });
        assert!(reason(cluster, "").starts_with(text));
    }
}

#[test]
fn only_the_last_changes_are_kept() {
    let mut machine = follower(1, &[1]);
    for in_term in 2..=100 {
        machine.handle_message(at(0), server(2), heartbeat(in_term, 0, 1));
    }
    let changes = taken(&mut machine);
    assert_eq!(changes.len(), 64);
    assert_eq!(changes[63], "this server follows leader 2 in term 100");
}
