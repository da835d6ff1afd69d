//! Whole clusters with chosen links. The leader's comes first.

use super::slow_disks::{check, is_calm};
use crate::links::Link;
use crate::world::slowness::{LargeValues, Plan};

/// The uplink of a site, with the usual queue of a router.
const THIN: Link = Link {
    megabits: 20,
    queue_ms: 2_000,
    ..Link::QUICK
};

const DISTANT: Link = Link {
    round_trip_ms: 80,
    loss: 20,
    ..Link::QUICK
};

fn with_links(links: &[Link]) -> Plan {
    Plan {
        disks: vec![None; links.len()],
        links: links.to_vec(),
        large_from_ms: 8_000,
        ..Plan::default()
    }
}

pub(super) fn a_catch_up_leaves_room_for_heartbeats_and_writes() -> Result<(), String> {
    let plan = Plan {
        returning: Some(1),
        ..with_links(
            &[Link {
                megabits: 5,
                ..THIN
            }; 3],
        )
    };
    check(&plan, |it| {
        it.elections_ms.is_empty() && it.longest_write_ms < 1_000
    })
}

pub(super) fn a_large_value_stops_no_other_client() -> Result<(), String> {
    for link in [
        DISTANT,
        Link {
            megabits: 1,
            ..THIN
        },
    ] {
        let plan = Plan {
            large_values: LargeValues::Once,
            ..with_links(&[link; 3])
        };
        check(&plan, |it| it.elections_ms.is_empty())?;
    }
    Ok(())
}

pub(super) fn other_traffic_starves_no_write() -> Result<(), String> {
    let crowded = Link {
        crowded_ms: 200,
        ..THIN
    };
    let plan = Plan {
        large_values: LargeValues::Repeated,
        ..with_links(&[crowded; 3])
    };
    check(&plan, |it| {
        it.elections_ms.is_empty() && it.longest_write_ms < 15_000
    })
}

pub(super) fn timeouts_outlast_the_losses_of_a_distant_link() -> Result<(), String> {
    let link = Link {
        round_trip_ms: 300,
        loss: 50,
        ..DISTANT
    };
    let plan = Plan {
        dead: Some(2),
        ..with_links(&[link; 3])
    };
    check(&plan, is_calm)
}

pub(super) fn a_late_leader_gives_way_to_a_quicker_majority() -> Result<(), String> {
    let crowded = Link {
        crowded_ms: 1_200,
        ..THIN
    };
    check(&with_links(&[crowded, THIN, THIN]), |it| {
        matches!(it.elections_ms[..], [..=12_000])
    })?;
    // It becomes late while its link carries a large value, which takes 17 s.
    let thinnest = Link {
        megabits: 1,
        crowded_ms: 2_000,
        ..THIN
    };
    let backlog = Plan {
        large_values: LargeValues::Repeated,
        large_from_ms: 0,
        ..with_links(&[thinnest, THIN, THIN])
    };
    check(&backlog, |it| matches!(it.elections_ms[..], [..=12_000]))
}

/// The queue is that of other traffic, so the pace falls to its minimum for several long rounds.
pub(super) fn heartbeats_pass_while_a_queue_drains() -> Result<(), String> {
    let crowded = Link {
        crowded_ms: 420,
        ..THIN
    };
    check(&with_links(&[crowded; 3]), |it| {
        is_calm(it) && it.longest_write_ms < 3_000
    })
}

/// Its followers look well, but only because the entry has not reached them.
pub(super) fn a_leader_keeps_its_clients_during_a_slow_commit() -> Result<(), String> {
    let plan = Plan {
        large_values: LargeValues::Once,
        dead: Some(2),
        ..with_links(
            &[Link {
                megabits: 2,
                ..THIN
            }; 3],
        )
    };
    check(&plan, is_calm)
}
