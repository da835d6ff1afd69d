//! The space that each quota uses, and the sessions of each role (rule R55).
//!
//! These sums are index keys. So they follow savepoints and discarded overlays like any record, and
//! neither the hash nor a checkpoint contains them.

use core::ops::ControlFlow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use folkmoot_proto::access::{Access, Quota, Rights, Target};
use folkmoot_proto::detector::{DETECTORS, group_of_node};
use folkmoot_proto::group::GROUPS;
use folkmoot_proto::plugin_history::{PREVIOUS, PluginUser};
use folkmoot_proto::servers::JOIN_SECRET_PREFIX;
use folkmoot_proto::zookeeper::{CALL_RESULTS, GATEWAY_NODES};
use folkmoot_proto::{MapId, MountId, SessionId};

use super::key::{Key, PathKey, is_within};
use super::size::{PARTITION_RECORD_BYTES, node_bytes, record_bytes, reserved_bytes};
use super::store::Store;
use super::team_sums::{self, Sums, TeamTally};
use super::value::{Space, Value};
use super::view::View;
use super::{kernel_nodes, progress};
use crate::mutation::planted::{self, Site};
use crate::mutation::{self, Mutation};

/// The usages of a state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Used {
    /// For each quota.
    pub space: BTreeMap<String, Space>,
    /// For each role that limits its sessions and has any.
    pub sessions: BTreeMap<String, u64>,
    pub teams: Sums,
}

impl Space {
    fn plus(self, other: Self) -> Self {
        Self {
            nodes: self.nodes + other.nodes,
            bytes: self.bytes + other.bytes,
            mounts: self.mounts + other.mounts,
        }
    }

    /// Returns none if this is less than `other`.
    fn minus(self, other: Self) -> Option<Self> {
        Some(Self {
            nodes: self.nodes.checked_sub(other.nodes)?,
            bytes: self.bytes.checked_sub(other.bytes)?,
            mounts: self.mounts.checked_sub(other.mounts)?,
        })
    }
}

/// The targets of mounts and maps, to which their other records belong. These never change.
trait Owners {
    fn path_of(&self, mount: MountId) -> Option<&str>;
    fn group_of(&self, map: MapId) -> Option<&str>;
}

impl<V: View> Owners for V {
    fn path_of(&self, mount: MountId) -> Option<&str> {
        Some(&self.mount(mount)?.path)
    }

    fn group_of(&self, map: MapId) -> Option<&str> {
        match self.map(map) {
            Some(record) => Some(&record.group),
            None => Some(&self.hidden_map(map)?.group),
        }
    }
}

/// Counts the usages of a state from its nodes and records, which can arrive after it has changed.
#[derive(Debug)]
pub(super) struct UsageTally {
    access: Arc<Access>,
    paths: BTreeMap<MountId, String>,
    groups: BTreeMap<MapId, String>,
    used: Used,
    pub(super) teams: TeamTally,
}

impl Owners for UsageTally {
    fn path_of(&self, mount: MountId) -> Option<&str> {
        self.paths.get(&mount).map(String::as_str)
    }

    fn group_of(&self, map: MapId) -> Option<&str> {
        self.groups.get(&map).map(String::as_str)
    }
}

impl UsageTally {
    /// Returns none without an access document.
    pub(super) fn new(view: &impl View) -> Option<Self> {
        let access = view.access()?.clone();
        let (mounts, maps) = (view.mounts().into_iter(), view.maps().into_iter());
        let maps = maps.chain(view.hidden_maps().into_iter().map(|(map, _)| map));
        let group = |map| Some((map, view.group_of(map)?.to_owned()));
        let quotas = access.document().quota.keys();
        let space = quotas.map(|name| (name.clone(), Space::default()));
        Some(Self {
            paths: mounts.map(|mount| (mount.id, mount.path.clone())).collect(),
            groups: maps.filter_map(group).collect(),
            used: Used {
                space: space.collect(),
                ..Used::default()
            },
            teams: TeamTally::default(),
            access,
        })
    }

    pub(super) fn add_node(&mut self, path: &str, data: &[u8]) {
        let quotas = quotas_on(&self.access, target_of_node(&*self, path));
        self.add(&quotas, node_space(path, Some(data)));
    }

    pub(super) fn finish(self) -> Used {
        let teams = self.teams.finish();
        Used { teams, ..self.used }
    }

    pub(super) fn add_record(&mut self, key: &Key, value: &Value) {
        self.teams.add_record(&self.access, key, value);
        if let Value::Credential(credential) = value {
            for role in counting_roles(&self.access, &credential.identity) {
                *self.used.sessions.entry(role.to_owned()).or_default() += 1;
            }
        }
        let quotas = quotas_on(&self.access, targets_of_record(self, key, value));
        self.add(&quotas, record_space(key, value));
    }

    fn add(&mut self, quotas: &[Arc<str>], space: Space) {
        for name in quotas {
            if let Some(sum) = self.used.space.get_mut(&**name) {
                *sum = sum.plus(space);
            }
        }
    }
}

/// Returns the space that the targets of a quota take.
pub fn space_of(view: &impl View, quota: &str) -> Space {
    space_in(view.value(&Key::SpaceOf(quota.into())))
}

pub(super) fn space_in(value: Option<&Value>) -> Space {
    match value {
        Some(Value::Space(space)) => *space,
        _ => Space::default(),
    }
}

/// Returns the number of sessions of a role that limits them.
pub fn sessions_of(view: &impl View, role: &str) -> u64 {
    match view.value(&Key::SessionsOf(role.into())) {
        Some(Value::Count(count)) => *count,
        _ => 0,
    }
}

/// Returns a role of an identity that has room for no further session, with its limit.
pub fn full_role<'a>(view: &'a impl View, identity: &'a str) -> Option<(&'a str, u64)> {
    let rights = Rights::new(Some(&**view.access()?), identity);
    let mut limits = rights
        .roles()
        .filter_map(|(name, role)| Some((name, role.sessions?)));
    limits.find(|(name, limit)| sessions_of(view, name) >= *limit)
}

/// Returns the usages that the state has kept up to date.
pub fn kept(view: &impl View) -> Used {
    let mut used = Used::default();
    view.scan(&Key::SpaceOf("".into()), &mut |key, value| {
        match (key, value) {
            (Key::SpaceOf(quota), Value::Space(space)) => {
                used.space.insert(quota.to_string(), *space);
            }
            (Key::SessionsOf(role), Value::Count(count)) => {
                used.sessions.insert(role.to_string(), *count);
            }
            (Key::TeamSum(measure, team), Value::Count(count)) => {
                used.teams.insert((*measure, team.clone()), *count);
            }
            _ => return ControlFlow::Break(()),
        }
        ControlFlow::Continue(())
    });
    used
}

/// Counts the same from all nodes and records, slowly and without indexes, for tests.
pub fn recounted(view: &impl View) -> Used {
    let Some(access) = view.access() else {
        return Used::default();
    };
    let (mut items, mut paths) = (Vec::new(), vec!["/".to_owned()]);
    while let Some(path) = paths.pop() {
        let space = node_space(&path, view.node(&path).map(|node| node.data));
        items.push((texts(target_of_node(view, &path)), space));
        let children = view.children(&path, None, usize::MAX).into_iter();
        paths.extend(children.map(|name| PathKey::child(&path, &name).as_str().to_owned()));
    }
    visit_records(view, &mut |key, value| {
        let targets = texts(targets_of_record(view, key, value));
        items.push((targets, record_space(key, value)));
    });
    let matches = |pattern: &str, text: &str| match pattern.strip_suffix('*') {
        Some(stem) => text.starts_with(stem),
        None => {
            text == pattern
                || (pattern.starts_with('/') && text.starts_with('/') && is_within(text, pattern))
        }
    };
    let quotas = access.document().quota.iter().map(|(name, quota)| {
        let is_own = |text: &String| quota.on.iter().any(|on| matches(on, text));
        let own = items.iter().filter(|(texts, _)| texts.iter().any(is_own));
        let space = own.fold(Space::default(), |sum, (_, space)| sum.plus(*space));
        (name.clone(), space)
    });
    Used {
        space: quotas.collect(),
        sessions: count_sessions(view, access),
        teams: team_sums::count(view),
    }
}

fn texts<'a>(targets: impl IntoIterator<Item = Target<'a>>) -> Vec<String> {
    let targets = targets.into_iter();
    targets.map(|target| target.text().into_owned()).collect()
}

/// Returns the target to which a node belongs, or `None` for a node outside all quotas.
fn target_of_node<'a>(owners: &'a impl Owners, path: &'a str) -> Option<Target<'a>> {
    if kernel_nodes::is_reserved(path) {
        let below = |top: &str| path.strip_prefix(top)?.strip_prefix('/')?.split('/').next();
        let group = match below(PREVIOUS).and_then(PluginUser::from_node) {
            Some(PluginUser::Mount(id)) => return owners.path_of(id).map(Target::Path),
            Some(PluginUser::Map(group) | PluginUser::Detector(group)) => Some(group),
            _ => below(GROUPS).or_else(|| below(DETECTORS).map(group_of_node)),
        };
        return group.filter(|group| !group.is_empty()).map(Target::Group);
    }
    let is_of_gateway = GATEWAY_NODES.contains(&path) || is_within(path, CALL_RESULTS);
    let secret = path.strip_prefix(JOIN_SECRET_PREFIX);
    let is_secret = secret.is_some_and(|rest| !rest.contains('/'));
    (!is_of_gateway && !is_secret).then_some(Target::Path(path))
}

fn node_space(path: &str, data: Option<&[u8]>) -> Space {
    Space {
        // A team cannot delete the record of a previous plugin, and has only one for each owner.
        nodes: (data.is_some() && !is_within(path, PREVIOUS)).into(),
        bytes: data.map_or(0, |data| node_bytes(path, data)),
        mounts: 0,
    }
}

/// Returns whether a quota can apply to the records of this table.
fn takes_space(key: &Key) -> bool {
    matches!(
        key,
        Key::Attributes(_)
            | Key::Mount(_)
            | Key::Wait(_)
            | Key::Timer(..)
            | Key::Event(..)
            | Key::Follow(..)
            | Key::Upload(_)
            | Key::Component(_)
            | Key::Map(_)
            | Key::HiddenMap(_)
            | Key::Ledger(_)
            | Key::Partition(..)
    )
}

fn record_space(key: &Key, value: &Value) -> Space {
    if let Value::HiddenMap(hidden) = value {
        let bytes = reserved_bytes(hidden, PARTITION_RECORD_BYTES);
        return Space {
            bytes,
            ..Space::default()
        };
    }
    // Chunks have no name, and neither has an upload until it is sealed.
    let chunks = match value {
        Value::Upload(upload) if upload.sealed.is_none() => return Space::default(),
        Value::Upload(upload) => upload.size,
        Value::Component(component) => component.size,
        _ => 0,
    };
    Space {
        nodes: 0,
        bytes: record_bytes(key, value) + u64::from(chunks),
        mounts: matches!(value, Value::Mount(_)).into(),
    }
}

/// Returns the targets to which a record belongs. A mount or a map outlives all its records.
///
/// A component belongs to each of its names. So a team pays for it when it adds its name, and no
/// usage grows when another team removes one.
fn targets_of_record<'a>(
    owners: &'a impl Owners,
    key: &'a Key,
    value: &'a Value,
) -> impl Iterator<Item = Target<'a>> {
    let of_mount = |id| owners.path_of(id).map(Target::Path);
    let mut aliases: &[String] = &[];
    let first = match (key, value) {
        (Key::Attributes(path), _) => target_of_node(owners, path.as_str()),
        (_, Value::Mount(mount)) => Some(Target::Path(&mount.path)),
        (_, Value::Wait(wait)) => of_mount(wait.mount),
        (Key::Timer(id, _) | Key::Event(id, _) | Key::Follow(_, id), _) => of_mount(*id),
        (_, Value::Upload(upload)) => upload.sealed.as_ref().map(|up| Target::Plugin(&up.name)),
        (_, Value::Component(component)) => {
            aliases = &component.aliases;
            Some(Target::Plugin(&component.name))
        }
        (_, Value::Map(map)) => Some(Target::Group(&map.group)),
        (_, Value::HiddenMap(map)) => Some(Target::Group(&map.group)),
        (Key::Partition(map, _) | Key::Ledger(map), _) => owners.group_of(*map).map(Target::Group),
        _ => None,
    };
    let aliases = aliases.iter().map(|name| Target::Plugin(name));
    first.into_iter().chain(aliases)
}

/// Visits all records except nodes and replies.
pub(super) fn visit_records(view: &impl View, visit: &mut dyn FnMut(&Key, &Value)) {
    let mut done = 0;
    view.scan(&Key::Session(SessionId::ZERO), &mut |key, value| {
        if !key.is_record() {
            return ControlFlow::Break(());
        }
        done += 1;
        progress::report(done);
        visit(key, value);
        ControlFlow::Continue(())
    });
}

/// Counts a node that is about to get this value, or to be deleted. `creator` is the owner of a new one.
pub(super) fn count_node<S: Store>(
    store: &mut S,
    path: &str,
    creator: Option<SessionId>,
    data: Option<&[u8]>,
) {
    team_sums::count_node(store, path, creator, data);
    let Some(access) = access_with_quotas(store) else {
        return;
    };
    let before = node_space(path, store.node(path).map(|node| node.data));
    let after = node_space(path, data);
    if before != after {
        let quotas = quotas_on(access, target_of_node(&*store, path));
        change(store, quotas, before, after);
    }
}

/// The same for a record, whose targets can change with its value.
pub(super) fn count_record<S: Store>(store: &mut S, key: &Key, value: Option<&Value>) {
    team_sums::count_record(store, key, value);
    if let Key::Credential(session) = key {
        return count_session(store, *session, value);
    }
    let Some(access) = takes_space(key)
        .then(|| access_with_quotas(store))
        .flatten()
    else {
        return;
    };
    let share = |value| {
        let quotas = quotas_on(access, targets_of_record(&*store, key, value));
        (quotas, record_space(key, value))
    };
    let (from, before) = store.value(key).map(share).unwrap_or_default();
    let (to, after) = value.map(share).unwrap_or_default();
    let is_rename = value.is_some() && mutation::is_on(Mutation::RenameKeepsUsage);
    if from != to && !is_rename {
        change(store, from, before, Space::default());
        change(store, to, Space::default(), after);
    } else if before != after {
        change(store, to, before, after);
    }
}

fn access_with_quotas(view: &impl View) -> Option<&Access> {
    let has_quotas = view.counters().quotas > 0;
    has_quotas.then(|| view.access()).flatten().map(|of| &**of)
}

/// Returns the quotas that apply to any of the targets, each once and in order.
fn quotas_on<'a>(access: &Access, targets: impl IntoIterator<Item = Target<'a>>) -> Vec<Arc<str>> {
    let targets = targets.into_iter();
    let mut quotas = Vec::from_iter(targets.flat_map(|target| access.quotas_on(target)));
    quotas.sort_unstable();
    quotas.dedup();
    quotas
}

fn change<S: Store>(store: &mut S, quotas: Vec<Arc<str>>, before: Space, after: Space) {
    for key in quotas.into_iter().map(Key::SpaceOf) {
        if planted::strikes(Site::Count, &(before, after)) {
            continue;
        }
        let space = space_in(store.value(&key)).plus(after).minus(before);
        if space.is_none() {
            store.note_underflow();
        }
        store.put(key, Some(Value::Space(space.unwrap_or_default())));
    }
}

/// Returns the roles of an identity that limit their sessions.
fn counting_roles<'a>(access: &'a Access, identity: &'a str) -> Vec<&'a str> {
    let rights = Rights::new(Some(access), identity);
    let limited = rights.roles().filter(|(_, role)| role.sessions.is_some());
    limited.map(|(name, _)| name).collect()
}

fn count_session<S: Store>(store: &mut S, session: SessionId, value: Option<&Value>) {
    let Some(access) = store.access().cloned() else {
        return;
    };
    let before = store.credential(session).map(|old| old.identity.clone());
    let after = match value {
        Some(Value::Credential(credential)) => Some(&credential.identity),
        _ => None,
    };
    if before.as_ref() == after {
        return;
    }
    for (identity, change) in [(before.as_ref(), -1), (after, 1)] {
        for role in identity.map_or_else(Vec::new, |identity| counting_roles(&access, identity)) {
            let count = sessions_of(store, role).checked_add_signed(change);
            if count.is_none() {
                store.note_underflow();
            }
            let count = count.filter(|count| *count > 0).map(Value::Count);
            store.put(Key::SessionsOf(role.into()), count);
        }
    }
}

fn count_sessions(view: &impl View, access: &Access) -> BTreeMap<String, u64> {
    let mut counts = BTreeMap::new();
    view.scan(&Key::Credential(SessionId::ZERO), &mut |_, value| {
        let Value::Credential(credential) = value else {
            return ControlFlow::Break(());
        };
        for role in counting_roles(access, &credential.identity) {
            *counts.entry(role.to_owned()).or_default() += 1;
        }
        ControlFlow::Continue(())
    });
    counts
}

/// Adapts the sums to a document that has replaced `former`. Only quotas with new targets are
/// counted, because that stops the server for as long as it takes to visit their nodes.
pub(super) fn count_anew<S: Store>(store: &mut S, former: Option<&Access>) {
    let Some(access) = store.access().cloned() else {
        return;
    };
    let (quotas, stale) = (&access.document().quota, kept(store));
    for name in stale
        .space
        .keys()
        .filter(|name| !quotas.contains_key(*name))
    {
        store.put(Key::SpaceOf(name.as_str().into()), None);
    }
    for role in stale.sessions.into_keys() {
        store.put(Key::SessionsOf(role.into()), None);
    }
    for (role, count) in count_sessions(store, &access) {
        store.put(Key::SessionsOf(role.into()), Some(Value::Count(count)));
    }
    for (measure, team) in stale.teams.into_keys() {
        store.put(Key::TeamSum(measure, team), None);
    }
    for ((measure, team), sum) in team_sums::count(store) {
        store.put(Key::TeamSum(measure, team), Some(Value::Count(sum)));
    }
    let is_new = |(name, quota): &(&String, &Quota)| {
        let before = former.and_then(|former| former.document().quota.get(*name));
        before.is_none_or(|before| before.on != quota.on)
    };
    let new: Vec<_> = quotas.iter().filter(is_new).collect();
    let Some(mut tally) = (!new.is_empty()).then(|| UsageTally::new(store)).flatten() else {
        return;
    };
    visit_records(store, &mut |key, value| tally.add_record(key, value));
    let patterns = new.iter().flat_map(|(_, quota)| &quota.on);
    let tops: BTreeSet<_> = patterns
        .flat_map(|on| subtrees_of(on))
        .map(PathKey::new)
        .collect();
    let mut tops = Vec::from_iter(tops);
    tops.dedup_by(|inner, outer| inner.is_within(outer.as_str()));
    let mut done = 0;
    for top in tops {
        store.visit_nodes(top.as_str(), &mut |path, data| {
            done += 1;
            progress::report(done);
            tally.add_node(path, data);
        });
    }
    for (name, _) in new {
        let space = tally.used.space.get(name).copied().unwrap_or_default();
        store.put(
            Key::SpaceOf(name.as_str().into()),
            Some(Value::Space(space)),
        );
    }
}

/// Returns subtrees that contain all nodes of a quota's target.
fn subtrees_of(pattern: &str) -> Vec<&str> {
    match pattern {
        "*" => vec!["/"],
        path if path.starts_with('/') => vec![path, PREVIOUS],
        _ => vec![GROUPS, DETECTORS, PREVIOUS],
    }
}
