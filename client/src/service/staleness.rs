//! The warning that a copy gets no updates, once for each outage.

use std::sync::{Mutex, MutexGuard, PoisonError};

use folkmoot_proto::Retry;

use super::retry::{cure, row};
use crate::{CacheError, ErrorKind};

pub(super) struct Staleness {
    name: String,
    /// The last cause that was logged, until the copy recovers.
    reported: Mutex<Option<Cause>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    Outage,
    /// An error that time does not cure. An outage before it must not hide it.
    Lasting(Option<ErrorKind>),
}

impl Staleness {
    pub(super) fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            reported: Mutex::new(None),
        }
    }

    pub(super) fn silence(&self) {
        if self.is_news(Cause::Outage) {
            tracing::warn!(of = %self.name, "a copy gets no updates: the cluster does not answer");
        }
    }

    pub(super) fn failure(&self, error: &CacheError) {
        let cause = match cure(error) {
            Retry::Operator | Retry::Never => Cause::Lasting(row(error)),
            _ => Cause::Outage,
        };
        if self.is_news(cause) {
            tracing::warn!(%error, of = %self.name, "a copy gets no updates: trying again");
        } else {
            tracing::debug!(%error, of = %self.name, "a copy is still stale: trying again");
        }
    }

    pub(super) fn end(&self) {
        if self.reported().take().is_some() {
            tracing::info!(of = %self.name, "a copy gets updates again");
        }
    }

    #[cfg(test)]
    pub(super) fn is_reported(&self) -> bool {
        self.reported().is_some()
    }

    /// Returns whether the cause must be logged, and then records it.
    fn is_news(&self, cause: Cause) -> bool {
        let mut reported = self.reported();
        let is_news = reported.is_none_or(|last| cause != last && cause != Cause::Outage);
        if is_news {
            *reported = Some(cause);
        }
        is_news
    }

    fn reported(&self) -> MutexGuard<'_, Option<Cause>> {
        self.reported.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_logged_once_and_hides_no_lasting_error() {
        let staleness = Staleness::new("/a");
        let denied = Cause::Lasting(Some(ErrorKind::AccessDenied));
        let causes = [Cause::Outage, Cause::Outage, denied, Cause::Outage, denied];
        let logged = causes.map(|cause| staleness.is_news(cause));
        assert_eq!(logged, [true, false, true, false, false]);
        staleness.end();
        assert!(staleness.is_news(Cause::Outage));
    }
}
