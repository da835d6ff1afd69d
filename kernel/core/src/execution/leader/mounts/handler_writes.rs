//! Paces the bytes that the handlers of events write (rule R55). They belong to no request, so a
//! timer could otherwise fill the log beyond the rate of its team.

use folkmoot_proto::Tick;
use folkmoot_proto::access::{Target, Team};
use folkmoot_proto::effect::MountEvent;

use crate::execution::leader::requests::rates::TOKEN_BYTES;
use crate::fairness::TokenBuckets;
use crate::state::{Mount, View};

/// The time for which a team saves its rate, in nanoseconds.
const BURST_NANOS: u64 = 1_000_000_000;

/// Selects one of a team's two debts, so that busy timers do not delay the handover of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::execution::leader) enum Debt {
    Handovers,
    Others,
}

impl Debt {
    pub(in crate::execution::leader) fn classify(event: &MountEvent) -> Self {
        match event {
            MountEvent::SessionClosed { .. } | MountEvent::WaitEnded { .. } => Self::Handovers,
            _ => Self::Others,
        }
    }
}

#[derive(Debug, Default)]
pub(in crate::execution::leader) struct HandlerWrites {
    /// The version of the document. A new one cancels the debts.
    version: u64,
    buckets: TokenBuckets<(Team, Debt), BURST_NANOS>,
}

impl HandlerWrites {
    /// Charges bytes at the highest rate among the roles that may write a mount.
    pub(super) fn charge(
        &mut self,
        view: &impl View,
        mount: &str,
        debt: Debt,
        bytes: usize,
        now: Tick,
    ) {
        let Some(access) = view.access() else {
            return;
        };
        let Some(team) = access.target_team(Target::Path(mount)) else {
            return;
        };
        let rate = |role: &str| access.document().role.get(role)?.writes_per_second;
        let Some(rate) = team.roles().iter().filter_map(|role| rate(role)).max() else {
            return;
        };
        if core::mem::replace(&mut self.version, access.version()) != access.version() {
            self.buckets = TokenBuckets::default();
        }
        let nanos = bytes as u64 * 1_000_000_000 / TOKEN_BYTES as u64 / rate.max(1);
        self.buckets.take((team, debt), now, nanos);
    }

    /// Returns the time before which the handler of a mount must not run.
    pub(in crate::execution::leader) fn due(&self, view: &impl View, mount: &Mount) -> Tick {
        let access = view
            .access()
            .filter(|access| access.version() == self.version);
        let team = access.and_then(|access| access.target_team(Target::Path(&mount.path)));
        let key = team.and_then(|team| Some((team, Debt::classify(view.first_event(mount.id)?))));
        key.map_or(Tick::ZERO, |key| self.buckets.due(&key))
    }
}
