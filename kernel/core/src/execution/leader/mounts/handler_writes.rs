//! Paces the bytes that the handlers of events write (rule R55). They belong to no request, so a
//! timer could otherwise fill the log beyond the rate of its team.

use std::collections::BTreeMap;

use folkmoot_proto::Tick;
use folkmoot_proto::access::{Target, Team};
use folkmoot_proto::effect::MountEvent;

use crate::execution::leader::requests::rates::TOKEN_BYTES;
use crate::state::{Mount, View};

/// The time for which a team saves its rate, in microseconds.
const BURST_MICROS: u64 = 1_000_000;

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
    /// The time at which the rate of each team has paid for its writes.
    paid_at: BTreeMap<(Team, Debt), Tick>,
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
        let Some(team) = access.team_on(Target::Path(mount)) else {
            return;
        };
        let rate = |role: &str| access.document().role.get(role)?.writes_per_second;
        let Some(rate) = team.split(',').filter_map(rate).max() else {
            return;
        };
        if core::mem::replace(&mut self.version, access.version()) != access.version() {
            self.paid_at.clear();
        }
        let micros = bytes as u64 * 1_000_000 / TOKEN_BYTES as u64 / rate.max(1);
        let paid_at = self.paid_at.entry((team, debt)).or_default();
        *paid_at = Tick(paid_at.0.max(now.0).saturating_add(micros));
    }

    /// Returns the time before which the handler of a mount must not run.
    pub(in crate::execution::leader) fn due(&self, view: &impl View, mount: &Mount) -> Tick {
        let access = view
            .access()
            .filter(|access| access.version() == self.version);
        let team = access.and_then(|access| access.team_on(Target::Path(&mount.path)));
        let paid_at = team.and_then(|team| {
            let debt = Debt::classify(view.first_event(mount.id)?);
            self.paid_at.get(&(team, debt))
        });
        Tick(paid_at.map_or(0, |at| at.0.saturating_sub(BURST_MICROS)))
    }
}
