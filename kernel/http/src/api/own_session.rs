//! The session of a watch or of a large read. It makes the calls to the relay that an HTTP client with a
//! session makes, for as long as the request lasts (rule R58).

use std::time::Duration;

use folkmoot_proto::client::{AttachRefused, NotAdmitted, ServerFrame};
use folkmoot_proto::session::ClientProcess;
use folkmoot_proto::{SessionSecret, Zxid};
use folkmoot_relay::{Ask, Call, Failure, Interests, Limits, Response, Terms, Unavailable};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use super::caller::{Caller, OPEN_TIMEOUT};
use super::error::ApiError;
use super::sessions::{RelayHandle, random_secret, unexpected};

/// The time within which a watch must have its first event, and a large read its next page.
pub(super) const BEGIN_WITHIN: Duration = Duration::from_secs(10);
/// The time after which the request ends if its reader takes nothing.
pub(super) const UNREAD_MAX: Duration = Duration::from_secs(30);
/// The timeout of the session, unless the cluster's limits exclude it. A request ends after two thirds
/// of it without a leader, which is time enough for several elections.
const TIMEOUT_MS: u32 = 15_000;
/// The time for closing the session. Afterwards it expires.
const CLOSE_WITHIN: Duration = Duration::from_secs(5);

pub(super) struct OwnSession {
    caller: Caller,
    /// Its name in the list of sessions.
    program: &'static str,
    relay: RelayHandle,
    secret: SessionSecret,
}

impl OwnSession {
    /// Returns a session that is not open yet, and the channel for the frames of its watch or read.
    pub(super) fn new(
        caller: Caller,
        program: &'static str,
    ) -> (Self, mpsc::Receiver<ServerFrame>) {
        let (sender, frames) = mpsc::channel(1);
        let limits = Limits {
            call_ms: BEGIN_WITHIN.as_secs() * 1000,
            // The opening outlives the request, so that a late session is closed and does not expire.
            open_ms: OPEN_TIMEOUT.as_secs() * 1000,
            ..Limits::default()
        };
        let session = Self {
            caller,
            program,
            relay: RelayHandle::start(limits, Some(sender)),
            secret: random_secret(),
        };
        (session, frames)
    }

    /// Checks that the caller's team can have the session's connection.
    pub(super) fn check_room(&self) -> Result<(), ApiError> {
        self.caller.check_room()
    }

    /// Opens the session. Returns the last transaction that this server had applied by then, and the
    /// terms of the lease.
    pub(super) async fn open(&self) -> Result<(Zxid, Terms), Failure> {
        let opened = match self.open_with_timeout(TIMEOUT_MS).await {
            Err(Failure::NotOpened(AttachRefused::BadTimeout { min_ms, max_ms })) => {
                let timeout_ms = TIMEOUT_MS.max(min_ms).min(max_ms);
                self.open_with_timeout(timeout_ms).await
            }
            opened => opened,
        };
        match opened? {
            Response::Opened { zxid, terms, .. } => Ok((zxid, terms)),
            other => unexpected(&other),
        }
    }

    async fn open_with_timeout(&self, timeout_ms: u32) -> Result<Response, Failure> {
        let program = Some(self.program.to_owned());
        let open = Call::OpenLocal {
            secret: self.secret,
            timeout_ms,
            process: ClientProcess::new(None, std::process::id(), program),
        };
        self.relay.ask(&self.caller, open).await
    }

    /// Begins the watch or the read, and returns when its stream has ended.
    pub(super) async fn stream(&self, ask: Ask) -> Failure {
        match self.ask(ask).await {
            Ok(other) => unexpected(&other),
            Err(failure) => failure,
        }
    }

    /// Keeps the session alive until that fails. A server that is cut off thus ends its watches,
    /// whose silence would otherwise mean that nothing has changed.
    pub(super) async fn keep_alive(&self, terms: Terms) -> Failure {
        let patience = Duration::from_millis(terms.jeopardy_ms);
        let mut ticks = interval(Duration::from_millis(terms.next_ms));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The opening has given the session a full timeout.
        ticks.reset();
        // A heartbeat that is lost must not delay the next one.
        let mut heartbeats = FuturesUnordered::new();
        let mut renewed = Instant::now();
        loop {
            tokio::select! {
                biased;
                Some(answer) = heartbeats.next() => {
                    if let Ok(Ok(_)) = answer {
                        renewed = Instant::now();
                    }
                }
                _ = ticks.tick() => {
                    if renewed.elapsed() > patience {
                        return Unavailable::NotAdmitted(NotAdmitted::NoLeader).into();
                    }
                    let heartbeat = self.ask(Ask::Heartbeat(Interests::default()));
                    heartbeats.push(timeout(patience, heartbeat));
                }
            }
        }
    }

    /// Closes the session, if it still has its stream. The channel for the frames must be closed
    /// before, because the reply comes behind them.
    pub(super) async fn close(self) {
        let closing = async {
            while let Err(Failure::Unavailable(Unavailable::NotAdmitted(_))) =
                self.ask(Ask::Close).await
            {
                sleep(CLOSE_WITHIN / 10).await;
            }
        };
        let _ = timeout(CLOSE_WITHIN, closing).await;
    }

    async fn ask(&self, ask: Ask) -> Result<Response, Failure> {
        let call = Call::Local(self.secret, ask);
        self.relay.ask(&self.caller, call).await
    }
}
