//! The regular recount of the data that is derived from the state (rule R62).

use folkmoot_proto::Tick;

use super::Bug;
use super::context::Context;
use crate::mutation::{self, Mutation};
use crate::state::{Miscount, Recount, View};

/// The time between two steps of a recount, in milliseconds.
const STEP_MS: u64 = 5;
/// The time from a recount to one that an underflow demands, in milliseconds. A repair pauses the
/// server, so a bug that recurs must not cause one at each entry.
const AFTER_UNDERFLOW_MS: u64 = 10_000;

#[derive(Debug)]
pub(super) struct Recounts {
    /// The end of the last recount; none before the first.
    ended: Option<Tick>,
    /// The start of this machine.
    started: Tick,
    /// The recount in progress, and the time of its next step.
    running: Option<(Recount, Tick)>,
}

impl Recounts {
    pub(super) fn new(now: Tick) -> Self {
        Self {
            ended: None,
            started: now,
            running: None,
        }
    }

    /// Returns the time of the next step. The beginning of a recount can wait for an input.
    pub(super) fn timeout(&self) -> Option<Tick> {
        self.running.as_ref().map(|(_, next)| *next)
    }

    pub(super) fn step(&mut self, cx: &mut Context) {
        let (now, records_max) = (cx.tick(), cx.config.recount_records_max);
        if self.running.is_none() && self.is_due(cx) {
            self.running = Some((cx.state_mut().begin_recount(), now));
        }
        let Some((mut recount, _)) = self.running.take_if(|(_, next)| *next <= now) else {
            return;
        };
        if !cx.state_mut().continue_recount(&mut recount, records_max) {
            self.running = Some((recount, now.plus_millis(STEP_MS)));
            return;
        }
        self.ended = Some(now);
        let miscounts = cx.state_mut().end_recount(recount);
        if miscounts.iter().any(Miscount::is_repairable) && !mutation::is_on(Mutation::KeepMiscount)
        {
            cx.overlay_mut().repair();
        }
        for miscount in miscounts {
            cx.report(Bug::Miscount(miscount));
        }
    }

    fn is_due(&self, cx: &Context) -> bool {
        let since = |time| cx.tick().millis_since(time);
        let may_repeat = self.ended.is_none_or(|at| since(at) >= AFTER_UNDERFLOW_MS);
        (cx.state().counters().has_underflowed && may_repeat)
            || since(self.ended.unwrap_or(self.started)) >= cx.config.recount_interval_ms
    }
}
