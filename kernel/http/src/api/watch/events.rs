//! Turns the frames of a watch into server-sent events.
//!
//! An event has an id only if the watch has delivered everything up to that zxid (rule R29).

use std::time::{Duration, Instant};

use folkmoot_admin::Code;
use folkmoot_admin::nodes::{At, Change, Changes};
use folkmoot_client::{Stat, WatchEnd, WatchError};
use folkmoot_proto::client::ServerFrame;
use serde::Serialize;

use super::interrupted;
use crate::api::error::ApiError;
use crate::api::streams::{event, with_id};

/// The least time between two events of progress. The kernel reports it with each heartbeat.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Transaction,
    /// A chunk of a snapshot, except the last one.
    PartOfSnapshot,
    /// The last chunk of a snapshot, or progress.
    Position,
}

pub(super) struct Events {
    with_data: bool,
    with_stat: bool,
    /// The changes of a transaction whose last frame is missing.
    partial: Vec<folkmoot_client::Change>,
    has_chunk: bool,
    progressed: Option<Instant>,
}

#[derive(Serialize)]
pub(in crate::api) struct Chunk<'a> {
    pub(in crate::api) changes: &'a [Existing<'a>],
    pub(in crate::api) first: bool,
    pub(in crate::api) last: bool,
}

#[derive(Serialize)]
pub(in crate::api) struct Existing<'a> {
    #[serde(flatten)]
    pub(in crate::api) node: Change<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::api) stat: Option<Stat>,
}

#[derive(Serialize)]
struct Nothing {}

impl Events {
    pub(super) fn new(with_data: bool, with_stat: bool) -> Self {
        Self {
            with_data,
            with_stat,
            partial: Vec::new(),
            has_chunk: false,
            progressed: None,
        }
    }

    /// Returns the event that a frame completes, or the error with which it ends the watch.
    pub(super) fn handle(
        &mut self,
        frame: ServerFrame,
    ) -> Result<Option<(Kind, String)>, ApiError> {
        let (with_data, with_stat) = (self.with_data, self.with_stat);
        Ok(Some(match frame {
            ServerFrame::Events {
                zxid,
                changes,
                last,
                ..
            } => {
                self.partial.extend(changes);
                if !last {
                    return Ok(None);
                }
                let whole = std::mem::take(&mut self.partial);
                let changes = whole.iter().map(|change| Change::new(change, with_data));
                let changes = &changes.collect::<Vec<_>>();
                let text = with_id("transaction", zxid, Changes { changes });
                (Kind::Transaction, text)
            }
            ServerFrame::WatchSnapshot {
                zxid, nodes, last, ..
            } => {
                let changes = nodes.iter().map(|of| Existing {
                    node: Change::from_snapshot(of, with_data),
                    stat: with_stat.then_some(of.stat),
                });
                let facts = Chunk {
                    changes: &changes.collect::<Vec<_>>(),
                    first: !std::mem::replace(&mut self.has_chunk, true),
                    last,
                };
                match last {
                    true => (Kind::Position, with_id("snapshot", zxid, facts)),
                    false => (Kind::PartOfSnapshot, event("snapshot", &At { zxid, facts })),
                }
            }
            ServerFrame::Progress { zxid, .. } => {
                if self
                    .progressed
                    .is_some_and(|at| at.elapsed() < PROGRESS_EVERY)
                {
                    return Ok(None);
                }
                self.progressed = Some(Instant::now());
                (Kind::Position, with_id("progress", zxid, Nothing {}))
            }
            ServerFrame::WatchEnded { reason, .. } => return Err(ended(reason.into())),
            _ => return Ok(None),
        }))
    }
}

pub(in crate::api) fn ended(reason: WatchEnd) -> ApiError {
    match reason {
        WatchEnd::Compacted { floor } => {
            let message = format!(
                "this server has only the events after zxid {floor}: try the other servers, or \
                 begin again with `snapshot=true` and without an id"
            );
            ApiError::from(Code::Compacted.because(message)).with("floor", floor)
        }
        WatchEnd::TooSlow { .. } if reason != WatchEnd::ACCESS_DENIED => {
            interrupted(&reason.to_string())
        }
        WatchEnd::SessionEnded => interrupted("its session has ended"),
        reason => WatchError::Ended(reason).into(),
    }
}
