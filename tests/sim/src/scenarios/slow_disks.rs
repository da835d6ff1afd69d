//! Whole clusters with chosen delays of their disks. The leader's comes first.

use crate::disk::Delay;
use crate::links::Link;
use crate::world::slowness::{Outcome, Plan, run};

const HANGS: u64 = 1_000_000;

fn lasting(millis: &[u64]) -> Plan {
    let delay = |millis: &u64| (*millis > 0).then(|| Delay::lasting(*millis));
    Plan {
        disks: millis.iter().map(delay).collect(),
        ..Plan::default()
    }
}

fn everywhere(delay: Delay) -> Plan {
    Plan {
        disks: vec![Some(delay); 3],
        ..Plan::default()
    }
}

/// Runs a world, which must keep all bounds, and have the expected outcome.
pub(super) fn check(plan: &Plan, is_expected: impl Fn(&Outcome) -> bool) -> Result<(), String> {
    let outcome = run(plan, false);
    match outcome.violation.is_none() && outcome.lost_leases == 0 && is_expected(&outcome) {
        true => Ok(()),
        false => Err(format!("{plan:?} has {outcome:?}")),
    }
}

pub(super) fn is_calm(outcome: &Outcome) -> bool {
    outcome.elections_ms.is_empty() && outcome.sent_away == 0
}

pub(super) fn a_leader_whose_disk_alone_is_slow_gives_way() -> Result<(), String> {
    check(&lasting(&[HANGS, 0, 0]), |it| {
        matches!(it.elections_ms[..], [..=800])
    })?;
    check(&lasting(&[120, 0, 0]), |it| {
        matches!(it.elections_ms[..], [..=5_000])
    })?;
    check(&lasting(&[600, 600, 0, 0, 0]), |it| {
        matches!(it.elections_ms[..], [..=5_000])
    })
}

/// The election needs the slow disks.
pub(super) fn a_leader_that_hangs_beside_slow_followers_gives_way() -> Result<(), String> {
    check(&lasting(&[HANGS, 1_000, 1_000, 0, 0]), |it| {
        matches!(it.elections_ms[..], [..=15_000])
    })
}

pub(super) fn owners_over_http_keep_their_partitions() -> Result<(), String> {
    let plan = Plan {
        dead: Some(1),
        ..everywhere(Delay::lasting(3_000))
    };
    check(&plan, is_calm)
}

pub(super) fn clients_leave_a_follower_whose_disk_hangs() -> Result<(), String> {
    check(&lasting(&[0, HANGS, HANGS, 0, 0]), |it| {
        it.sent_away == 2 && it.unserved_ms < 15_000
    })
}

pub(super) fn clients_leave_a_follower_that_is_paused_again_and_again() -> Result<(), String> {
    let plan = |paused: &[usize], pause_ms| Plan {
        paused: paused.to_vec(),
        pause_ms,
        ..lasting(&[0, 0, 0])
    };
    for pause_ms in [(1_000, 50), (1_500, 200), (3_000, 100)] {
        check(&plan(&[1], pause_ms), |it| {
            it.elections_ms.is_empty() && it.sent_away == 1
        })?;
    }
    check(&plan(&[1], (1_500, 2_000)), is_calm)
}

/// Each of these pauses outlasts the election timeout.
pub(super) fn shared_pauses_cause_no_election() -> Result<(), String> {
    for pause_ms in [(700, 4_000), (600, 200)] {
        let plan = Plan {
            paused: vec![0, 1, 2],
            pause_ms,
            ..lasting(&[0, 0, 0])
        };
        check(&plan, is_calm)?;
    }
    Ok(())
}

/// Its followers are too far away to take these pauses for its end.
pub(super) fn a_leader_that_is_paused_again_and_again_gives_way() -> Result<(), String> {
    let distant = Link {
        round_trip_ms: 200,
        ..Link::QUICK
    };
    let plan = Plan {
        paused: vec![0],
        pause_ms: (600, 200),
        links: vec![distant; 3],
        ..lasting(&[0, 0, 0])
    };
    check(&plan, |it| matches!(it.elections_ms[..], [..=8_000]))
}

pub(super) fn a_server_that_each_commit_needs_keeps_its_place() -> Result<(), String> {
    check(&lasting(&[2_000, 2_000, 0]), is_calm)?;
    check(&lasting(&[120, 120, 0]), is_calm)?;
    check(
        &everywhere(Delay {
            millis: (500, 2_500),
            per_mille: 1000,
        }),
        is_calm,
    )
}

pub(super) fn spikes_on_all_disks_do_not_move_the_lead_around() -> Result<(), String> {
    check(&everywhere(Delay::spikes(700, 10)), |it| {
        it.elections_ms.len() <= 3
    })
}

pub(super) fn clients_open_and_move_sessions_on_slow_disks() -> Result<(), String> {
    check(&lasting(&[0, 3_000, 3_000]), is_calm)?;
    // Until the third server dies, the majority does not need the second.
    let plan = Plan {
        dead: Some(2),
        ..lasting(&[0, 5_000, 0])
    };
    check(&plan, |it| it.elections_ms.is_empty() && it.sent_away == 1)
}

pub(super) fn transfers_keep_neither_dead_sessions_nor_timers() -> Result<(), String> {
    let plan = Plan {
        transfer_every_ms: Some(7_000),
        is_idle: true,
        ..lasting(&[0, 0, 0])
    };
    check(&plan, |it| it.elections_ms.len() >= 8)
}

/// The leader's own work can be what slows its disk.
pub(super) fn a_fault_that_follows_the_lead_moves_it_ever_more_rarely() -> Result<(), String> {
    let plan = Plan {
        follows_lead: true,
        ..lasting(&[80, 0, 0])
    };
    check(&plan, |it| {
        let early = it.elections_ms.partition_point(|millis| *millis < 30_000);
        (3..=9).contains(&early) && it.elections_ms.len() - early <= 3
    })
}
