//! The activity of roles as this server sees it, and the answer to `folkmoot quota list`.

use std::collections::BTreeMap;

use folkmoot_proto::Tick;
use folkmoot_proto::access::{
    ClusterPart, Gauge, QuotaUsage, Right, Rights, RoleUsage, Target, Usages,
};

use crate::access::rights_of;
use crate::execution::RoleWatches;
use crate::execution::context::Context;
use crate::execution::quotas::users::{add_server_pools, add_users};
use crate::fairness::Pool;
use crate::state::{AppliedTxn, State, View, usage};

/// The activity under one document.
#[derive(Debug)]
pub(in crate::execution::frontend) struct Activity {
    pub(in crate::execution::frontend) watches: RoleWatches,
    /// The writes of each role with a rate, in the last two seconds that had any.
    writes: BTreeMap<String, BTreeMap<u64, u64>>,
}

fn second_of(tick: Tick) -> u64 {
    tick.0 / 1_000_000
}

impl Activity {
    pub(in crate::execution::frontend) fn new(state: &State) -> Self {
        let roles = state.access().into_iter();
        let roles = roles.flat_map(|access| &access.document().role);
        let limited = roles.filter(|(_, role)| role.writes_per_second.is_some());
        let writes = limited.map(|(name, _)| (name.clone(), BTreeMap::new()));
        Self {
            watches: RoleWatches::default(),
            writes: writes.collect(),
        }
    }

    /// Counts the requests in an applied entry.
    pub(in crate::execution::frontend) fn applied(&mut self, cx: &Context, txns: &[AppliedTxn]) {
        if self.writes.is_empty() {
            return;
        }
        let session_of = |txn: &AppliedTxn| txn.origin.as_ref().map(|origin| origin.session);
        for run in txns.chunk_by(|one, next| session_of(one) == session_of(next)) {
            let Some(session) = run.first().and_then(session_of) else {
                continue;
            };
            for (role, _) in rights_of(cx.state(), session).roles() {
                if let Some(seconds) = self.writes.get_mut(role) {
                    *seconds.entry(second_of(cx.tick())).or_default() += run.len() as u64;
                    if seconds.len() > 2 {
                        seconds.pop_first();
                    }
                }
            }
        }
    }

    /// Returns the usages with their users. Metrics omit these, because counting them takes longer.
    pub(in crate::execution::frontend) fn listing(
        &self,
        cx: &Context,
        waiting_reads: &Pool,
        identity: &str,
    ) -> Usages {
        let state = cx.state();
        let mut usages = self.usages(cx, identity);
        add_users(&mut usages, state, cx.memory, identity);
        let views_max = u64::from(state.limits().views_max);
        let own = [
            ("reads", waiting_reads, super::WAITING_MAX),
            ("views", state.limited_views(), views_max),
        ];
        let observed = cx.observed_pools.iter();
        let observed = observed.map(|(resource, (pool, limit))| (*resource, pool, *limit));
        let pools = own.into_iter().chain(observed);
        add_server_pools(&mut usages, state, identity, pools);
        usages
    }

    /// Returns the usages that an identity may see.
    pub(in crate::execution::frontend) fn usages(&self, cx: &Context, identity: &str) -> Usages {
        let (state, mut usages) = (cx.state(), Usages::new(cx.server()));
        let Some(document) = state.access().map(|access| access.document()) else {
            return usages;
        };
        let rights = Rights::new(state.access().map(|access| &**access), identity);
        let sees_all = rights.has(Right::Read, Target::Cluster(ClusterPart::Access));
        for (name, quota) in &document.quota {
            if sees_all || quota.on.iter().any(|on| writes_to(&rights, on)) {
                let (space, gauge) = (usage::space_of(state, name), |used, limit| Gauge {
                    used,
                    limit,
                });
                let usage = QuotaUsage {
                    on: quota.on.clone(),
                    nodes: gauge(space.nodes, quota.nodes),
                    bytes: gauge(space.bytes, quota.bytes),
                    mounts: gauge(space.mounts, quota.mounts),
                };
                usages.quotas.insert(name.clone(), usage);
            }
        }
        let last_second = second_of(cx.tick()).saturating_sub(1);
        for (name, role) in &document.role {
            let gauge = |used, limit: Option<u64>| limit.map(|_| Gauge { used, limit });
            let writes = self.writes.get(name).and_then(|of| of.get(&last_second));
            let usage = RoleUsage {
                sessions: gauge(usage::sessions_of(state, name), role.sessions),
                watches: gauge(self.watches.count_for_role(name), role.watches),
                writes_per_second: gauge(writes.copied().unwrap_or(0), role.writes_per_second),
            };
            let is_visible = || sees_all || rights.roles().any(|(own, _)| own == name);
            if usage != RoleUsage::default() && is_visible() {
                usages.roles.insert(name.clone(), usage);
            }
        }
        usages
    }
}

/// Returns whether an identity may write everything in one target of a quota.
fn writes_to(rights: &Rights<'_>, pattern: &str) -> bool {
    let target = match pattern.split_once(':') {
        Some(("group", name)) => Target::Group(name),
        Some(("plugin", name)) => Target::Plugin(name),
        _ => Target::Path(pattern),
    };
    rights.has(Right::Write, target)
}
