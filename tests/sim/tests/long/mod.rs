//! Runs the worlds of many seeds, and the search for mutants.

use std::process::Command;

use folkmoot_sim::{Event, Layers, Options, Reached, Seen, run_seeds};

use crate::{WORLD, repeat_world, run_scenarios};

/// Runs at least `worlds` worlds, and further ones until each of the events has happened. Whole
/// servers must also reach every operation and refusal.
fn run_until_seen(worlds: u64, options: &Options, events: &[Event]) {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let (mut seen, mut failures) = (Seen::default(), Vec::new());
    let (mut reached, is_whole) = (Reached::default(), options.layers == Layers::Whole);
    let missing = |seen: &Seen| events.iter().find(|event| seen.of(**event) == 0);
    run_seeds(0..3 * worlds, options, threads, |report| {
        seen.add(&report.seen);
        reached.add(&report.reached);
        let seed = report.seed;
        if let Some(violation) = report.violation {
            failures.push(format!(
                "{violation}\nreproduce: cargo xtask sim --seed {seed}"
            ));
        }
        seed + 1 < worlds || missing(&seen).is_some() || (is_whole && !reached.missing().is_empty())
    });
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    if let Some(event) = missing(&seen) {
        panic!("none of these worlds has any {}:\n{seen}", event.name());
    }
    assert!(!is_whole || reached.missing().is_empty(), "{reached}");
    assert_eq!(reached.wrongly_excluded(), [""; 0]);
}

#[test]
fn whole_clusters_keep_every_promise() {
    run_until_seen(
        100,
        &WORLD,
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
            Event::ClientsSentAway,
            Event::RenewedWhileMoving,
            Event::SyncFailed,
            Event::DiskFull,
            Event::RequestPanicked,
            Event::OwnWorkPanicked,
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
            Event::RegistersRead,
            Event::RegisterSwapped,
            Event::SwapFailed,
            Event::ParentsCreated,
            Event::StepsUndone,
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
            Event::HttpSessionOpened,
            Event::HttpSessionExpired,
            Event::HttpSessionClosed,
            Event::HttpReplied,
            Event::HttpRepeatedElsewhere,
            Event::HttpLateWriteRefused,
            Event::HttpDetached,
            Event::HttpNotRenewed,
            Event::HttpHeartbeatOvertaken,
            Event::HttpLockAwaited,
            Event::HttpWaitCancelled,
            Event::HttpCancelledTooLate,
            Event::HttpLockRevoked,
            Event::HttpGuardHeld,
            Event::HttpGuardFailed,
            Event::HttpPartitionGained,
            Event::HttpPartitionReleased,
            Event::HttpMapBehind,
            Event::SyncHeld,
            Event::SyncHeldInTurn,
            Event::SyncLateGrant,
            Event::SyncRevoked,
            Event::SyncBeforeLease,
            Event::SyncWithoutLease,
            Event::SyncSeveralAnswered,
            Event::SyncWriteCancelled,
            Event::SyncPartitionRemoved,
            Event::SyncSnapshot,
            Event::SyncEvents,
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
            Event::PartitionAdded,
            Event::PartitionDropped,
            Event::MemberRemoved,
            Event::MovedForBalance,
            Event::LoadsShown,
            Event::EarlierLoadsShown,
            Event::SplitAtPoints,
            Event::SplitByPolicy,
            Event::MergedByOperator,
            Event::MergedByPolicy,
            Event::MergedAfterWait,
            Event::MergedAfterFailover,
            Event::MergedWithFollowers,
            Event::MergeAbandoned,
            Event::ReplicaMerged,
            Event::FormerRangeRefused,
            Event::SamplesShown,
            Event::Permitted,
            Event::DataReopened,
            Event::DataLost,
            Event::LossAccepted,
            Event::ChosenReplicaPromoted,
            Event::CatchUpBegun,
            Event::HandedOverBeforeCatchUp,
            Event::FollowerWithdrawn,
            Event::CopyWithdrawn,
            Event::WithdrawalRefused,
            Event::DocumentChanged,
            Event::WriteDenied,
            Event::ReadDenied,
            Event::WatchDenied,
            Event::MapDenied,
            Event::VisitorDenied,
            Event::KeyReplaced,
            Event::ResumedWithNewKey,
            Event::CutSessionExpired,
            Event::ResumeRefused,
            Event::QuotaExceeded,
            Event::SessionQuotaReached,
            Event::ComponentShared,
            Event::ComponentInherited,
            Event::TimeToLivePassed,
            Event::ContainerDeleted,
            Event::ZxidJumped,
            Event::ExpiredInSteps,
            Event::ClosedInSteps,
            Event::DeltaInSteps,
            Event::LockReentered,
            Event::LockDelayed,
            Event::ClockJump,
        ],
    );
}

#[test]
fn consensus_and_log_alone_keep_the_promises_of_raft() {
    for layers in [Layers::Consensus, Layers::Log] {
        run_until_seen(
            16,
            &Options { layers, ..WORLD },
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
fn a_scenario_or_a_world_finds_every_mutant() {
    run_simulator(&["mutants", "--check"]);
}

#[test]
fn slow_disks_keep_every_bound() {
    run_simulator(&["slow-disks", "--seeds", "0..48"]);
}

#[test]
fn slow_links_keep_every_bound() {
    run_simulator(&["slow-links", "--seeds", "0..32"]);
}

fn run_simulator(arguments: &[&str]) {
    let mut simulator = Command::new(env!("CARGO_BIN_EXE_folkmoot-sim"));
    let output = simulator.args(arguments).output().expect("the simulator");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

#[test]
fn further_seeds_give_one_world_each() {
    (1..3).for_each(repeat_world);
}

#[test]
fn scenarios_with_many_seeds_hold() {
    run_scenarios(folkmoot_sim::scenarios::LONG);
}
