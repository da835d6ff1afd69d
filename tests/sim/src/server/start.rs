//! How a server starts, from an existing or an empty data directory. First the log makes sure that
//! what it has read is durable (rule R22). Then a snapshot that was in progress is installed or
//! discarded (rule R25), the state is loaded, and consensus begins.

use std::collections::VecDeque;

use folkmoot_proto::{Incarnation, LogIndex, Term};
use folkmoot_replication::checkpoint::CheckpointStore as _;
use folkmoot_replication::clock::ActiveClock;
use folkmoot_replication::consensus::{Consensus, ConsensusConfig, RecoveredLog, Replay};
use folkmoot_replication::health::Health;
use folkmoot_replication::log::{Log, LogConfig, LogOrigin, RecoverError, SnapshotStep};

use super::engine::{Engine, EngineOptions};
use super::relay_thread::RelayThread;
use super::{CLUSTER, Process, Server, Thread, gateway_thread};
use crate::Layers;
use crate::ctx::Ctx;
use crate::invariants::logs::Print;
use crate::seen::Event;
use crate::violation::{Checked, Violation, violation};

/// The log of a process.
#[derive(Debug)]
pub(super) enum LogPort {
    /// Records in memory, for clusters of consensus alone.
    Model,
    /// The kernel's log, on a simulated disk.
    Real(Box<Log>),
}

/// The recovered log of a process that has not begun yet.
#[derive(Debug)]
pub(super) struct Starting {
    recovered: RecoveredLog,
    snapshot: SnapshotStep,
}

/// Returns whether the start is refused because a segment's header is lost. It exists only once, so
/// that an operator has to decide. Any other damage is repaired.
fn lost_header(error: &RecoverError) -> bool {
    matches!(
        error,
        RecoverError::HeaderLost { .. } | RecoverError::Gap { .. }
    )
}

impl Server {
    /// Starts a process on the server's data directory. Returns false if the directory cannot be
    /// used.
    pub(crate) fn start(&mut self, ctx: &mut Ctx) -> Result<bool, Violation> {
        assert!(!self.is_up(), "server {} is already running", self.id);
        let (log, starting) = match self.layers {
            Layers::Consensus => self.open_model(),
            Layers::Log | Layers::Whole => match self.open_log() {
                Ok(opened) => opened,
                Err(error) => {
                    ctx.trace.note(ctx.now, "refuses", [self.id.0], || {
                        format!("{}: {error}", self.id)
                    });
                    return match self.rotted && lost_header(&error) {
                        true => Ok(false),
                        false => Err(self.cannot_start(&error)),
                    };
                }
            },
        };
        let clock = ActiveClock::for_network(self.clock.tick(ctx.now));
        self.process = Some(Process {
            consensus: None,
            engine: None,
            clock,
            health: Health::new(self.id, &clock),
            log,
            starting: Some(starting),
            to_network: VecDeque::new(),
            to_execution: VecDeque::new(),
            inbox: VecDeque::new(),
            to_log: VecDeque::new(),
            gateway: gateway_thread::new_gateway(),
            to_gateway: VecDeque::new(),
            relay: RelayThread::new(),
            syncing: false,
            space_due: None,
            has_room: true,
            installing: false,
            checkpoint: None,
            checkpointed: LogIndex::ZERO,
            term: Term::ZERO,
        });
        for thread in [Thread::Network, Thread::Execution, Thread::Log] {
            self.wake(ctx, thread);
        }
        Ok(true)
    }

    fn open_model(&self) -> (LogPort, Starting) {
        let applied = self
            .store
            .current()
            .map_or(LogIndex::ZERO, |meta| meta.index);
        let prepared = self.store.prepared().ok().flatten();
        let counts = prepared.is_some_and(|meta| self.model.base_index() >= meta.index);
        let starting = Starting {
            recovered: self.model.recover(applied, self.marked),
            snapshot: match counts {
                true => SnapshotStep::Install,
                false => SnapshotStep::Discard,
            },
        };
        (LogPort::Model, starting)
    }

    pub(super) fn log_config(&self) -> LogConfig {
        LogConfig {
            cluster: CLUSTER,
            server: self.id,
            incarnation: Incarnation(self.incarnation),
            segment_bytes: self.personality.segment_bytes,
            recent_bytes_max: self.personality.cache_bytes,
        }
    }

    fn open_log(&self) -> Result<(LogPort, Starting), RecoverError> {
        let config = self.log_config();
        let prepared = self.store.prepared().ok().flatten();
        match Log::recover(&config, &self.disk, self.store.current(), prepared.as_ref()) {
            Ok(recovered) => Ok((
                LogPort::Real(Box::new(recovered.log)),
                Starting {
                    recovered: recovered.state,
                    snapshot: recovered.snapshot,
                },
            )),
            Err(RecoverError::NoLog) if !self.began => {
                let origin = match self.marked {
                    false => LogOrigin::Bootstrap,
                    true => LogOrigin::Wiped,
                };
                let (log, recovered) = Log::create(config, origin);
                let snapshot = SnapshotStep::Discard;
                Ok((
                    LogPort::Real(Box::new(log)),
                    Starting {
                        recovered,
                        snapshot,
                    },
                ))
            }
            Err(error) => Err(error),
        }
    }

    /// Continues the start once the log has started: loads the state and starts consensus.
    pub(super) fn begin(&mut self, ctx: &mut Ctx) -> Checked {
        let starting = self
            .process
            .as_mut()
            .and_then(|process| process.starting.take());
        let Some(Starting {
            mut recovered,
            snapshot,
        }) = starting
        else {
            return Ok(());
        };
        let settled = match snapshot {
            SnapshotStep::Install if self.has_prepared() => self.store.install_prepared(),
            SnapshotStep::Install => Ok(()),
            SnapshotStep::Discard => self.store.discard_prepared(),
        };
        assert!(settled.is_ok(), "the store in memory does not fail");
        let applied = self
            .store
            .current()
            .map_or(LogIndex::ZERO, |meta| meta.index);
        recovered.applied = applied;
        self.note_recovered(ctx, &recovered, applied)?;
        let term = recovered.term;
        let mut consensus = self.make_consensus(ctx, recovered)?;
        let replay = consensus.resume_from(self.mark.start(Incarnation(self.incarnation)));
        let engine = self.load_engine(ctx, replay)?;
        ctx.checks.counts_by(self.id, consensus.servers())?;
        self.began = true;
        if let Some(process) = &mut self.process {
            process.checkpointed = applied;
            process.term = term;
            process.engine = Some(engine);
            process.consensus = Some(consensus);
        }
        self.wake(ctx, Thread::Network);
        self.wake(ctx, Thread::Execution);
        Ok(())
    }

    fn has_prepared(&self) -> bool {
        self.store.prepared().ok().flatten().is_some()
    }

    fn make_consensus(
        &mut self,
        ctx: &mut Ctx,
        recovered: RecoveredLog,
    ) -> Result<Consensus, Violation> {
        let tick = self.read_clock(ctx.now);
        let seed = self.dice.bits();
        let mut config =
            ConsensusConfig::new(self.id, Incarnation(self.incarnation), self.life + 1);
        config.feature_level = self.feature_level;
        config.cache_bytes_max = self.personality.cache_bytes;
        config.append_bytes_max = self.personality.append_bytes;
        config.unapplied_bytes_max = self.personality.unapplied_bytes;
        config.inflight_bytes_max = 4 * self.personality.append_bytes;
        let made = Consensus::start(config, recovered, self.bootstrap.clone(), seed, tick);
        made.map_err(|error| self.cannot_start(&error))
    }

    fn cannot_start(&self, error: &dyn std::error::Error) -> Violation {
        violation!("recovery", "server {} cannot start: {error}", self.id)
    }

    fn note_recovered(
        &mut self,
        ctx: &mut Ctx,
        recovered: &RecoveredLog,
        applied: LogIndex,
    ) -> Checked {
        if recovered.damaged_up_to.is_some() {
            ctx.seen.count(Event::DamageFound);
        }
        ctx.trace.note(
            ctx.now,
            "start",
            [
                self.id.0,
                self.life,
                recovered.term.0,
                recovered.last_index.0,
                applied.0,
            ],
            || {
                format!(
                    "{}: term {}, entries up to {}, applied {applied}, damaged up to {:?}",
                    self.id, recovered.term, recovered.last_index, recovered.damaged_up_to
                )
            },
        );
        let base = recovered.base.as_ref().map(|base| (base.index, base.term));
        let base: (LogIndex, Term) = base.unwrap_or_default();
        let prints = self.log_prints(base.0, recovered.last_index)?;
        ctx.checks.recovered(self.id, base, &prints, applied)
    }

    /// Returns all entries of the log after `base`.
    fn log_prints(&self, base: LogIndex, last: LogIndex) -> Result<Vec<Print>, Violation> {
        let log = self.process.as_ref().map(|process| &process.log);
        let Some(LogPort::Real(log)) = log else {
            return Ok(self.model.entries().map(Print::of).collect());
        };
        let mut prints = Vec::new();
        while base.0 + (prints.len() as u64) < last.0 {
            let from = LogIndex(base.0 + prints.len() as u64 + 1);
            let read = log.read(&self.disk, from, last, usize::MAX);
            let read = read.map_err(|error| self.cannot_start(&error))?;
            if read.is_empty() {
                let facts = format!("server {} lacks entry {from} of {last}", self.id);
                return Err(Violation::new("recovery", facts));
            }
            prints.extend(read.iter().map(Print::of));
        }
        Ok(prints)
    }

    /// Creates execution on the state in the store.
    fn load_engine(&mut self, ctx: &mut Ctx, replay: Replay) -> Result<Engine, Violation> {
        let options = EngineOptions {
            layers: self.layers,
            guests: self.guests,
            server: self.id,
            run: self.life + 1,
            seed: self.dice.bits(),
            now: self.clock.now(ctx.now),
            bootstrap: &self.bootstrap,
            queue_requests: self.personality.queue_requests,
            batches_in_flight: self.personality.batches_in_flight,
            dirty_bytes: self.personality.dirty_bytes,
            container_check_ms: self.personality.container_check_ms,
            replay,
            turn_inputs: self.personality.execution_inputs,
        };
        Engine::load(&options, &self.store)
            .map_err(|reason| violation!("recovery", "server {}: {reason}", self.id))
    }
}
