//! Runs the worlds of many seeds.

#![allow(
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails on anything unexpected"
)]

use folkmoot_core::mutation::Mutation;
use folkmoot_sim::{Event, Layers, Options, Seen, run_seed, run_seeds};

const WORLD: Options = Options {
    seconds: 60,
    layers: Layers::Whole,
    verbose: false,
    guests: None,
};

/// Runs the worlds of `seeds`, and returns the events of all of them.
fn run_all(seeds: std::ops::Range<u64>, options: &Options) -> Seen {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let (mut seen, mut failures) = (Seen::default(), Vec::new());
    run_seeds(seeds, options, threads, |report| {
        seen.add(&report.seen);
        if let Some(violation) = report.violation {
            let seed = report.seed;
            failures.push(format!(
                "{violation}\nreproduce: cargo xtask sim --seed {seed}"
            ));
        }
        true
    });
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    seen
}

fn assert_happened(seen: &Seen, events: &[Event]) {
    for event in events {
        assert!(
            seen.of(*event) > 0,
            "none of these worlds has any {}:\n{seen}",
            event.name()
        );
    }
}

#[test]
fn whole_clusters_keep_every_promise() {
    let seen = run_all(0..300, &WORLD);
    assert_happened(
        &seen,
        &[
            Event::Elected,
            Event::Deposed,
            Event::ConflictRepaired,
            Event::SnapshotInstalled,
            Event::SnapshotOutlasted,
            Event::SegmentDropped,
            Event::WritesLost,
            Event::WriteTorn,
            Event::BitRot,
            Event::DamageFound,
            Event::MajorityDamaged,
            Event::AllDisksSlow,
            Event::SyncFailed,
            Event::DiskFull,
            Event::Wiped,
            Event::WipeDetected,
            Event::Restored,
            Event::ServersChanged,
            Event::EarlyCommit,
            Event::JointPhase,
            Event::EarlyCommitWhileJoint,
            Event::ElectedWhileJoint,
            Event::ReadWhileJoint,
            Event::ChangeUndone,
            Event::OlderProtocol,
            Event::Pause,
            Event::Partition,
            Event::ProposeRefused,
            Event::RefusedUnderLoad,
            Event::OverlayDropped,
            Event::InstanceDropped,
            Event::PluginFault,
            Event::SessionOpened,
            Event::SessionMoved,
            Event::SessionExpired,
            Event::ResumedDuringExpiry,
            Event::SessionClosed,
            Event::Rewind,
            Event::NotAdmitted,
            Event::Overloaded,
            Event::Retried,
            Event::Refused,
            Event::LinearizableRead,
            Event::LocalRead,
            Event::ReadRetried,
            Event::WaitBegun,
            Event::WaitCompleted,
            Event::WaitSurvived,
            Event::WaitCancelled,
            Event::LockAcquired,
            Event::GrantShortened,
            Event::RevokedGrantReleased,
            Event::RevokedSessionExpired,
            Event::PermitsAcquired,
            Event::CandidateElected,
            Event::MountChecked,
            Event::CallsCompared,
            Event::BarrierEntered,
            Event::BarrierPassed,
            Event::LatchOpened,
            Event::PermitsAwaited,
            Event::ItemDelivered,
            Event::ItemRedelivered,
            Event::StaleTokenRefused,
            Event::Jeopardy,
            Event::VisitorLocked,
            Event::VisitorEvent,
            Event::VisitorMissedEvent,
            Event::VisitorWrote,
            Event::VisitorRefused,
            Event::VisitorSynced,
            Event::VisitorExpired,
            Event::WatchEvents,
            Event::WatchResumed,
            Event::WatchCompacted,
            Event::WatchTooSlow,
            Event::Resync,
            Event::CapReached,
            Event::MemberJoined,
            Event::MemberTakenOver,
            Event::MemberLeft,
            Event::MapUpdate,
            Event::PartitionGained,
            Event::PartitionReleased,
            Event::PartitionForced,
            Event::PartitionRecovered,
            Event::PartitionLabelled,
            Event::MovedForBalance,
            Event::LoadsShown,
            Event::Permitted,
            Event::ClockJump,
        ],
    );
}

#[test]
fn consensus_and_log_alone_keep_the_promises_of_raft() {
    for layers in [Layers::Consensus, Layers::Log] {
        let seen = run_all(0..16, &Options { layers, ..WORLD });
        assert_happened(
            &seen,
            &[
                Event::Elected,
                Event::Deposed,
                Event::ConflictRepaired,
                Event::SnapshotInstalled,
                Event::WritesLost,
                Event::Partition,
                Event::ProposeRefused,
                Event::ReadRetried,
                Event::LevelRaised,
            ],
        );
    }
}

#[test]
fn seeds_that_failed_once_do_not_fail_again() {
    let corpus = include_str!("../corpus/seeds.txt");
    let lines = corpus
        .lines()
        .filter(|line| !line.starts_with('#') && !line.is_empty());
    for line in lines {
        let mut words = line.split_whitespace();
        let layers = match words.next() {
            Some("consensus") => Layers::Consensus,
            Some("log") => Layers::Log,
            Some("whole") => Layers::Whole,
            other => panic!("{other:?} in {line:?}"),
        };
        let seed: u64 = words
            .next()
            .and_then(|seed| seed.parse().ok())
            .expect("a seed");
        let report = run_seed(seed, &Options { layers, ..WORLD });
        assert_eq!(report.violation, None, "{line}");
    }
}

#[test]
fn scenarios_hold() {
    for scenario in folkmoot_sim::scenarios::ALL {
        assert_eq!((scenario.run)(), Ok(()), "{}", scenario.name);
    }
}

/// Every rule has a mutation that switches it off, and `docs/internals/mutants.md` has a row for each
/// mutation with the check that notices it. `cargo xtask mutants` searches for these checks and
/// writes the page.
#[test]
fn every_rule_has_a_mutation_that_was_found() {
    let page = include_str!("../../../docs/internals/mutants.md");
    for number in 1..=47 {
        let rule = format!("R{number}");
        let of_rule = Mutation::ALL.iter().filter(|it| it.rule() == rule);
        assert!(of_rule.count() > 0, "no mutation switches {rule} off");
    }
    for mutation in Mutation::ALL {
        let (rule, name) = (mutation.rule(), mutation.name());
        let is_its = |row: &&str| {
            row.starts_with(&format!("| {rule} |")) && row.contains(&format!("(`{name}`)"))
        };
        assert_eq!(page.lines().filter(is_its).count(), 1, "{rule} {name}");
    }
    let rows = page.lines().filter(|line| line.starts_with("| R")).count();
    assert_eq!(rows, Mutation::ALL.len());
}

#[test]
fn one_seed_gives_one_world() {
    for seed in 0..3 {
        let (first, second) = (run_seed(seed, &WORLD), run_seed(seed, &WORLD));
        assert_eq!(
            first, second,
            "something in the world of seed {seed} does not depend on the seed"
        );
    }
}
