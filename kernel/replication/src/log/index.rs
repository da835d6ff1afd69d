//! The index of entries: the segment and the write group that contain them.

use std::collections::VecDeque;

use folkmoot_proto::LogIndex;

use super::format::StoredRecord;
use super::{LogRecord, SegmentNumber};

/// The combined effect of a write group on the log's entries.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RunSpan {
    /// The group truncates earlier write groups after this entry; none if it truncates nothing.
    keeps: Option<LogIndex>,
    /// The first and the last entry that the group adds.
    adds: Option<(LogIndex, LogIndex)>,
    /// The highest index in the group, even if it is truncated later.
    pub(crate) highest: LogIndex,
}

impl RunSpan {
    /// Adds the effect of the group's next record.
    pub(crate) fn record(&mut self, record: &StoredRecord) {
        match record {
            StoredRecord::Consensus(LogRecord::Entry(entry)) => {
                let first = self.adds.map_or(entry.index, |(first, _)| first);
                self.adds = Some((first, entry.index));
                self.highest = self.highest.max(entry.index);
            }
            StoredRecord::Consensus(LogRecord::Truncate { last }) => self.truncate(*last),
            StoredRecord::Consensus(LogRecord::SnapshotInstalled { meta }) => {
                self.truncate(LogIndex::ZERO);
                self.highest = self.highest.max(meta.index);
            }
            StoredRecord::Consensus(
                LogRecord::HardState { .. }
                | LogRecord::Repaired { .. }
                | LogRecord::Admitted
                | LogRecord::PeerIncarnation { .. },
            )
            | StoredRecord::Damaged { .. } => {}
        }
    }

    fn truncate(&mut self, last: LogIndex) {
        match self.adds {
            Some((first, end)) if first <= last => self.adds = Some((first, end.min(last))),
            _ => {
                self.adds = None;
                self.keeps = Some(self.keeps.map_or(last, |keeps| keeps.min(last)));
            }
        }
    }
}

/// The place of the write group that contains the entries `first..=last`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunPlace {
    pub(crate) first: LogIndex,
    pub(crate) last: LogIndex,
    pub(crate) segment: SegmentNumber,
    pub(crate) offset: u64,
    /// With padding.
    pub(crate) bytes: usize,
}

/// The write groups that contain the log's entries, in ascending order without gaps.
#[derive(Debug, Default)]
pub(crate) struct RunIndex {
    places: VecDeque<RunPlace>,
}

impl RunIndex {
    /// Adds a durable write group.
    pub(crate) fn add(
        &mut self,
        span: &RunSpan,
        segment: SegmentNumber,
        offset: u64,
        bytes: usize,
    ) {
        if let Some(last) = span.keeps {
            self.truncate(last);
        }
        if let Some((first, last)) = span.adds {
            self.places.push_back(RunPlace {
                first,
                last,
                segment,
                offset,
                bytes,
            });
        }
    }

    fn truncate(&mut self, last: LogIndex) {
        while self.places.back().is_some_and(|place| place.first > last) {
            self.places.pop_back();
        }
        if let Some(place) = self.places.back_mut() {
            place.last = place.last.min(last);
        }
    }

    /// Removes the write groups of the oldest segment. Returns the last entry in it, if it had any.
    pub(crate) fn forget_segment(&mut self, segment: SegmentNumber) -> Option<LogIndex> {
        let stay = self
            .places
            .partition_point(|place| place.segment <= segment);
        self.places
            .drain(..stay)
            .next_back()
            .map(|place| place.last)
    }

    /// Returns the write group that contains an entry, and those after it.
    pub(crate) fn from(&self, index: LogIndex) -> impl Iterator<Item = &RunPlace> {
        let start = self.places.partition_point(|place| place.last < index);
        self.places
            .range(start..)
            .skip_while(move |place| place.first > index)
    }

    /// Returns the bytes of the write groups that contain entries after this one.
    pub(crate) fn bytes_after(&self, index: LogIndex) -> u64 {
        let behind = self.backwards().take_while(|place| place.last > index);
        behind.map(|place| place.bytes as u64).sum()
    }

    /// Returns the write groups, from the last to the first.
    pub(crate) fn backwards(&self) -> impl Iterator<Item = &RunPlace> {
        self.places.iter().rev()
    }
}
