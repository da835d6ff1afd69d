//! The highest share of each limit that the calls of a recipe have used.

use std::collections::BTreeMap;

use folkmoot_core::plugin::GuestCall;
use folkmoot_proto::effect::MountEvent;
use folkmoot_proto::replacement::BudgetUse;
use serde::Serialize;

/// A part of a recipe that the kernel calls.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(tag = "kind", content = "name", rename_all = "kebab-case")]
pub(crate) enum Handler {
    Operation(String),
    Event(&'static str),
    Migration,
    Configuration,
}

impl Handler {
    pub(super) fn new(call: &GuestCall) -> Self {
        match call {
            GuestCall::Invoke { operation, .. } => Self::Operation(operation.clone()),
            GuestCall::OnEvent { event } => Self::Event(match event {
                MountEvent::SessionClosed { .. } => "session-closed",
                MountEvent::WaitEnded { .. } => "wait-ended",
                MountEvent::Timer { .. } => "timer",
                MountEvent::Resync => "resync",
                MountEvent::ConfigurationChanged => "configuration-changed",
                MountEvent::NodesChanged { .. } => MountEvent::NODES_CHANGED,
                MountEvent::OutsideChanged => MountEvent::OUTSIDE_CHANGED,
            }),
            GuestCall::Migrate { .. } => Self::Migration,
            GuestCall::Configure => Self::Configuration,
        }
    }
}

impl std::fmt::Display for Handler {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Operation(name) => f.write_str(name),
            Self::Event(kind) => write!(f, "(event {kind})"),
            Self::Migration => f.write_str("(migration)"),
            Self::Configuration => f.write_str("(configuration)"),
        }
    }
}

/// The calls of one handler.
#[derive(Debug, Serialize)]
pub(crate) struct Peak {
    #[serde(flatten)]
    pub(crate) handler: Handler,
    pub(crate) calls: u64,
    /// The highest use of each limit. Empty without calls.
    pub(crate) budget: Vec<Share>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Share {
    #[serde(flatten)]
    pub(crate) highest: BudgetUse,
    /// Rounded up, so that only an unused limit has 0.
    pub(crate) percent: u64,
}

impl Share {
    fn new(highest: BudgetUse) -> Self {
        let percent = (highest.used * 100).div_ceil(highest.limit);
        Self { highest, percent }
    }
}

#[derive(Default)]
pub(super) struct Uses(BTreeMap<Handler, Peak>);

impl Uses {
    fn peak(&mut self, handler: Handler) -> &mut Peak {
        self.0.entry(handler.clone()).or_insert(Peak {
            handler,
            calls: 0,
            budget: Vec::new(),
        })
    }

    /// Adds a call. All calls list their limits in the same order, or list none.
    pub(super) fn add(&mut self, handler: Handler, uses: Vec<BudgetUse>) {
        let peak = self.peak(handler);
        peak.calls += 1;
        for (index, used) in uses.into_iter().enumerate() {
            match peak.budget.get_mut(index) {
                None => peak.budget.push(Share::new(used)),
                Some(share) if share.highest.used < used.used => *share = Share::new(used),
                Some(_) => {}
            }
        }
    }

    /// Returns all handlers that were called, and all declared operations.
    pub(super) fn into_peaks<'a>(mut self, declared: impl Iterator<Item = &'a str>) -> Vec<Peak> {
        for name in declared {
            self.peak(Handler::Operation(name.to_owned()));
        }
        self.0.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_limit_has_its_own_highest_call() {
        let mut uses = Uses::default();
        for (fuel, reply) in [(500, 1), (20, 0), (30, 2)] {
            let call = [("fuel", fuel), ("reply", reply)];
            let call = call.map(|(measure, used)| BudgetUse::new(measure, used, 1000));
            uses.add(Handler::Operation("add".to_owned()), call.into());
        }
        let peaks = uses.into_peaks(["add", "take"].into_iter());
        let budget = json!([
            {"measure": "fuel", "used": 500, "limit": 1000, "percent": 50},
            {"measure": "reply", "used": 2, "limit": 1000, "percent": 1},
        ]);
        let expected = json!([
            {"kind": "operation", "name": "add", "calls": 3, "budget": budget},
            {"kind": "operation", "name": "take", "calls": 0, "budget": []},
        ]);
        assert_eq!(json!(peaks), expected);
    }
}
