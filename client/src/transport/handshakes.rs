//! Limits the handshakes of this process, across its clients and runtimes.
//!
//! A thousand handshakes at once would all take so long that their clients begin further ones. Each
//! address has a queue of its own, so that a dead server delays no handshake with another.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use folkmoot_io::urgency::Urgency;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::transport::fallback::TURNS;
use crate::transport::patience::lapse;
use crate::transport::progress::{self, Progress};

/// The places for handshakes with one address. A server answers this many before it refuses any.
const PLACES: usize = 32;
/// The time for which a handshake keeps its place, unless this process is busy. A slower one waits for
/// the network, and a distant server would otherwise get too few.
const HOLD: Duration = Duration::from_millis(100);
/// The interval at which a waiting handshake checks that the server answers the others.
const CHECK_EVERY: Duration = Duration::from_millis(200);
/// The time after which a place is free even if the runtime of its holder stands still.
const ABANDONED_AFTER: Duration = Duration::from_secs(1);

type Queues = Mutex<BTreeMap<SocketAddr, Queue>>;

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

/// The order in a queue: by urgency, and then by arrival.
type Rank = (Urgency, u64);

/// The handshakes with one address, each with the time at which it last asked for a place.
#[derive(Default)]
struct Queue {
    admitted: BTreeMap<Rank, Instant>,
    waiting: BTreeMap<Rank, (Instant, Arc<Notify>)>,
    answered: Option<Instant>,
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

/// The claim of one handshake to a place.
pub(super) struct Ticket {
    /// `None` if the handshake needs no place.
    queues: Option<&'static Queues>,
    address: SocketAddr,
    rank: Rank,
}

impl Ticket {
    pub(super) fn new(address: SocketAddr, urgency: Urgency) -> Self {
        static ARRIVALS: AtomicU64 = AtomicU64::new(0);
        let queues = PROCESSES.queues(std::process::id());
        Self {
            queues: queues.filter(|_| urgency != Urgency::Operator),
            address,
            rank: (urgency, ARRIVALS.fetch_add(1, Ordering::Relaxed)),
        }
    }

    /// Waits for a place, but not beyond the first check after `until`. Returns whether it has waited.
    pub(super) async fn wait(&self, until: Instant) -> bool {
        let (wake, mut checked) = (Arc::new(Notify::new()), None);
        while !self.ask(&wake) && Instant::now() < until {
            let answered = self.with_queue(|queue, _| queue.answered).flatten();
            progress::report(match answered >= checked {
                true => Progress::Queued,
                false => Progress::Doubtful,
            });
            checked = Some(Instant::now());
            let _ = timeout(CHECK_EVERY, wake.notified()).await;
        }
        progress::report(Progress::Running);
        checked.is_some()
    }

    /// Returns whether the handshake may begin.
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

    /// Runs the handshake, and passes its place on.
    pub(super) async fn run<T, E>(
        self,
        handshake: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let mut handshake = pin!(async {
            let answer = handshake.await?;
            self.with_queue(|queue, now| queue.answered = Some(now));
            Ok(answer)
        });
        tokio::select! {
            biased;
            result = &mut handshake => return result,
            () = progress::reaches(progress::own(), Progress::Doubtful) => {}
            () = lapse(HOLD, TURNS) => {}
        }
        self.leave();
        handshake.await
    }

    fn leave(&self) {
        self.with_queue(|queue, now| {
            queue.admitted.remove(&self.rank);
            queue.waiting.remove(&self.rank);
            queue.admit(now);
        });
    }

    fn with_queue<T>(&self, change: impl FnOnce(&mut Queue, Instant) -> T) -> Option<T> {
        let mut queues = self.queues?.lock().unwrap_or_else(PoisonError::into_inner);
        let queue = queues.entry(self.address).or_default();
        let result = change(queue, Instant::now());
        if queue.admitted.is_empty() && queue.waiting.is_empty() {
            queues.remove(&self.address);
        }
        Some(result)
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.leave();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each test has ports of its own. Nothing is sent to them.
    fn ticket(port: u16, urgency: Urgency) -> Ticket {
        Ticket::new(([127, 0, 0, 1], port).into(), urgency)
    }

    fn far() -> Instant {
        Instant::now() + Duration::from_secs(3600)
    }

    fn may_begin(ticket: &Ticket) -> bool {
        ticket.ask(&Arc::default())
    }

    fn crowd(port: u16, count: usize) -> Vec<Ticket> {
        let all: Vec<_> = (0..count).map(|_| ticket(port, Urgency::New)).collect();
        assert_eq!(all.iter().filter(|one| may_begin(one)).count(), PLACES);
        all
    }

    #[tokio::test(start_paused = true)]
    async fn a_free_place_goes_to_a_resuming_session_and_other_servers_have_their_own() {
        let mut new = crowd(11, PLACES + 1);
        let resuming = ticket(11, Urgency::Resuming);
        assert!(!may_begin(&resuming));
        assert!(may_begin(&ticket(11, Urgency::Operator)));
        assert!(may_begin(&ticket(12, Urgency::New)));
        new.remove(0);
        assert!(!may_begin(new.last().unwrap()));
        assert!(may_begin(&resuming));
    }

    #[tokio::test(start_paused = true)]
    async fn handshakes_that_stand_still_send_others_elsewhere_and_lose_their_places() {
        let (_stopped, began) = (crowd(13, 10 * PLACES), Instant::now());
        let last = ticket(13, Urgency::New);
        let (waiting, reports) = progress::track(last.wait(far()));
        let doubt = progress::reaches(reports, Progress::Doubtful);
        let (has_waited, doubt) = tokio::join!(waiting, timeout(2 * CHECK_EVERY, doubt));
        assert!(has_waited && doubt.is_ok());
        assert!(began.elapsed() < ABANDONED_AFTER + 2 * CHECK_EVERY);
    }

    #[tokio::test(start_paused = true)]
    async fn the_time_in_a_queue_that_moves_does_not_count() {
        let (mut all, began) = (tokio::task::JoinSet::new(), Instant::now());
        for _ in 0..20 * PLACES {
            let attempt = async {
                let ticket = ticket(14, Urgency::New);
                ticket.wait(far()).await;
                ticket.run(timeout(HOLD, lapse(HOLD / 2, 1))).await
            };
            all.spawn(progress::track(progress::limit_after_queue(HOLD, 1, attempt)).0);
        }
        assert!(all.join_all().await.iter().all(|one| *one == Some(Ok(()))));
        assert!(began.elapsed() >= 10 * HOLD);
    }

    #[tokio::test(start_paused = true)]
    async fn a_handshake_whose_time_runs_out_begins_without_a_place() {
        let (_others, last) = (crowd(15, PLACES), ticket(15, Urgency::New));
        assert!(last.wait(Instant::now() + CHECK_EVERY).await);
        assert!(!may_begin(&last));
    }

    #[test]
    fn a_child_process_does_not_need_the_lock_of_its_parent() {
        let processes = Processes::new();
        let _held = processes.queues(7).unwrap().lock().unwrap();
        assert!(processes.queues(8).unwrap().try_lock().is_ok());
        assert!(processes.queues(7).unwrap().try_lock().is_err());
    }
}
