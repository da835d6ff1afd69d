//! Changes of the servers: rules R45 and R46.

use folkmoot_proto::Incarnation;
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::peer::ConsensusMessage;
use folkmoot_proto::servers::{ChangeRefused, ServerChange, ServerRole, Servers};
use folkmoot_replication::consensus::{Consensus, Role};

use crate::consensus::cluster::Cluster;
use crate::consensus::fixtures::*;
use crate::consensus::script::run;

fn scripted(voters: u64, script: &str) -> Cluster {
    let mut cluster = Cluster::new(voters, 1, |_| {});
    run(&mut cluster, script);
    cluster
}

fn add() -> ServerChange {
    ServerChange::Add {
        peer_address: "m4:1".to_owned(),
        client_address: "m4:2".to_owned(),
        votes: true,
        replaces: None,
    }
}

/// Creates entry 3 of term 3, which lists these servers.
fn listing(servers: &Servers) -> Entry {
    Entry {
        kind: EntryKind::Servers,
        payload: servers.to_bytes().into(),
        ..no_op(3, 3, 2)
    }
}

fn roles(listed: &Servers) -> Vec<(u64, ServerRole)> {
    let servers = listed.servers.iter();
    servers.map(|server| (server.id.0, server.role)).collect()
}

/// A single server becomes three and then five, without a moment at which it has an even number of
/// voters. After a restart, it does not elect itself again.
#[test]
fn r45_a_single_server_grows() {
    scripted(
        1,
        "pass 100
         propose 1 a
         add
         pass 1000
         voters 1
         add
         pass 1000
         voters 1 2 3
         votes 2 true
         add
         pass 1000
         voters 1 2 3
         add
         pass 1000
         voters 1 2 3 4 5
         crash 2
         crash 3
         crash 1
         start 1
         isolate 1
         pass 3000
         follows 1
         heal
         pass 3000
         voters 1 2 3 4 5
         votes 1 true",
    );
}

/// A new voter that has not answered yet counts for nothing.
#[test]
fn r45_a_silent_voter_does_not_count() {
    scripted(
        1,
        "pass 100
         add
         pass 100
         add
         pass 1000
         voters 1 2 3
         crash 2
         crash 3
         lose-all
         propose 1 a
         pass 100
         leads 1 1
         all-but 1
         pass 3000
         follows 1",
    );
}

/// A failed server is replaced in one step, by a server that begins with a snapshot.
#[test]
fn r45_a_server_is_replaced() {
    let cluster = scripted(
        3,
        "elect 1
         propose 1 a
         pass 100
         crash 3
         propose 1 b
         pass 100
         compact 1
         replace 3
         pass 3000
         voters 1 2 4
         crash 1
         lose-all
         pass 3000
         start 3
         pass 3000
         voters 1 2 4",
    );
    assert!(cluster.snapshots_installed > 0);
    let leader = cluster.leader().expect("two of three servers work");
    assert_ne!(leader, server(3), "it was removed");
}

/// A leader that is removed hands over first.
#[test]
fn r45_a_leader_is_removed() {
    let cluster = scripted(
        5,
        "elect 1
         remove 1
         pass 2000
         voters 2 3 4 5
         follows 1",
    );
    assert!(cluster.servers().get(server(1)).is_none());
}

/// A change waits for an entry of the leader's own term, and for the previous change.
#[test]
fn r45_changes_wait_for_each_other() {
    let (mut machine, write) = leader(3, &[3]);
    machine.handle_durable(at(1000), write);
    drain(&mut machine);
    let early = machine.change_servers(at(1000), &add());
    assert_eq!(early, Err(ChangeRefused::InProgress));
    machine.handle_message(at(1001), server(2), append_ok(4, 1, 3));
    assert!(machine.change_servers(at(1001), &add()).is_ok());
    let second = machine.change_servers(at(1001), &add());
    assert_eq!(second, Err(ChangeRefused::InProgress));
}

/// The servers of an entry apply from its append on, and no longer after its truncation.
#[test]
fn r45_a_truncated_change_is_undone() {
    let mut machine = follower(3, &[3]);
    let changed = machine.servers().changed(&add(), |_| true).unwrap();
    let listing = listing(&changed);
    machine.handle_message(at(0), server(2), append(3, (2, 3), 0, &[listing]));
    assert_eq!(machine.servers(), &changed);
    machine.handle_message(at(1), server(3), append(4, (2, 3), 0, &[no_op(3, 4, 2)]));
    assert_eq!(machine.servers().servers.len(), 3);
}

/// The new server receives the log, and an operator transfers the leadership: not to it.
#[test]
fn r45_a_learner_does_not_lead() {
    scripted(
        3,
        "elect 1
         add
         pass 1000
         voters 1 2 3
         isolate 2
         isolate 3
         lose-all
         transfer 1 4
         pass 100
         follows 4
         heal
         pass 100
         leads 1 1",
    );
}

#[test]
fn r45_a_transfer_chooses_a_voter_although_a_learner_has_more_entries() {
    let mut cluster = scripted(
        3,
        "elect 1
         add
         pass 1000
         isolate 2
         isolate 3
         propose 1 a
         pass 10
         heal",
    );
    cluster.input(server(1), |leader, now| {
        leader.transfer_leadership(now, None)
    });
    cluster.pass(500);
    assert!(matches!(
        cluster.leader().map(|leader| leader.0),
        Some(2 | 3)
    ));
}

#[test]
fn a_server_that_does_not_start_within_an_hour_is_removed() {
    let mut cluster = scripted(1, "pass 100");
    cluster.change(&add()).unwrap();
    cluster.crash(server(2), 0);
    for (minutes, servers) in [(59, 2), (2, 1)] {
        cluster.pass(minutes * 60_000);
        assert_eq!(cluster.servers().servers.len(), servers);
    }
}

fn join(life: u64) -> ConsensusMessage {
    ConsensusMessage::Join {
        term: term(4),
        incarnation: Incarnation(life),
    }
}

/// R46: a server that lost its data joins like a new one, once its former process is silent. Its
/// former data directory then counts no longer.
#[test]
fn r46_a_wiped_server_joins_again() {
    let mut machine = settled_leader(3, &[3]);
    for (round, now) in (2..).zip((1100..2500).step_by(100)) {
        machine.handle_timeout(at(now));
        drain(&mut machine);
        machine.handle_message(at(now), server(2), heartbeat_reply(4, round, 3));
        if now == 1300 {
            machine.handle_message(at(now), server(3), heartbeat_reply(4, round, 3));
        }
        machine.handle_message(at(now), server(3), join(2));
        if now < 2300 {
            assert_eq!(machine.servers().voters().len(), 3, "it is not silent yet");
        }
    }
    use ServerRole::{Demoted, Voter};
    let demoted = [(1, Voter), (2, Voter), (3, Demoted)];
    assert_eq!(roles(machine.servers()), demoted);
    assert!(machine.is_replaced(server(3), Incarnation(1)));
    assert!(!machine.is_replaced(server(3), Incarnation(2)));
    assert_eq!(machine.status().role, Role::Leader);
}

/// R46: the entry that names a data directory must be committed before its server votes.
#[test]
fn r46_a_server_votes_once_its_entry_is_committed() {
    let mut joining = log(3, 3, &[3]);
    (joining.wiped, joining.admitted) = (true, false);
    let mut machine = recover(1, joining);
    let mut named = machine.servers().clone();
    named.servers[0].incarnation = Some(Incarnation(1));
    named.servers[0].role = ServerRole::Learner;
    let listing = listing(&named);
    machine.handle_message(at(0), server(2), append(3, (2, 3), 2, &[listing]));
    make_durable(&mut machine, at(0));
    drain(&mut machine);
    assert!(!machine.status().may_vote);
    machine.handle_message(at(1), server(2), heartbeat(3, 3, 2));
    make_durable(&mut machine, at(1));
    assert!(machine.status().may_vote);
}

/// R46: the first process of a server that was replaced returns with its old disk.
#[test]
fn r46_a_former_data_directory_elects_nobody() {
    let mut cluster = scripted(
        3,
        "elect 1
         propose 1 a
         pass 100
         crash 3",
    );
    let old = cluster.nodes[&server(3)].disk.clone();
    run(
        &mut cluster,
        "wipe 3
         start 3
         pass 3000
         voters 1 2 3
         votes 3 true
         isolate 2
         lose-all
         propose 1 b
         pass 300
         crash 3
         crash 1
         heal",
    );
    cluster.return_to(server(3), old, 1);
    run(
        &mut cluster,
        "start 3
         pass 5000
         follows 2
         follows 3",
    );
}

/// R20, R46: a read request from a replaced data directory does not confirm the leader.
#[test]
fn r46_a_former_data_directory_confirms_no_read() {
    let mut cluster = scripted(
        3,
        "elect 1
         propose 1 a
         pass 100
         crash 3
         wipe 3
         start 3
         pass 3000
         voters 1 2 3
         leads 1 1",
    );
    let now = cluster.now;
    let leader = cluster.node(server(1)).machine.as_mut().unwrap();
    let mut is_answered = |life| {
        let request = read_request(1, context(3, life), Some(true));
        leader.handle_message_of(now, (server(3), Incarnation(life)), request);
        let mut sent = drain_sent(leader).into_iter();
        sent.any(|(_, message)| matches!(message, ConsensusMessage::ReadReply { .. }))
    };
    assert!(!is_answered(1), "the former directory");
    assert!(is_answered(2), "the current directory");
}

/// R21: servers that have joined later may lack the record of a peer's first data directory. So
/// none confirms a new one any more, once the servers have changed.
#[test]
fn r21_a_changed_cluster_confirms_nobody() {
    let mut changed = log(3, 3, &[3]);
    let first = recover(1, changed.clone());
    let named = first.servers().clone().named(server(2), Incarnation(9));
    let listing = listing(&named);
    changed.servers = vec![listing.clone()];
    changed.recent.push(listing);
    changed.last_index = index(3);
    let mut machine = recover(1, changed);
    let incarnation = Incarnation(5);
    let request = ConsensusMessage::IdentityRequest { incarnation };
    machine.handle_message(at(1), server(3), request);
    assert_eq!(drain(&mut machine), []);
}

/// A server that cannot read the list of servers could not follow the log any more. It can be
/// replaced, and after the first change there is nothing left to protect.
#[test]
fn r45_servers_do_not_change_beside_an_outdated_one() {
    let mut cluster = scripted(3, "elect 1");
    let leader = cluster.node(server(1)).machine.as_mut().unwrap();
    leader.set_feature_level(server(3), None);
    let refused = ChangeRefused::Outdated { server: server(3) };
    assert_eq!(cluster.change(&add()), Err(refused));
    run(
        &mut cluster,
        "replace 3
         pass 3000
         voters 1 2 4",
    );
}

/// New features wait until all servers support them, and until those that are down are back: they
/// could return with their former version.
#[test]
fn r5_the_feature_level_waits_for_all_servers() {
    let mut cluster = Cluster::new(3, 1, |config| config.feature_level = 3);
    run(&mut cluster, "elect 1");
    let mut level_after = |peers: [Option<u32>; 2], script: &str| {
        let leader = cluster.node(server(1)).machine.as_mut().unwrap();
        for (peer, level) in [2, 3].into_iter().zip(peers) {
            leader.set_feature_level(server(peer), level);
        }
        run(&mut cluster, script);
        cluster.nodes[&server(1)].disk.servers(3).feature_level()
    };
    assert_eq!(level_after([Some(3), Some(1)], "pass 2000"), 1);
    assert_eq!(level_after([Some(3), Some(1)], "crash 3\n pass 2000"), 1);
    assert_eq!(level_after([Some(3), Some(2)], "pass 2000"), 1);
    assert_eq!(level_after([Some(3), Some(2)], "start 3\n pass 2000"), 2);
    // An older version that is started again does not lower it.
    assert_eq!(level_after([Some(3), Some(1)], "pass 2000"), 2);
    assert_eq!(level_after([Some(4), Some(4)], "pass 2000"), 3);
}

/// R45: a server that leaves does not receive the last entry of the change. If it alone had that
/// entry, nobody could be elected.
#[test]
fn r45_a_leaving_server_does_not_get_the_last_entry() {
    let cluster = scripted(
        3,
        "elect 1
         replace 2
         pass 3000
         voters 1 3 4",
    );
    let left = cluster.nodes[&server(2)].disk.servers(3);
    assert!(left.is_joint(), "{left:?}");
}

/// Only the voters of the bootstrap entry are recorded, so that the records stay few.
#[test]
fn r21_other_servers_are_not_recorded() {
    let mut machine = follower(3, &[3]);
    let incarnation = Incarnation(5);
    let request = ConsensusMessage::IdentityRequest { incarnation };
    machine.handle_message(at(1), server(4), request);
    assert_eq!(drain(&mut machine), []);
}

fn removal(id: u64) -> ServerChange {
    ServerChange::Remove {
        server: server(id),
        accept_fewer_failures: true,
    }
}

/// R45: without server 1, the cluster would depend on server 3, which is down.
#[test]
fn r45_a_new_leader_counts_only_servers_that_have_answered() {
    let mut cluster = scripted(
        3,
        "elect 1
         crash 3
         pass 2000
         transfer 1 2
         pass 100
         leads 2 2",
    );
    let leader = cluster.nodes[&server(2)].machine.as_ref().unwrap();
    let redundancy = leader.redundancy(|_| None).unwrap();
    assert_eq!(redundancy.failures_survived(), Some(0));
    assert_eq!(cluster.change(&removal(1)), Err(ChangeRefused::InProgress));
    cluster.pass(500);
    let refused = ChangeRefused::NoMajority { server: server(1) };
    assert_eq!(cluster.change(&removal(1)), Err(refused));
    run(&mut cluster, "remove 3\n pass 1000\n voters 1 2");
}

#[test]
fn r5_a_new_leader_keeps_the_feature_level_while_a_server_is_down() {
    let mut cluster = Cluster::new(3, 1, |config| config.feature_level = 2);
    run(&mut cluster, "elect 1\n crash 3\n pass 2000");
    for peer in [1, 3] {
        cluster.input(server(2), |machine, _| {
            machine.set_feature_level(server(peer), Some(2));
        });
    }
    run(&mut cluster, "transfer 1 2\n pass 2000\n leads 2 2");
    assert_eq!(cluster.servers().feature_level(), 1);
    run(&mut cluster, "start 3\n pass 2000");
    assert_eq!(cluster.servers().feature_level(), 2);
}

/// The former server starts once with an empty directory, before its replacement does.
#[test]
fn r45_a_replaced_server_leaves_although_it_was_demoted() {
    let cluster = scripted(
        3,
        "elect 1
         crash 3
         pass 2000
         replace 3
         crash 4
         wipe 3
         start 3
         stall 3
         pass 100
         recover 3
         pass 60
         crash 3
         pass 1000
         voters 1 2
         start 4
         pass 5000
         voters 1 2 4",
    );
    assert_eq!(cluster.servers().get(server(3)), None);
}

/// R20, R45, R48: while servers 4 and 5 replace 2 and 3, server 2 or 4 is one majority with server 1.
#[test]
fn r45_elections_reads_and_announcements_need_both_majorities() {
    for (first, second) in [(2, 4), (4, 2)] {
        let mut machine = follower(3, &[3]);
        let mut joint = machine.servers().clone();
        for former in [2, 3] {
            let change = ServerChange::Add {
                peer_address: format!("new{former}:1"),
                client_address: format!("new{former}:2"),
                votes: true,
                replaces: Some(server(former)),
            };
            joint = joint.changed(&change, |_| true).unwrap();
        }
        let joint = joint.promoted(&[server(4), server(5)]).unwrap();
        let listing = listing(&joint);
        let now = at(1000);
        let sync = |machine: &mut Consensus| {
            make_durable(machine, now);
            drain_sent(machine)
        };
        machine.handle_message(at(0), server(2), append(3, (2, 3), 0, &[listing]));
        sync(&mut machine);
        machine.handle_timeout(at(1000));
        for (pre, role) in [(true, Role::PreCandidate), (false, Role::Candidate)] {
            machine.handle_message(now, server(first), vote_reply(4, pre, true));
            assert_eq!(machine.status().role, role);
            machine.handle_message(now, server(second), vote_reply(4, pre, true));
            sync(&mut machine);
        }
        for voter in [first, second] {
            machine.handle_message(now, server(voter), append_ok(4, 1, 4));
        }
        assert_eq!(machine.status().commit_index, index(4));
        let request = read_request(4, context(first, 1), Some(true));
        machine.handle_message(now, server(first), request);
        for (_, message) in drain_sent(&mut machine) {
            assert!(!matches!(message, ConsensusMessage::ReadReply { .. }));
        }
        machine.propose(now, batch(4, 2, 3)).unwrap();
        for (_, message) in sync(&mut machine) {
            if let ConsensusMessage::Heartbeat { durable, .. } = message {
                assert_eq!(durable, None);
            }
        }
    }
}
