//! Ends a session that the servers refuse: for lack of a role or a right (rule R54), or because they
//! belong to another cluster.
//!
//! Such a session is never told of its end, because it gets no stream. But a refused attachment can
//! also come from a server that has not applied the latest document, and a renewed certificate can
//! still resume the session. So the task keeps trying for a while.

use folkmoot_client_core::{SessionState, WatchError, WatchEvent};
use folkmoot_proto::released::WatchEnd;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Driver;
use crate::error::{Attempt, AttemptError, ConnectError, LinkError, Unreachable};
use crate::session::clock;

/// The refusals in a row after which a session is not opened. Each comes from another server, or
/// after a pause.
const REFUSALS_OF_OPENING: u32 = 3;

/// The refusals since the last other answer.
#[derive(Debug, Default)]
pub(super) struct Denials {
    pub(super) reason: watch::Sender<Option<String>>,
    count: u32,
    since: Option<Instant>,
    /// The present stream serves the session.
    pub(super) is_attached: bool,
    /// A server has taken the session's stream away, and so had applied the cause.
    is_certain: bool,
}

impl Denials {
    pub(super) fn clear(&mut self) {
        self.reason.send_replace(None);
        (self.count, self.since, self.is_certain) = (0, None, false);
    }
}

impl Driver {
    /// Handles an attempt in which no server has accepted a connection.
    pub(super) fn handle_unreachable(&mut self, error: &Unreachable) {
        // The new cluster can grant this session's locks before its lease has ended.
        if let Some(other) = replacement(error, &self.links.config().endpoints) {
            tracing::warn!("the session has ended: {other}");
            return self.core.give_up();
        }
        // While servers are missing, the others can lack a leader and the latest document for long.
        if error.is_retryable() {
            self.denials.since = None;
        }
        self.handle_refusal(error.denial().as_deref());
    }

    /// Handles a server that does not serve the session, with its denial if it has one, before the
    /// stream is dropped.
    pub(super) fn handle_refusal(&mut self, denial: Option<&str>) {
        let Some(denial) = denial else {
            if !self.denials.is_certain {
                self.denials.clear();
            }
            return;
        };
        let attachment = self.attachment.as_ref();
        let denials = &mut self.denials;
        denials.reason.send_replace(Some(denial.to_owned()));
        denials.count = denials.count.saturating_add(1);
        denials.is_certain |= denials.is_attached;
        let lasted = denials.since.get_or_insert_with(Instant::now).elapsed();
        if self.opened.is_some() {
            let endpoint = attachment.map(|own| own.link.endpoint.clone());
            return self.refuse_opening(endpoint.unwrap_or_default(), denial);
        }
        if denials.is_certain || lasted >= self.links.config().session_timeout {
            self.end_watches();
            if self.has_lease_expired() {
                self.core.give_up();
            }
        }
    }

    fn has_lease_expired(&self) -> bool {
        self.lease.borrow().state_at(clock::now()) >= SessionState::LeaseExpired
    }

    fn refuse_opening(&mut self, endpoint: String, denial: &str) {
        let is_final = self.denials.count >= REFUSALS_OF_OPENING;
        if let Some(opened) = self.opened.take_if(|_| is_final) {
            let reason = denial.to_owned();
            let error = AttemptError::Failed { reason };
            let attempts = vec![Attempt { endpoint, error }];
            let _ = opened.send(Err(ConnectError::NoServerReachable { attempts }));
        }
    }

    fn end_watches(&mut self) {
        self.watch_keys.clear();
        for (id, (sink, _)) in self.watches.drain() {
            let denied = WatchError::Ended(WatchEnd::ACCESS_DENIED);
            sink.deliver(WatchEvent::Ended(denied));
            self.core.end_watch(id);
        }
    }
}

/// Returns a server's refusal, if all `configured` endpoints belong to another cluster. With fewer,
/// one of them may be wrong, and the session's own cluster can return.
fn replacement<'a>(error: &'a Unreachable, configured: &[String]) -> Option<&'a LinkError> {
    let refusal = |endpoint: &String| {
        let (_, error) = error.0.iter().find(|(own, _)| own == endpoint)?;
        matches!(error, LinkError::OtherCluster { .. }).then_some(error)
    };
    let refusals: Option<Vec<_>> = configured.iter().map(refusal).collect();
    refusals?.pop()
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::ClusterId;

    use super::*;

    #[test]
    fn a_cluster_counts_as_replaced_only_at_all_configured_endpoints() {
        let (expected, actual) = (ClusterId([1; 16]), ClusterId([2; 16]));
        let other = LinkError::OtherCluster { expected, actual };
        let after = std::time::Duration::ZERO;
        let errors = [("a", other.clone()), ("b", LinkError::NoAnswer { after })];
        let attempts = errors.map(|(endpoint, error)| (endpoint.to_owned(), error));
        let error = Unreachable(attempts.to_vec());
        assert_eq!(replacement(&error, &["a".into()]), Some(&other));
        assert_eq!(replacement(&error, &["a".into(), "b".into()]), None);
    }
}
