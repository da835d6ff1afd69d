//! Limits the handshakes of this process, across its clients and runtimes.
//!
//! A thousand handshakes at once would all take so long that their clients begin further ones. A client
//! waits once for a whole round of attempts, so that their timers do not count the wait, and it does not
//! reach the front of several queues at the same time. Only clients with the same endpoints share a queue,
//! so that a dead cluster delays no other.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use folkmoot_io::urgency::Urgency;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::ClientConfig;
use crate::transport::fallback::TURNS;
use crate::transport::patience::lapse;
use crate::transport::progress;

/// The places for rounds of attempts. A server answers this many handshakes before it refuses any.
const PLACES: usize = 32;
/// The time for which a round keeps its place, unless this process is busy or its server is answering.
/// A slower one waits for the network, and a distant or dead server would otherwise hold up all others.
const HOLD: Duration = Duration::from_millis(100);
/// The interval at which a waiting round shows that its runtime is running.
const CHECK_EVERY: Duration = Duration::from_millis(200);
/// The time after which a place is free even if the runtime of its holder stands still.
const ABANDONED_AFTER: Duration = Duration::from_secs(1);
/// The longest session timeout that counts for the order.
const TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// The configured endpoints of a client, whose order does not count.
type Endpoints = Arc<BTreeSet<String>>;
type Queues = Mutex<BTreeMap<Endpoints, Queue>>;

/// The queues, with the id of their process. A child of `fork` takes the next free entry, because a
/// thread that it lacks can hold the lock of its parent's.
struct Processes([(AtomicU32, Queues); 8]);

static PROCESSES: Processes = Processes::new();

impl Processes {
    const fn new() -> Self {
        Self([const { (AtomicU32::new(0), Mutex::new(BTreeMap::new())) }; 8])
    }

    fn queues(&self, process: u32) -> Option<&Queues> {
        self.0.iter().find_map(|(owner, queues)| {
            let claim = owner.compare_exchange(0, process, Ordering::Relaxed, Ordering::Relaxed);
            (claim.is_ok() || claim == Err(process)).then_some(queues)
        })
    }
}

/// The order in a queue: by urgency, by a session timeout from the arrival, and by the arrival itself.
type Rank = (Urgency, Instant, u64);

/// The rounds with the same endpoints, each with the time at which it last asked for a place.
#[derive(Default)]
struct Queue {
    admitted: BTreeMap<Rank, Instant>,
    waiting: BTreeMap<Rank, (Instant, Arc<Notify>)>,
}

impl Queue {
    fn admit(&mut self, now: Instant) {
        let is_live = |asked: Instant| now - asked < ABANDONED_AFTER;
        self.admitted.retain(|_, asked| is_live(*asked));
        while self.admitted.len() < PLACES
            && let Some((rank, (asked, wake))) = self.waiting.pop_first()
        {
            // The others ask again when their runtimes continue.
            if is_live(asked) {
                self.admitted.insert(rank, asked);
                wake.notify_one();
            }
        }
    }
}

/// The claim of one round to a place.
pub(super) struct Ticket<'a> {
    /// `None` if the round needs no place.
    queues: Option<&'a Queues>,
    endpoints: Endpoints,
    rank: Rank,
}

impl<'a> Ticket<'a> {
    pub(super) fn new(config: &ClientConfig, urgency: Urgency) -> Self {
        Self::at(PROCESSES.queues(std::process::id()), config, urgency)
    }

    fn at(queues: Option<&'a Queues>, config: &ClientConfig, urgency: Urgency) -> Self {
        static ARRIVALS: AtomicU64 = AtomicU64::new(0);
        let due = Instant::now() + config.session_timeout.min(TIMEOUT_MAX);
        Self {
            queues: queues.filter(|_| urgency != Urgency::Operator),
            endpoints: Arc::new(config.endpoints.iter().cloned().collect()),
            rank: (urgency, due, ARRIVALS.fetch_add(1, Ordering::Relaxed)),
        }
    }

    /// Waits for a place, but not beyond the first check after `until`. Then runs the round, and passes
    /// the place on.
    pub(super) async fn run<Round: Future>(
        self,
        until: Option<Instant>,
        round: impl FnOnce() -> Round,
    ) -> Round::Output {
        let wake = Arc::new(Notify::new());
        while !self.ask(&wake) && until.is_none_or(|until| Instant::now() < until) {
            let _ = timeout(CHECK_EVERY, wake.notified()).await;
        }
        // In a box, because a round that waits does not need its memory.
        let (round, reports) = progress::track(Box::pin(round()));
        let mut round = pin!(round);
        let hold = async {
            lapse(HOLD, TURNS).await;
            progress::await_hello(reports).await;
        };
        tokio::select! {
            biased;
            result = &mut round => return result,
            () = hold => drop(self),
        }
        round.await
    }

    /// Returns whether the round may begin.
    fn ask(&self, wake: &Arc<Notify>) -> bool {
        let has_place = self.with_queue(|queue, now| {
            match queue.admitted.get_mut(&self.rank) {
                Some(asked) => *asked = now,
                None => _ = queue.waiting.insert(self.rank, (now, wake.clone())),
            }
            queue.admit(now);
            queue.admitted.contains_key(&self.rank)
        });
        has_place.unwrap_or(true)
    }

    fn with_queue<T>(&self, change: impl FnOnce(&mut Queue, Instant) -> T) -> Option<T> {
        let mut queues = self.queues?.lock().unwrap_or_else(PoisonError::into_inner);
        let queue = queues.entry(self.endpoints.clone()).or_default();
        let result = change(queue, Instant::now());
        if queue.admitted.is_empty() && queue.waiting.is_empty() {
            queues.remove(&self.endpoints);
        }
        Some(result)
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.with_queue(|queue, now| {
            queue.admitted.remove(&self.rank);
            queue.waiting.remove(&self.rank);
            queue.admit(now);
        });
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;
    use crate::transport::progress::Progress;

    fn config(endpoint: &str) -> ClientConfig {
        ClientConfig::new([endpoint], "", "", "")
    }

    fn ticket(queue: &Queues, urgency: Urgency) -> Ticket<'_> {
        Ticket::at(Some(queue), &config("unused:1"), urgency)
    }

    fn may_begin(ticket: &Ticket<'_>) -> bool {
        ticket.ask(&Arc::default())
    }

    fn crowd(queue: &Queues, count: usize) -> Vec<Ticket<'_>> {
        let new = |_| ticket(queue, Urgency::New);
        let all: Vec<_> = (0..count).map(new).collect();
        assert_eq!(all.iter().filter(|one| may_begin(one)).count(), PLACES);
        all
    }

    #[tokio::test(start_paused = true)]
    async fn a_free_place_goes_to_a_resuming_session_and_other_clusters_have_their_own() {
        let queue = Mutex::new(BTreeMap::new());
        let mut new = crowd(&queue, PLACES + 1);
        let resuming = ticket(&queue, Urgency::Resuming);
        assert!(!may_begin(&resuming));
        assert!(may_begin(&ticket(&queue, Urgency::Operator)));
        assert!(may_begin(&Ticket::at(
            Some(&queue),
            &config("other:1"),
            Urgency::New
        )));
        new.remove(0);
        assert!(!may_begin(new.last().unwrap()));
        assert!(may_begin(&resuming));
    }

    #[test]
    fn the_order_of_the_endpoints_does_not_count() {
        let key = |endpoints: [&str; 2]| {
            let config = ClientConfig::new(endpoints, "", "", "");
            Ticket::at(None, &config, Urgency::New).endpoints.clone()
        };
        assert_eq!(key(["a:1", "b:1"]), key(["b:1", "a:1"]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_short_session_overtakes_longer_ones() {
        let queue = Mutex::new(BTreeMap::new());
        let mut long = crowd(&queue, 2 * PLACES);
        let short = config("unused:1").session_timeout(Duration::from_secs(1));
        let short = Ticket::at(Some(&queue), &short, Urgency::New);
        assert!(!may_begin(&short));
        long.remove(0);
        assert!(may_begin(&short));
    }

    #[tokio::test(start_paused = true)]
    async fn a_round_keeps_its_place_longer_if_its_server_is_answering() {
        for (reported, is_free) in [(Progress::Running, true), (Progress::Answering, false)] {
            let queue = Mutex::new(BTreeMap::new());
            let round = async || {
                progress::report(reported);
                tokio::time::sleep(2 * HOLD).await;
                queue.lock().unwrap().is_empty()
            };
            assert_eq!(ticket(&queue, Urgency::New).run(None, round).await, is_free);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn rounds_whose_runtime_stands_still_lose_their_places() {
        let queue = Mutex::new(BTreeMap::new());
        let (_stopped, began) = (crowd(&queue, 10 * PLACES), Instant::now());
        let last = ticket(&queue, Urgency::New);
        let waited = last.run(None, || ready(began.elapsed())).await;
        assert!((ABANDONED_AFTER..ABANDONED_AFTER + 2 * CHECK_EVERY).contains(&waited));
    }

    /// However long the queue is, it neither stops nor lets its rest go at once.
    #[tokio::test(start_paused = true)]
    async fn rounds_that_get_no_answer_begin_at_a_steady_rate() {
        static QUEUE: Queues = Mutex::new(BTreeMap::new());
        let (began, (report, begun)) = (Instant::now(), std::sync::mpsc::channel());
        let batches = 100;
        for _ in 0..batches * PLACES {
            let report = report.clone();
            let round = move || {
                report.send(began.elapsed()).unwrap();
                pending::<()>()
            };
            tokio::spawn(ticket(&QUEUE, Urgency::Resuming).run(None, round));
        }
        tokio::time::sleep(2 * batches as u32 * HOLD).await;
        let times: Vec<_> = begun.try_iter().collect();
        assert_eq!(times.len(), batches * PLACES);
        let mut pairs = times.iter().zip(&times[PLACES..]);
        assert!(pairs.all(|(earlier, later)| *later >= *earlier + HOLD));
    }

    #[tokio::test(start_paused = true)]
    async fn a_round_whose_time_runs_out_begins_without_a_place() {
        let queue = Mutex::new(BTreeMap::new());
        let (_others, began) = (crowd(&queue, PLACES), Instant::now());
        let last = ticket(&queue, Urgency::New);
        let waited = last.run(Some(began + CHECK_EVERY), || ready(began.elapsed()));
        assert_eq!(waited.await, CHECK_EVERY);
    }

    #[test]
    fn a_child_process_does_not_need_the_lock_of_its_parent() {
        let processes = Processes::new();
        let _held = processes.queues(7).unwrap().lock().unwrap();
        assert!(processes.queues(8).unwrap().try_lock().is_ok());
        assert!(processes.queues(7).unwrap().try_lock().is_err());
    }
}
