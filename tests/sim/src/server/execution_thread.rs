//! The execution stage: it applies entries, serves clients, and makes at most one plugin call in a
//! turn (rule R7).

use folkmoot_core::driver::ExecutionInput;
use folkmoot_core::execution::{ClientEvent, ExecutionAction, Progress, Recipient};
use folkmoot_core::state::View as _;
use folkmoot_proto::batch::Batch;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::peer::PeerMessage;
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::{Incarnation, ServerId, Term};
use folkmoot_replication::checkpoint::CheckpointStore as _;
use folkmoot_replication::driver::ConsensusInput;

use super::engine::Engine;
use super::gateway_thread::{GATEWAY, ToGateway};
use super::{PendingCheckpoint, Server, SnapshotParcel, Thread, ToExecution, ToLog};
use crate::ctx::{Ctx, Happening};
use crate::faults::Fault;
use crate::invariants::access::frames::Arrival;
use crate::reach::operations::FrameKind;
use crate::seen::Event;
use crate::violation::{Checked, Violation, violation};
use crate::wires::Down;

/// A few records, so that entries change the state while a checkpoint is copied.
const CHECKPOINT_STEP_BYTES: usize = 512;

impl Server {
    /// Runs one turn of execution, and carries out its actions.
    pub(super) fn execution_turn(&mut self, ctx: &mut Ctx) -> Checked {
        if self.engine().is_none() {
            return Ok(());
        }
        let process = self.process.as_mut();
        let inputs = process.map(|process| std::mem::take(&mut process.to_execution));
        for input in inputs.unwrap_or_default() {
            self.execution_input(ctx, input)?;
        }
        let Some(process) = &mut self.process else {
            return Ok(());
        };
        let Some(engine) = &mut process.engine else {
            return Ok(());
        };
        if let Some((audit, real)) = ctx.checks.audit.as_mut().zip(engine.real()) {
            audit.continues(self.id, real.execution.state());
        }
        let (now, before) = (self.clock.now(ctx.now), engine.applied().zxid);
        if let Some(real) = engine.real() {
            real.prepare(now, self.state_limit);
        }
        let turn = engine.turn(now, &mut process.inbox);
        let (due, applied) = (engine.poll_timeout(), engine.applied().zxid);
        if applied > before && matches!(process.checkpoint, Some(PendingCheckpoint::Copying)) {
            ctx.seen.count(Event::DeltaInSteps);
        }
        let (actions, progress) = turn.map_err(|reason| {
            let facts = format!("server {}: {reason}", self.id);
            Violation::new("state_machine_safety", facts)
        })?;
        for action in actions {
            if let ExecutionAction::ToStream { stream, frame } = &action {
                ctx.checks.frame_sent((self.id, *stream), applied, frame)?;
                let (streams, oracle) = (&ctx.checks.streams, &ctx.checks.oracle);
                streams.check_refusal(oracle, (self.id, *stream), (before, applied), frame)?;
            }
            self.execution_action(ctx, action)?;
        }
        self.executed(ctx)?;
        if progress == Progress::More {
            self.wake(ctx, Thread::Execution);
        } else if let Some(due) = due {
            self.wake_at(ctx, Thread::Execution, self.clock.moment_of(due));
        }
        Ok(())
    }

    fn engine_mut(&mut self) -> Option<&mut Engine> {
        self.process.as_mut()?.engine.as_mut()
    }

    /// Queues an input, or handles one that concerns the state or the plugins.
    fn execution_input(&mut self, ctx: &mut Ctx, input: ToExecution) -> Checked {
        let Some(process) = &mut self.process else {
            return Ok(());
        };
        let real = process.engine.as_mut().and_then(Engine::real);
        match (input, real) {
            (ToExecution::Input(input), real) => {
                if let ExecutionInput::Client(event) = &input {
                    let applied = real.map(|real| real.execution.state().position().zxid);
                    let arrival = Arrival {
                        applied: applied.unwrap_or_default(),
                        is_from_relay: process.relay.has_sent(event),
                    };
                    ctx.checks.streams.received(self.id, event, arrival);
                    if let ClientEvent::Frame { frame, .. } = event {
                        ctx.checks.reached.note::<FrameKind>(frame);
                    }
                }
                process.inbox.push_back(input);
            }
            (ToExecution::Compiled { digest }, Some(real)) => {
                real.runtime.compiled(digest);
                let input = ExecutionInput::ComponentReady(digest);
                process.inbox.push_back(input);
            }
            (ToExecution::Heal, Some(real)) => real.runtime.heal(),
            (ToExecution::Compiled { .. } | ToExecution::Heal, None) => {}
            (ToExecution::MakeSnapshot { to, term }, _) => self.send_snapshot(ctx, to, term),
            (ToExecution::Install(meta), _) => self.install(ctx, meta)?,
            (ToExecution::CheckpointDone, _) => self.checkpoint_done(ctx),
        }
        Ok(())
    }

    fn execution_action(&mut self, ctx: &mut Ctx, action: ExecutionAction) -> Checked {
        match action.recipient() {
            Recipient::Listener(GATEWAY) => {
                self.give_gateway(ctx, ToGateway::Execution(action));
                return Ok(());
            }
            Recipient::AllListeners => self.give_gateway(ctx, ToGateway::Execution(action.clone())),
            Recipient::Listener(_) | Recipient::Server => {}
        }
        match action {
            ExecutionAction::NodesChanged { .. }
            | ExecutionAction::AccessChanged { .. }
            | ExecutionAction::Resuming { .. } => {
                panic!("only the gateway has subscribed")
            }
            ExecutionAction::Propose { batch } => {
                if let Some(real) = self.real_engine() {
                    ctx.checks.proposed(&batch.payload, real.proposal);
                }
                self.wake_holders(ctx, &batch.payload);
                self.give_network(ctx, ConsensusInput::Propose(batch));
            }
            ExecutionAction::ReadBarrier { context } => {
                ctx.checks.read_asked(context);
                self.give_network(ctx, ConsensusInput::ReadBarrier(context));
            }
            ExecutionAction::ConfirmLeadership { context } => {
                ctx.checks.confirmation_asked(context);
                self.give_network(ctx, ConsensusInput::ConfirmLeadership(context));
            }
            ExecutionAction::Applied { index } => {
                self.give_network(ctx, ConsensusInput::Applied(index));
            }
            ExecutionAction::InstallSnapshot { meta } => {
                self.later(ctx, 20_000, ToExecution::Install(meta));
            }
            ExecutionAction::ToPeer { to, message } => {
                ctx.send((self.id, to), PeerMessage::Execution(message));
            }
            ExecutionAction::ToStream { stream, frame } => {
                ctx.send_down(Some(stream), None, Down::Frame(stream, frame));
            }
            ExecutionAction::CloseStream { stream } => {
                ctx.send_down(Some(stream), None, Down::StreamClosed(stream));
            }
            ExecutionAction::ToControl { connection, reply } => {
                ctx.send_down(None, Some(connection), Down::Control(reply));
            }
            ExecutionAction::ToAllControls { reply } => {
                for connection in ctx.wires.to_server(self.id) {
                    ctx.send_down(None, Some(connection), Down::Control(reply.clone()));
                }
            }
            ExecutionAction::ExamineComponent { digest, ticket, .. } => {
                let input =
                    ExecutionInput::Examined((digest, ticket), crate::runtime::examine(digest));
                self.later(ctx, 30_000, ToExecution::Input(input));
            }
            ExecutionAction::AskPolicy { id, call } => {
                ctx.trace.note(ctx.now, "policy", [self.id.0, id.0], || {
                    let tables = call.tables.iter().flatten();
                    let first = tables.map(|table| format!("{table:?}")).next();
                    format!("{} asks {}: {first:?}", self.id, call.digest)
                });
                if crate::policies::shows_samples(&call) {
                    ctx.seen.count(Event::SamplesShown);
                }
                if crate::policies::shows_earlier_loads(&call) {
                    ctx.seen.count(Event::EarlierLoadsShown);
                }
                if crate::policies::shows_loads(&call) {
                    ctx.seen.count(Event::LoadsShown);
                }
                let real = self.engine_mut().and_then(Engine::real);
                let fails = real.is_some_and(|real| real.runtime.may_fail());
                if let Some(answer) = crate::policies::answer(&call, &mut self.dice, fails) {
                    let input = ExecutionInput::Policy(id, answer);
                    self.later(ctx, 40_000, ToExecution::Input(input));
                }
            }
            ExecutionAction::CompileComponent { digest, .. } => {
                self.later(ctx, 60_000, ToExecution::Compiled { digest });
            }
            ExecutionAction::Stop { reason } => {
                return Err(violation!("stopped", "server {} stops: {reason}", self.id));
            }
            ExecutionAction::HashAlarm { peer, index } => {
                return Err(violation!(
                    "state_hash",
                    "servers {} and {peer} have different states at entry {index}",
                    self.id
                ));
            }
            ExecutionAction::ReportBug(bug) => {
                let Some(event) = ctx.bug.as_ref().and_then(|planted| planted.reported(&bug))
                else {
                    return Err(violation!("bug", "server {} reports: {bug}", self.id));
                };
                ctx.seen.count(event);
            }
            ExecutionAction::ForgetComponent { .. } | ExecutionAction::GuestLog { .. } => {}
        }
        Ok(())
    }

    /// Resumes some of the paused clients whose sessions this batch expires.
    fn wake_holders(&mut self, ctx: &mut Ctx, batch: &[u8]) {
        let txns = Batch::decode(batch).map_or_else(|_| Vec::new(), |batch| batch.txns);
        for effect in txns.iter().flat_map(|txn| &txn.effects) {
            if let Effect::CloseSession {
                session,
                expired: true,
            } = effect
                && self.dice.chance(500)
            {
                let at = ctx.now.plus_micros(self.dice.delay(1_000));
                let fault = Fault::WakeHolder(*session);
                ctx.queue.push(at, Happening::Fault(fault));
            }
        }
    }

    /// Schedules the end of work outside the threads, which takes about `micros`.
    fn later(&mut self, ctx: &mut Ctx, micros: u64, input: ToExecution) {
        let at = ctx.now.plus_micros(self.dice.delay(micros));
        let (server, life) = (self.id, self.life);
        ctx.queue.push(
            at,
            Happening::WorkDone {
                server,
                life,
                input,
            },
        );
    }

    /// Checks what execution has applied, and begins a checkpoint when one is due.
    fn executed(&mut self, ctx: &mut Ctx) -> Checked {
        let Some(process) = &mut self.process else {
            return Ok(());
        };
        let Some(engine) = &mut process.engine else {
            return Ok(());
        };
        let applied = engine.applied();
        ctx.checks.applied(self.id, applied)?;
        if let Some(real) = engine.real() {
            real.count(&mut ctx.seen);
            let directory = (self.id, Incarnation(self.incarnation));
            let has_replayed = real.execution.status().has_replayed;
            (ctx.checks.replays).applied(directory, applied.index, has_replayed)?;
            let bytes = real.execution.state().counters().bytes;
            ctx.checks.measured(applied.zxid, bytes);
            ctx.checks
                .recounts
                .applied(self.id, real.execution.state())?;
            if let Some(audit) = &mut ctx.checks.audit {
                audit.applied(self.id, real.execution.state())?;
            }
            if let Some(difference) = real.runtime.difference.take() {
                return Err(Violation::new("warm_as_fresh", difference));
            }
        }
        if let Some(pending @ PendingCheckpoint::Copying) = &mut process.checkpoint {
            *pending = engine.copy_checkpoint(CHECKPOINT_STEP_BYTES);
        }
        let due = process.checkpointed.0 + self.personality.checkpoint_every;
        let is_due = applied.index.0 >= due || engine.dirty_bytes() >= self.personality.dirty_bytes;
        if is_due && process.checkpoint.is_none() && !process.installing {
            process.checkpointed = applied.index;
            process.checkpoint = Some(engine.copy_checkpoint(CHECKPOINT_STEP_BYTES));
            self.later(ctx, 20_000, ToExecution::CheckpointDone);
            // Execution may have waited for the checkpoint.
            self.wake(ctx, Thread::Execution);
        }
        Ok(())
    }

    fn checkpoint_done(&mut self, ctx: &mut Ctx) {
        let pending = self
            .process
            .as_mut()
            .and_then(|process| process.checkpoint.take());
        let Some((pending, engine)) = pending.zip(self.engine_mut()) else {
            return;
        };
        let delta = pending.finish(engine);
        let meta = delta.meta.clone();
        self.write_checkpoint(ctx, delta);
        self.give_log(ctx, ToLog::Compact(meta));
    }

    /// Makes a prepared snapshot current, and continues on its state.
    fn install(&mut self, ctx: &mut Ctx, meta: StateMeta) -> Checked {
        let installed = self.store.install_prepared();
        assert!(
            installed.is_ok(),
            "server {} has no snapshot prepared",
            self.id
        );
        ctx.trace
            .note(ctx.now, "installed", [self.id.0, meta.index.0], || {
                format!("{}: entry {}", self.id, meta.index)
            });
        if let Some(process) = &mut self.process
            && let Some(engine) = &mut process.engine
        {
            process.installing = false;
            process.checkpoint = None;
            process.checkpointed = meta.index;
            let replaced = engine.replace_state(self.clock.now(ctx.now), &self.store);
            replaced.map_err(|reason| violation!("recovery", "server {}: {reason}", self.id))?;
        }
        self.give_log(ctx, ToLog::Compact(meta));
        Ok(())
    }

    fn send_snapshot(&mut self, ctx: &mut Ctx, to: ServerId, term: Term) {
        let Some((meta, records)) = self.engine_mut().and_then(Engine::snapshot) else {
            return;
        };
        let parcel = SnapshotParcel {
            from: self.id,
            to,
            from_life: self.life,
            link_epoch: ctx.network.epoch(self.id, to),
            term,
            meta,
            records,
        };
        let last = parcel.meta.index;
        self.give_network(ctx, ConsensusInput::SnapshotBegun(to, last));
        // This delay has no long tail, unlike others. The sender notices a broken stream only at
        // its end, and the next snapshot must still arrive while the cluster recovers.
        let typical = self.personality.snapshot;
        let takes = self.dice.between(typical / 2, typical + typical / 2);
        ctx.send_snapshot(Box::new(parcel), takes);
    }

    /// Stores a snapshot that has arrived from a peer. Returns false if it is refused: like the
    /// real checkpoint thread, a server refuses further snapshots until consensus has decided on
    /// this one.
    pub(crate) fn receive_snapshot(&mut self, ctx: &mut Ctx, parcel: SnapshotParcel) -> bool {
        let Some(process) = &mut self.process else {
            return false;
        };
        if process.installing || self.paused || process.consensus.is_none() {
            return false;
        }
        let Ok(mut writer) = self.store.begin_full(parcel.meta.clone()) else {
            return false;
        };
        if writer
            .write(parcel.records)
            .and_then(|()| writer.finish())
            .is_err()
        {
            return false;
        }
        process.installing = true;
        let SnapshotParcel { term, meta, .. } = parcel;
        self.give_network(ctx, ConsensusInput::SnapshotPrepared(term, meta));
        ctx.seen.count(Event::SnapshotReceived);
        true
    }
}
