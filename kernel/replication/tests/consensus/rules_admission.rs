//! Rule R21 in clusters whose first start was without some of their servers.

use folkmoot_proto::Incarnation;
use folkmoot_proto::peer::ConsensusMessage;
use folkmoot_replication::consensus::Consensus;

use crate::consensus::cluster::Cluster;
use crate::consensus::disk::Disk;
use crate::consensus::fixtures::*;
use crate::consensus::script::run;

/// Starts the servers up to `started` of five, and states that the others have never started.
fn begun_by(started: u64) -> Cluster {
    let disks = (1..=5).map(|id| (server(id), Disk::default())).collect();
    let mut cluster = Cluster::with_disks(5, disks, 1, |_| {});
    let absent: Vec<_> = (started + 1..=5).map(server).collect();
    for id in (1..=started).map(server) {
        cluster.start(id);
        cluster.input(id, |machine, _| machine.count_never_started(&absent));
    }
    cluster.pass(100);
    cluster
}

/// Only servers 1 to 3 have a write. Two of them are set up again while the third one is down.
#[test]
fn r21_servers_that_start_later_record_the_first_ones() {
    for restarts in ["", "crash 1\n crash 3\n start 1\n start 3\n elect 1"] {
        let mut cluster = begun_by(3);
        run(&mut cluster, "elect 1");
        run(&mut cluster, restarts);
        run(
            &mut cluster,
            "start 4
             start 5
             pass 2000
             votes 4 true
             votes 5 true
             crash 4
             crash 5
             propose 1 a
             pass 100
             crash 1
             crash 2
             crash 3
             rebuild 1
             rebuild 3
             start 1
             start 3
             start 4
             start 5
             pass 5000
             votes 1 false
             votes 3 false",
        );
        assert_eq!(cluster.leader(), None);
    }
}

#[test]
fn r21_an_admitted_server_asks_until_all_have_answered() {
    let mut machine = Consensus::recover(config(1), log(3, 3, &[3]), 1, at(0)).unwrap();
    let asked = |machine: &mut Consensus, ms| -> Vec<u64> {
        machine.handle_timeout(at(ms));
        let sent = drain_sent(machine).into_iter();
        sent.filter(|(_, message)| matches!(message, ConsensusMessage::IdentityRequest { .. }))
            .map(|(to, _)| to)
            .collect()
    };
    let reply = |life| ConsensusMessage::IdentityReply {
        known: Incarnation(life),
    };
    assert_eq!(asked(&mut machine, 0), [2, 3]);
    machine.handle_message(at(1), server(2), reply(1));
    assert!(asked(&mut machine, 999).is_empty());
    assert_eq!(asked(&mut machine, 1000), [3]);
    // Server 3 has met an earlier directory, which the others did not confirm.
    machine.handle_message(at(1001), server(3), reply(9));
    assert_eq!(drain(&mut machine), []);
    assert!(machine.status().may_vote);
    assert!(asked(&mut machine, 5000).is_empty());
}

/// One record is too few: three other servers could confirm another incarnation without it.
#[test]
fn r21_two_servers_of_five_do_not_admit_each_other() {
    run(
        &mut begun_by(2),
        "pass 5000
         votes 1 false
         votes 2 false",
    );
}
