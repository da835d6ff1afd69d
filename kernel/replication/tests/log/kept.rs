//! Entries that a log still has after checkpoints have covered them.

use folkmoot_proto::LogIndex;
use folkmoot_replication::log::{LogReadError, SegmentNumber};

use crate::log::disk::{Fate, ModelDisk};
use crate::log::world::World;

fn has(world: &World, disk: &ModelDisk, index: LogIndex) -> Result<bool, LogReadError> {
    let read = world.log.read(disk, index, index, 0)?;
    Ok(!read.is_empty())
}

/// Appends entries with a checkpoint after each of them. Returns the last entry that the log has
/// removed.
fn covered(world: &mut World, entries: u64) -> LogIndex {
    let mut forgotten = LogIndex::ZERO;
    for _ in 0..entries {
        world.append_entries(&[3000]);
        world.settle();
        world.checkpoint(world.held().last());
        world.settle();
        forgotten = world.log.poll_removed().unwrap_or(forgotten);
        assert_eq!(has(world, &world.disk, forgotten), Ok(false));
        assert_eq!(has(world, &world.disk, forgotten.next()), Ok(true));
    }
    forgotten
}

/// A checkpoint removes no entries by itself. Those of the last segments stay, so that a follower
/// that was offline can catch up without a snapshot.
#[test]
fn entries_stay_until_their_segment_is_removed() {
    let mut world = World::create();
    assert_eq!(covered(&mut world, 8), LogIndex::ZERO);
    let forgotten = covered(&mut world, 92);
    assert!(
        forgotten > LogIndex(8) && forgotten < LogIndex(92),
        "{forgotten}"
    );
}

#[test]
fn entries_stay_while_a_peer_needs_them() {
    let mut world = World::create();
    world.log.keep_after(Some(LogIndex(15)));
    let forgotten = covered(&mut world, 100);
    assert!(forgotten <= LogIndex(15), "{forgotten}");
    world.log.keep_after(None);
    world.settle();
    assert!(world.log.poll_removed() > Some(LogIndex(15)));
}

/// A damaged entry that a checkpoint covers is reported as missing, so that the peer gets a
/// snapshot. Any other damaged entry is an error.
#[test]
fn damaged_entries_below_a_checkpoint_are_missing() {
    let mut world = World::create();
    for _ in 0..5 {
        world.append_entries(&[100]);
        world.settle();
    }
    let (_, offset, _) = world.disk.written[2];
    let disk = world
        .disk
        .damaged(SegmentNumber(1), |bytes| bytes[offset + 100] ^= 1);
    assert!(has(&world, &disk, LogIndex(2)).is_err());
    world.checkpoint(LogIndex(4));
    assert_eq!(has(&world, &disk, LogIndex(2)), Ok(false));
    assert_eq!(has(&world, &disk, LogIndex(5)), Ok(true));
}

/// A start leaves a log two segments. Where the disk has no space for another, each of them is used again
/// once a checkpoint covers it.
#[test]
fn a_log_that_restarts_on_a_full_disk_goes_on() {
    let mut world = World::create();
    world.append_entries(&[3000]);
    world.settle();
    let mut world = world.restart(world.disk.crashed(Fate::Process));
    world.start();
    world.disk.is_full = true;
    for _ in 0..100 {
        world.append_entries(&[3000]);
        world.settle();
        assert_eq!(world.durable().last(), world.held().last());
        world.checkpoint(world.held().last());
    }
}
