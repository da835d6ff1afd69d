//! The task that runs the state machines of some connections: their packets, sending and timeouts.

use std::mem::{replace, swap, take};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use folkmoot_stages::{Stage, Timer};
use quinn_proto::Transmit;

use crate::deadlines::Deadlines;
use crate::inbox::Inbox;
use crate::link::{Input, Link, State, Work};
use crate::router::{CatchUp, Running};

/// The packets or connections of one poll. Each poll can cause a turn of every stage, so a slow machine
/// needs batches as large as those of a fast one.
const BATCH: usize = 32;
/// The time after which a poll ends anyway, because handshakes and large packets take longer.
const SLICE: Duration = Duration::from_millis(1);
/// The deadlines of one poll.
const DEADLINES_MAX: usize = 64;
/// The packets of one system call.
const SEGMENTS_MAX: usize = 10;
/// The attempts to send in one turn of a connection. Usually the second finds nothing. Congestion
/// control needs that attempt, to distinguish an idle sender from a limited one.
const TURN: usize = 2;
/// The pause after the socket's buffer was full.
const FULL_PAUSE: Duration = Duration::from_millis(1);
/// The delay of a timer beyond which the process was probably paused.
const LATE: Duration = Duration::from_millis(2);

pub(crate) struct Driver {
    router: Running,
    inbox: Arc<Inbox<Work>>,
    work: Work,
    /// The last poll has handled packets, so this one sends.
    has_received: bool,
    buffer: Vec<u8>,
    /// The packets in the buffer, if the socket had no room, and the time of the next attempt.
    held: Option<(Transmit, Instant)>,
    deadlines: Deadlines,
    timer: Timer,
    /// Only timeouts up to this time count. An unread packet can still cancel a later one.
    read_until: Instant,
    is_catching_up: bool,
}

impl Driver {
    pub(crate) fn new(
        stage: &Stage,
        router: Running,
        inbox: Arc<Inbox<Work>>,
        now: Instant,
    ) -> Self {
        Self {
            router,
            inbox,
            work: Work::default(),
            has_received: false,
            buffer: Vec::new(),
            held: None,
            deadlines: Deadlines::new(now),
            timer: Timer::new(stage),
            read_until: now,
            is_catching_up: false,
        }
    }

    /// Takes the work from the inbox. Returns none if the endpoint has stopped.
    fn collect(&mut self) -> Option<()> {
        let has_made_room = self.inbox.with(|new| {
            self.work.dirty.append(&mut new.dirty);
            if !self.work.inputs.is_empty() {
                return false;
            }
            swap(&mut self.work.inputs, &mut new.inputs);
            self.work.is_full()
        })?;
        if has_made_room {
            self.router.receiver.post(|_| ());
        }
        Some(())
    }

    fn receive(&mut self) {
        let began = (self.work.inputs.len() > 1).then(Instant::now);
        for _ in 0..BATCH {
            let Some(input) = self.work.inputs.pop_front() else {
                return;
            };
            match input {
                Input::Packet(link, packet) => {
                    let mut state = link.lock();
                    if !state.is_released {
                        state.quic.handle_event(packet);
                        self.settle(&link, &mut state, true);
                    }
                }
                Input::ReadUntil(time) => (self.read_until, self.is_catching_up) = (time, false),
                Input::Waiter(waiter) => drop(waiter),
            }
            if began.is_some_and(|began| began.elapsed() >= SLICE) {
                return;
            }
        }
    }

    /// Passes on the events of a state machine, and gives it a turn if it can have something to send.
    fn settle(&mut self, link: &Arc<Link>, state: &mut State, can_send: bool) {
        link.wake_tasks(state);
        let has_new_ids = self.router.update(link, state);
        if state.is_released {
            self.deadlines.remove(link, state);
        } else if (can_send || has_new_ids || state.owes_close)
            && !replace(&mut state.is_dirty, true)
        {
            self.work.dirty.push_back(link.clone());
        }
    }

    fn send(&mut self) {
        let began = Instant::now();
        if let Some((transmit, _)) = self.held.take_if(|(_, due)| *due <= began) {
            self.send_or_hold(transmit, began);
        }
        let (mut now, mut batch) = (began, 0..BATCH);
        while self.held.is_none()
            && batch.next().is_some()
            && let Some(link) = self.work.dirty.pop_front()
        {
            self.take_turn(&link, now);
            if self.work.dirty.is_empty() {
                return;
            }
            now = Instant::now();
            if now >= began + SLICE {
                return;
            }
        }
    }

    fn take_turn(&mut self, link: &Arc<Link>, now: Instant) {
        let segments = self
            .router
            .socket
            .state
            .max_gso_segments()
            .min(SEGMENTS_MAX);
        let (mut state, mut has_more) = (link.lock(), true);
        for _ in 0..TURN {
            self.buffer.clear();
            let Some(transmit) = state.quic.poll_transmit(now, segments, &mut self.buffer) else {
                (has_more, state.owes_close) = (false, false);
                break;
            };
            // No handle waits for the system call.
            drop(state);
            self.send_or_hold(transmit, now);
            state = link.lock();
            if self.held.is_some() {
                break;
            }
        }
        state.is_dirty = false;
        self.settle(link, &mut state, has_more);
        self.deadlines.advance(link, &mut state);
    }

    fn send_or_hold(&mut self, transmit: Transmit, now: Instant) {
        if self.router.socket.send(&transmit, &self.buffer).is_err() {
            self.held = Some((transmit, now + FULL_PAUSE));
        }
    }

    /// Handles timeouts, and corrects the first deadline so that the timer does not ring in vain.
    /// Returns whether it has finished.
    fn expire(&mut self) -> bool {
        for _ in 0..DEADLINES_MAX {
            let Some((due, link)) = self.deadlines.first() else {
                return true;
            };
            let link = link.clone();
            let mut state = link.lock();
            if self.deadlines.correct(&link, &mut state) {
                continue;
            }
            if due > self.read_until {
                return true;
            }
            state.quic.handle_timeout(Instant::now());
            // Its turn sets the next deadline. Until the probes are sent, a late timeout would repeat,
            // and double the wait each time.
            self.deadlines.remove(&link, &mut state);
            self.settle(&link, &mut state, true);
        }
        false
    }

    /// Sets the timer, and asks for the unread packets if a deadline has passed.
    fn set_timer(&mut self, cx: &mut Context<'_>) {
        let timeout = self.deadlines.first().map(|(due, _)| due);
        let timeout = timeout.filter(|_| !self.is_catching_up);
        let pause = self.held.as_ref().map(|(_, due)| *due);
        let Some(due) = timeout.into_iter().chain(pause).min() else {
            return;
        };
        if self.timer.poll_until(cx, due).is_pending() {
            return;
        }
        if timeout == Some(due) {
            self.is_catching_up = true;
            let (driver, until) = (self.inbox.clone(), Instant::now());
            let request = CatchUp {
                driver,
                until,
                is_late: until > due + LATE,
            };
            self.router.receiver.post(|requests| requests.push(request));
        }
        if pause.is_some() {
            cx.waker().wake_by_ref();
        }
    }
}

impl Future for Driver {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.collect().is_none() {
            return Poll::Ready(());
        }
        if !take(&mut self.has_received) && !self.work.inputs.is_empty() {
            self.receive();
            self.has_received = true;
            // The woken tasks run first, so that their answers carry the acknowledgements.
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.send();
        let has_expired_all = self.expire();
        if has_expired_all {
            self.set_timer(cx);
        }
        let is_done =
            |work: &Work| work.inputs.is_empty() && (work.dirty.is_empty() || self.held.is_some());
        let can_sleep = has_expired_all
            && is_done(&self.work)
            && self.inbox.watch(cx, |new| is_done(new)) == Some(true);
        if !can_sleep {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }
}
