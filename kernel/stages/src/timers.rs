//! Timers. One alarm in the pool's `epoll` serves all of them, so they fire whichever thread is busy.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};

use crate::pool::Shared;
use crate::{Stage, lock};

/// The times that the alarm is set to a later time, after the pool has been [`IDLE`]. That saves an idle
/// server its needless wake-ups. Without a limit, it would cost a busy one a system call for each request.
const POSTPONEMENTS: u8 = 3;
const IDLE: Duration = Duration::from_millis(5);

/// A deadline, and a number that distinguishes equal ones.
type Key = (Instant, u64);

#[derive(Debug)]
pub(crate) struct Timers {
    pub(crate) alarm: TimerFd,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    waiting: BTreeMap<Key, Waker>,
    count: u64,
    /// The time of the alarm. No deadline is earlier.
    rings_at: Option<Instant>,
    postponed: u8,
    /// The last time at which a thread went to sleep.
    slept_at: Option<Instant>,
}

impl State {
    fn first(&self) -> Option<Instant> {
        self.waiting.first_key_value().map(|((due, _), _)| *due)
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
        let mut state = lock(&self.state);
        let later = state.waiting.split_off(&(Instant::now(), u64::MAX));
        let due = std::mem::replace(&mut state.waiting, later);
        self.set_alarm(&mut state);
        drop(state);
        due.into_values().for_each(Waker::wake);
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

/// The deadline of one task. Moving it to a later time takes no system call.
#[derive(Debug)]
pub struct Timer {
    pool: Arc<Shared>,
    key: Option<Key>,
}

impl Timer {
    #[must_use]
    pub fn new(stage: &Stage) -> Self {
        Self {
            pool: stage.pool.clone(),
            key: None,
        }
    }

    /// Replaces the deadline. Is ready if it has passed, and otherwise wakes the task then.
    pub fn poll_until(&mut self, cx: &mut Context<'_>, due: Instant) -> Poll<()> {
        if due <= Instant::now() {
            return Poll::Ready(());
        }
        if self.key.is_none_or(|(former, _)| former != due) {
            let timers = &self.pool.timers;
            let mut state = lock(&timers.state);
            state.count += 1;
            let key = (due, state.count);
            state.waiting.insert(key, cx.waker().clone());
            if let Some(former) = self.key.replace(key) {
                state.waiting.remove(&former);
            }
            if state.rings_at.is_none_or(|alarm| due < alarm) {
                timers.set_alarm(&mut state);
            }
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
        if let Some(key) = self.key {
            lock(&self.pool.timers.state).waiting.remove(&key);
        }
    }
}
