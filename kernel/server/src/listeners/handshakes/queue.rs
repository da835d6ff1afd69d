//! The order and the pace of a listener's handshakes, without I/O.
//!
//! - A handshake waits here for its *turn*: the permission to begin. One that waits too long is refused.
//! - Its *urgency* comes from a mark in the client's first packet. The order is operators, sessions that
//!   resume, clients without a mark ([`Urgency::Unknown`]), and new clients. Over HTTPS, sessions that
//!   resume and all other clients take turns.
//! - The *budget* is the processor time that handshakes may take: half of the listener's threads. The
//!   rest keeps the heartbeats of established connections on time. Each turn postpones the next one by
//!   the estimated cost of its handshake.
//! - The *answer* is the server's work for the first packet. Only that part of a handshake is measured.
//! - *Old clients* are the native clients of release 0.1.0, which send no mark. The clients of ZooKeeper, and
//!   many of HTTP, send none either, but do not count as old.
//! - The *demand* of old clients is the period in which they would keep the budget busy, if none were refused.
//! - A *flood* is a time in which more old clients keep arriving than the budget can take.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use folkmoot_io::urgency::Urgency;
use tokio::time::Instant;

/// The least processor time that counts for an answer. An answer that asks for another key exchange is
/// quicker, but only postpones the work.
const ANSWER_MIN: Duration = Duration::from_micros(100);
/// The most processor time that counts for an answer.
const ANSWER_MAX: Duration = Duration::from_millis(5);
/// The most processor time that a new connection is assumed to take after the answer. A large key of the
/// server slows down only the answer.
const REST_MAX: Duration = Duration::from_millis(1);
/// For native clients, one in this number of turns is a *fair turn*, which goes to the less urgent handshakes.
const FAIR_TURN: u32 = 8;
/// The turns after which the pattern repeats. A cycle has two fair turns.
const CYCLE: u32 = 2 * FAIR_TURN;
/// The most threads whose time counts for the budget. They share one QUIC endpoint, which receives no
/// packets during an answer, so further threads would not help.
const THREADS_MAX: u32 = 4;
/// The unused time that the budget keeps for a burst.
const BURST: Duration = Duration::from_millis(50);
/// The longest wait for a turn. A client is thus refused before it repeats its packet, or tries a
/// second server as well.
const WAIT_MAX: Duration = Duration::from_millis(100);
/// The same for clients that do not try again: operators, and old clients when they start. They give up
/// after 1.8 s. It also holds for all clients of HTTP and ZooKeeper.
const LONG_WAIT_MAX: Duration = Duration::from_millis(1500);
/// The longest time for which a flood outlasts its last arrival. Old clients pause for up to this time
/// after all servers have refused them.
const FLOOD_LASTS: Duration = Duration::from_secs(1);
/// The most handshakes of one urgency that wait.
const WAITING_MAX: usize = 4096;

/// The waiting handshakes and their budget. Dropping a `T` refuses its handshake.
#[derive(Debug)]
pub(super) struct Queue<T> {
    /// The handshakes of each urgency, the oldest first.
    pub(super) waiting: BTreeMap<Urgency, VecDeque<Waiting<T>>>,
    /// The time from which the budget permits the next handshake.
    free_at: Instant,
    /// The moving average of the processor time for an answer.
    answer: Duration,
    /// The threads whose time counts for the budget.
    threads: u32,
    /// The number of turns so far, modulo [`CYCLE`].
    turns: u32,
    /// The urgency that got the last turn.
    last_urgency: Urgency,
    /// Whether this is the listener for native clients. Only there, handshakes without a mark come from old clients.
    pub(super) is_native: bool,
    /// The latest period in which old clients would keep the budget busy, if none were refused.
    old_demand: Range<Instant>,
}

/// A handshake that waits for its turn.
#[derive(Debug)]
pub(super) struct Waiting<T> {
    arrived: Instant,
    pub(super) handshake: T,
}

impl<T> Queue<T> {
    /// Creates an empty queue for a listener with this number of threads.
    pub(super) fn new(threads: u32, now: Instant) -> Self {
        Self {
            waiting: BTreeMap::new(),
            free_at: now,
            answer: ANSWER_MIN,
            threads: threads.clamp(1, THREADS_MAX),
            turns: 0,
            last_urgency: Urgency::New,
            is_native: false,
            old_demand: now..now,
        }
    }

    /// Adds a handshake whose first packet has just arrived.
    pub(super) fn push(&mut self, urgency: Urgency, handshake: T, now: Instant) {
        // Each old client counts when it arrives. Refusals cannot measure a flood: it shortens the wait, which
        // causes more refusals, so it would never end.
        // This comes before the handshake is queued. Otherwise, an old client would always be waiting, and
        // a new period of demand would never begin.
        if self.is_old(urgency) {
            self.add_old_demand(urgency, now);
        }
        let waiting = self.waiting.entry(urgency).or_default();
        waiting.push_back(Waiting {
            arrived: now,
            handshake,
        });
        // Each waiting handshake takes memory. The oldest is refused, because it would get the last turn.
        if waiting.len() > WAITING_MAX {
            waiting.pop_front();
        }
        let count = waiting.len();
        assert!(count <= WAITING_MAX, "{count} of {urgency:?} wait");
    }

    /// Refuses the handshakes that have waited too long, and returns the one whose turn it is. Returns
    /// none if none waits, or the budget has no time yet: see [`Queue::due`].
    pub(super) fn pop(&mut self, now: Instant) -> Option<T> {
        self.refuse_overdue(now);
        if now < self.free_at {
            return None;
        }
        let turn = (self.turns + 1) % CYCLE;
        // If nobody waits for a fair turn, it goes to the most urgent handshake, like any other.
        let (urgency, handshake) = self
            .take_from(self.first_urgency(turn))
            .or_else(|| self.take_from(Urgency::Operator))?;
        self.turns = turn;
        self.last_urgency = urgency;
        // A handshake that overtakes old clients uses time that they need. If it did not count, a few
        // old clients could wait behind many resuming sessions, and that would never be a flood.
        if !self.is_old(urgency) && self.old_clients_wait() {
            self.add_old_demand(urgency, now);
        }
        self.spend(urgency, now);
        Some(handshake)
    }

    /// Drops the handshakes that have waited for as long as their urgency permits, which refuses them.
    fn refuse_overdue(&mut self, now: Instant) {
        let is_flood = self.is_flood(now);
        for (urgency, waiting) in &mut self.waiting {
            let wait_max = match urgency {
                // Waiting helps only if the burst ends. An old client that waits also tries TCP and the
                // other servers, which multiplies the handshakes. A refusal makes it pause.
                Urgency::Unknown if is_flood => WAIT_MAX,
                // A client of HTTP takes a refusal for a failure of the server, so its mark must not
                // shorten its wait.
                Urgency::Resuming if !self.is_native => LONG_WAIT_MAX,
                // These try again after a refusal.
                Urgency::Resuming | Urgency::New => WAIT_MAX,
                // These may not try again, so a refusal can fail their command or their start.
                Urgency::Operator | Urgency::Unknown => LONG_WAIT_MAX,
            };
            let overdue = waiting.partition_point(|one| one.arrived + wait_max <= now);
            waiting.drain(..overdue);
        }
    }

    /// Returns the highest urgency that can get this turn of the cycle. More urgent handshakes are
    /// skipped: without such fair turns, these could keep all others waiting for ever.
    fn first_urgency(&self, turn: u32) -> Urgency {
        match turn {
            // Over HTTPS, clients without a mark can have sessions too, as with the library of 0.1.2.
            // So each second turn is theirs.
            _ if !self.is_native && turn.is_multiple_of(2) => Urgency::Unknown,
            // A flood of old clients may never end, and somebody must be able to open a session meanwhile.
            FAIR_TURN => Urgency::New,
            // The other fair turn is for the clients without a mark. If they have had the last turn,
            // they get the ordinary ones anyway, and new clients get this one too.
            0 if self.last_urgency == Urgency::Unknown => Urgency::New,
            0 => Urgency::Unknown,
            _ => Urgency::Operator,
        }
    }

    /// Removes the most urgent handshake that is at most as urgent as `first`. Of equally urgent ones,
    /// it takes the newest: the clients of the others are more likely to have gone elsewhere.
    fn take_from(&mut self, first: Urgency) -> Option<(Urgency, T)> {
        let mut queues = self.waiting.range_mut(first..);
        queues.find_map(|(urgency, waiting)| Some((*urgency, waiting.pop_back()?.handshake)))
    }

    /// Takes the cost of a handshake that begins at `now` from the budget.
    fn spend(&mut self, urgency: Urgency, now: Instant) {
        let was_free_at = self.free_at;
        assert!(
            was_free_at <= now,
            "a handshake begins at {now:?}, but the budget has no time until {was_free_at:?}"
        );
        // Unused time lets a few clients in without a pause. If all of it counted, a server that has been
        // idle would do nothing but handshakes when the clients of a failed one arrive.
        let saved = now.saturating_duration_since(was_free_at).min(BURST);
        self.free_at = now - saved + self.cost(urgency);
        assert!(
            self.free_at > was_free_at,
            "a handshake costs nothing, with answers of {:?}",
            self.answer
        );
    }

    /// Returns the time by which a handshake of this urgency postpones the next turn.
    fn cost(&self, urgency: Urgency) -> Duration {
        // The client's certificate and its hello take one and a half times as long as the answer.
        let rest = REST_MAX.min(self.answer * 3 / 2);
        let processor_time = self.answer + rest;
        // Twice that time leaves half of each thread to the established connections. Old clients must
        // leave three quarters: they probe twice a second, and each probe that waits for 90 ms causes
        // further handshakes.
        let factor = if self.is_old(urgency) { 4 } else { 2 };
        factor * processor_time / self.threads
    }

    /// Returns whether old clients have kept the budget busy for longer than one of them may wait, and
    /// still do. They then get only the short wait.
    fn is_flood(&self, now: Instant) -> bool {
        (self.old_demand.start + LONG_WAIT_MAX..self.old_demand.end).contains(&now)
    }

    /// Extends the demand of old clients by one handshake: that of an old client that arrives, or
    /// another one that overtakes them.
    fn add_old_demand(&mut self, urgency: Urgency, now: Instant) {
        // The end is limited below, so it can pass while old clients still wait. The period continues
        // then, or large bursts that are more than a second apart would never be a flood.
        let has_ended = self.old_demand.end <= now && !self.old_clients_wait();
        if has_ended {
            self.old_demand.start = now;
        }
        let end = self.old_demand.end.max(now) + self.cost(urgency);
        // Most handshakes of a flood are refused, and take no time. Without this limit, their demand would
        // keep the flood up long after the last one has arrived.
        self.old_demand.end = end.min(now + FLOOD_LASTS);
    }

    /// Returns whether the handshake of an old client is in the queue.
    fn old_clients_wait(&self) -> bool {
        self.is_native && self.count(Urgency::Unknown) > 0
    }

    /// Returns whether a handshake of this urgency comes from an old client.
    fn is_old(&self, urgency: Urgency) -> bool {
        self.is_native && urgency == Urgency::Unknown
    }

    /// Returns the number of waiting handshakes of this urgency.
    pub(super) fn count(&self, urgency: Urgency) -> usize {
        self.waiting.get(&urgency).map_or(0, VecDeque::len)
    }

    /// Returns when to call [`Queue::pop`] again, which can be past. Returns none if no handshake waits.
    pub(super) fn due(&self) -> Option<Instant> {
        let is_any_waiting = self.waiting.values().any(|waiting| !waiting.is_empty());
        is_any_waiting.then_some(self.free_at)
    }

    /// Records the measured processor time of an answer, so that the cost of later handshakes follows the
    /// speed of this host. One measurement has the weight of an eighth.
    pub(super) fn answered(&mut self, time: Duration) {
        self.answer = (7 * self.answer + time.clamp(ANSWER_MIN, ANSWER_MAX)) / 8;
        assert!(
            (ANSWER_MIN..=ANSWER_MAX).contains(&self.answer),
            "an answer of {time:?} has moved the average to {:?}",
            self.answer
        );
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::listeners::handshakes::Handshakes;
    use crate::lock::lock;
    use crate::services::Services;

    /// Returns a queue in which each handshake takes 8 ms of one thread, and its first instant.
    fn queue<T>(threads: u32) -> (Queue<T>, Instant) {
        let now = Instant::now();
        let mut queue = Queue::new(threads, now);
        queue.answer = Duration::from_millis(4) - REST_MAX;
        (queue, now)
    }

    #[test]
    fn sessions_that_resume_go_before_new_ones_which_are_refused_in_time() {
        let (mut queue, mut now) = queue(1);
        queue.is_native = true;
        for urgency in Urgency::ALL.into_iter().rev() {
            (0..8).for_each(|number| queue.push(urgency, (urgency, number), now));
        }
        let mut begun = Vec::new();
        while let Some(due) = queue.due() {
            now = now.max(due);
            begun.extend(queue.pop(now));
        }
        let newest = |urgency, count| (0..8).rev().take(count).map(move |at| (urgency, at));
        let expected = newest(Urgency::Operator, 7)
            .chain(newest(Urgency::New, 1))
            .chain([(Urgency::Operator, 0)])
            .chain(newest(Urgency::Resuming, 4))
            .chain(newest(Urgency::Unknown, 8));
        assert_eq!(begun, Vec::from_iter(expected));
    }

    #[test]
    fn sessions_over_https_get_each_second_turn_and_the_long_wait() {
        let (mut queue, mut now) = queue(1);
        (0..80).for_each(|_| queue.push(Urgency::Resuming, Urgency::Resuming, now));
        (0..1000).for_each(|_| queue.push(Urgency::Unknown, Urgency::Unknown, now));
        let mut begun = Vec::new();
        while let Some(due) = queue.due() {
            now = now.max(due);
            begun.extend(queue.pop(now));
        }
        let last_session = begun.iter().rposition(|one| *one == Urgency::Resuming);
        let (sessions, others): (Vec<Urgency>, Vec<_>) = begun[..=last_session.unwrap()]
            .iter()
            .partition(|one| **one == Urgency::Resuming);
        assert_eq!((sessions.len(), others.len()), (80, 79), "{begun:?}");
    }

    /// Lets clients arrive in each millisecond. Returns, for each that begins, when it has arrived.
    /// An old client takes 16 ms.
    fn begun_among_old(millis: u64, arrivals: impl Fn(u64) -> Vec<Urgency>) -> Vec<(Urgency, u64)> {
        let native = Handshakes::native(1, Arc::new(Services::idle().0));
        let ((mut queue, began), mut begun) = (queue(1), Vec::new());
        queue.is_native = lock(&native.queue).is_native;
        for at in 0..millis {
            let now = began + Duration::from_millis(at);
            for urgency in arrivals(at) {
                queue.push(urgency, (urgency, at), now);
            }
            begun.extend(queue.pop(now));
        }
        begun
    }

    #[test]
    fn a_burst_of_old_clients_waits_and_a_flood_is_refused_early_until_it_ends() {
        let begun = begun_among_old(12_000, |at| match at {
            0 => vec![Urgency::Unknown; 200],
            2_000..=4_000 if at % 500 == 0 => vec![Urgency::Unknown; 100],
            // These are half of what the server can take.
            4_001.. if at % 900 == 0 => vec![Urgency::Unknown; 30],
            _ => Vec::new(),
        });
        let count = |at| begun.iter().filter(|(_, since)| *since == at).count();
        assert_eq!(count(0), 1500_usize.div_ceil(16));
        assert!(count(3_000) > 30 && count(4_000) <= 10, "{begun:?}");
        assert_eq!([8_100, 9_000, 9_900, 10_800].map(count), [30; 4]);
    }

    #[test]
    fn old_clients_are_a_flood_only_if_the_threads_have_no_time_for_them() {
        // The threads, the pause between resuming clients, and the pause and size of the old ones' bursts.
        for (threads, resuming_ms, old_ms, burst, is_flood) in [
            (1, 5_000, 25, 1, false),
            (1, 4, 25, 1, true),
            (1, 5_000, 1_100, 200, true),
            (4, 5_000, 1_100, 200, false),
        ] {
            let ((mut queue, began), mut is_cut_short) = (queue(threads), false);
            queue.is_native = true;
            for at in 0..4_000 {
                let now = began + Duration::from_millis(at);
                if at % resuming_ms == 0 {
                    queue.push(Urgency::Resuming, (), now);
                }
                if at % old_ms == 0 {
                    (0..burst).for_each(|_| queue.push(Urgency::Unknown, (), now));
                }
                queue.pop(now);
                is_cut_short |= queue.is_flood(now);
            }
            assert_eq!(is_cut_short, is_flood, "{threads} {resuming_ms} {old_ms}");
        }
    }

    #[test]
    fn new_clients_get_each_eighth_turn_in_a_flood_of_old_ones() {
        let begun = begun_among_old(3_000, |_| vec![Urgency::Unknown, Urgency::New]);
        let is_new = |(urgency, _): &&(Urgency, u64)| *urgency == Urgency::New;
        assert_eq!(begun.iter().filter(is_new).count(), begun.len() / 8);
        assert!(begun.len() > 100);
    }

    #[test]
    fn a_flood_gets_half_of_each_thread_and_one_burst_after_any_pause() {
        for (threads, per_second) in [(1, 125), (2, 250), (THREADS_MAX + 1, 500)] {
            let (mut queue, began) = queue(threads);
            let mut begun = 0;
            for millis in 60_000..61_000 {
                let now = began + Duration::from_millis(millis);
                (0..100).for_each(|_| queue.push(Urgency::Unknown, (), now));
                begun += std::iter::from_fn(|| queue.pop(now)).count();
                assert!(queue.waiting[&Urgency::Unknown].len() <= WAITING_MAX);
            }
            assert_eq!(begun, (per_second * 1050_usize).div_ceil(1000));
        }
    }
}
