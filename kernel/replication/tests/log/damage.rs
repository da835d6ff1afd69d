//! Damages durable data of a log, byte by byte (rules R23 and R25).

use folkmoot_proto::{LogIndex, ServerId, Term, Zxid};
use folkmoot_replication::consensus::PersistId;
use folkmoot_replication::log::{LogFile, LogRecord, RecoverError, Recovered, SegmentNumber};

use crate::log::disk::{Fate, ModelDisk};
use crate::log::world::{World, found, meta};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// One bit of the byte is flipped.
    Flip,
    /// All bytes from this one to the end of the write are zero.
    Zeros,
}

impl Kind {
    pub(crate) const ALL: [Self; 2] = [Self::Flip, Self::Zeros];

    fn damage(self, bytes: &mut [u8], at: usize, end: usize) {
        match self {
            Self::Flip => bytes[at] ^= 1 << (at % 8),
            Self::Zeros => bytes[at..end].fill(0),
        }
    }
}

/// Creates a log with writes that were each durable before the next one began. It has three
/// segments, with the vote in the middle.
fn settled() -> World {
    let mut world = World::create();
    world.append(vec![LogRecord::HardState {
        term: Term(1),
        vote: Some(ServerId(1)),
    }]);
    for number in 0..10 {
        world.append_entries(&[100 + 700 * number, 40]);
        world.settle();
        if number == 5 {
            world.append(vec![LogRecord::HardState {
                term: Term(4),
                vote: Some(ServerId(3)),
            }]);
            world.settle();
        }
    }
    world
}

/// Returns the segment, offset and end of each write, without headers.
fn writes(world: &World) -> Vec<(SegmentNumber, usize, usize)> {
    let writes = world
        .disk
        .written
        .iter()
        .filter_map(|(file, offset, bytes)| match file {
            LogFile::Segment(number) => Some((*number, *offset, offset + bytes)),
            LogFile::Copy => None,
        });
    let mut writes: Vec<_> = writes.collect();
    // The creation writes the first header. A later segment's header precedes its first write.
    assert_eq!(writes.remove(0), (SegmentNumber(1), 0, 4096));
    for (_, offset, _) in &mut writes {
        if *offset == 0 {
            *offset = 4096;
        }
    }
    writes
}

fn recover(world: &World, disk: &ModelDisk) -> Recovered {
    world.recover(disk).unwrap()
}

pub(crate) fn every_byte_of_last_write(kind: Kind) {
    let mut world = settled();
    let before = world.held().clone();
    world.append_entries(&[300, 2000]);
    world.settle();
    let (segment, start, end) = *writes(&world).last().unwrap();
    let mut cut = 0;
    for at in start..end {
        let disk = world
            .disk
            .damaged(segment, |bytes| kind.damage(bytes, at, end));
        let recovered = recover(&world, &disk);
        assert_eq!(recovered.state.damaged_up_to, None, "byte {at}");
        let held = found(&recovered, &disk);
        if held == before {
            cut += 1;
        } else {
            assert_eq!(&held, world.held(), "byte {at}");
        }
    }
    // The padding does not count. The same happens if the end of the file is missing.
    assert!(cut > 2300, "{cut}");
    let disk = world
        .disk
        .damaged(segment, |bytes| bytes.truncate(end - 3000));
    assert_eq!(found(&recover(&world, &disk), &disk), before);
}

pub(crate) fn every_byte_of_earlier_writes(kind: Kind) {
    let world = settled();
    let writes = writes(&world);
    let (_, earlier) = writes.split_last().unwrap();
    let last = world.held().last();
    let mut reported = 0;
    for (segment, start, end) in earlier {
        // Every byte of the header and of the first records, then every seventh byte.
        for at in (*start..*end).filter(|at| at - start < 600 || at % 7 == 0) {
            let disk = world
                .disk
                .damaged(*segment, |bytes| kind.damage(bytes, at, *end));
            let recovered = recover(&world, &disk);
            let state = &recovered.state;
            let held = found(&recovered, &disk);
            let hard_state = match state.damaged_up_to {
                None => (Term(4), Some(ServerId(3))),
                Some(_) => (Term(5), None),
            };
            assert_eq!((state.term, state.vote), hard_state, "byte {at}");
            assert!(world.held().entries.starts_with(&held.entries), "byte {at}");
            if state.damaged_up_to.is_none() {
                assert_eq!(&held, world.held(), "byte {at} of {segment}");
                continue;
            }
            reported += 1;
            assert_eq!(state.damaged_up_to, Some(last), "byte {at}");
            assert!(!state.is_new, "byte {at}");
        }
    }
    assert!(reported > 1000, "{reported}");
}

/// Damage to a header is either reported as a loss or prevents the start. Readable data after it is
/// never ignored.
pub(crate) fn every_byte_of_headers() {
    let world = settled();
    let segments: Vec<_> = writes(&world)
        .iter()
        .map(|(segment, _, _)| *segment)
        .collect();
    let last = *segments.last().unwrap();
    for segment in (1..=last.0).map(SegmentNumber) {
        let writes_in_it = segments.iter().filter(|number| **number == segment).count();
        assert!(
            writes_in_it > 1,
            "segment {segment} must have more than one write"
        );
        for at in 0..4096 {
            let disk = world
                .disk
                .damaged(segment, |bytes| Kind::Flip.damage(bytes, at, at));
            match world.recover(&disk) {
                Err(RecoverError::Gap { .. } | RecoverError::HeaderLost { .. }) => {}
                Err(error) => panic!("byte {at} of {segment}: {error}"),
                Ok(recovered) if recovered.state.damaged_up_to.is_some() => {}
                Ok(recovered) => assert_eq!(&found(&recovered, &disk), world.held(), "byte {at}"),
            }
        }
    }
}

pub(crate) fn missing_segments() {
    let world = settled();
    let last = writes(&world).last().unwrap().0;
    for segment in (1..last.0).map(SegmentNumber) {
        let disk = world.disk.damaged(segment, |bytes| bytes.fill(0));
        match world.recover(&disk) {
            Err(RecoverError::Gap { .. }) => {}
            Err(error) => panic!("{error}"),
            Ok(recovered) => assert!(recovered.state.damaged_up_to.is_some()),
        }
    }
}

pub(crate) fn crash_while_noting_loss() {
    let world = settled();
    let (segment, start, _) = writes(&world)[7];
    let disk = world.disk.damaged(segment, |bytes| bytes[start + 100] ^= 1);
    let first = recover(&world, &disk).state;
    let up_to = first.damaged_up_to;
    assert_eq!(up_to, Some(world.held().last()));
    let mut log = recover(&world, &disk).log;
    let mut disk = disk;
    let mut crashes = 0;
    loop {
        while let Some(op) = log.poll_op().filter(|_| disk.open().is_empty()) {
            disk.submit(op);
        }
        for fate in [
            Fate::Power(0),
            Fate::Power(u64::MAX),
            Fate::Power(0x5a5a),
            Fate::Process,
        ] {
            let crashed = disk.crashed(fate);
            let state = recover(&world, &crashed).state;
            assert_eq!(state.damaged_up_to, up_to, "{fate:?}");
            assert_eq!((state.term, state.vote), (first.term, first.vote));
            assert_eq!(state.last_index, first.last_index);
            crashes += 1;
        }
        let Some(id) = disk.open().first().copied() else {
            break;
        };
        let result = disk.complete(id);
        log.handle_done(id, result).unwrap();
    }
    assert!(log.is_started() && crashes > 20, "{crashes}");
    repair(&world, disk);
}

/// The loss is remembered while the log grows, until the log is repaired.
fn repair(world: &World, mut disk: ModelDisk) {
    let mut recovered = recover(world, &disk);
    let up_to = recovered.state.damaged_up_to.unwrap();
    let mut held = found(&recovered, &disk);
    let mut id = 0;
    for repaired in [false, true] {
        let mut records = Vec::new();
        // Enough entries for further segments, whose headers repeat the loss.
        for _ in 0..12 {
            let entry = held.next_entry(4000);
            records.push(LogRecord::Entry(entry.clone()));
            held.entries.push(entry);
        }
        if repaired {
            records.push(LogRecord::Repaired { up_to });
        }
        id += 1;
        recovered.log.append(PersistId(id), records);
        run(&mut recovered, &mut disk);
        assert_eq!(recovered.log.poll_durable(), Some(PersistId(id)));
        let again = recover(world, &disk);
        assert_eq!(again.state.damaged_up_to, (!repaired).then_some(up_to));
        assert_eq!(found(&again, &disk), held);
    }
}

pub(crate) fn checkpoint_ahead() {
    let mut world = settled();
    let log = world.held().last();
    let checkpoint = log.next();
    world.current = Some(meta(checkpoint, Term(4), Zxid(1000)));
    assert_eq!(
        world.recover(&world.disk).map(|_| ()),
        Err(RecoverError::CheckpointAhead { checkpoint, log })
    );
    // A prepared snapshot without its log record does not prevent the start.
    world.prepared = world.current.take();
    let recovered = recover(&world, &world.disk);
    assert_eq!(
        (recovered.state.applied, recovered.state.base),
        (LogIndex::ZERO, None)
    );
    // A snapshot with its log record must exist.
    let ahead = world.prepared.take().unwrap();
    world.append(vec![LogRecord::SnapshotInstalled { meta: ahead }]);
    world.settle();
    assert_eq!(
        world.recover(&world.disk).map(|_| ()),
        Err(RecoverError::SnapshotMissing { index: checkpoint })
    );
    // The checkpoint must belong to an entry of this log.
    let mut world = settled();
    world.current = Some(meta(LogIndex(3), Term(9), Zxid(9)));
    assert!(matches!(
        world.recover(&world.disk).map(|_| ()),
        Err(RecoverError::CheckpointDiffers { log: Term(1), .. })
    ));
}

/// Checks that damage to a write that the checkpoint covers loses nothing.
fn assert_harmless(world: &World, disk: &ModelDisk, what: &str) {
    let recovered = recover(world, disk);
    let (state, held) = (&recovered.state, world.held());
    assert_eq!(state.damaged_up_to, None, "{what}");
    assert_eq!((state.term, state.vote), (held.term, held.vote), "{what}");
    let covered = world.current.as_ref().unwrap().index;
    assert_eq!((state.applied, state.last_index), (covered, held.last()));
    let entries = found(&recovered, disk).entries;
    assert!(held.entries.ends_with(&entries), "{what}");
}

/// Damage to data that a checkpoint covers is not a loss, not even in the last segment.
pub(crate) fn every_byte_of_covered_writes(kind: Kind) {
    let mut world = settled();
    world.checkpoint(LogIndex(world.held().last().0 - 2));
    let writes = writes(&world);
    let (uncovered, covered) = writes.split_last().unwrap();
    let (mut damaged, mut in_last_segment) = (0, 0);
    for (segment, start, end) in covered {
        for at in (*start..*end).filter(|at| at % 7 == 0) {
            let disk = world
                .disk
                .damaged(*segment, |bytes| kind.damage(bytes, at, *end));
            assert_harmless(&world, &disk, &format!("segment {segment}, byte {at}"));
            damaged += 1;
            in_last_segment += usize::from(*segment == uncovered.0);
        }
    }
    assert!(damaged > 1000 && in_last_segment > 500, "{damaged}");
}

/// An unreadable sector is treated like any other damage: it is reported if data is lost, and does
/// not prevent the start.
pub(crate) fn unreadable_blocks() {
    let mut world = settled();
    let writes = writes(&world);
    let (_, earlier) = writes.split_last().unwrap();
    for (segment, start, _) in earlier {
        let state = recover(&world, &world.disk.unreadable(*segment, *start)).state;
        assert_eq!(state.damaged_up_to, Some(world.held().last()));
    }
    world.checkpoint(LogIndex(world.held().last().0 - 2));
    for (segment, start, _) in earlier {
        let disk = world.disk.unreadable(*segment, *start);
        assert_harmless(&world, &disk, &format!("segment {segment}, byte {start}"));
    }
}

/// If damage removes the entries before and after the checkpoint, the log continues from the
/// checkpoint and reports the loss.
pub(crate) fn log_that_ends_before_its_checkpoint() {
    let mut world = World::create();
    for sizes in [&[100][..], &[100, 100], &[100]] {
        world.append_entries(sizes);
        world.settle();
    }
    world.checkpoint(LogIndex(2));
    let (segment, start, _) = writes(&world)[1];
    let mut disk = world.disk.damaged(segment, |bytes| bytes[start + 100] ^= 1);
    let mut recovered = recover(&world, &disk);
    let lost = recovered.state.clone();
    assert_eq!((lost.applied, lost.last_index), (LogIndex(2), LogIndex(2)));
    assert_eq!(lost.damaged_up_to, Some(LogIndex(4)));
    run(&mut recovered, &mut disk);
    let mut again = recover(&world, &disk);
    assert_eq!(format!("{:?}", again.state), format!("{lost:?}"));
    // The log continues with the entry after the checkpoint.
    let mut held = found(&again, &disk);
    let entry = held.next_entry(50);
    held.entries.push(entry.clone());
    again
        .log
        .append(PersistId(1), vec![LogRecord::Entry(entry)]);
    run(&mut again, &mut disk);
    assert_eq!(found(&recover(&world, &disk), &disk), held);
}

/// Runs all operations that the log requests.
fn run(recovered: &mut Recovered, disk: &mut ModelDisk) {
    loop {
        while let Some(op) = recovered.log.poll_op() {
            disk.submit(op);
        }
        let Some(op) = disk.open().first().copied() else {
            return;
        };
        let result = disk.complete(op);
        recovered.log.handle_done(op, result).unwrap();
    }
}
