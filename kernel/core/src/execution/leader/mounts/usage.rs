//! The resources that plugins have used since the leader's election, for operators.

use std::collections::BTreeMap;
use std::sync::Arc;

use folkmoot_proto::client::{CalledPlugin, PluginUsage};
use folkmoot_proto::{Digest, MountId, Tick};

use super::health::MountHealth;
use crate::plugin::CallCost;

/// The time between two updates of the published figures, in milliseconds.
const PUBLISH_EVERY_MS: u64 = 100;

/// The use of each called plugin. It is only in the leader's memory.
#[derive(Debug, Default)]
pub(super) struct Usage {
    plugins: BTreeMap<CalledPlugin, PluginUsage>,
    /// A copy for other threads, which is replaced from time to time. Every turn of execution
    /// passes it on.
    published: Arc<[PluginUsage]>,
    published_at: Tick,
}

/// The end of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ended {
    Well,
    Rejected,
    Faulted,
}

impl Usage {
    /// Records a call for a client, or a question to a policy.
    pub(super) fn called(&mut self, plugin: CalledPlugin, cost: CallCost, ended: Ended) {
        self.add(plugin, cost, ended).calls += 1;
    }

    /// Records the delivery of an event.
    pub(super) fn event_delivered(&mut self, mount: MountId, cost: CallCost, ended: Ended) {
        self.add(CalledPlugin::Mount(mount), cost, ended).events += 1;
    }

    fn add(&mut self, plugin: CalledPlugin, cost: CallCost, ended: Ended) -> &mut PluginUsage {
        let usage = self.plugins.entry(plugin).or_insert(PluginUsage {
            plugin,
            calls: 0,
            events: 0,
            rejections: 0,
            faults: 0,
            fuel: 0,
            nanos: 0,
            throttled: false,
        });
        usage.fuel += cost.fuel;
        usage.nanos += cost.nanos;
        usage.rejections += u64::from(ended == Ended::Rejected);
        usage.faults += u64::from(ended == Ended::Faulted);
        usage
    }

    /// Forgets the mounts that do not exist.
    pub(super) fn retain_mounts(&mut self, exists: impl Fn(MountId) -> bool) {
        self.plugins.retain(|plugin, _| match plugin {
            CalledPlugin::Mount(mount) => exists(*mount),
            CalledPlugin::Policy(_) => true,
        });
    }

    pub(super) fn forget_policy(&mut self, digest: Digest) {
        self.plugins.remove(&CalledPlugin::Policy(digest));
    }

    /// Updates the published figures, unless that was done recently.
    pub(super) fn publish(&mut self, health: &MountHealth, now: Tick) {
        let is_empty = self.plugins.is_empty() && self.published.is_empty();
        if is_empty || now < self.published_at.plus_millis(PUBLISH_EVERY_MS) {
            return;
        }
        self.published_at = now;
        let current = self.plugins.values().map(|usage| PluginUsage {
            throttled: match usage.plugin {
                CalledPlugin::Mount(mount) => health.throttles_some(mount, now),
                CalledPlugin::Policy(_) => false,
            },
            ..*usage
        });
        self.published = current.collect();
    }

    pub(super) fn published(&self) -> Arc<[PluginUsage]> {
        Arc::clone(&self.published)
    }
}
