//! How a session gets a stream, and when it gives one up.

use std::sync::Arc;
use std::time::Duration;

use folkmoot_io::urgency::Urgency;
use tokio::time::Instant;

use super::{Attachment, Connecting, Driver};
use crate::error::ConnectError;
use crate::session::clock;
use crate::transport::link::Link;
use crate::transport::patience::pause_after;
use crate::transport::stream::FrameStream;

/// If an attachment lasted at least this long, the client reconnects without a pause.
const STEADY: Duration = Duration::from_secs(1);

impl Driver {
    pub(super) fn connect(&mut self) -> Connecting {
        let links = self.links.clone();
        let avoid = self.avoid;
        let pause = pause_after(self.failures);
        let urgency = match self.opened {
            Some(_) => Urgency::New,
            None => Urgency::Resuming,
        };
        Box::pin(async move {
            tokio::time::sleep(pause).await;
            let link = links.link(avoid, urgency).await?;
            let stream = link.open_stream().await.map_err(|error| {
                let attempt = crate::error::Attempt {
                    endpoint: link.endpoint.clone(),
                    error,
                };
                ConnectError::NoServerReachable {
                    attempts: vec![attempt],
                }
            })?;
            Ok((link, stream))
        })
    }

    pub(super) fn handle_connected(&mut self, connected: Result<(Arc<Link>, FrameStream), ConnectError>) {
        self.connecting = None;
        match connected {
            Ok((link, stream)) => {
                let here = link.server;
                let mut servers = vec![here];
                if self.links.config().learn_servers {
                    let all = link.servers().into_iter().map(|(server, _)| server);
                    servers.extend(all.filter(|server| *server != here));
                }
                self.core.handle_connected(clock::now(), servers);
                let since = Instant::now();
                self.attachment = Some(Attachment {
                    link,
                    stream,
                    registered: None,
                    since,
                    awaits_watch: false,
                    waiting: None,
                });
            }
            Err(error) => {
                tracing::debug!(%error, "no server can be reached");
                self.failures = self.failures.saturating_add(1);
                // The former server may be stalled. But its connection needs no handshake, so it gets
                // the second half of the lease.
                let (is_busy, now) = (error.is_busy(), clock::now());
                let left_ms = self.lease.borrow().expires_at.millis_since(now);
                let is_early =
                    2 * Duration::from_millis(left_ms) > self.links.config().session_timeout;
                self.avoid.take_if(|_| !(is_busy && is_early));
                // The caller's time limit would blame a missing leader.
                let has_time = self.began.elapsed() < self.links.config().connect_timeout / 2;
                match self.opened.take_if(|_| !(is_busy && has_time)) {
                    Some(opened) => _ = opened.send(Err(error)),
                    None => self.handle_unreachable(&error),
                }
            }
        }
    }

    /// Closes the stream. The next attempt goes to another server.
    pub(super) fn detach(&mut self, reason: &str) {
        self.denials.is_attached = false;
        let Some(attachment) = self.attachment.take() else {
            return;
        };
        tracing::debug!(server = %attachment.link.server, reason, "detached");
        let steady = attachment.since.elapsed() >= STEADY && attachment.registered.is_some();
        self.failures = if steady {
            0
        } else {
            self.failures.saturating_add(1)
        };
        self.avoid = Some(attachment.link.generation);
        if let Some((session, epoch)) = attachment.registered {
            attachment.link.unregister(session, epoch);
        }
        self.core.handle_disconnected();
    }
}
