//! Updates that are too large for one step, or have too many receivers.
//!
//! One update is encoded at a time, which limits the memory. Each watcher gets all parts of it in one step.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use folkmoot_proto::MapId;
use folkmoot_proto::partition::{MapDetail, PartitionId};

use super::{Encoder, MapWatches, STEP_BYTES_MAX};
use crate::execution::StreamId;
use crate::execution::context::Context;
use crate::state::View;

#[derive(Debug, Default)]
pub(super) struct Queue {
    jobs: VecDeque<Job>,
    /// The watches that wait. A job can also name streams that have left.
    waiting: BTreeMap<StreamId, BTreeSet<(String, MapDetail)>>,
    /// The streams that may have begun or ceased to wait.
    pub(super) changed: BTreeSet<StreamId>,
}

/// The streams that get the same bytes.
#[derive(Debug)]
struct Job {
    group: String,
    detail: MapDetail,
    is_whole: bool,
    streams: BTreeSet<StreamId>,
    /// Only the first job has one. It then accepts no further streams, so that it ends.
    encoder: Option<Encoder>,
}

impl Queue {
    pub(super) fn has_stream(&self, stream: StreamId) -> bool {
        self.waiting.contains_key(&stream)
    }

    pub(super) fn has(&self, group: &str, (stream, detail): (StreamId, MapDetail)) -> bool {
        let watches = self.waiting.get(&stream);
        watches.is_some_and(|watches| watches.contains(&(group.to_owned(), detail)))
    }

    pub(super) fn join(
        &mut self,
        group: &str,
        (stream, detail): (StreamId, MapDetail),
        is_whole: bool,
    ) {
        let watches = self.waiting.entry(stream).or_default();
        watches.insert((group.to_owned(), detail));
        self.changed.insert(stream);
        let mut open = self.jobs.iter_mut().filter(|job| job.encoder.is_none());
        match open.find(|job| (&*job.group, job.detail, job.is_whole) == (group, detail, is_whole))
        {
            Some(job) => _ = job.streams.insert(stream),
            None => self.jobs.push_back(Job {
                group: group.to_owned(),
                detail,
                is_whole,
                streams: BTreeSet::from([stream]),
                encoder: None,
            }),
        }
    }

    pub(super) fn leave(&mut self, group: &str, (stream, detail): (StreamId, MapDetail)) {
        if let Some(watches) = self.waiting.get_mut(&stream) {
            watches.remove(&(group.to_owned(), detail));
            if watches.is_empty() {
                self.waiting.remove(&stream);
                self.changed.insert(stream);
            }
        }
    }

    pub(super) fn remove_partitions(&mut self, map: MapId, partitions: &[PartitionId]) {
        let encoder = self.jobs.front_mut().and_then(|job| job.encoder.as_mut());
        if let Some(encoder) = encoder.filter(|encoder| encoder.map == Some(map)) {
            encoder.remove(partitions);
        }
    }
}

impl MapWatches {
    /// Takes one step of the first job. Returns whether there is more to do.
    pub(in super::super) fn step(&mut self, cx: &mut Context) -> bool {
        if let Some(mut job) = self.queue.jobs.pop_front() {
            job.streams
                .retain(|stream| self.queue.has(&job.group, (*stream, job.detail)));
            self.advance(cx, &mut job);
            if !job.streams.is_empty() {
                self.queue.jobs.push_front(job);
            }
        }
        !self.queue.jobs.is_empty()
    }

    fn advance(&mut self, cx: &mut Context, job: &mut Job) {
        let (group, detail) = (job.group.as_str(), job.detail);
        let map = cx.state().map_of(group).map(|(map, _)| map);
        let base_for = |watches: &Self, cx: &Context, stream: StreamId| {
            let watcher = watches.groups.get(group)?.get(&(stream, detail))?;
            watches.base(cx.state(), map, watcher)
        };
        job.encoder.take_if(|encoder| encoder.map != map);
        let encoder = job.encoder.get_or_insert_with(|| {
            let bases = job
                .streams
                .iter()
                .filter_map(|stream| base_for(self, cx, *stream));
            Encoder::new(map, detail, bases.min().filter(|_| !job.is_whole))
        });
        let Some(encoded) = encoder.step(cx.state()) else {
            return;
        };
        let mut bytes = 0;
        while bytes < STEP_BYTES_MAX
            && let Some(stream) = job.streams.pop_first()
        {
            // The layout can have changed, or the client can have asked again with an older copy.
            let base = base_for(self, cx, stream);
            if base < encoded.base {
                self.queue.join(group, (stream, detail), base.is_none());
                continue;
            }
            self.queue.leave(group, (stream, detail));
            if !self.skip_if_behind(group, (stream, detail)) {
                bytes += self.deliver(cx, (group, map), stream, &encoded);
            }
        }
    }
}
