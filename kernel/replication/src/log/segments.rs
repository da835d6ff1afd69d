//! The files of the segments: the current one, the prepared next one, and closed ones, which are
//! recycled or removed once a checkpoint covers them.

use std::collections::VecDeque;

use folkmoot_proto::LogIndex;
use folkmoot_proto::limits::LOG_KEPT_BYTES_MAX;

use super::{DiskOpKind, LogFile, SegmentNumber};
use crate::mutation::{self, Mutation};

/// The number of covered segments that are kept for recycling, because filling a new file with
/// zeros costs as much as writing it. A peer that is behind can still read them.
const RECYCLABLE_MAX: usize = 4;
/// The half-empty segments that are kept in addition to the last full one: enough for a rollback and a new upgrade.
const SHORT_KEPT_MAX: usize = 2;

/// A full segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClosedSegment {
    pub(crate) number: SegmentNumber,
    /// The length of the file. A file that is too short is not recycled.
    pub(crate) bytes: u64,
    /// The highest index in the segment, even if it was truncated later.
    pub(crate) highest: LogIndex,
    /// Set if a restart has ended the segment before half of it was written.
    pub(crate) is_half_empty: bool,
}

/// The segment that is being written.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CurrentSegment {
    pub(crate) number: SegmentNumber,
    /// The offset of the next write group; 0 until the header is submitted.
    pub(crate) end: u64,
    /// The hash that the next write group must contain; valid once the header is submitted.
    pub(crate) chain: u64,
    pub(crate) highest: LogIndex,
    /// Set once a write to it is durable: its header can then replace those of earlier segments.
    pub(crate) begun: bool,
}

impl CurrentSegment {
    /// Records that the segment contains its header, and nothing else.
    pub(crate) const fn begin(&mut self, header_bytes: u64, header_hash: u64) {
        self.end = header_bytes;
        self.chain = header_hash;
        self.begun = true;
    }

    pub(crate) const fn unwritten(number: SegmentNumber) -> Self {
        Self {
            number,
            end: 0,
            chain: 0,
            highest: LogIndex::ZERO,
            begun: false,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Segments {
    full_bytes: u64,
    pub(crate) current: CurrentSegment,
    closed: VecDeque<ClosedSegment>,
    prepared: Option<SegmentNumber>,
    /// The segment that the pending operation prepares.
    preparing: Option<SegmentNumber>,
    /// The disk had no space for the next file. Covered segments are recycled instead.
    lacks_space: bool,
    /// Retry to create a file although the disk was full.
    retries: bool,
    /// The disk space is needed elsewhere, so covered segments are removed instead of kept for
    /// recycling.
    frees_space: bool,
    next: SegmentNumber,
}

/// An operation on the files of the log, in parallel to its writes.
pub(crate) struct Maintenance {
    pub(crate) kind: DiskOpKind,
    /// The segment whose entries this operation removes.
    pub(crate) removes: Option<SegmentNumber>,
}

impl Segments {
    /// Returns the segments of a log. The file of `current` must exist, with full length and
    /// unwritten, and no file may have a higher number.
    pub(crate) const fn new(
        full_bytes: u64,
        current: SegmentNumber,
        closed: VecDeque<ClosedSegment>,
    ) -> Self {
        Self {
            full_bytes,
            current: CurrentSegment::unwritten(current),
            closed,
            prepared: None,
            preparing: None,
            lacks_space: false,
            retries: false,
            frees_space: false,
            next: current.next(),
        }
    }

    /// Returns the bytes left in the current segment.
    pub(crate) const fn room(&self) -> u64 {
        self.full_bytes - self.current.end
    }

    /// Continues in the prepared segment. Returns false if none is prepared yet.
    pub(crate) fn advance(&mut self) -> bool {
        let Some(number) = self.prepared.take() else {
            return false;
        };
        self.closed.push_back(ClosedSegment {
            number: self.current.number,
            bytes: self.full_bytes,
            highest: self.current.highest,
            is_half_empty: false,
        });
        self.current = CurrentSegment::unwritten(number);
        true
    }

    /// Returns the entry up to which segments may be recycled or removed, when a checkpoint covers
    /// the entries up to `covered`. The last covered segment is kept, so that a follower that was
    /// away for minutes finds the entries that it lacks. Entries after `kept_after` are kept too,
    /// as long as the closed segments are within [`LOG_KEPT_BYTES_MAX`]. If the disk is full, no
    /// covered segment is kept.
    pub(crate) fn released(&self, covered: LogIndex, kept_after: LogIndex) -> LogIndex {
        if self.lacks_space() || self.frees_space {
            return covered;
        }
        let newest_first = self.closed.iter().rev();
        let mut all_covered = newest_first.filter(|segment| segment.highest <= covered);
        // Each restart can leave a segment with a few entries, which would not serve that follower.
        let short = all_covered
            .clone()
            .take(SHORT_KEPT_MAX)
            .take_while(|it| it.is_half_empty)
            .count();
        let covered = all_covered
            .nth(short + 1)
            .map_or(LogIndex::ZERO, |segment| segment.highest);
        if kept_after >= covered {
            return covered;
        }
        let mut bytes = 0;
        let over = self.closed.iter().rev().find(|segment| {
            bytes += segment.bytes;
            bytes > LOG_KEPT_BYTES_MAX
        });
        let over = over.map_or(LogIndex::ZERO, |segment| segment.highest);
        kept_after.max(over).min(covered)
    }

    /// Returns the next maintenance operation; call it only if none is pending. Segments up to
    /// `covered` may be recycled or removed.
    pub(crate) fn poll_maintenance(&mut self, covered: LogIndex) -> Option<Maintenance> {
        if !self.current.begun {
            return None;
        }
        if self.prepared.is_none()
            && let Some(maintenance) = self.prepare(covered)
        {
            return Some(maintenance);
        }
        let first = *self
            .closed
            .front()
            .filter(|first| is_covered(first, covered))?;
        let covered_too_many = self
            .closed
            .get(RECYCLABLE_MAX)
            .is_some_and(|next| is_covered(next, covered));
        if first.bytes == self.full_bytes && !covered_too_many && !self.frees_space {
            return None;
        }
        self.closed.pop_front();
        self.retries = true;
        let kind = DiskOpKind::Remove {
            file: LogFile::Segment(first.number),
        };
        Some(Maintenance {
            kind,
            removes: Some(first.number),
        })
    }

    fn prepare(&mut self, covered: LogIndex) -> Option<Maintenance> {
        let full_bytes = self.full_bytes;
        let recycled = self
            .closed
            .pop_front_if(|first| first.bytes == full_bytes && is_covered(first, covered));
        let may_create = !self.lacks_space || self.retries;
        if recycled.is_none() && !may_create {
            return None;
        }
        self.retries = false;
        let number = self.next;
        self.next = number.next();
        self.preparing = Some(number);
        let to = LogFile::Segment(number);
        Some(match recycled {
            Some(old) => Maintenance {
                kind: DiskOpKind::Rename {
                    from: LogFile::Segment(old.number),
                    to,
                },
                removes: Some(old.number),
            },
            None => Maintenance {
                kind: DiskOpKind::CreateZeroed {
                    file: to,
                    bytes: full_bytes,
                },
                removes: None,
            },
        })
    }

    /// Records that the disk had no space for the next file.
    pub(crate) fn found_no_space(&mut self) {
        self.preparing = None;
        self.lacks_space = true;
    }

    /// Sets whether all covered segments are removed instead of kept for recycling.
    pub(crate) const fn set_space_needed(&mut self, frees_space: bool) {
        self.frees_space = frees_space;
    }

    /// Allows another attempt to create a file on a full disk.
    pub(crate) const fn try_again(&mut self) {
        self.retries = true;
    }

    /// Returns whether the next segment cannot be created because the disk is full.
    pub(crate) const fn lacks_space(&self) -> bool {
        self.lacks_space && self.prepared.is_none()
    }

    /// Returns whether the disk is full and the current segment has less than a quarter left, which
    /// is reserved for essential records.
    pub(crate) const fn is_short(&self) -> bool {
        self.lacks_space() && self.room() < self.full_bytes / 4
    }

    /// Returns whether the disk is full and there is no other segment that could ever be recycled.
    pub(crate) fn is_alone(&self) -> bool {
        self.lacks_space() && self.closed.is_empty()
    }

    /// Records that the pending maintenance operation is done.
    pub(crate) fn maintenance_done(&mut self) {
        if let Some(number) = self.preparing.take() {
            self.lacks_space = false;
            self.prepared = Some(number);
        }
    }
}

/// Rule R24: a segment is recycled or removed only after a durable checkpoint covers all of it.
fn is_covered(segment: &ClosedSegment, covered: LogIndex) -> bool {
    segment.highest <= covered || mutation::is_on(Mutation::RecycleUncovered)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: u64 = 8192;

    /// Returns `count` full segments of 10 entries each, and the next one as the current segment.
    fn full_segments(count: u64) -> Segments {
        let closed = (1..=count).map(|number| ClosedSegment {
            number: SegmentNumber(number),
            bytes: FULL,
            highest: LogIndex(number * 10),
            is_half_empty: false,
        });
        let mut segments = Segments::new(FULL, SegmentNumber(count + 1), closed.collect());
        segments.current.begin(4096, 0);
        segments
    }

    fn poll(segments: &mut Segments, covered: u64) -> Option<DiskOpKind> {
        let maintenance = segments.poll_maintenance(LogIndex(covered))?;
        segments.maintenance_done();
        Some(maintenance.kind)
    }

    const fn segment(number: u64) -> LogFile {
        LogFile::Segment(SegmentNumber(number))
    }

    /// Rule R24: segments that no checkpoint covers are kept.
    #[test]
    fn creates_new_file_while_nothing_is_covered() {
        let mut segments = full_segments(3);
        let created = DiskOpKind::CreateZeroed {
            file: segment(5),
            bytes: FULL,
        };
        assert_eq!(poll(&mut segments, 9), Some(created));
        assert_eq!(poll(&mut segments, 9), None);
    }

    #[test]
    fn recycles_oldest_covered_segment() {
        let mut segments = full_segments(3);
        let recycled = DiskOpKind::Rename {
            from: segment(1),
            to: segment(5),
        };
        assert_eq!(poll(&mut segments, 20), Some(recycled));
        assert_eq!(poll(&mut segments, 20), None);
        assert!(segments.advance());
        let recycled = DiskOpKind::Rename {
            from: segment(2),
            to: segment(6),
        };
        segments.current.begin(4096, 0);
        assert_eq!(poll(&mut segments, 20), Some(recycled));
    }

    #[test]
    fn removes_covered_segments_above_the_limit() {
        let mut segments = full_segments(7);
        assert_eq!(
            poll(&mut segments, 70),
            Some(DiskOpKind::Rename {
                from: segment(1),
                to: segment(9)
            })
        );
        for number in [2, 3] {
            assert_eq!(
                poll(&mut segments, 70),
                Some(DiskOpKind::Remove {
                    file: segment(number)
                })
            );
        }
        assert_eq!(poll(&mut segments, 70), None);
    }

    /// Segments are kept for a peer, up to the size limit.
    #[test]
    fn keeps_covered_segments_within_the_limit() {
        let mut segments = full_segments(8);
        assert_eq!(segments.released(LogIndex(80), LogIndex(25)), LogIndex(25));
        assert_eq!(segments.released(LogIndex(30), LogIndex(25)), LogIndex(20));
        for segment in &mut segments.closed {
            segment.bytes = LOG_KEPT_BYTES_MAX / 4;
        }
        assert_eq!(segments.released(LogIndex(80), LogIndex(5)), LogIndex(40));
        assert_eq!(segments.released(LogIndex(80), LogIndex(55)), LogIndex(55));
        assert_eq!(segments.released(LogIndex(30), LogIndex(5)), LogIndex(20));
        segments.found_no_space();
        assert_eq!(segments.released(LogIndex(30), LogIndex(5)), LogIndex(30));
    }

    #[test]
    fn a_segment_that_a_restart_has_ended_does_not_displace_the_last_full_one() {
        let mut segments = full_segments(3);
        assert_eq!(segments.released(LogIndex(30), LogIndex(30)), LogIndex(20));
        segments.closed[2].is_half_empty = true;
        assert_eq!(segments.released(LogIndex(30), LogIndex(30)), LogIndex(10));
        segments.closed[1].is_half_empty = true;
        assert_eq!(segments.released(LogIndex(30), LogIndex(30)), LogIndex(0));
    }

    #[test]
    fn removes_covered_copy_of_odd_length() {
        let mut segments = full_segments(2);
        segments.closed[0].bytes = 4096;
        let created = DiskOpKind::CreateZeroed {
            file: segment(4),
            bytes: FULL,
        };
        assert_eq!(poll(&mut segments, 10), Some(created));
        assert_eq!(
            poll(&mut segments, 10),
            Some(DiskOpKind::Remove { file: segment(1) })
        );
        assert_eq!(poll(&mut segments, 10), None);
    }

    /// On a full disk, the log recycles covered segments, and otherwise waits for space.
    #[test]
    fn recycles_without_space() {
        let mut segments = full_segments(2);
        assert!(segments.poll_maintenance(LogIndex(9)).is_some());
        segments.found_no_space();
        assert!(segments.lacks_space() && !segments.is_short());
        assert!(segments.poll_maintenance(LogIndex(9)).is_none());
        let recycled = DiskOpKind::Rename {
            from: segment(1),
            to: segment(5),
        };
        assert_eq!(poll(&mut segments, 10), Some(recycled));
        assert!(!segments.lacks_space());
    }

    /// On a full disk, a checkpoint needs the space of the segments kept for recycling.
    #[test]
    fn removes_covered_segments_to_free_space() {
        let mut segments = full_segments(3);
        assert!(poll(&mut segments, 0).is_some());
        assert_eq!(poll(&mut segments, 20), None);
        segments.set_space_needed(true);
        for number in [1, 2] {
            let file = segment(number);
            assert_eq!(poll(&mut segments, 20), Some(DiskOpKind::Remove { file }));
        }
        assert_eq!(poll(&mut segments, 20), None);
    }

    #[test]
    fn creates_new_file_once_there_may_be_space() {
        let mut segments = full_segments(0);
        assert!(segments.poll_maintenance(LogIndex(0)).is_some());
        segments.found_no_space();
        segments.current.end = FULL - 1024;
        assert!(segments.is_short());
        segments.try_again();
        assert!(matches!(
            poll(&mut segments, 0),
            Some(DiskOpKind::CreateZeroed { .. })
        ));
        assert!(!segments.is_short());
    }

    /// Without a second segment, the log could not continue after a checkpoint either.
    #[test]
    fn the_only_segment_needs_the_reserve() {
        for closed in [0, 1] {
            let mut segments = full_segments(closed);
            assert!(segments.poll_maintenance(LogIndex(0)).is_some());
            assert!(!segments.is_alone());
            segments.found_no_space();
            assert_eq!(segments.is_alone(), closed == 0);
        }
    }

    #[test]
    fn does_nothing_before_the_header_is_durable() {
        let mut segments = full_segments(3);
        segments.current.begun = false;
        assert_eq!(poll(&mut segments, 30), None);
    }
}
