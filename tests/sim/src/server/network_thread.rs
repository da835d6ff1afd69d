//! The network stage: it runs the turns of consensus, carries out the actions, and checks them.

use folkmoot_core::driver::ExecutionInput;
use folkmoot_proto::entry::EntryKind;
use folkmoot_proto::peer::{PeerMessage, ReadContext};
use folkmoot_proto::{ServerId, Term};
use folkmoot_replication::checkpoint::CheckpointStore as _;
use folkmoot_replication::consensus::{Action, ConsensusEvent, PersistId, ProposeRefused, Role};
use folkmoot_replication::driver::{ConsensusInput, consensus_turn};
use folkmoot_replication::log::{CommitMark, LogRecord};

use super::{Server, Thread, ToExecution, ToLog};
use crate::ambushes::Opening;
use crate::ctx::{Ctx, Happening};
use crate::faults::Fault;
use crate::invariants::First;
use crate::seen::Event;
use crate::violation::Checked;

/// The run in the contexts of [`Server::probe_read`]. Those of execution begin at 1.
const PROBES: u64 = 0;

impl Server {
    pub(crate) fn note_message(&mut self, from: ServerId, message: &PeerMessage) {
        if let Some(process) = &mut self.process {
            (process.health.peers).received(from, message, process.clock.now());
        }
    }

    /// Runs one turn of consensus, and carries out its actions.
    pub(super) fn network_turn(&mut self, ctx: &mut Ctx) -> Checked {
        let Some(process) = &mut self.process else {
            return Ok(());
        };
        let Some(consensus) = &mut process.consensus else {
            return Ok(());
        };
        let waiting = process.to_network.len();
        let taken = waiting.min(self.personality.network_inputs);
        let inputs: Vec<_> = process.to_network.drain(..taken).collect();
        for input in &inputs {
            match input {
                ConsensusInput::Durable(id) => ctx.checks.logs.durable(self.id, *id),
                ConsensusInput::Message(from, _, message) => {
                    ctx.checks.quorums.received(self.id, *from, message);
                }
                _ => {}
            }
        }
        let now = process.clock.advance(self.clock.tick(ctx.now));
        let mut actions = consensus_turn(consensus, now, inputs);
        let due = process.clock.next_reading(consensus.poll_timeout());
        actions.extend(super::health::review(self, ctx));
        let servers_changed = actions.contains(&Action::ServersChanged);
        for action in actions {
            self.consensus_action(ctx, action)?;
        }
        self.check_turn(ctx, servers_changed)?;
        if taken < waiting {
            self.wake(ctx, Thread::Network);
        } else {
            self.wake_at(ctx, Thread::Network, self.clock.moment_of(due));
        }
        Ok(())
    }

    /// Checks the state of consensus after a turn.
    fn check_turn(&self, ctx: &mut Ctx, servers_changed: bool) -> Checked {
        let Some(consensus) = self.consensus() else {
            return Ok(());
        };
        if servers_changed {
            ctx.checks.counts_by(self.id, consensus.servers())?;
        }
        let is_first = ctx
            .checks
            .commits(self.id, consensus.status().commit_index)?;
        if let Some(leader) = consensus
            .leader()
            .filter(|leader| is_first && *leader != self.id)
        {
            ctx.seen.count(Event::EarlyCommit);
            self.count_if_joint(ctx, Event::EarlyCommitWhileJoint);
            ctx.ambush(Opening::EarlyCommit { leader });
        }
        Ok(())
    }

    fn count_if_joint(&self, ctx: &mut Ctx, event: Event) {
        if self
            .consensus()
            .is_some_and(|machine| machine.servers().is_joint())
        {
            ctx.seen.count(event);
        }
    }

    /// Requests a read barrier for the checks alone.
    pub(crate) fn probe_read(&mut self, ctx: &mut Ctx) {
        if self.consensus().is_some() {
            self.probes += 1;
            let context = ReadContext {
                server: self.id,
                run: PROBES,
                sequence: self.probes,
            };
            ctx.checks.read_asked(context);
            self.give_network(ctx, ConsensusInput::ReadBarrier(context));
        }
    }

    fn persist(&mut self, ctx: &mut Ctx, id: PersistId, records: Vec<LogRecord>) -> Checked {
        let truncates = |record: &LogRecord| matches!(record, LogRecord::Truncate { .. });
        let before = records
            .iter()
            .any(truncates)
            .then(|| ctx.checks.servers_of(self.id).cloned());
        if let Some(listed) = ctx.checks.persisted(self.id, id, &records)? {
            if listed.is_joint() {
                ctx.seen.count(Event::JointPhase);
            }
            ctx.ambush(Opening::ServersAppended { leader: self.id });
        }
        if let Some(before) = before {
            ctx.seen.count(Event::ConflictRepaired);
            if before.as_ref() != ctx.checks.servers_of(self.id) {
                ctx.seen.count(Event::ChangeUndone);
                ctx.ambush(Opening::ServersTruncated(self.id));
            }
        }
        for record in &records {
            if let (LogRecord::HardState { term, .. }, Some(process)) = (record, &mut self.process)
            {
                process.term = *term;
            }
        }
        self.give_log(ctx, ToLog::Append(id, records));
        Ok(())
    }

    fn begin_mark(&mut self, ctx: &mut Ctx, mark: CommitMark, sync: bool) {
        let mut takes = self.mark.begin(mark, sync);
        if sync {
            takes += self.disk.duration(self.personality.sync);
        }
        let marked = Happening::Marked {
            server: self.id,
            life: self.life,
        };
        ctx.queue.push(ctx.now.plus_micros(takes), marked);
    }

    pub(crate) fn finish_mark(&mut self, ctx: &mut Ctx, life: u64) {
        if life == self.life {
            self.mark.finish();
            self.give_network(ctx, ConsensusInput::Marked);
        }
    }

    fn consensus_action(&mut self, ctx: &mut Ctx, action: Action) -> Checked {
        match action {
            Action::Send { to, message } => {
                ctx.checks.sent(self.id, &message)?;
                ctx.send((self.id, to), PeerMessage::Consensus(message));
            }
            Action::Persist { id, records } => self.persist(ctx, id, records)?,
            Action::WriteMark { mark, sync } => self.begin_mark(ctx, mark, sync),
            Action::ReadLog(read) => self.give_log(ctx, ToLog::Read(read)),
            Action::ServersChanged | Action::Replaced => {}
            Action::NotAdmitted { .. } => ctx.seen.count(Event::WipeDetected),
            Action::CheckLeader { leader, term } => ctx.check_leader(self.id, leader, term),
            Action::KeepLogAfter(after) => self.give_log(ctx, ToLog::KeepAfter(after)),
            Action::DiscardSnapshot { .. } => {
                let discarded = self.store.discard_prepared();
                assert!(discarded.is_ok(), "the store in memory does not fail");
                if let Some(process) = &mut self.process {
                    process.installing = false;
                }
            }
            Action::SnapshotNeeded { to, term } => {
                self.give_execution(ctx, ToExecution::MakeSnapshot { to, term });
            }
            Action::ToExecution(event) => {
                self.check_event(ctx, &event)?;
                if !answers_probe(&event) {
                    let input = ExecutionInput::Consensus(event);
                    self.give_execution(ctx, ToExecution::Input(input));
                }
            }
            // `kernel/replication/tests/consensus` checks that this is reported only after a loss.
            Action::AcknowledgedLost { .. } => {}
        }
        Ok(())
    }

    /// Checks an event that execution will receive.
    fn check_event(&mut self, ctx: &mut Ctx, event: &ConsensusEvent) -> Checked {
        match event {
            ConsensusEvent::Committed { entries } => {
                for entry in entries {
                    let first = ctx.checks.committed(self.id, self.term(), entry)?;
                    if first == First::Yes && entry.kind == EntryKind::Servers {
                        let at = ctx.now.plus_millis(self.dice.between(100, 4_000));
                        ctx.queue.push(at, Happening::Fault(Fault::Retire));
                    }
                    ctx.trace.note(
                        ctx.now,
                        "commit",
                        [self.id.0, entry.index.0, entry.term.0, entry.last_zxid.0],
                        || format!("{}: entry {} {first:?}", self.id, entry.index),
                    );
                }
            }
            ConsensusEvent::Elected { term, first_index } => {
                ctx.seen.count(Event::Elected);
                self.count_if_joint(ctx, Event::ElectedWhileJoint);
                ctx.trace.note(
                    ctx.now,
                    "elected",
                    [self.id.0, term.0, first_index.0],
                    || format!("{}: term {term}, first entry {first_index}", self.id),
                );
                ctx.checks.elected(self.id, *term)?;
            }
            ConsensusEvent::Deposed { term } => {
                ctx.seen.count(Event::Deposed);
                ctx.trace.note(ctx.now, "deposed", [self.id.0, term.0], || {
                    format!("{}: term {term}", self.id)
                });
            }
            ConsensusEvent::ReadReady { context, index } => {
                self.count_if_joint(ctx, Event::ReadWhileJoint);
                ctx.checks.read_ready(*context, *index)?;
            }
            ConsensusEvent::ReadLost { context } => {
                ctx.seen.count(Event::ReadRetried);
                ctx.checks.read_lost(*context);
            }
            ConsensusEvent::ProposeRefused { reason, .. } => ctx.seen.count(match reason {
                ProposeRefused::Full => Event::RefusedUnderLoad,
                _ => Event::ProposeRefused,
            }),
            ConsensusEvent::SnapshotInstalled { meta } => {
                ctx.seen.count(Event::SnapshotInstalled);
                ctx.checks.installed(self.id, meta.index)?;
            }
            ConsensusEvent::WritesAllowed { .. } | ConsensusEvent::LeaderChanged { .. } => {}
        }
        Ok(())
    }

    /// Returns the term in which consensus emitted the current action. `Consensus::status` returns
    /// the term at the end of the turn, which can be higher.
    fn term(&self) -> Term {
        let process = self.process.as_ref();
        process.map_or(Term::ZERO, |process| process.term)
    }

    /// Returns whether this server has the role of leader. Another one can already lead a later
    /// term.
    pub(crate) fn leads(&self) -> bool {
        self.consensus()
            .is_some_and(|consensus| consensus.status().role == Role::Leader)
    }
}

fn answers_probe(event: &ConsensusEvent) -> bool {
    match event {
        ConsensusEvent::ReadReady { context, .. } | ConsensusEvent::ReadLost { context } => {
            context.run == PROBES
        }
        _ => false,
    }
}
