//! How a session gets a stream, and when it gives one up.

use std::sync::Arc;
use std::time::Duration;

use folkmoot_client_core::Leaving;
use folkmoot_io::urgency::Urgency;
use tokio::time::Instant;

use super::{Attachment, Connecting, Driver};
use crate::error::Unreachable;
use crate::session::clock;
use crate::transport::link::Link;
use crate::transport::patience::pause_after;
use crate::transport::stream::FrameStream;

/// If an attachment lasted at least this long, the client reconnects without a pause.
const STEADY: Duration = Duration::from_secs(1);

impl Driver {
    /// Handles a server that does not serve the session. If it is only late, the heartbeats continue
    /// there until another one has answered. Otherwise, a session that finds all servers busy would
    /// expire beside a working connection.
    pub(super) fn handle_move(&mut self, reason: String) {
        match (&mut self.attachment, self.core.leaving()) {
            (Some(attachment), Some(Leaving::Overdue)) => {
                attachment.overdue = Some(reason);
                self.avoid = Some(attachment.link.generation);
                if attachment.since.elapsed() >= self.links.config().session_timeout / 2 {
                    self.failures = 0;
                }
            }
            _ => self.detach(&reason),
        }
    }

    /// Begins an attempt to connect, or ends one that a late answer has made needless.
    pub(super) fn connect_if_needed(&mut self) {
        if let Some(attachment) = &mut self.attachment
            && self.core.leaving().is_none()
        {
            if attachment.overdue.take().is_some() {
                (self.connecting, self.avoid) = (None, None);
                // If each answer is a little late, the pauses grow until no handshake begins.
                self.failures = self.failures.saturating_add(1);
                attachment.since = Instant::now();
            }
        } else if self.connecting.is_none() {
            self.connecting = Some(self.connect());
        }
    }

    fn connect(&mut self) -> Connecting {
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
            let stream = link.open_stream().await;
            let stream = stream.map_err(|error| Unreachable::at(&link.endpoint, error))?;
            Ok((link, stream))
        })
    }

    pub(super) fn handle_connected(
        &mut self,
        connected: Result<(Arc<Link>, FrameStream), Unreachable>,
    ) {
        self.connecting = None;
        let is_only_busy = |error: &Unreachable| error.is_busy() && error.denial().is_none();
        let overdue = self.attachment.as_ref().and_then(|own| own.overdue.clone());
        if let Some(reason) = overdue.filter(|_| !connected.as_ref().is_err_and(is_only_busy)) {
            self.detach(&reason);
        }
        match connected {
            Ok((link, stream)) => {
                let here = link.server;
                let mut servers = vec![here];
                if self.links.config().learn_servers {
                    let all = link.servers().into_iter().map(|(server, _)| server);
                    servers.extend(all.filter(|server| *server != here));
                }
                self.core.handle_connected(clock::now(), servers);
                if link.reports_fitness() {
                    self.core.rely_on_server();
                }
                let since = Instant::now();
                self.attachment = Some(Attachment {
                    link,
                    stream,
                    registered: None,
                    since,
                    awaits_watch: false,
                    waiting: None,
                    overdue: None,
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
                let has_stream = self.attachment.is_some();
                self.avoid
                    .take_if(|_| !(has_stream || (is_busy && is_early)));
                // The caller's time limit would blame a missing leader.
                let has_time = self.began.elapsed() < self.links.config().connect_timeout / 2;
                match self
                    .opened
                    .take_if(|_| !(has_stream || (is_busy && has_time)))
                {
                    Some(opened) => _ = opened.send(Err(error.into())),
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
        let steady = attachment.since.elapsed() >= STEADY && attachment.is_attached();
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
