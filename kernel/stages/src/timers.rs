//! Timers. One alarm in the pool's `epoll` serves all of them, so they fire whichever thread is busy.

use std::future::poll_fn;
use std::io;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use slab::Slab;

use crate::pool::Shared;
use crate::{Stage, lock};

/// The times that the alarm is set to a later time, after the pool has been [`IDLE`]. That saves an idle
/// server its needless wake-ups. Without a limit, it would cost a busy one a system call for each request.
const POSTPONEMENTS: u8 = 3;
const IDLE: Duration = Duration::from_millis(5);

#[derive(Debug)]
struct Deadline {
    /// None before the first wait, and after the alarm has woken the task.
    due: Option<Instant>,
    task: Waker,
}

#[derive(Debug)]
pub(crate) struct Timers {
    pub(crate) alarm: TimerFd,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// One for each timer. A pool has only a few, and each request moves several, so they are not sorted.
    deadlines: Slab<Deadline>,
    /// The time of the alarm. No deadline is earlier.
    rings_at: Option<Instant>,
    postponed: u8,
    /// The last time at which a thread went to sleep.
    slept_at: Option<Instant>,
}

impl State {
    fn first(&self) -> Option<Instant> {
        self.deadlines.iter().filter_map(|(_, one)| one.due).min()
    }
}

impl Timers {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self {
            alarm: TimerFd::new(ClockId::CLOCK_MONOTONIC, TimerFlags::TFD_CLOEXEC)?,
            state: Mutex::default(),
        })
    }

    /// Wakes the tasks whose deadlines have passed.
    pub(crate) fn ring(&self) {
        let (mut state, mut tasks) = (lock(&self.state), Vec::new());
        let now = Instant::now();
        for (_, deadline) in &mut state.deadlines {
            if deadline.due.take_if(|due| *due <= now).is_some() {
                tasks.push(deadline.task.clone());
            }
        }
        self.set_alarm(&mut state);
        drop(state);
        tasks.into_iter().for_each(Waker::wake);
    }

    /// Moves the alarm, if the deadline for which it was set has gone.
    pub(crate) fn postpone(&self) {
        let (now, mut state) = (Instant::now(), lock(&self.state));
        if state
            .slept_at
            .replace(now)
            .is_some_and(|last| now >= last + IDLE)
        {
            state.postponed = 0;
        }
        if state.postponed < POSTPONEMENTS && state.first() > state.rings_at {
            state.postponed += 1;
            self.set_alarm(&mut state);
        }
    }

    fn set_alarm(&self, state: &mut State) {
        state.rings_at = state.first();
        if let Some(due) = state.rings_at {
            // Zero would switch the alarm off.
            let wait = due
                .saturating_duration_since(Instant::now())
                .max(Duration::from_nanos(1));
            let set = self
                .alarm
                .set(Expiration::OneShot(wait.into()), TimerSetTimeFlags::empty());
            assert!(set.is_ok(), "cannot set a timer: {set:?}");
        }
    }
}

/// The deadline of one long-lived task, such as the loop of a stage. Moving it to a later time takes no
/// system call.
#[derive(Debug)]
pub struct Timer {
    pool: Arc<Shared>,
    key: usize,
}

impl Timer {
    #[must_use]
    pub fn new(stage: &Stage) -> Self {
        let (due, task) = (None, Waker::noop().clone());
        let deadlines = &mut lock(&stage.pool.timers.state).deadlines;
        Self {
            pool: stage.pool.clone(),
            key: deadlines.insert(Deadline { due, task }),
        }
    }

    /// Replaces the deadline. Is ready if it has passed, and otherwise wakes the task then.
    pub fn poll_until(&mut self, cx: &mut Context<'_>, due: Instant) -> Poll<()> {
        if due <= Instant::now() {
            return Poll::Ready(());
        }
        let timers = &self.pool.timers;
        let mut state = lock(&timers.state);
        #[expect(
            clippy::indexing_slicing,
            reason = "the entry lives as long as this timer"
        )]
        let deadline = &mut state.deadlines[self.key];
        deadline.due = Some(due);
        deadline.task.clone_from(cx.waker());
        if state.rings_at.is_none_or(|alarm| due < alarm) {
            timers.set_alarm(&mut state);
        }
        Poll::Pending
    }

    /// Waits until this time. Cancel safe.
    pub async fn until(&mut self, due: Instant) {
        poll_fn(|cx| self.poll_until(cx, due)).await;
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        lock(&self.pool.timers.state).deadlines.remove(self.key);
    }
}
