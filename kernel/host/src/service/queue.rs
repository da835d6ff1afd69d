//! The order of the service's jobs, without I/O.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use folkmoot_proto::{Digest, Ticket};

/// The time for which the examination of a small component can keep others waiting. Then it begins again
/// among the large ones.
const PATIENCE: Duration = Duration::from_secs(10);

/// Each lane has a thread, so a job waits only for those of its own lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    /// All jobs begin here, and those that need no compiler end here.
    Quick,
    Small,
    Large,
}

#[derive(Clone, Debug)]
pub(super) enum Work {
    Examine {
        ticket: Ticket,
        bytes: Bytes,
        until: Instant,
        limits_code: bool,
    },
    Compile {
        bytes: Bytes,
    },
    Forget,
}

/// Among the first attempts of a lane, the most urgent one runs first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    Unused,
    /// Something uses the component, or waits for the job.
    Needed,
    /// A call waits for the component. Without this, the first lock after a restore or an upgrade could
    /// wait for every other mounted plugin.
    Called,
}

#[derive(Clone, Debug)]
pub(super) struct Job {
    pub(super) digest: Digest,
    pub(super) work: Work,
    urgency: Urgency,
    lane: Lane,
    is_running: bool,
    /// After a fault of this machine: the time of the next attempt, and the pause before it.
    pub(super) retry: Option<(Instant, Duration)>,
}

/// The reason to stop a compilation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Interruption {
    Removed,
    /// See [`PATIENCE`].
    Slow,
}

/// The jobs in the order of their submission. Those of one component run in that order.
#[derive(Debug, Default)]
pub(super) struct Queue(Vec<Job>);

impl Queue {
    /// Adds a job. It replaces one of the same component that waits for another attempt, so a removal
    /// ends all attempts.
    pub(super) fn push(&mut self, digest: Digest, work: Work, urgency: Urgency) {
        self.0
            .retain(|job| job.digest != digest || job.is_running || job.retry.is_none());
        self.0.push(Job {
            digest,
            work,
            urgency,
            lane: Lane::Quick,
            is_running: false,
            retry: None,
        });
        self.drop_abandoned(digest);
    }

    /// Drops the examinations that wait in front of a removal, and with them their bytes.
    fn drop_abandoned(&mut self, digest: Digest) {
        let mut in_front = 0..self.last_removal(digest).unwrap_or_default();
        self.0.retain(|job| {
            let is_abandoned = in_front.next().is_some() && job.digest == digest;
            !is_abandoned || job.is_running || matches!(job.work, Work::Compile { .. })
        });
    }

    fn last_removal(&self, digest: Digest) -> Option<usize> {
        let removes = |job: &Job| job.digest == digest && matches!(job.work, Work::Forget);
        self.0.iter().rposition(removes)
    }

    /// Returns why a job must stop after it has run for some time, if it must.
    pub(super) fn interruption(&self, job: &Job, elapsed: Duration) -> Option<Interruption> {
        if self.last_removal(job.digest).is_some() {
            return Some(Interruption::Removed);
        }
        let is_small = job.lane == Lane::Small && matches!(job.work, Work::Examine { .. });
        let waits = |(_, other): (usize, &Job)| {
            other.lane == Lane::Small
                && other.urgency >= Urgency::Needed
                && !other.is_running
                && other.retry.is_none()
        };
        (is_small && elapsed >= PATIENCE && self.firsts().any(waits)).then_some(Interruption::Slow)
    }

    /// Returns the first job of each component, with its position.
    fn firsts(&self) -> impl Iterator<Item = (usize, &Job)> {
        let mut seen = BTreeSet::new();
        let jobs = self.0.iter().enumerate();
        jobs.filter(move |(_, job)| seen.insert(job.digest))
    }

    /// Returns the position of the job of a component that runs, or is the next to run.
    pub(super) fn first(&self, digest: Digest) -> Option<usize> {
        self.0.iter().position(|job| job.digest == digest)
    }

    /// Begins the next job of a lane.
    pub(super) fn take(&mut self, lane: Lane, now: Instant) -> Option<Job> {
        // A more urgent job can be about to arrive from the quick lane, and a compilation cannot be paused.
        let is_arriving =
            |job: &&Job| lane != Lane::Quick && job.lane == Lane::Quick && job.retry.is_none();
        let arriving = self.firsts().map(|(_, job)| job).filter(is_arriving);
        let least = arriving
            .map(|job| job.urgency)
            .max()
            .unwrap_or(Urgency::Unused);
        let may_run = |(_, job): &(usize, &Job)| {
            let is_due = job.retry.is_none_or(|(due, _)| due <= now);
            job.lane == lane && is_due && job.urgency >= least
        };
        let jobs = self.firsts().filter(may_run);
        let (at, _) = jobs.min_by_key(|(_, job)| (job.retry.is_some(), Reverse(job.urgency)))?;
        let job = self.0.get_mut(at)?;
        job.is_running = true;
        Some(job.clone())
    }

    /// Returns the time of the next attempt that a lane has to repeat. One that is due already waits for a
    /// change of the queue.
    pub(super) fn due(&self, lane: Lane, now: Instant) -> Option<Instant> {
        let jobs = self.0.iter().filter(|job| job.lane == lane);
        let times = jobs.filter_map(|job| Some(job.retry?.0));
        times.filter(|due| *due > now).min()
    }

    /// Records that something has begun to use a component.
    pub(super) fn need(&mut self, digest: Digest) {
        self.raise(digest, Urgency::Unused, Urgency::Needed);
    }

    /// Records that a call waits for a component. An unused one keeps its place, or else a team's dry runs
    /// could overtake the mounted plugins of others.
    pub(super) fn hasten(&mut self, digest: Digest) {
        self.raise(digest, Urgency::Needed, Urgency::Called);
    }

    fn raise(&mut self, digest: Digest, from: Urgency, to: Urgency) {
        let jobs = self
            .0
            .iter_mut()
            .filter(|job| job.digest == digest && job.urgency == from);
        jobs.for_each(|job| job.urgency = to);
    }

    /// Passes a running job on to another lane.
    pub(super) fn pass(&mut self, digest: Digest, lane: Lane) {
        if let Some(job) = self.0.iter_mut().find(|job| job.digest == digest) {
            (job.lane, job.is_running) = (lane, false);
        }
        self.drop_abandoned(digest);
    }

    /// Ends a running job. With a `retry`, it stays, unless its component has a later job.
    pub(super) fn end(&mut self, digest: Digest, retry: Option<(Instant, Duration)>) {
        let is_last = self.0.iter().filter(|job| job.digest == digest).count() == 1;
        let Some(at) = self.first(digest) else {
            return;
        };
        match self.0.get_mut(at) {
            Some(job) if retry.is_some() && is_last => (job.retry, job.is_running) = (retry, false),
            _ => _ = self.0.remove(at),
        }
    }

    /// Returns the installed components whose first attempt has not ended.
    pub(super) fn loading(&self) -> Vec<Digest> {
        let is_first = |job: &&Job| matches!(job.work, Work::Compile { .. }) && job.retry.is_none();
        Vec::from_iter(self.0.iter().filter(is_first).map(|job| job.digest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds an examination, which then waits for the compiler of small components.
    fn examine(queue: &mut Queue, name: &[u8]) -> Digest {
        let work = Work::Examine {
            ticket: Ticket(1),
            bytes: Bytes::new(),
            until: Instant::now(),
            limits_code: false,
        };
        let digest = Digest::sha256(name);
        queue.push(digest, work, Urgency::Needed);
        queue.pass(digest, Lane::Small);
        digest
    }

    #[test]
    fn r55_a_slow_examination_gives_way_to_one_that_is_still_wanted() {
        let mut queue = Queue::default();
        examine(&mut queue, b"slow");
        let slow = queue.take(Lane::Small, Instant::now()).unwrap();
        assert_eq!(queue.interruption(&slow, PATIENCE), None);
        let other = examine(&mut queue, b"other");
        assert_eq!(queue.interruption(&slow, PATIENCE / 2), None);
        assert_eq!(
            queue.interruption(&slow, PATIENCE),
            Some(Interruption::Slow)
        );
        queue.push(other, Work::Forget, Urgency::Needed);
        assert_eq!(queue.interruption(&slow, PATIENCE), None);
        assert_eq!(queue.0.len(), 2, "the abandoned examination is gone");
    }

    #[test]
    fn an_unused_component_does_not_take_the_lane_of_one_that_is_about_to_need_it() {
        let [unused, used] = [b"a", b"b"].map(|name| Digest::sha256(name));
        let (mut queue, now) = (Queue::default(), Instant::now());
        let bytes = Bytes::new();
        let work = Work::Compile { bytes };
        queue.push(unused, work.clone(), Urgency::Unused);
        queue.pass(unused, Lane::Large);
        queue.push(used, work, Urgency::Needed);
        assert!(queue.take(Lane::Large, now).is_none());
        queue.need(unused);
        assert_eq!(queue.take(Lane::Large, now).unwrap().digest, unused);
        queue.pass(unused, Lane::Large);
        queue.pass(used, Lane::Small);
        assert_eq!(queue.take(Lane::Large, now).unwrap().digest, unused);
    }

    #[test]
    fn r55_a_call_hastens_only_a_component_that_is_in_use() {
        let [mounted, called, tried] = [b"a", b"b", b"c"].map(|name| Digest::sha256(name));
        let mut queue = Queue::default();
        let now = Instant::now();
        let bytes = Bytes::new();
        let work = Work::Compile { bytes };
        queue.push(tried, work.clone(), Urgency::Unused);
        queue.push(mounted, work.clone(), Urgency::Needed);
        queue.push(called, work, Urgency::Needed);
        queue.hasten(tried);
        queue.hasten(called);
        for expected in [called, mounted, tried] {
            assert_eq!(queue.take(Lane::Quick, now).unwrap().digest, expected);
            queue.end(expected, None);
        }
    }

    #[test]
    fn needed_components_go_first_and_the_jobs_of_one_keep_their_order() {
        let [unused, used] = [b"a", b"b"].map(|name| Digest::sha256(name));
        let (mut queue, now) = (Queue::default(), Instant::now());
        let bytes = Bytes::new();
        let work = Work::Compile { bytes };
        queue.push(unused, work.clone(), Urgency::Unused);
        queue.push(used, work, Urgency::Needed);
        queue.push(used, Work::Forget, Urgency::Needed);
        for expected in [used, unused] {
            assert_eq!(queue.take(Lane::Quick, now).unwrap().digest, expected);
            queue.pass(expected, Lane::Small);
        }
        assert!(queue.take(Lane::Quick, now).is_none(), "the removal waits");
        assert_eq!(queue.take(Lane::Small, now).unwrap().digest, used);
        queue.end(used, Some((now, Duration::ZERO)));
        assert_eq!(queue.loading(), [unused]);
        let next = queue.take(Lane::Quick, now).unwrap();
        assert!(matches!(next.work, Work::Forget));
    }
}
