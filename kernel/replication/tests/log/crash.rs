//! Crashes a log at every operation of random histories (rules R22 to R25).

use fastrand::Rng;
use folkmoot_proto::{Incarnation, LogIndex, ServerId, Term, Zxid};
use folkmoot_replication::log::LogRecord;

use crate::log::disk::Fate;
use crate::log::world::{World, meta};

/// Counts what the histories covered.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    pub(crate) crashes: usize,
    pub(crate) lost_something: usize,
    pub(crate) kept_more: usize,
    pub(crate) truncations: usize,
    pub(crate) checkpoints: usize,
    pub(crate) snapshots: usize,
    pub(crate) recycled: usize,
}

/// Runs a history of `steps` steps, and simulates a crash after every event.
pub(crate) fn crash_everywhere(seed: u64, steps: usize, seen: &mut Seen) {
    let mut dice = Rng::with_seed(seed);
    let mut world = World::create();
    for _ in 0..steps {
        advance(&mut world, &mut dice, seen);
        for _ in 0..dice.u64(..4) {
            world.submit();
            crash_here(&world, &mut dice, seen);
            if !world.complete_one(dice.u64(..2) == 0) {
                break;
            }
            crash_here(&world, &mut dice, seen);
        }
    }
    world.settle();
    assert_eq!(
        world.promised,
        world.history.len() - 1,
        "all appended records must become durable"
    );
    crash_here(&world, &mut dice, seen);
    seen.recycled += world.disk.recycled;
}

fn advance(world: &mut World, dice: &mut Rng, seen: &mut Seen) {
    let held = world.held().clone();
    match dice.u64(..10) {
        0 if dice.u64(..4) == 0 => world.append(vec![LogRecord::Admitted]),
        0 if dice.u64(..3) == 0 => world.append(vec![LogRecord::PeerIncarnation {
            server: ServerId(1 + dice.u64(..4)),
            incarnation: Incarnation(dice.u64(..)),
        }]),
        0 => {
            let term = Term(held.term.0 + 1 + dice.u64(..2));
            let vote = [None, Some(ServerId(1)), Some(ServerId(2))][dice.u64(..3) as usize];
            world.append(vec![LogRecord::HardState { term, vote }]);
        }
        1 if held.entries.len() > 1 => {
            let floor = world
                .current
                .as_ref()
                .map_or(held.base.0, |meta| meta.index);
            let floor = floor.max(held.base.0);
            let depth = dice.u64(..6).min(held.last().0 - floor.0);
            let last = LogIndex(held.last().0 - depth);
            world.append(vec![LogRecord::Truncate { last }]);
            world.append_entries(&[dice.u64(..3000) as usize]);
            seen.truncations += 1;
        }
        2 | 3 if world.prepared.is_none() => checkpoint(world, dice, seen),
        4 if world.prepared.is_none() && dice.u64(..2) == 0 => {
            let index = LogIndex(held.last().0 + 5);
            let meta = meta(index, held.term, Zxid(index.0 * 4));
            world.prepared = Some(meta.clone());
            world.append(vec![LogRecord::SnapshotInstalled { meta }]);
            seen.snapshots += 1;
        }
        _ => {
            let sizes: Vec<_> = (0..=dice.u64(..3))
                .map(|_| dice.u64(..6000) as usize)
                .collect();
            world.append_entries(&sizes);
        }
    }
}

/// Takes a checkpoint of an entry that is durable and never truncated, like an applied entry.
fn checkpoint(world: &mut World, dice: &mut Rng, seen: &mut Seen) {
    let lowest = world.history[world.promised..].iter().map(|held| {
        let same = held
            .entries
            .iter()
            .zip(&world.durable().entries)
            .take_while(|(a, b)| a == b);
        if held.base == world.durable().base {
            same.count()
        } else {
            0
        }
    });
    let stays = lowest.min().unwrap_or(0);
    let current = world
        .current
        .as_ref()
        .map_or(LogIndex::ZERO, |meta| meta.index);
    let back = dice.u64(..4) as usize;
    if stays > back {
        let index = world.durable().entries[stays - 1 - back].index;
        if index > current {
            world.checkpoint(index);
            seen.checkpoints += 1;
        }
    }
}

/// Simulates many kinds of crashes at this point, and some of them again at every operation of the
/// restart.
fn crash_here(world: &World, dice: &mut Rng, seen: &mut Seen) {
    let created = world.log.is_started();
    let mut fates = vec![Fate::Power(0), Fate::Power(u64::MAX), Fate::Process];
    if !world.disk.open().is_empty() {
        let bit = dice.u64(..24);
        fates.extend([
            Fate::Power(1 << bit),
            Fate::Power(!(1 << bit)),
            Fate::Power((1 << bit) - 1),
            Fate::Power(!((1 << bit) - 1)),
            Fate::Power(dice.u64(..)),
            Fate::Power(dice.u64(..) | 0xff),
        ]);
    }
    for fate in fates {
        let disk = world.disk.crashed(fate);
        if !created {
            // A log whose creation did not finish is created again.
            continue;
        }
        seen.crashes += 1;
        let restarted = world.restart(disk);
        let found = restarted.history.len();
        seen.kept_more += usize::from(found > world.promised + 1);
        seen.lost_something += usize::from(found < world.history.len());
        if dice.u64(..4) == 0 {
            crash_while_starting(restarted, dice);
        }
    }
}

fn crash_while_starting(mut world: World, dice: &mut Rng) {
    loop {
        world.submit();
        for fate in [
            Fate::Power(0),
            Fate::Power(u64::MAX),
            Fate::Power(dice.u64(..)),
            Fate::Process,
        ] {
            world.restart(world.disk.crashed(fate));
        }
        if world.log.is_started() {
            break;
        }
        world.complete_one(false);
    }
    // The restarted log continues to work, and its next crash loses nothing that it had at its
    // start.
    world.start();
    world.append_entries(&[200, 9000]);
    world.submit();
    world.restart(world.disk.crashed(Fate::Power(dice.u64(..))));
    world.settle();
    let mut again = world.restart(world.disk.crashed(Fate::Power(0)));
    again.start();
    assert_eq!(again.held(), world.held());
}
