//! Observes the inputs and actions of execution, on its thread. The state machine is the same with
//! and without an observer.

use std::collections::VecDeque;

use folkmoot_core::driver::ExecutionInput;
use folkmoot_core::execution::{Execution, ExecutionAction};
use folkmoot_core::state::View as _;
use folkmoot_proto::access::Target;
use folkmoot_proto::client::{NotAdmitted, ServerFrame, WatchEnd};
use folkmoot_proto::{ServerId, Tick, Zxid};
use folkmoot_replication::consensus::ConsensusEvent;

use super::figures::{Figures, between};
use super::plugins::Plugins;
use super::quotas::Quotas;
use super::staleness::Staleness;
use super::{Metrics, NAMES_MAX};
use crate::clock;

/// The time between two updates of the figures of plugins and quotas, in milliseconds.
const PLUGINS_EVERY_MS: u64 = 1000;

#[derive(Debug)]
pub(crate) struct Observer {
    metrics: Metrics,
    names_max: usize,
    staleness: Staleness,
    plugins: Plugins,
    plugins_due: Tick,
    /// The last zxid and the time of each batch that is proposed and not applied.
    proposed: VecDeque<(Zxid, Tick)>,
}

impl Observer {
    /// `run` is that of execution.
    pub(crate) fn new(metrics: Metrics, server: ServerId, run: u64) -> Self {
        Self {
            names_max: if metrics.0.shows_names { NAMES_MAX } else { 0 },
            metrics,
            staleness: Staleness::new(server, run),
            plugins: Plugins::default(),
            plugins_due: Tick::ZERO,
            proposed: VecDeque::new(),
        }
    }

    /// Looks at an input. Returns true if it is only for the observer.
    pub(crate) fn takes(&mut self, input: &ExecutionInput) -> bool {
        let ExecutionInput::Consensus(event) = input else {
            return false;
        };
        match *event {
            ConsensusEvent::ReadReady { context, index } => {
                return self.staleness.answered(context, Some(index));
            }
            ConsensusEvent::ReadLost { context } => return self.staleness.answered(context, None),
            ConsensusEvent::Elected { .. } => self.plugins.elected(),
            ConsensusEvent::Deposed { .. } => {
                self.proposed.clear();
                self.metrics.figures().ownerless.clear();
                self.metrics.figures().below_minimum.clear();
                self.metrics.figures().queued.clear();
                self.metrics.figures().hot_keys.clear();
                self.metrics.figures().awaited.clear();
            }
            ConsensusEvent::ProposeRefused { .. } => self.proposed.clear(),
            _ => {}
        }
        false
    }

    /// Records a turn, and adds the request for a barrier to its actions if one is due.
    pub(crate) fn end_turn(
        &mut self,
        execution: &mut Execution,
        began: Tick,
        actions: &mut Vec<ExecutionAction>,
    ) {
        let (now, expiries) = (clock::tick(), execution.take_expiries());
        let state = execution.state();
        if now >= self.plugins_due {
            self.plugins_due = now.plus_millis(PLUGINS_EVERY_MS);
            self.update_plugins(execution);
            let quotas = Quotas::new(&execution.usages(), self.names_max > 0);
            self.metrics.figures().quotas = quotas;
        }
        let barrier = self.staleness.ask(now);
        actions.extend(barrier.map(|context| ExecutionAction::ReadBarrier { context }));

        let mut figures = self.metrics.figures();
        figures.execution_turned = Some(now);
        figures.turns.observe(between(began, now));
        figures.current_at = self.staleness.current_at(state.position().index);
        figures.counters = Some(state.counters());
        figures.expiries += expiries;
        figures.range_changes = execution.range_changes();
        while let Some(&(zxid, proposed)) = self.proposed.front()
            && zxid <= state.zxid()
        {
            figures.commits.observe(between(proposed, now));
            self.proposed.pop_front();
        }
        for action in actions {
            match action {
                ExecutionAction::ToStream { frame, .. } => count(&mut figures, frame),
                ExecutionAction::HashAlarm { .. } => figures.mismatches += 1,
                ExecutionAction::Propose { batch } => {
                    self.proposed.push_back((batch.last_zxid, now));
                }
                _ => {}
            }
        }
    }

    fn update_plugins(&mut self, execution: &Execution) {
        let (state, usages) = (execution.state(), execution.status().plugins);
        let named = &mut self.plugins.uses.named;
        named.retain(|path, _| state.mount_at(path).is_some());
        let path_of = |mount| Some(state.mount(mount)?.path.as_str());
        let usages = usages.as_deref().unwrap_or_default();
        let team_on = |path: &str| state.access()?.target_team(Target::Path(path));
        self.plugins
            .update(usages, (path_of, team_on), self.names_max);
        let uses = self.plugins.uses.clone();
        self.metrics.figures().plugins = uses;
    }
}

fn count(figures: &mut Figures, frame: &ServerFrame) {
    match frame {
        ServerFrame::Reply { reply, .. } => {
            figures.writes += 1;
            if let Err(refusal) = reply {
                figures.refusals.count(refusal.code());
            }
        }
        ServerFrame::ReadReply { .. } => figures.reads += 1,
        ServerFrame::NotAdmitted { reason, .. } => figures.not_admitted.count(match reason {
            NotAdmitted::Overloaded => "overloaded",
            NotAdmitted::NoLeader => "no-leader",
            NotAdmitted::SessionFull => "session-full",
        }),
        ServerFrame::WatchEnded { reason, .. } => figures.ended_watches.count(match reason {
            WatchEnd::Compacted { .. } => "compacted",
            WatchEnd::TooSlow { .. } => "too-slow",
            WatchEnd::TooMany => "too-many",
            _ => "other",
        }),
        _ => {}
    }
}
