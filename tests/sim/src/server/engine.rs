//! The execution of a server: the kernel's own, or the small model in clusters without it.

use std::collections::VecDeque;

use bytes::Bytes;
use folkmoot_core::driver::{ExecutionInput, execution_turn};
use folkmoot_core::execution::{Execution, ExecutionAction, ExecutionConfig, Progress};
use folkmoot_core::state::{Delta, Span, State, View as _};
use folkmoot_proto::record::{RecordChange, StateMeta};
use folkmoot_proto::zookeeper::ROOT;
use folkmoot_proto::{LogIndex, Now, ServerId, Tick, Zxid};
use folkmoot_replication::checkpoint::CheckpointStore as _;
use folkmoot_replication::consensus::Replay;

use super::PendingCheckpoint;
use super::gateway_thread::GATEWAY;
use super::plain::PlainEngine;
use crate::dice::Dice;
use crate::invariants::Proposal;
use crate::runtime::NativeRuntime;
use crate::seen::{Event, Seen};
use crate::store::SimStore;
use crate::{Layers, MakeGuests};

#[derive(Debug)]
pub(crate) enum Engine {
    Plain(Box<PlainEngine>),
    Real(Box<RealEngine>),
}

/// The kernel's execution, with its plugins.
#[derive(Debug)]
pub(crate) struct RealEngine {
    pub(crate) execution: Execution,
    pub(crate) runtime: NativeRuntime,
    /// The number of transactions in the overlay after the last turn.
    overlay_txns: u64,
    /// The circumstances of the batches that it executes.
    pub(super) proposal: Proposal,
}

/// The position and the hash of a server's applied state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Applied {
    pub(crate) index: LogIndex,
    pub(crate) zxid: Zxid,
    pub(crate) hash: u64,
}

/// The settings of a new engine.
#[derive(Debug)]
pub(super) struct EngineOptions<'a> {
    pub(super) layers: Layers,
    pub(super) guests: Option<MakeGuests>,
    pub(super) server: ServerId,
    pub(super) run: u64,
    pub(super) seed: u64,
    pub(super) now: Now,
    pub(super) bootstrap: &'a Bytes,
    pub(super) queue_requests: usize,
    pub(super) batches_in_flight: usize,
    pub(super) dirty_bytes: usize,
    pub(super) turn_inputs: usize,
    pub(super) container_check_ms: u64,
    pub(super) replay: Replay,
}

impl Engine {
    /// Creates an engine on the state in `store`, or on the state before entry 1.
    pub(super) fn load(options: &EngineOptions<'_>, store: &SimStore) -> Result<Self, String> {
        if options.layers != Layers::Whole {
            let meta = store.current().cloned();
            let meta = meta.unwrap_or_else(PlainEngine::empty_meta);
            let plain = PlainEngine::new(options.seed, options.server, options.run, meta);
            return Ok(Self::Plain(Box::new(plain)));
        }
        let state = match load_state(store)? {
            None => State::new(options.bootstrap.clone()).map_err(|error| error.to_string())?,
            Some(state) => state,
        };
        let mut config = ExecutionConfig::new(options.server, options.run);
        config.hash_interval = 64;
        config.replay = options.replay;
        config.contains_panics = true;
        // Small steps, so that the state changes during a recount.
        (config.recount_interval_ms, config.recount_records_max) = (10_000, 32);
        config.queue_requests_max = options.queue_requests;
        config.batches_in_flight_max = options.batches_in_flight;
        config.dirty_bytes_max = options.dirty_bytes;
        config.turn_inputs_max = options.turn_inputs;
        config.container_check_ms = options.container_check_ms;
        let mut execution = Execution::new(config, state, options.now);
        execution.subscribe(GATEWAY, ROOT);
        Ok(Self::Real(Box::new(RealEngine {
            execution,
            runtime: NativeRuntime::new(Dice::new(options.seed, "plugins"), options.guests),
            overlay_txns: 0,
            proposal: Proposal {
                limit: u64::MAX,
                wall: options.now.wall,
                level: 0,
            },
        })))
    }

    pub(crate) fn real(&mut self) -> Option<&mut RealEngine> {
        match self {
            Self::Real(real) => Some(real),
            Self::Plain(_) => None,
        }
    }

    /// Continues on the state of an installed snapshot.
    pub(super) fn replace_state(&mut self, now: Now, store: &SimStore) -> Result<(), String> {
        match self {
            Self::Plain(plain) => plain.replace_state(store.current().cloned()),
            Self::Real(real) => {
                let state = load_state(store)?.ok_or("no snapshot is installed")?;
                real.execution.replace_state(now, state);
            }
        }
        Ok(())
    }

    /// Runs one turn. Returns its actions, and whether the next one must follow immediately.
    pub(super) fn turn(
        &mut self,
        now: Now,
        inbox: &mut VecDeque<ExecutionInput>,
    ) -> Result<(Vec<ExecutionAction>, Progress), String> {
        match self {
            Self::Plain(plain) => Ok((plain.turn(now.tick, inbox)?, Progress::Idle)),
            Self::Real(real) => {
                let inputs = std::iter::from_fn(|| inbox.pop_front());
                let RealEngine {
                    execution, runtime, ..
                } = &mut **real;
                Ok(execution_turn(execution, runtime, now, inputs))
            }
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Tick> {
        match self {
            Self::Plain(plain) => plain.poll_timeout(),
            Self::Real(real) => real.execution.poll_timeout(),
        }
    }

    pub(crate) fn applied(&self) -> Applied {
        match self {
            Self::Plain(plain) => {
                let meta = plain.meta();
                Applied {
                    index: meta.index,
                    zxid: meta.zxid,
                    hash: meta.state_hash,
                }
            }
            Self::Real(real) => {
                let state = real.execution.state();
                let position = state.position();
                Applied {
                    index: position.index,
                    zxid: position.zxid,
                    hash: state.state_hash(),
                }
            }
        }
    }

    /// Returns the bytes that the next checkpoint would write.
    pub(super) fn dirty_bytes(&self) -> usize {
        match self {
            Self::Plain(_) => 0,
            Self::Real(real) => real.execution.state().dirty_bytes(),
        }
    }

    /// Copies about `bytes` of the changes since the last checkpoint.
    pub(super) fn copy_checkpoint(&mut self, bytes: usize) -> PendingCheckpoint {
        match self {
            Self::Plain(plain) => PendingCheckpoint::Writing(Delta {
                meta: plain.meta().clone(),
                changes: plain.records(),
            }),
            Self::Real(real) => match real.execution.state_mut().copy_delta(bytes) {
                Some(delta) => PendingCheckpoint::Writing(delta.sort()),
                None => PendingCheckpoint::Copying,
            },
        }
    }

    /// Returns the whole state, as records in the order of their keys.
    pub(super) fn snapshot(&mut self) -> Option<(StateMeta, Vec<RecordChange>)> {
        match self {
            Self::Plain(plain) => Some((plain.meta().clone(), plain.records())),
            Self::Real(real) => real.snapshot(),
        }
    }
}

/// Returns the state in `store`, or none before the first checkpoint.
pub(super) fn load_state(store: &SimStore) -> Result<Option<State>, String> {
    let Some((meta, records)) = store.load().map_err(|error| error.to_string())? else {
        return Ok(None);
    };
    let records = records.filter_map(|record| {
        let record = record.ok()?;
        Some((record.key, record.value?))
    });
    let state = State::from_records(&meta, records);
    state.map(Some).map_err(|error| error.to_string())
}

impl RealEngine {
    /// Prepares a turn. A new limit waits for an empty overlay, so that each batch has only one.
    pub(super) fn prepare(&mut self, now: Now, limit: u64) {
        // Only a transaction in the overlay can have seen the clock before it jumped back.
        if self.overlay_txns == 0 {
            self.proposal.level = self.execution.state().feature_level();
        }
        self.proposal.wall = match self.overlay_txns {
            0 => now.wall,
            _ => self.proposal.wall.max(now.wall),
        };
        if limit != self.proposal.limit && self.overlay_txns == 0 {
            self.proposal.limit = limit;
            self.execution.set_state_limit(limit);
        }
    }

    /// Counts the events of the plugin runtime.
    pub(super) fn count(&mut self, seen: &mut Seen) {
        for _ in 0..std::mem::take(&mut self.runtime.dropped) {
            seen.count(Event::InstanceDropped);
        }
        for _ in 0..std::mem::take(&mut self.runtime.faulted) {
            seen.count(Event::PluginFault);
        }
        for _ in 0..std::mem::take(&mut self.runtime.resyncs) {
            seen.count(Event::Resync);
        }
        if std::mem::take(&mut self.runtime.discarded) > 0 && self.overlay_txns > 0 {
            seen.count(Event::OverlayDropped);
        }
        self.overlay_txns = self.execution.status().overlay_txns;
    }

    fn snapshot(&mut self) -> Option<(StateMeta, Vec<RecordChange>)> {
        all_records(self.execution.state_mut())
    }
}

/// Reads a view of the whole state without interruption. The state's own tests cover views that are
/// read in chunks while the state changes.
pub(crate) fn all_records(state: &mut State) -> Option<(StateMeta, Vec<RecordChange>)> {
    let view = state.open_view(Span::Everything).ok()?;
    let meta = state.view_meta(view).cloned();
    let mut records = Vec::new();
    loop {
        let chunk = state.read_view(view, 64 * 1024);
        records.extend(chunk.records.into_iter().map(|(key, value)| RecordChange {
            key,
            value: Some(value),
        }));
        if chunk.last {
            break;
        }
    }
    state.close_view(view);
    Some((meta?, records))
}
