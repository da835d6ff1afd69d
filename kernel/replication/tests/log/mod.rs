//! The log on a disk that crashes, tears writes and damages data.

mod crash;
mod damage;
mod disk;
mod golden;
mod kept;
mod mutants;
mod servers;
mod world;

use crash::{Seen, crash_everywhere};
use damage::Kind;

/// After a crash at any operation, and another one at any operation of the restart, all records
/// reported as durable exist, and no record is incomplete (rules R22 and R24).
#[test]
fn survives_crash_at_every_operation() {
    let mut seen = Seen::default();
    for seed in 1..=6 {
        crash_everywhere(seed, 60, &mut seen);
    }
    println!("{seen:?}");
    assert!(seen.crashes > 1000, "{seen:?}");
    for count in [
        seen.lost_something,
        seen.kept_more,
        seen.truncations,
        seen.checkpoints,
        seen.snapshots,
        seen.recycled,
    ] {
        assert!(count >= 5, "{seen:?}");
    }
}

/// If any byte of the last write is wrong or missing, that write is either cut off or complete
/// (rule R23).
#[test]
fn torn_tail_is_cut() {
    for kind in Kind::ALL {
        damage::every_byte_of_last_write(kind);
    }
}

/// Damage to any byte of an earlier write is reported with the extent of the loss, and the vote is
/// not lost (rule R23).
#[test]
fn lost_data_is_reported() {
    for kind in Kind::ALL {
        damage::every_byte_of_earlier_writes(kind);
    }
}

/// A checkpoint and the header of a later segment replace the earlier segments (rule R24).
#[test]
fn covered_data_may_be_damaged() {
    for kind in Kind::ALL {
        damage::every_byte_of_covered_writes(kind);
    }
}

/// An unreadable sector is damage, and does not prevent the start (rule R23).
#[test]
fn unreadable_sector_is_damage() {
    damage::unreadable_blocks();
}

/// A log that ends before its checkpoint, because data after it was damaged, continues from the
/// checkpoint (rules R23 and R25).
#[test]
fn damaged_log_continues_from_its_checkpoint() {
    damage::log_that_ends_before_its_checkpoint();
}

/// A missing or damaged segment is reported or prevents the start. It is never taken for the end of
/// the log (rule R23).
#[test]
fn lost_segment_is_reported() {
    damage::every_byte_of_headers();
    damage::missing_segments();
}

/// The record of a loss survives a crash at any operation of the restart (rule R23).
#[test]
fn note_of_loss_survives_crashes() {
    damage::crash_while_noting_loss();
}

/// A checkpoint that is ahead of the log, without the record of a snapshot, prevents the start
/// (rule R25).
#[test]
fn checkpoint_ahead_is_refused() {
    damage::checkpoint_ahead();
}
