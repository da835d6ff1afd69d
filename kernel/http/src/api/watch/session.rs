//! The session of a watch. It makes the calls to the relay that an HTTP client with a session makes,
//! for as long as the request of the watch lasts (rule R58).

use std::time::Duration;

use axum::http::StatusCode;
use folkmoot_client::{ConnectError, ErrorKind, WatchError};
use folkmoot_proto::client::{AttachRefused, NotAdmitted, ServerFrame, Watch};
use folkmoot_proto::session::ClientProcess;
use folkmoot_proto::{SessionSecret, Zxid};
use folkmoot_relay::{Ask, Call, Failure, Interests, Limits, Response, Terms, Unavailable};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use super::BEGIN_WITHIN;
use crate::api::caller::{Caller, OPEN_TIMEOUT};
use crate::api::error::ApiError;
use crate::api::sessions::{RelayHandle, random_secret, unexpected};
use crate::api::streams::no_leader;

/// The timeout of the session, unless the cluster's limits exclude it. A watch ends after two thirds
/// of it without a leader, which is time enough for several elections.
const TIMEOUT_MS: u32 = 15_000;
/// The time for closing the session. Afterwards it expires.
const CLOSE_WITHIN: Duration = Duration::from_secs(5);

pub(super) struct WatchSession {
    caller: Caller,
    relay: RelayHandle,
    secret: SessionSecret,
}

impl WatchSession {
    /// Returns a session that is not open yet, and the channel for the frames of its watch.
    pub(super) fn new(caller: Caller) -> (Self, mpsc::Receiver<ServerFrame>) {
        let (sender, frames) = mpsc::channel(1);
        let limits = Limits {
            call_ms: BEGIN_WITHIN.as_secs() * 1000,
            // The opening outlives the request, so that a late session is closed and does not expire.
            open_ms: OPEN_TIMEOUT.as_secs() * 1000,
            ..Limits::default()
        };
        let session = Self {
            caller,
            relay: RelayHandle::start(limits, Some(sender)),
            secret: random_secret(),
        };
        (session, frames)
    }

    /// Opens the session. Returns the last transaction that this server had applied by then, and the
    /// terms of the lease.
    pub(super) async fn open(&self) -> Result<(Zxid, Terms), ApiError> {
        self.caller.check_room()?;
        let opened = match self.open_with_timeout(TIMEOUT_MS).await {
            Err(Failure::NotOpened(AttachRefused::BadTimeout { min_ms, max_ms })) => {
                let timeout_ms = TIMEOUT_MS.max(min_ms).min(max_ms);
                self.open_with_timeout(timeout_ms).await
            }
            opened => opened,
        };
        match opened.map_err(failed)? {
            Response::Opened { zxid, terms, .. } => Ok((zxid, terms)),
            other => unexpected(&other),
        }
    }

    async fn open_with_timeout(&self, timeout_ms: u32) -> Result<Response, Failure> {
        let program = Some(ClientProcess::HTTP_WATCH.to_owned());
        let open = Call::OpenLocal {
            secret: self.secret,
            timeout_ms,
            process: ClientProcess::new(None, std::process::id(), program),
        };
        self.relay.ask(&self.caller, open).await
    }

    /// Begins the watch, and returns when its stream has ended.
    pub(super) async fn watch(&self, watch: Watch) -> ApiError {
        match self.ask(Ask::Watch(watch)).await {
            Ok(other) => unexpected(&other),
            Err(failure) => failed(failure),
        }
    }

    /// Keeps the session alive until that fails. A server that is cut off thus ends its watches,
    /// whose silence would otherwise mean that nothing has changed.
    pub(super) async fn keep_alive(&self, terms: Terms) -> ApiError {
        let patience = Duration::from_millis(terms.jeopardy_ms);
        let mut ticks = interval(Duration::from_millis(terms.next_ms));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The opening has given the session a full timeout.
        ticks.reset();
        // A heartbeat that is lost must not delay the next one.
        let (mut heartbeats, mut renewed) = (FuturesUnordered::new(), Instant::now());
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
                        return no_leader();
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

/// Returns the error of a watch for a failure of its session.
fn failed(failure: Failure) -> ApiError {
    match failure {
        Failure::Unavailable(Unavailable::NotAdmitted(NotAdmitted::NoLeader)) => no_leader(),
        Failure::Unavailable(Unavailable::Timeout) => {
            let after = BEGIN_WITHIN;
            WatchError::TimedOut { after }.into()
        }
        Failure::Unavailable(Unavailable::Detached(reason)) => interrupted(&reason),
        Failure::Ended | Failure::Unavailable(Unavailable::NotRenewed(_)) => {
            interrupted("its session has ended")
        }
        Failure::NotOpened(refused) => ConnectError::Refused(refused).into(),
        failure => failure.into(),
    }
}

/// Returns the error of a watch that has lost its stream.
pub(super) fn interrupted(reason: &str) -> ApiError {
    let message = format!("the watch was interrupted ({reason}): resume it, on any server");
    ApiError::with_status(
        ErrorKind::WatchEnded,
        StatusCode::SERVICE_UNAVAILABLE,
        message,
    )
}
