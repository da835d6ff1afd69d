//! Measures how long clusters with slow disks are without a leader and without a commit, in virtual
//! time (rule R19).

use std::collections::BTreeMap;

use folkmoot_proto::{ServerId, Tick};

use crate::consensus::cluster::Cluster;

const STEP_MS: u64 = 5;
/// The interval between two proposals, so that a slow disk always has something to write.
const PROPOSAL_MS: u64 = 100;
/// With seed 15, the candidates campaign so close together that one must wait for all votes of the
/// other.
const SEEDS: [u64; 5] = [0, 1, 2, 3, 15];

/// A cluster under load. One sync covers all waiting writes, as in the real log.
struct Loaded {
    cluster: Cluster,
    sync_ms: BTreeMap<ServerId, u64>,
    /// The end of the sync in progress, and the number of writes that it covers.
    syncing: BTreeMap<ServerId, (Tick, usize)>,
    /// The number of committed entries at the last step.
    commits: usize,
    seen: Seen,
}

/// The measurements of one period.
#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    leaderless_ms: u64,
    since_commit_ms: u64,
    longest_without_commit_ms: u64,
}

impl Loaded {
    /// Creates a cluster with a leader. From then on, a sync takes about `sync_ms`: a different
    /// time on each disk, so that the order of syncs varies.
    fn new(voters: u64, seed: u64, sync_ms: u64) -> Self {
        let mut cluster = Cluster::new(voters, seed, |_| {});
        cluster.pass(3_000);
        let pace = |id: ServerId| (id, sync_ms * (90 + (seed * 5 + id.0 * 7) % 21) / 100);
        Self {
            sync_ms: cluster.ids().into_iter().map(pace).collect(),
            cluster,
            syncing: BTreeMap::new(),
            commits: 0,
            seen: Seen::default(),
        }
    }

    fn leader(&self) -> ServerId {
        self.cluster.leader().expect("the cluster has a leader")
    }

    fn crash(&mut self, id: ServerId) {
        self.cluster.crash(id, 0);
        self.syncing.remove(&id);
    }

    /// Lets time pass under load, and returns the measurements.
    fn pass(&mut self, ms: u64) -> Seen {
        self.seen = Seen::default();
        for step in 0..ms / STEP_MS {
            self.cluster.now = self.cluster.now.plus_millis(STEP_MS);
            for id in self.cluster.ids() {
                self.cluster.time_out(id);
                self.sync(id);
            }
            while !self.cluster.flights.is_empty() {
                self.cluster.deliver(0);
            }
            self.look(step);
        }
        self.seen
    }

    fn sync(&mut self, id: ServerId) {
        if let Some((end, writes)) = self.syncing.get(&id).copied()
            && self.cluster.now >= end
        {
            self.syncing.remove(&id);
            for _ in 0..writes {
                self.cluster.sync(id);
            }
        }
        let waiting = self.cluster.nodes[&id].disk.pending_writes();
        if waiting > 0 {
            let end = self.cluster.now.plus_millis(self.sync_ms[&id]);
            self.syncing.entry(id).or_insert((end, waiting));
        }
    }

    /// Proposes an entry if one is due, and measures.
    fn look(&mut self, step: u64) {
        let committed = self.cluster.committed.len();
        let leader = self.cluster.leader();
        if let Some(leader) = leader
            && (step * STEP_MS).is_multiple_of(PROPOSAL_MS)
        {
            self.cluster.propose(leader, "x");
        }
        let seen = &mut self.seen;
        if leader.is_none() {
            seen.leaderless_ms += STEP_MS;
        }
        seen.since_commit_ms += STEP_MS;
        if committed > self.commits {
            self.commits = committed;
            seen.since_commit_ms = 0;
        }
        let longest = seen.longest_without_commit_ms.max(seen.since_commit_ms);
        seen.longest_without_commit_ms = longest;
    }
}

/// Checks that the cluster works as before, only more slowly.
fn assert_works(seen: Seen, ms: u64, case: &str) {
    assert!(
        seen.leaderless_ms * 20 <= ms && seen.longest_without_commit_ms <= 3_000,
        "{case}, {ms} ms: {seen:?}"
    );
}

/// Runs a test for each kind of cluster, with the number of voters, a seed and the duration of a
/// sync.
fn for_all(run: fn(u64, u64, u64)) {
    for voters in [3, 5] {
        for seed in SEEDS {
            for sync_ms in [300, 600, 1_000] {
                run(voters, seed, sync_ms);
            }
        }
    }
}

/// R19: if all disks are slow, the next leader would be as slow, and its election would take
/// several syncs.
#[test]
fn r19_slow_disks_everywhere_keep_the_leader() {
    for_all(|voters, seed, sync_ms| {
        let mut loaded = Loaded::new(voters, seed, sync_ms);
        let seen = loaded.pass(30_000);
        assert_works(
            seen,
            30_000,
            &format!("{voters}, seed {seed}, {sync_ms} ms"),
        );
    });
}

/// Votes wait for the disks (rule R17), and an election must wait for the votes.
#[test]
fn r19_slow_disks_everywhere_elect_another_leader() {
    for_all(|voters, seed, sync_ms| {
        let mut loaded = Loaded::new(voters, seed, sync_ms);
        loaded.pass(2_000);
        let case = format!("{voters}, seed {seed}, {sync_ms} ms");
        let former = loaded.leader();
        loaded.crash(former);
        let seen = loaded.pass(15_000);
        // Two votes and two entries, each of which may wait for an earlier sync.
        let longest_ms = 1_500 + 8 * sync_ms;
        assert!(
            seen.longest_without_commit_ms <= longest_ms,
            "{case}: {seen:?}"
        );
        let seen = loaded.pass(15_000);
        assert_works(seen, 15_000, &case);
        loaded.cluster.start(former);
        let seen = loaded.pass(15_000);
        assert_works(seen, 15_000, &case);
    });
}

/// A candidate with a fast disk waits for votes from servers with slow ones.
#[test]
fn r19_fast_and_slow_disks_elect_another_leader() {
    for_all(|voters, seed, sync_ms| {
        let mut loaded = Loaded::new(voters, seed, sync_ms);
        let former = loaded.leader();
        let followers = loaded.cluster.ids().into_iter().filter(|id| *id != former);
        let fast: Vec<_> = followers.take(voters as usize / 2).collect();
        loaded.sync_ms.extend(fast.into_iter().map(|id| (id, 2)));
        loaded.pass(2_000);
        loaded.crash(former);
        let seen = loaded.pass(10_000);
        let case = format!("{voters}, seed {seed}, {sync_ms} ms");
        let longest_ms = 1_500 + 8 * sync_ms;
        assert!(
            seen.longest_without_commit_ms <= longest_ms,
            "{case}: {seen:?}"
        );
        assert_works(loaded.pass(10_000), 10_000, &case);
    });
}
