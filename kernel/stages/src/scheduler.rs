//! The protocol between the threads, without I/O.
//!
//! A stage is *vacant* if it has a waiting job and room for a thread. The invariant: each vacant stage
//! is *owed* by a thread that does not block, or a call for an idle thread is pending.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::num::NonZeroUsize;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;
#[cfg(not(test))]
use std::sync::{Mutex, MutexGuard, atomic::AtomicBool};
use std::time::{Duration, Instant};

#[cfg(test)]
use loom::sync::{Mutex, MutexGuard, atomic::AtomicBool};

/// The time for which a thread runs brief jobs while it owes a stage. A lone request takes less in one
/// stage, and waking a thread costs about a tenth of it.
const LINGER: Duration = Duration::from_micros(200);

/// The behaviour of a stage's tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// They never block, and this number of threads can run them at once.
    Brief(NonZeroUsize),
    /// They run one at a time, and can take any time. A task that has woken another stage must yield, or
    /// call [`hand_off`](crate::hand_off), before it blocks.
    Blocking,
}

impl Kind {
    /// Returns the number of threads that the stage can occupy.
    #[must_use]
    pub const fn width(self) -> usize {
        match self {
            Self::Brief(width) => width.get(),
            Self::Blocking => 1,
        }
    }
}

/// A set of stages, by their positions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Owed(u32);

impl Owed {
    pub(crate) const NONE: Self = Self(0);

    pub(crate) const fn with(self, stage: usize) -> Self {
        Self(self.0 | 1 << stage)
    }

    fn pop_first(&mut self) -> Option<usize> {
        let first = self.0.trailing_zeros();
        self.0 &= self.0.checked_sub(1)?;
        Some(first as usize)
    }
}

/// The effects of the protocol.
pub(crate) trait Threads<J> {
    /// Runs a job on this thread, and returns the stages that it has made vacant.
    fn run(&self, stage: usize, job: J) -> Owed;
    /// Lets one idle thread call [`Scheduler::answer`].
    fn wake_one(&self);
    fn now(&self) -> Instant;
}

#[derive(Debug)]
struct Queue<J> {
    kind: Kind,
    jobs: VecDeque<J>,
    threads: usize,
}

impl<J> Queue<J> {
    fn is_vacant(&self) -> bool {
        !self.jobs.is_empty() && self.threads < self.kind.width()
    }
}

#[derive(Debug)]
pub(crate) struct Scheduler<J> {
    /// The most urgent stage first.
    queues: Vec<Mutex<Queue<J>>>,
    is_calling: AtomicBool,
}

impl<J> Scheduler<J> {
    pub(crate) fn new(kinds: impl IntoIterator<Item = Kind>) -> Self {
        let queue = |kind| Queue {
            kind,
            jobs: VecDeque::new(),
            threads: 0,
        };
        Self {
            queues: kinds.into_iter().map(queue).map(Mutex::new).collect(),
            is_calling: AtomicBool::new(false),
        }
    }

    /// Adds a job. If this returns true, the caller must owe the stage, or [call](Self::call) a thread.
    #[must_use]
    pub(crate) fn push(&self, stage: usize, job: J) -> bool {
        let mut queue = self.queue(stage);
        queue.jobs.push_back(job);
        queue.is_vacant()
    }

    /// Calls an idle thread. One call serves all stages, because its thread calls the next one.
    pub(crate) fn call(&self, threads: &impl Threads<J>) {
        if !self.is_calling.swap(true, Ordering::AcqRel) {
            threads.wake_one();
        }
    }

    /// Ends a call. The called thread then owes [all](Self::all) stages.
    pub(crate) fn answer(&self) {
        self.is_calling.swap(false, Ordering::AcqRel);
    }

    pub(crate) fn all(&self) -> Owed {
        (0..self.queues.len()).fold(Owed::NONE, Owed::with)
    }

    /// Leaves stages to another thread.
    pub(crate) fn hand_off(&self, mut owed: Owed, threads: &impl Threads<J>) {
        if std::iter::from_fn(|| owed.pop_first()).any(|stage| self.queue(stage).is_vacant()) {
            self.call(threads);
        }
    }

    /// Runs these stages, and those that they wake, until this thread owes none.
    pub(crate) fn carry(&self, mut owed: Owed, threads: &impl Threads<J>) {
        let mut since = None;
        while let Some(stage) = owed.pop_first() {
            let mut is_inside = false;
            while let Some((job, kind)) = self.take(stage, is_inside, &mut owed) {
                is_inside = true;
                let mut has_lingered = || {
                    let now = threads.now();
                    now >= *since.get_or_insert(now) + LINGER
                };
                if owed == Owed::NONE || kind == Kind::Blocking || has_lingered() {
                    self.hand_off(std::mem::take(&mut owed), threads);
                    since = None;
                }
                owed.0 |= threads.run(stage, job).0;
            }
        }
    }

    /// Takes the next job of a stage. Without one, this thread is outside the stage afterwards.
    fn take(&self, stage: usize, is_inside: bool, owed: &mut Owed) -> Option<(J, Kind)> {
        let mut queue = self.queue(stage);
        queue.threads -= usize::from(is_inside);
        if !queue.is_vacant() {
            return None;
        }
        let job = queue.jobs.pop_front()?;
        queue.threads += 1;
        if queue.is_vacant() {
            *owed = owed.with(stage);
        }
        Some((job, queue.kind))
    }

    #[expect(
        clippy::indexing_slicing,
        reason = "each position comes from this list"
    )]
    fn queue(&self, stage: usize) -> MutexGuard<'_, Queue<J>> {
        self.queues[stage]
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
