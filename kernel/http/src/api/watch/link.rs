//! The session of a watch, as frames on a connection to this server.

use std::time::Duration;

use axum::http::StatusCode;
use folkmoot_admin::Code;
use folkmoot_client::{ConnectError, FrameStream};
use folkmoot_io::pipes::Connection;
use folkmoot_proto::client::{
    AttachRefused, ClientFrame, ControlReply, ControlRequest, Operation, Request, ServerFrame,
};
use folkmoot_proto::frame::Frame;
use folkmoot_proto::session::ClientProcess;
use folkmoot_proto::{ConnEpoch, RequestId, SessionId, SessionSecret, Zxid};
use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use crate::api::error::ApiError;

/// The timeout of the session, unless the cluster's limits exclude it. A watch ends after two thirds
/// of it without a leader, which is time enough for several elections.
const TIMEOUT_MS: u32 = 15_000;
/// The time for closing the session. Afterwards it expires.
const CLOSE_WITHIN: Duration = Duration::from_secs(5);
/// The time by which the reason for closing a connection can follow the end of its streams.
const REASON_WITHIN: Duration = Duration::from_secs(1);

/// Returns the error of a watch that has lost its stream.
pub(super) fn interrupted(reason: &str) -> ApiError {
    if let Some(denial) = folkmoot_proto::released::denial_in(reason) {
        return Code::AccessDenied.because(denial).into();
    }
    let message = format!("the watch was interrupted ({reason}): resume it, on any server");
    let code = Code::WatchEnded;
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, code.name(), message).retryable()
}

/// A stream of frames, whose end is an error of the watch.
pub(super) struct Frames {
    connection: Connection,
    stream: FrameStream,
}

impl Frames {
    fn open(connection: &Connection) -> Self {
        Self {
            connection: connection.clone(),
            stream: FrameStream::open(connection),
        }
    }

    /// Adds a frame, which [`Frames::next`] sends.
    pub(super) fn queue(&mut self, frame: &impl Frame) -> Result<(), ApiError> {
        let queued = self.stream.queue(frame);
        queued.map_err(|error| interrupted(&error.to_string()))
    }

    /// Waits for the next frame. Cancel safe.
    pub(super) async fn next<T: Frame>(&mut self) -> Result<T, ApiError> {
        let lost = tokio::select! {
            biased;
            frame = self.stream.next() => match frame {
                Ok(frame) => return Ok(frame),
                Err(lost) => lost,
            },
            reason = self.connection.closed() => return Err(interrupted(&reason)),
        };
        let reason = timeout(REASON_WITHIN, self.connection.closed()).await;
        Err(interrupted(&reason.unwrap_or_else(|_| lost.to_string())))
    }
}

/// An open session.
pub(super) struct Link {
    pub(super) stream: Frames,
    pub(super) heartbeats: Heartbeats,
    /// The last transaction that the server had applied when the session was open.
    pub(super) opened: Zxid,
}

impl Link {
    pub(super) async fn open(connection: &Connection) -> Result<Self, ApiError> {
        let mut control = Frames::open(connection);
        control.queue(&ControlRequest::Hello { cluster: None })?;
        if let ControlReply::Closing { reason } = control.next().await? {
            return Err(interrupted(&reason));
        }
        let mut secret = SessionSecret(Default::default());
        let filled = SystemRandom::new().fill(&mut secret.0);
        filled.map_err(|_| interrupted("the system has no random numbers"))?;
        let program = Some("HTTP watch".to_owned());
        let process = Box::new(ClientProcess::new(None, std::process::id(), program));
        let mut timeout_ms = TIMEOUT_MS;
        loop {
            let mut stream = Frames::open(connection);
            let open = ClientFrame::OpenFor {
                secret,
                timeout_ms,
                process: process.clone(),
            };
            stream.queue(&open)?;
            match stream.next().await? {
                ServerFrame::Attached {
                    session,
                    epoch,
                    timeout_ms,
                    zxid,
                    ..
                } => {
                    let heartbeats = Heartbeats {
                        control,
                        session: (session, epoch),
                        timeout: Duration::from_millis(timeout_ms.into()),
                    };
                    return Ok(Self {
                        stream,
                        heartbeats,
                        opened: zxid,
                    });
                }
                ServerFrame::AttachRefused(AttachRefused::BadTimeout { min_ms, max_ms })
                    if timeout_ms == TIMEOUT_MS =>
                {
                    timeout_ms = TIMEOUT_MS.max(min_ms).min(max_ms);
                }
                ServerFrame::AttachRefused(AttachRefused::NoLeader) => return Err(no_leader()),
                ServerFrame::AttachRefused(refused) => {
                    return Err(ConnectError::Refused(refused).into());
                }
                ServerFrame::Closing { reason } => return Err(interrupted(&reason.to_string())),
                _ => return Err(interrupted("the server did not open a session")),
            }
        }
    }

    pub(super) async fn close(mut self) {
        let close = ClientFrame::Request(Request {
            id: RequestId::ZERO.next(),
            acked_up_to: RequestId::ZERO,
            guards: Vec::new(),
            operation: Operation::CloseSession,
        });
        let closing = async {
            loop {
                self.stream.queue(&close)?;
                loop {
                    match self.stream.next().await? {
                        ServerFrame::Reply { .. } | ServerFrame::SessionEnded { .. } => {
                            return Ok::<_, ApiError>(());
                        }
                        ServerFrame::NotAdmitted { .. } | ServerFrame::Rewind { .. } => break,
                        _ => {}
                    }
                }
                tokio::time::sleep(CLOSE_WITHIN / 10).await;
            }
        };
        let _ = timeout(CLOSE_WITHIN, closing).await;
    }
}

fn no_leader() -> ApiError {
    let message = "this server has no contact with a leader: watch on another one";
    Code::NoLeader.because(message).into()
}

pub(super) struct Heartbeats {
    control: Frames,
    session: (SessionId, ConnEpoch),
    timeout: Duration,
}

impl Heartbeats {
    /// Keeps the session alive until that fails. A server that is cut off thus ends its watches,
    /// whose silence would otherwise mean that nothing has changed.
    pub(super) async fn run(&mut self) -> Result<(), ApiError> {
        let mut ticks = interval(self.timeout / 5);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut sequence, mut acknowledged) = (0, Instant::now());
        loop {
            tokio::select! {
                biased;
                reply = self.control.next() => match reply? {
                    ControlReply::HeartbeatAck { sessions, .. } if !sessions.is_empty() => {
                        acknowledged = Instant::now();
                    }
                    ControlReply::Closing { reason } => return Err(interrupted(&reason)),
                    _ => {}
                },
                _ = ticks.tick() => {
                    if acknowledged.elapsed() > self.timeout * 2 / 3 {
                        return Err(no_leader());
                    }
                    sequence += 1;
                    let sessions = vec![self.session];
                    self.control.queue(&ControlRequest::Heartbeat { sequence, sessions })?;
                }
            }
        }
    }
}
