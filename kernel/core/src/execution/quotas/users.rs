//! The users of quotas and shares, for `folkmoot quota list` (rule R55).

use std::collections::BTreeMap;

use folkmoot_proto::access::{
    Access, ClusterPart, Gauge, Right, Rights, Role, Target, Team, Usages,
};
use folkmoot_proto::group::GROUPS;
use folkmoot_proto::limits::{DETECTORS_MAX, GROUPS_MAX, PARTITIONS_MAX};

use crate::execution::memory_limit::MemoryLimit;
use crate::execution::results::result_share;
use crate::fairness::share;
use crate::state::team_sums::Measure;
use crate::state::{View, is_within, usage};
use crate::transaction::detectors;

const DOCUMENT: Target<'static> = Target::Cluster(ClusterPart::Access);

/// Adds the roles and teams that an identity may see: its own, or all if it may read the document.
pub(in crate::execution) fn add_users(
    usages: &mut Usages,
    view: &impl View,
    room: MemoryLimit,
    identity: &str,
) {
    let Some(access) = view.access().map(|access| &**access) else {
        return;
    };
    let rights = Rights::new(Some(access), identity);
    let mut listing = Listing {
        sees_all: rights.has(Right::Read, DOCUMENT),
        usages,
        access,
        rights,
    };
    listing.add_roles();
    listing.add_sums(view, room);
    listing.add_pools(view);
}

struct Listing<'a> {
    usages: &'a mut Usages,
    access: &'a Access,
    rights: Rights<'a>,
    sees_all: bool,
}

impl Listing<'_> {
    fn add_roles(&mut self) {
        let all = self.access.document().role.iter();
        let mut roles: Vec<(&str, &Role)> = match self.sees_all {
            true => all.map(|(name, role)| (name.as_str(), role)).collect(),
            false => self.rights.roles().collect(),
        };
        let document = DOCUMENT.text();
        roles.retain(|(_, role)| !role.manage.iter().any(|on| covers(on, &document)));
        for (name, quota) in &self.usages.quotas {
            let users = roles.iter().filter(|(_, role)| stores_in(role, &quota.on));
            let users = Vec::from_iter(users.map(|(role, _)| (*role).to_owned()));
            if !users.is_empty() {
                self.usages.used_by.insert(name.clone(), users);
            }
        }
    }

    /// Adds the shares that count for the team of a session.
    fn add_sums(&mut self, view: &impl View, room: MemoryLimit) {
        let own = self.access.identity_team(self.rights.identity());
        for ((measure, team), used) in usage::kept(view).teams {
            let Some(team) = team.filter(|team| self.sees_all || own.as_ref() == Some(team)) else {
                continue;
            };
            let (resource, limit) = match measure {
                Measure::Sessions => {
                    let others = view.counters().sessions.saturating_sub(used);
                    ("sessions", share(view.limits().sessions_max.into(), others))
                }
                Measure::ResultBytes => ("result_bytes", result_share(view, room, used)),
            };
            self.add_share(&team, resource, used, limit);
        }
    }

    /// Adds the shares that count for the team of a target.
    fn add_pools(&mut self, view: &impl View) {
        let mounts = view.mounts().into_iter();
        let mounts = mounts.map(|mount| (Target::Path(&mount.path), 1));
        self.add_pool("mounts", view.limits().mounts_max.into(), mounts);

        let groups = view.children(GROUPS, None, usize::MAX);
        let groups = groups.iter().map(|group| (Target::Group(group), 1));
        self.add_pool("groups", GROUPS_MAX as u64, groups);

        let maps = view.maps().into_iter().filter_map(|map| view.map(map));
        let maps = maps.map(|map| (Target::Group(&map.group), map.partitions));
        let hidden = view.hidden_maps().into_iter();
        let hidden = hidden.map(|(_, it)| (Target::Group(&it.group), it.partitions + it.reserved));
        self.add_pool("partitions", PARTITIONS_MAX as u64, maps.chain(hidden));

        let chosen = detectors::chosen(view);
        let chosen = chosen.iter().map(|(of, _)| (detectors::target(of), 1));
        self.add_pool("failure_detectors", DETECTORS_MAX as u64, chosen);
    }

    fn add_pool<'t>(
        &mut self,
        resource: &str,
        limit: u64,
        items: impl Iterator<Item = (Target<'t>, u32)>,
    ) {
        let (mut total, mut teams) = (0, BTreeMap::<Team, u64>::new());
        for (target, amount) in items {
            total += u64::from(amount);
            // A role that may write one target of a team may write all of them.
            if (self.sees_all || self.rights.has(Right::Write, target))
                && let Some(team) = self.access.target_team(target)
            {
                *teams.entry(team).or_default() += u64::from(amount);
            }
        }
        for (team, used) in teams {
            self.add_share(&team, resource, used, share(limit, total - used));
        }
    }

    fn add_share(&mut self, team: &Team, resource: &str, used: u64, limit: u64) {
        let shares = self.usages.shares.entry(team.to_string()).or_default();
        let limit = Some(limit);
        shares.insert(resource.to_owned(), Gauge { used, limit });
    }
}

/// Returns whether a role may write or call something within the targets of a quota.
fn stores_in(role: &Role, targets: &[String]) -> bool {
    let mut grants = role.call.iter().chain(&role.write).chain(&role.manage);
    grants.any(|grant| {
        targets
            .iter()
            .any(|on| covers(grant, on) || covers(on, grant))
    })
}

/// Returns whether the pattern `outer` matches everything that `inner` matches.
fn covers(outer: &str, inner: &str) -> bool {
    match outer.strip_suffix('*') {
        Some(stem) => inner.starts_with(stem),
        None if outer.starts_with('/') && inner.starts_with('/') => is_within(inner, outer),
        None => inner == outer,
    }
}
