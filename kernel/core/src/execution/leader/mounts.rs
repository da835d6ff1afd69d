//! The calls and events of mounted recipes, and the limits and usage of plugins.

pub(super) mod calls;
pub(super) mod events;
pub(super) mod examinations;
mod handler_writes;
mod health;
mod replacement;
mod round_trip;
pub(super) mod trials;
mod usage;
mod way_back;

use std::collections::BTreeMap;
use std::sync::Arc;

use folkmoot_proto::client::{CalledPlugin, PluginUsage};
use folkmoot_proto::{MountId, Tick};

use self::events::FailingEvent;
use self::examinations::Examinations;
use self::handler_writes::HandlerWrites;
use self::health::{Account, MountHealth};
use self::usage::{Ended, Usage};
use crate::execution::context::Context;
use crate::plugin::{CallCost, MigrationTime};
use crate::policy::client::{Asker, Question};
use crate::policy::{PolicyAnswer, PolicyFailure};
use crate::state::{Notice, Speculative, View};

#[derive(Debug, Default)]
pub(super) struct Mounts {
    /// The circuit breakers and time shares.
    health: MountHealth,
    migration_time: MigrationTime,
    handler_writes: HandlerWrites,
    usage: Usage,
    /// The mount after which the search for an event begins.
    last_event: MountId,
    /// For the operator: why the last delivery of a mount's first event has failed.
    failing_events: BTreeMap<MountId, FailingEvent>,
    examinations: Examinations,
}

impl Mounts {
    /// Returns whether the calls of a mount let other requests go first (rule R7).
    pub(super) fn yields(&self, cx: &Context, path: &str) -> bool {
        let mount = cx.overlay().mount_at(path);
        let account = mount.map(|mount| Account::new(cx.overlay(), mount.id, path));
        account.is_some_and(|account| self.health.yields(&account, cx.tick()))
    }

    pub(super) fn examine_sealed(&mut self, cx: &mut Context) {
        self.examinations.examine_sealed(cx);
    }

    #[cfg(test)]
    pub(super) fn examining(&self) -> usize {
        self.examinations.len()
    }

    /// Counts the call of a policy that has taken this long.
    pub(super) fn policy_answered(
        &mut self,
        cx: &Context,
        question: &Question,
        answer: &PolicyAnswer,
        nanos: u64,
    ) {
        let ended = match answer {
            // A comparison has its own report.
            _ if matches!(question.asker, Asker::Shadow(_)) => None,
            Ok(_) => Some(Ended::Well),
            Err(PolicyFailure::Rejected { .. }) => Some(Ended::Rejected),
            Err(PolicyFailure::Fault { .. }) => Some(Ended::Faulted),
            Err(PolicyFailure::NotReady) => None,
        };
        if let Some(ended) = ended
            && cx.overlay().component(question.digest).is_some()
        {
            let cost = CallCost {
                nanos,
                ..CallCost::default()
            };
            let policy = CalledPlugin::Policy(question.digest);
            self.usage.called(policy, cost, ended);
        }
    }

    pub(super) fn publish_usage(&mut self, now: Tick) {
        self.usage.publish(&self.health, now);
    }

    pub(super) fn usage(&self) -> Arc<[PluginUsage]> {
        self.usage.published()
    }

    pub(super) fn applied(&mut self, notice: &Notice) {
        match *notice {
            Notice::ComponentRemoved { digest } => self.usage.forget_policy(digest),
            Notice::MountRemoved { mount } => {
                self.health.forget(mount);
                self.usage.retain_mounts(|other| other != mount);
            }
            _ => {}
        }
    }

    /// Forgets the mounts and uploads of a discarded overlay.
    pub(super) fn reset(&mut self, view: &Speculative) {
        let base = view.zxid();
        self.health.retain(|mount| mount.0 <= base.0);
        self.usage.retain_mounts(|mount| mount.0 <= base.0);
        self.examinations = Examinations::default();
    }
}
