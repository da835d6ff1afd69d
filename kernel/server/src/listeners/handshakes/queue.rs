//! The order and the pace of a listener's handshakes.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use folkmoot_io::urgency::Urgency;
use tokio::time::Instant;

/// The most processor time that a new connection is assumed to take after the answer to its first packet.
/// A large key of the server slows down only that answer.
const REST_MAX: Duration = Duration::from_millis(1);
/// One in this number of turns goes to the less urgent handshakes. A storm of old clients may never end,
/// and somebody must be able to open a session meanwhile.
const FAIR_TURN: u32 = 8;
/// The range of the processor time for an answer. One that asks for another key exchange is quicker, but
/// only postpones the work.
const ANSWER: (Duration, Duration) = (Duration::from_micros(100), Duration::from_millis(5));
/// The threads whose time counts. QUIC receives no packets while it answers a first one.
const THREADS_MAX: u32 = 4;
/// The unused time that the budget keeps for a burst.
const BURST: Duration = Duration::from_millis(50);
/// The longest wait for a turn. A client is thus refused before it repeats its packet, or tries a
/// second server as well.
const WAIT_MAX: Duration = Duration::from_millis(100);
/// The same for clients that do not try again: operators, and earlier releases when they start. They
/// give up after 1.8 s.
const LONG_WAIT_MAX: Duration = Duration::from_millis(1500);
/// The longest time for which a flood of old clients outlasts its last arrival. They pause for up to
/// this time after all servers have refused them.
const FLOOD_LASTS: Duration = Duration::from_secs(1);
/// The handshakes of one urgency that wait. Beyond it, the oldest is refused.
const WAITING_MAX: usize = 4096;
/// The time for which a server lacks the time for handshakes before that is a problem. It is normal for
/// a moment after each start, and after the failure of another server.
pub(super) const OVERLOAD_LASTS: Duration = Duration::from_secs(5);
/// The time without such a refusal that ends an overload before it has become a problem.
const OVERLOAD_GAP: Duration = Duration::from_secs(2);
/// The time without a refusal after which the problem ends.
pub(super) const PROBLEM_LASTS: Duration = Duration::from_secs(10);

/// The waiting handshakes and their budget, without I/O. Dropping a `T` refuses its handshake.
#[derive(Debug)]
pub(super) struct Queue<T> {
    /// Each with the time of its arrival, the oldest first.
    pub(super) waiting: BTreeMap<Urgency, VecDeque<(Instant, T)>>,
    /// The time from which the budget permits the next handshake.
    free_at: Instant,
    /// The recent processor time for answering a first packet.
    answer: Duration,
    threads: u32,
    turns: u32,
    /// Whether handshakes without a mark come from native clients of earlier releases.
    pub(super) has_old_clients: bool,
    /// The time for which these would keep the budget busy, if none were refused.
    old_demand: Range<Instant>,
    /// The urgency that got the last turn.
    last: Urgency,
    /// The first and the last refusal of the latest overload.
    pub(super) overload: Option<(Instant, Instant)>,
}

impl<T> Queue<T> {
    pub(super) fn new(threads: u32, now: Instant) -> Self {
        Self {
            waiting: BTreeMap::new(),
            free_at: now,
            answer: ANSWER.0,
            threads: threads.clamp(1, THREADS_MAX),
            turns: 0,
            has_old_clients: false,
            old_demand: now..now,
            last: Urgency::New,
            overload: None,
        }
    }

    pub(super) fn push(&mut self, urgency: Urgency, handshake: T, now: Instant) {
        if self.is_old(urgency) {
            self.add_old_demand(urgency, now);
        }
        let waiting = self.waiting.entry(urgency).or_default();
        waiting.push_back((now, handshake));
        if waiting.len() > WAITING_MAX {
            waiting.pop_front();
        }
    }

    /// Refuses those that have waited too long, and returns the one that may begin. Of equally urgent
    /// ones, that is the newest: the clients of the others are more likely to have gone elsewhere.
    pub(super) fn pop(&mut self, now: Instant) -> Option<T> {
        let is_flood = self.is_flood(now);
        for (urgency, waiting) in &mut self.waiting {
            let wait = match urgency {
                Urgency::Unknown if is_flood => WAIT_MAX,
                Urgency::Resuming | Urgency::New => WAIT_MAX,
                Urgency::Operator | Urgency::Unknown => LONG_WAIT_MAX,
            };
            let expired = waiting.partition_point(|(since, _)| *since + wait <= now);
            waiting.drain(..expired);
        }
        if now < self.free_at {
            return None;
        }
        let first = match (self.turns + 1) % (2 * FAIR_TURN) {
            0 if self.last != Urgency::Unknown => Urgency::Unknown,
            0 | FAIR_TURN => Urgency::New,
            _ => Urgency::Operator,
        };
        let mut take_from = |first| {
            let mut queues = self.waiting.range_mut(first..);
            queues.find_map(|(urgency, waiting)| Some((*urgency, waiting.pop_back()?.1)))
        };
        let (urgency, next) = take_from(first).or_else(|| take_from(Urgency::Operator))?;
        (self.turns, self.last) = ((self.turns + 1) % (2 * FAIR_TURN), urgency);
        if !self.is_old(urgency) && self.old_clients_wait() {
            self.add_old_demand(urgency, now);
        }
        let saved = now.saturating_duration_since(self.free_at).min(BURST);
        self.free_at = now - saved + self.price(urgency) / self.threads;
        Some(next)
    }

    /// Returns the time that a new connection takes from the budget. Its certificate and its hello cost
    /// one and a half times as much as the answer, and handshakes get half of a thread.
    ///
    /// Clients of earlier releases get a quarter. They probe twice a second, and each probe that waits
    /// for 90 ms causes further handshakes.
    fn price(&self, urgency: Urgency) -> Duration {
        let parts = if self.is_old(urgency) { 4 } else { 2 };
        parts * (self.answer + REST_MAX.min(self.answer * 3 / 2))
    }

    /// Returns whether old clients get only the short wait. One that waits also tries TCP, and waiting
    /// helps only if the burst ends.
    fn is_flood(&self, now: Instant) -> bool {
        (self.old_demand.start + LONG_WAIT_MAX..self.old_demand.end).contains(&now)
    }

    /// Counts a handshake of an old client, or one that goes before these.
    fn add_old_demand(&mut self, urgency: Urgency, now: Instant) {
        if self.old_demand.end <= now && !self.old_clients_wait() {
            self.old_demand.start = now;
        }
        let end = self.old_demand.end.max(now) + self.price(urgency) / self.threads;
        self.old_demand.end = end.min(now + FLOOD_LASTS);
    }

    fn old_clients_wait(&self) -> bool {
        let unmarked = self.waiting.get(&Urgency::Unknown);
        self.has_old_clients && unmarked.is_some_and(|waiting| !waiting.is_empty())
    }

    fn is_old(&self, urgency: Urgency) -> bool {
        self.has_old_clients && urgency == Urgency::Unknown
    }

    /// Returns when to call [`Queue::pop`] again, if a handshake waits.
    pub(super) fn due(&self) -> Option<Instant> {
        let mut all = self.waiting.values();
        all.any(|waiting| !waiting.is_empty())
            .then_some(self.free_at)
    }

    /// Records a refusal for lack of time, and returns whether the overload has lasted.
    pub(super) fn refused(&mut self, now: Instant) -> bool {
        let first = match self.overload {
            Some((first, last)) if now < last + OVERLOAD_GAP => first,
            Some((first, last)) if last >= first + OVERLOAD_LASTS && now < last + PROBLEM_LASTS => {
                first
            }
            _ => now,
        };
        self.overload = Some((first, now));
        now >= first + OVERLOAD_LASTS
    }

    pub(super) fn answered(&mut self, time: Duration) {
        self.answer = (7 * self.answer + time.clamp(ANSWER.0, ANSWER.1)) / 8;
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

    /// Lets clients arrive in each millisecond. Returns, for each that begins, when it has arrived.
    /// An old client takes 16 ms.
    fn begun_among_old(millis: u64, arrivals: impl Fn(u64) -> Vec<Urgency>) -> Vec<(Urgency, u64)> {
        let native = Handshakes::native(1, Arc::new(Services::idle().0));
        let ((mut queue, began), mut begun) = (queue(1), Vec::new());
        queue.has_old_clients = lock(&native.queue).has_old_clients;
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
            queue.has_old_clients = true;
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
