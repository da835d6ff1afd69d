//! The callers that wait for reads. All have the same time limit, so only the oldest needs a timer.

use std::collections::VecDeque;
use std::time::Duration;

use folkmoot_proto::ReadId;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use super::{PendingRead, ReadResult};
use crate::error::NoResponse;

pub(super) struct Readers {
    timeout: Option<Duration>,
    /// In the order of their ids, and thus of their deadlines.
    waiting: VecDeque<Reader>,
}

struct Reader {
    id: ReadId,
    since: Instant,
    /// `None` after the time limit.
    answer: Option<oneshot::Sender<ReadResult>>,
    /// Held until the reply arrives, so that an outage does not queue reads without bound.
    _permit: OwnedSemaphorePermit,
}

impl Readers {
    pub(super) fn new(timeout: Option<Duration>) -> Self {
        let waiting = VecDeque::new();
        Self { timeout, waiting }
    }

    pub(super) fn push(&mut self, now: Instant, id: ReadId, (answer, permit): PendingRead) {
        self.waiting.push_back(Reader {
            id,
            since: now,
            answer: Some(answer),
            _permit: permit,
        });
    }

    /// Restarts the time limit of a large read that advances, and those of the later reads, which can wait
    /// for it. Earlier reads keep theirs, so that a series of large reads delays no timeout for ever.
    pub(super) fn page_arrived(&mut self, now: Instant, id: ReadId) {
        let first = self.waiting.partition_point(|reader| reader.id < id);
        for reader in self.waiting.range_mut(first..) {
            reader.since = now;
        }
    }

    pub(super) fn answer(&mut self, id: ReadId, result: ReadResult) {
        let reader = self
            .waiting
            .pop_front_if(|first| first.id == id)
            .or_else(|| {
                let place = self.waiting.binary_search_by_key(&id, |reader| reader.id);
                self.waiting.remove(place.ok()?)
            });
        if let Some(answer) = reader.and_then(|reader| reader.answer) {
            let _ = answer.send(result);
        }
    }

    /// Returns the time at which to call [`Readers::expire`].
    pub(super) fn deadline(&self) -> Option<Instant> {
        let oldest = self.waiting.get(self.expired())?;
        oldest.since.checked_add(self.timeout?)
    }

    /// Fails the reads that have reached the time limit.
    pub(super) fn expire(&mut self, now: Instant) {
        let Some(after) = self.timeout else { return };
        let readers = self.waiting.range_mut(self.expired()..);
        let late = readers.take_while(|reader| now - reader.since >= after);
        for answer in late.filter_map(|reader| reader.answer.take()) {
            let _ = answer.send(Err(NoResponse::TimedOut { after }.into()));
        }
    }

    fn expired(&self) -> usize {
        self.waiting
            .partition_point(|reader| reader.answer.is_none())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use folkmoot_proto::Zxid;
    use folkmoot_proto::client::ReadOutcome;
    use tokio::sync::Semaphore;

    use super::*;

    #[test]
    fn each_read_has_its_own_deadline_and_keeps_its_permit_until_the_reply() {
        let (start, after) = (Instant::now(), Duration::from_secs(10));
        let at = |seconds| start + Duration::from_secs(seconds);
        let (mut readers, permits) = (Readers::new(Some(after)), Arc::new(Semaphore::new(3)));
        let [mut first, mut second, mut third] = [1, 2, 3].map(|id| {
            let (answer, answered) = oneshot::channel();
            let permit = permits.clone().try_acquire_owned().unwrap();
            readers.push(at(id), ReadId(id), (answer, permit));
            answered
        });
        let reply = || Ok((Zxid(7), ReadOutcome::Exists(None)));
        readers.answer(ReadId(2), reply());
        assert_eq!(second.try_recv(), Ok(reply()));
        assert_eq!(readers.deadline(), Some(at(11)));
        readers.expire(at(11));
        assert_eq!(
            first.try_recv(),
            Ok(Err(NoResponse::TimedOut { after }.into()))
        );
        assert!(third.try_recv().is_err());
        assert_eq!(readers.deadline(), Some(at(13)));
        assert_eq!(permits.available_permits(), 1);
        readers.answer(ReadId(1), reply());
        assert_eq!(permits.available_permits(), 2);

        readers.timeout = Some(Duration::MAX);
        assert_eq!(readers.deadline(), None);
    }

    #[test]
    fn a_page_restarts_the_time_limit_of_its_read_and_of_later_ones() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut readers = Readers::new(Some(Duration::from_secs(10)));
        let permits = Arc::new(Semaphore::new(3));
        let mut answers = [1, 2, 3].map(|id| {
            let (answer, answered) = oneshot::channel();
            let permit = permits.clone().try_acquire_owned().unwrap();
            readers.push(at(id), ReadId(id), (answer, permit));
            answered
        });
        readers.page_arrived(at(9), ReadId(2));
        readers.expire(at(18));
        let has_failed = answers.each_mut().map(|answer| answer.try_recv().is_ok());
        assert_eq!(has_failed, [true, false, false]);
        assert_eq!(readers.deadline(), Some(at(19)));
    }
}
