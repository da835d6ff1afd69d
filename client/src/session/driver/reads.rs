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
    /// The arrival of the last page of a large read. No time limit counts from before it.
    last_page: Option<Instant>,
}

struct Reader {
    id: ReadId,
    since: Instant,
    /// `None` after the time limit.
    answer: Option<oneshot::Sender<ReadResult>>,
    /// Held until the reply arrives, so that an outage does not queue reads without bound.
    _permit: OwnedSemaphorePermit,
}

impl Reader {
    fn waits_since(&self, last_page: Option<Instant>) -> Instant {
        last_page.map_or(self.since, |page| page.max(self.since))
    }
}

impl Readers {
    pub(super) fn new(timeout: Option<Duration>) -> Self {
        Self {
            timeout,
            waiting: VecDeque::new(),
            last_page: None,
        }
    }

    /// Records that a large read advances. It can take as long as it needs, and so can the reads behind it.
    pub(super) fn page_arrived(&mut self, now: Instant) {
        self.last_page = Some(now);
    }

    pub(super) fn push(&mut self, now: Instant, id: ReadId, (answer, permit): PendingRead) {
        self.waiting.push_back(Reader {
            id,
            since: now,
            answer: Some(answer),
            _permit: permit,
        });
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
        oldest
            .waits_since(self.last_page)
            .checked_add(self.timeout?)
    }

    /// Fails the reads that have reached the time limit.
    pub(super) fn expire(&mut self, now: Instant) {
        let Some(after) = self.timeout else { return };
        let readers = self.waiting.range_mut(self.expired()..);
        let last_page = self.last_page;
        let late = readers.take_while(|reader| now - reader.waits_since(last_page) >= after);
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

        readers.page_arrived(at(12));
        readers.expire(at(21));
        assert!(third.try_recv().is_err());
        assert_eq!(readers.deadline(), Some(at(22)));

        readers.timeout = Some(Duration::MAX);
        assert_eq!(readers.deadline(), None);
    }
}
