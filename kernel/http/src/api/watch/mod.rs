//! Watches, as server-sent events.
//!
//! Each watch has a relay, and thus a connection and a session, of its own. The reader's pace then
//! reaches the kernel, which limits the events that wait and sends a snapshot chunk by chunk. The
//! client library would keep the whole snapshot, and 16 MiB of events, in this server's memory.

mod events;

use std::time::Duration;

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use axum::routing::get;
use folkmoot_admin::Code;
use folkmoot_client::{ConnectError, ErrorKind, WatchEnd, WatchError};
use folkmoot_proto::client::{NotAdmitted, ServerFrame, Watch, WatchScope};
use folkmoot_proto::session::ClientProcess;
use folkmoot_proto::{WatchId, Zxid};
use folkmoot_relay::{Ask, Failure, Unavailable};
use futures_util::stream;
use serde::Deserialize;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout, timeout_at};

pub(super) use self::events::{Chunk, Existing, ended};
use self::events::{Events, Kind};
use super::caller::Caller;
use super::error::ApiError;
use super::fields::{NodePath, for_each_path};
use super::input::Query;
use super::own_session::{BEGIN_WITHIN, OwnSession, UNREAD_MAX};
use super::streams::{self, no_leader};

/// The silence after which a comment is due.
const COMMENT_AFTER: Duration = Duration::from_secs(15);

/// The channel to the response. An error is the last item.
type Sink = mpsc::Sender<Result<String, ApiError>>;

pub(super) fn routes() -> Router {
    for_each_path("/v1/watch", get(watch))
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Scope {
    #[default]
    Node,
    Children,
    Recursive,
}

impl From<Scope> for WatchScope {
    fn from(scope: Scope) -> Self {
        match scope {
            Scope::Node => Self::Node,
            Scope::Children => Self::Children,
            Scope::Recursive => Self::Recursive,
        }
    }
}

#[derive(Clone, Copy, Deserialize)]
#[serde(deny_unknown_fields)]
struct Options {
    #[serde(default)]
    scope: Scope,
    #[serde(default)]
    snapshot: bool,
    #[serde(default)]
    data: bool,
    #[serde(default)]
    stat: bool,
    from: Option<u64>,
    count: Option<u64>,
    duration_ms: Option<u32>,
}

async fn watch(
    caller: Caller,
    NodePath(path): NodePath,
    Query(options): Query<Options>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let ended = |error| WatchError::Ended(WatchEnd::BadPath { error });
    folkmoot_proto::NodePath::check(&path).map_err(ended)?;
    let silence = streams::comment_after(&headers, COMMENT_AFTER)?;
    // A browser reconnects with its first URL, so the header overrides the query.
    let from = last_event_id(&headers)?.or(options.from).map(Zxid);
    let watch = Watch {
        id: WatchId::ZERO.next(),
        path: path.clone(),
        scope: options.scope.into(),
        from,
        with_snapshot: options.snapshot && from.is_none(),
        with_data: options.data,
    };
    let (sink, mut events) = mpsc::channel(1);
    tokio::spawn(serve(caller.clone(), watch, options, sink));
    // Until the first event, a failure can still be the status of the response.
    let first = timeout(BEGIN_WITHIN, events.recv()).await.ok().flatten();
    let after = BEGIN_WITHIN;
    let first = first.ok_or(WatchError::TimedOut { after })??;
    let rest = stream::unfold(Some((caller, path, events)), move |state| async move {
        let (caller, path, mut events) = state?;
        let comment = async {
            sleep(silence).await;
            streams::comment(&caller, &path).await
        };
        let text = tokio::select! {
            biased;
            event = events.recv() => event?,
            comment = comment => comment,
        };
        Some(match text {
            Ok(text) => (text, Some((caller, path, events))),
            Err(error) => (streams::end(Some(&error)), None),
        })
    });
    Ok(streams::respond(silence, first, rest))
}

fn last_event_id(headers: &HeaderMap) -> Result<Option<u64>, ApiError> {
    let Some(id) = headers.get("last-event-id") else {
        return Ok(None);
    };
    let zxid = id.to_str().ok().and_then(|id| id.parse().ok());
    let problem = "Last-Event-ID is not a zxid: send the last `id` of the stream";
    zxid.map(Some).ok_or_else(|| ApiError::bad_request(problem))
}

/// Runs a watch until it ends or its reader goes away, and closes its session.
async fn serve(caller: Caller, watch: Watch, options: Options, sink: Sink) {
    let mut stopping = caller.stopping();
    let (session, frames) = OwnSession::new(caller, ClientProcess::HTTP_WATCH);
    let ended = tokio::select! {
        biased;
        _ = stopping.wait_for(|is_stopping| *is_stopping) => Err(interrupted("the server is stopping")),
        ended = run(&session, frames, watch, options, &sink) => ended,
    };
    let last = async move {
        let last = ended.map(|()| streams::end(None));
        let _ = sink.send_timeout(last, UNREAD_MAX).await;
    };
    tokio::join!(last, session.close());
}

async fn run(
    session: &OwnSession,
    frames: mpsc::Receiver<ServerFrame>,
    watch: Watch,
    options: Options,
    sink: &Sink,
) -> Result<(), ApiError> {
    session.check_room()?;
    let (opened, terms) = session.open().await.map_err(failed)?;
    // This server has applied the opening of the session, and with it every transaction that another
    // server had sent before. A later zxid is wrong, and would hide events.
    if let Some(from) = watch.from.filter(|from| *from > opened) {
        let message = format!(
            "this cluster has not reached zxid {from}: resume with an id of its own, or begin again \
             with `snapshot=true`"
        );
        return Err(Code::Compacted.because(message).into());
    }
    tokio::select! {
        // The end of the stream can overtake the last event. A resumed watch delivers that again.
        biased;
        () = sink.closed() => Ok(()),
        ended = forward(frames, options, sink) => ended,
        failure = session.stream(Ask::Watch(watch)) => Err(failed(failure)),
        failure = session.keep_alive(terms) => Err(failed(failure)),
    }
}

/// Passes the events of a watch on until `count` or `duration_ms` is reached.
async fn forward(
    mut frames: mpsc::Receiver<ServerFrame>,
    options: Options,
    sink: &Sink,
) -> Result<(), ApiError> {
    let mut events = Events::new(options.data, options.stat);
    let (mut left, mut until) = (options.count, None);
    loop {
        let frame = match until {
            None => frames.recv().await,
            Some(until) if Instant::now() >= until => return Ok(()),
            Some(until) => match timeout_at(until, frames.recv()).await {
                Ok(frame) => frame,
                Err(_) => return Ok(()),
            },
        };
        let frame = frame.ok_or_else(|| interrupted("the server is stopping"))?;
        let Some((kind, text)) = events.handle(frame)? else {
            continue;
        };
        if let (Kind::Transaction, Some(left)) = (kind, &mut left) {
            if *left == 0 {
                return Ok(());
            }
            *left -= 1;
        }
        let sent = sink.send_timeout(Ok(text), UNREAD_MAX).await;
        sent.map_err(|_| interrupted("the events were not read"))?;
        // A snapshot is never cut short.
        if kind != Kind::PartOfSnapshot {
            if left == Some(0) {
                return Ok(());
            }
            let duration = options
                .duration_ms
                .map(|ms| Duration::from_millis(ms.into()));
            until = until.or(duration.map(|duration| Instant::now() + duration));
        }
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
fn interrupted(reason: &str) -> ApiError {
    let message = format!("the watch was interrupted ({reason}): resume it, on any server");
    ApiError::with_status(
        ErrorKind::WatchEnded,
        StatusCode::SERVICE_UNAVAILABLE,
        message,
    )
}
