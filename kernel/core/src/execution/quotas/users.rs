//! The users of quotas and shares, for `folkmoot quota list` (rule R55).

use core::cmp::Reverse;
use std::collections::BTreeMap;

use folkmoot_proto::access::{
    Access, ClusterPart, Gauge, Right, Rights, Role, Target, Team, Usages,
};
use folkmoot_proto::group::{GROUPS, live_path};
use folkmoot_proto::limits::{
    COMPONENTS_MAX, DETECTORS_MAX, GROUP_MEMBERS_MAX, GROUPS_MAX, PARTITIONS_MAX, UPLOADS_MAX,
};
use folkmoot_proto::{MountId, SessionId};

use crate::access::{identity_of, team_of};
use crate::execution::memory_limit::MemoryLimit;
use crate::execution::results::result_share;
use crate::fairness::{Pool, share};
use crate::partitions::{moves_in_progress, share_of_moves};
use crate::state::team_sums::Measure;
use crate::state::{View, is_within, usage};
use crate::transaction::{KERNEL_MOUNT, TransactionBuilder, component_pool, detectors, policies};

const DOCUMENT: Target<'static> = Target::Cluster(ClusterPart::Access);
/// The number of mounts, and of groups, whose own pools are listed. Each costs thousands of lookups.
const CROWDED_MAX: usize = 4;

/// Adds the roles and teams that an identity may see: its own, or all if it may read the document.
pub(in crate::execution) fn add_users(
    usages: &mut Usages,
    view: &impl View,
    memory: MemoryLimit,
    identity: &str,
) {
    let Some(mut listing) = Listing::new(usages, view, identity) else {
        return;
    };
    listing.add_roles();
    listing.add_sums(view, memory);
    listing.add_pools(view);
    listing.add_components(view);
    listing.add_waits(view);
    listing.add_members(view);
}

/// Adds the shares in the pools of this server, each given with its name and its size. The use of some
/// lasts only for a moment, so each team with a session has a share in the list.
pub(in crate::execution) fn add_server_pools<'p>(
    usages: &mut Usages,
    view: &impl View,
    identity: &str,
    pools: impl Iterator<Item = (&'p str, &'p Pool, u64)>,
) {
    let Some(mut listing) = Listing::new(usages, view, identity) else {
        return;
    };
    let sums = usage::kept(view).teams.into_keys();
    let with_sessions = Vec::from_iter(sums.filter_map(|(_, team)| team));
    for (resource, pool, limit) in pools {
        for team in with_sessions.iter().chain(pool.teams()) {
            // A pool also counts sockets without an identity, by their addresses.
            if !team.roles().is_empty() && listing.sees(team) {
                let used = pool.held_by(team);
                listing.add_share(team, resource, used, share(limit, pool.total() - used));
            }
        }
    }
}

struct Listing<'a> {
    usages: &'a mut Usages,
    access: &'a Access,
    rights: Rights<'a>,
    sees_all: bool,
    own: Option<Team>,
}

impl<'a> Listing<'a> {
    /// Returns none if the cluster has no access document.
    fn new(usages: &'a mut Usages, view: &'a impl View, identity: &'a str) -> Option<Self> {
        let access = &**view.access()?;
        let rights = Rights::new(Some(access), identity);
        Some(Self {
            sees_all: rights.has(Right::Read, DOCUMENT),
            own: access.identity_team(identity),
            usages,
            access,
            rights,
        })
    }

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
    fn add_sums(&mut self, view: &impl View, memory: MemoryLimit) {
        for ((measure, team), used) in usage::kept(view).teams {
            let Some(team) = team.filter(|team| self.sees(team)) else {
                continue;
            };
            let (resource, limit) = match measure {
                Measure::Sessions => {
                    let others = view.counters().sessions.saturating_sub(used);
                    ("sessions", share(view.limits().sessions_max.into(), others))
                }
                Measure::ResultBytes => ("result_bytes", result_share(view, memory, used)),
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

        let moves = view.maps().into_iter().filter_map(|map| {
            let moves = u32::try_from(moves_in_progress(view, map)).unwrap_or(u32::MAX);
            Some((Target::Group(&view.map(map)?.group), moves))
        });
        self.add_pool_with("moves", share_of_moves, moves);
    }

    fn add_pool<'t>(
        &mut self,
        resource: &str,
        limit: u64,
        items: impl Iterator<Item = (Target<'t>, u32)>,
    ) {
        self.add_pool_with(resource, |others| share(limit, others), items);
    }

    /// Adds a pool, given the share that a team has beside the use of all others.
    fn add_pool_with<'t>(
        &mut self,
        resource: &str,
        share_beside: impl Fn(u64) -> u64,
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
            self.add_share(&team, resource, used, share_beside(total - used));
        }
    }

    /// Adds uploads and components. Several teams can hold one component, and any combination of roles can
    /// be a team, so only teams with a session are listed.
    fn add_components(&mut self, view: &impl View) {
        let uploads = view.uploads();
        let sessions = uploads.iter().map(|(_, it)| it.session);
        self.add_session_pool(view, "uploads", UPLOADS_MAX, sessions);

        let uploads = Vec::from_iter(
            uploads
                .iter()
                .map(|(_, it)| (team_of(view, it.session), it.size)),
        );
        let components = Vec::from_iter(view.components().into_iter().map(|(_, it)| {
            let targets = it.names().map(|name| Target::Plugin(name).text());
            (Vec::from_iter(targets), it.size)
        }));
        let (count, bytes) = component_pool::totals(view);
        let bytes_max = view.limits().components_bytes_max;
        for (measure, team) in usage::kept(view).teams.into_keys() {
            let Some(team) = team.filter(|team| measure == Measure::Sessions && self.sees(team))
            else {
                continue;
            };
            let roles = team.roles().iter();
            let roles = roles.filter_map(|name| self.access.document().role.get(&**name));
            let grants = Vec::from_iter(roles.flat_map(|role| &role.manage));
            let installed = components.iter().filter_map(|(targets, size)| {
                let manages = grants
                    .iter()
                    .any(|on| targets.iter().any(|it| covers(on, it)));
                manages.then_some(u64::from(*size))
            });
            let begun = uploads.iter().filter(|(of, _)| of.as_ref() == Some(&team));
            let sizes = Vec::from_iter(installed.chain(begun.map(|(_, size)| u64::from(*size))));
            if sizes.is_empty() {
                continue;
            }
            for (resource, used, total, limit) in [
                (
                    "components",
                    sizes.len() as u64,
                    count,
                    COMPONENTS_MAX as u64,
                ),
                ("component_bytes", sizes.iter().sum(), bytes, bytes_max),
            ] {
                self.add_share(
                    &team,
                    resource,
                    used,
                    share(limit, total.saturating_sub(used)),
                );
            }
        }
    }

    fn add_waits(&mut self, view: &impl View) {
        let waiters = |mount: MountId| {
            let tickets = view.waits_of_mount(mount).into_iter();
            tickets.filter_map(move |ticket| Some(view.wait(ticket)?.session))
        };
        self.add_session_pool(
            view,
            "policy_requests",
            policies::WAITS_MAX,
            waiters(KERNEL_MOUNT),
        );

        let (mut mounts, limit) = (view.mounts(), TransactionBuilder::mount_waits_max(view));
        mounts.retain(|it| self.sees_all || self.rights.has(Right::Call, Target::Path(&it.path)));
        for mount in crowded(mounts, limit, |it| view.waits_of_mount(it.id).len() as u64) {
            let resource = format!("waits:{}", mount.path);
            self.add_session_pool(view, &resource, limit, waiters(mount.id));
        }
    }

    /// Adds the live members of groups that several roles may join. Other groups have no shares.
    fn add_members(&mut self, view: &impl View) {
        let mut groups = view.children(GROUPS, None, usize::MAX);
        groups.retain(|group| {
            let target = Target::Group(group);
            (self.sees_all || self.rights.has(Right::Read, target))
                && self
                    .access
                    .target_team(target)
                    .is_some_and(|team| team.roles().len() > 1)
        });
        let groups = crowded(groups, GROUP_MEMBERS_MAX, |group| {
            view.node(&live_path(group))
                .map_or(0, |node| node.stat.num_children)
        });
        for group in groups {
            let (live, resource) = (live_path(&group), format!("live_members:{group}"));
            let ids = view.children(&live, None, usize::MAX).into_iter();
            let owners =
                ids.filter_map(|id| view.node(&format!("{live}/{id}"))?.stat.ephemeral_owner);
            self.add_session_pool(view, &resource, GROUP_MEMBERS_MAX, owners);
        }
    }

    /// Adds a pool, given the session that holds each of its items.
    fn add_session_pool(
        &mut self,
        view: &impl View,
        resource: &str,
        limit: usize,
        holders: impl Iterator<Item = SessionId>,
    ) {
        let mut identities = BTreeMap::<&str, u64>::new();
        for session in holders {
            *identities.entry(identity_of(view, session)).or_default() += 1;
        }
        let (mut total, mut teams) = (0, BTreeMap::<Team, u64>::new());
        for (identity, count) in identities {
            total += count;
            if let Some(team) = self
                .access
                .identity_team(identity)
                .filter(|it| self.sees(it))
            {
                *teams.entry(team).or_default() += count;
            }
        }
        for (team, used) in teams {
            self.add_share(&team, resource, used, share(limit as u64, total - used));
        }
    }

    fn sees(&self, team: &Team) -> bool {
        self.sees_all || self.own.as_ref() == Some(team)
    }

    fn add_share(&mut self, team: &Team, resource: &str, used: u64, limit: u64) {
        let shares = self.usages.shares.entry(team.to_string()).or_default();
        let limit = Some(limit);
        shares.insert(resource.to_owned(), Gauge { used, limit });
    }
}

/// Returns the fullest pools that are at least half full. No share of an emptier pool is near its limit.
fn crowded<T>(pools: Vec<T>, limit: usize, count: impl Fn(&T) -> u64) -> Vec<T> {
    let mut pools = Vec::from_iter(pools.into_iter().map(|pool| (count(&pool), pool)));
    pools.retain(|(used, _)| 2 * used >= limit as u64);
    pools.sort_by_key(|(used, _)| Reverse(*used));
    pools.truncate(CROWDED_MAX);
    pools.into_iter().map(|(_, pool)| pool).collect()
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
