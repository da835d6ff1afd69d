//! The figures of the Raft paper. Entry 1 is the bootstrap entry here, so that the paper's entry
//! *n* is entry *n* + 1, and each new leader adds a no-op.

use std::collections::BTreeMap;

use folkmoot_replication::log::LogRecord;

use crate::consensus::cluster::Cluster;
use crate::consensus::disk::Disk;
use crate::consensus::fixtures::{entries, server, term};
use crate::consensus::script::run;

const LEADER: &[u64] = &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6];

/// Creates a cluster of servers with these logs. The current term of all of them is `in_term`.
fn cluster(in_term: u64, logs: &[&[u64]]) -> Cluster {
    let voters = logs.len() as u64;
    let disk = |terms: &[u64]| {
        let mut records: Vec<LogRecord> = vec![LogRecord::HardState {
            term: term(in_term),
            vote: None,
        }];
        records.extend(entries(voters, terms).into_iter().map(LogRecord::Entry));
        Disk::with_records(records)
    };
    let disks = logs
        .iter()
        .zip(1..)
        .map(|(terms, id)| (server(id), disk(terms)));
    let disks: BTreeMap<_, _> = disks.collect();
    let mut cluster = Cluster::with_disks(voters, disks, 1, |config| config.append_bytes_max = 1);
    for id in 1..=voters {
        cluster.start(server(id));
    }
    cluster.meet();
    cluster
}

/// Figure 7: a new leader makes a follower's log agree with its own.
fn figure_7(follower: &[u64]) {
    let mut cluster = cluster(7, &[LEADER, follower, LEADER]);
    run(
        &mut cluster,
        "elect 1
         leads 1 8
         pass 1000
         log 1 1 1 1 4 4 5 5 6 6 6 8
         log 2 1 1 1 4 4 5 5 6 6 6 8
         log 3 1 1 1 4 4 5 5 6 6 6 8
         all 12",
    );
}

#[test]
fn figure_7a_misses_an_entry() {
    figure_7(&[1, 1, 1, 4, 4, 5, 5, 6, 6]);
}

#[test]
fn figure_7b_misses_many_entries() {
    figure_7(&[1, 1, 1, 4]);
}

#[test]
fn figure_7c_has_an_entry_more() {
    figure_7(&[1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6]);
}

#[test]
fn figure_7d_has_entries_of_a_later_term() {
    figure_7(&[1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7]);
}

#[test]
fn figure_7e_misses_entries_and_has_others() {
    figure_7(&[1, 1, 1, 4, 4, 4, 4]);
}

#[test]
fn figure_7f_led_terms_that_nobody_saw() {
    figure_7(&[1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3]);
}

/// Figure 8: an entry of term 2 on a majority of the servers is not committed by counting replicas,
/// because a server with an entry of term 3 can still become leader.
#[test]
pub(crate) fn figure_8_an_earlier_terms_entry_on_a_majority_is_not_committed() {
    let mut cluster = figure_8_c();
    run(
        &mut cluster,
        "crash 1
         lose-all
         start 5
         elect 5
         elect 5
         leads 5 5
         pass 1000
         log 2 1 3 5
         log 3 1 3 5
         log 4 1 3 5
         recover 1
         start 1
         pass 3000
         log 1 1 3 5
         all 4",
    );
}

/// Figure 8 (e): once an entry of term 4 is on a majority, both entries are committed, and the
/// server with the entry of term 3 cannot win an election.
#[test]
fn figure_8_an_entry_of_the_own_term_commits_those_before_it() {
    let mut cluster = figure_8_c();
    run(
        &mut cluster,
        "deliver 1 3
         sync 3
         deliver 3 1
         deliver 1 4
         sync 4
         deliver 4 1
         commit 1 0
         recover 1
         sync 1
         commit 1 4
         crash 1
         lose-all
         start 5
         elect 5
         follows 5
         pass 5000
         start 1
         pass 3000",
    );
    let terms = [0, 1, 2, 4];
    for (at, in_term) in (1..).zip(terms) {
        let entry = &cluster.committed[&crate::consensus::fixtures::index(at)];
        assert_eq!(entry.term, term(in_term), "entry {at}");
    }
    assert!(cluster.elected.keys().all(|in_term| *in_term > term(3)));
}

/// Figure 8 (c): servers 1 and 2 have an entry of term 2, and server 5 has one of term 3. Server 1
/// now leads term 4. It replicates the entry of term 2 to servers 3 and 4, but none of term 4.
fn figure_8_c() -> Cluster {
    let mut cluster = cluster(3, &[&[1, 2], &[1, 2], &[1], &[1], &[1, 3]]);
    run(
        &mut cluster,
        "crash 5
         time-out 1
         deliver 1 2
         deliver 1 3
         deliver 2 1
         deliver 3 1
         sync 1
         deliver 1 2
         deliver 1 3
         sync 2
         sync 3
         deliver 2 1
         deliver 3 1
         leads 1 4
         stall 1
         lose 1 2
         deliver 1 3
         deliver 1 3
         deliver 3 1
         deliver 3 1
         deliver 1 3
         sync 3
         deliver 3 1
         deliver 1 4
         deliver 1 4
         deliver 1 4
         deliver 1 4
         sync 4
         deliver 4 1
         deliver 4 1
         deliver 4 1
         deliver 4 1
         deliver 1 4
         sync 4
         deliver 4 1
         log 1 1 2 4
         log 2 1 2
         log 3 1 2
         log 4 1 2
         commit 1 0",
    );
    cluster
}
