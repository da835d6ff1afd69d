//! The space that each quota uses, and the sessions of each role (rule R55).
//!
//! These sums are index keys. So they follow savepoints and discarded overlays like any record, and
//! neither the hash nor a checkpoint contains them.

use core::ops::ControlFlow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use folkmoot_proto::SessionId;
use folkmoot_proto::access::{Access, Rights, Target};
use folkmoot_proto::detector::{DETECTORS, group_of_node};
use folkmoot_proto::group::GROUPS;
use folkmoot_proto::servers::JOIN_SECRET_PREFIX;
use folkmoot_proto::zookeeper::{CALL_RESULTS, GATEWAY_NODES};

use super::key::{Key, PathKey, is_within};
use super::size::{node_bytes, record_bytes};
use super::store::Store;
use super::value::{Space, Value};
use super::view::View;
use super::{kernel_nodes, progress};

/// The usages of a state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Used {
    /// For each quota.
    pub space: BTreeMap<String, Space>,
    /// For each role that limits its sessions and has any.
    pub sessions: BTreeMap<String, u64>,
}

impl Space {
    fn plus(self, other: Self) -> Self {
        Self {
            nodes: self.nodes + other.nodes,
            bytes: self.bytes + other.bytes,
            mounts: self.mounts + other.mounts,
        }
    }

    fn minus(self, other: Self) -> Self {
        Self {
            nodes: self.nodes - other.nodes,
            bytes: self.bytes - other.bytes,
            mounts: self.mounts - other.mounts,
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
    let rights = Rights::of(Some(&**view.access()?), identity);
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
        items.extend(target_of_node(&path).map(|target| (target.text().into_owned(), space)));
        let children = view.children(&path, None, usize::MAX).into_iter();
        paths.extend(children.map(|name| PathKey::child(&path, &name).as_str().to_owned()));
    }
    visit_records(view, &mut |target, space| {
        items.push((target.text().into_owned(), space));
    });
    let matches = |pattern: &str, text: &str| match pattern.strip_suffix('*') {
        Some(stem) => text.starts_with(stem),
        None => {
            text == pattern
                || (pattern.starts_with('/') && text.starts_with('/') && is_within(text, pattern))
        }
    };
    let quotas = access.document().quota.iter().map(|(name, quota)| {
        let items = items.iter();
        let own = items.filter(|(text, _)| quota.on.iter().any(|on| matches(on, text)));
        let space = own.fold(Space::default(), |sum, (_, space)| sum.plus(*space));
        (name.clone(), space)
    });
    Used {
        space: quotas.collect(),
        sessions: count_sessions(view, access),
    }
}

/// Returns the target to which a node belongs, or `None` for a node outside all quotas.
fn target_of_node(path: &str) -> Option<Target<'_>> {
    if kernel_nodes::is_reserved(path) {
        let below = |top: &str| path.strip_prefix(top)?.strip_prefix('/')?.split('/').next();
        let group = below(GROUPS).or_else(|| below(DETECTORS).map(group_of_node));
        return group.filter(|group| !group.is_empty()).map(Target::Group);
    }
    let is_of_gateway = GATEWAY_NODES.contains(&path) || is_within(path, CALL_RESULTS);
    let secret = path.strip_prefix(JOIN_SECRET_PREFIX);
    let is_secret = secret.is_some_and(|rest| !rest.contains('/'));
    (!is_of_gateway && !is_secret).then_some(Target::Path(path))
}

fn node_space(path: &str, data: Option<&[u8]>) -> Space {
    Space {
        nodes: data.is_some().into(),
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
            | Key::Partition(..)
    )
}

fn record_space(key: &Key, value: Option<&Value>) -> Space {
    let Some(value) = value else {
        return Space::default();
    };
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

/// Returns the target to which a record belongs. A mount or a map outlives all its records.
fn target_of_record<'a>(view: &'a impl View, key: &'a Key, value: &'a Value) -> Option<Target<'a>> {
    let of_mount = |id| view.mount(id).map(|mount| Target::Path(&mount.path));
    match (key, value) {
        (Key::Attributes(path), _) => target_of_node(path.as_str()),
        (_, Value::Mount(mount)) => Some(Target::Path(&mount.path)),
        (_, Value::Wait(wait)) => of_mount(wait.mount),
        (Key::Timer(id, _) | Key::Event(id, _) | Key::Follow(_, id), _) => of_mount(*id),
        (_, Value::Upload(upload)) => Some(Target::Plugin(&upload.sealed.as_ref()?.name)),
        (_, Value::Component(component)) => Some(Target::Plugin(&component.name)),
        (_, Value::Map(map)) => Some(Target::Group(&map.group)),
        (Key::Partition(map, _), _) => Some(Target::Group(&view.map(*map)?.group)),
        _ => None,
    }
}

fn visit_records(view: &impl View, visit: &mut dyn FnMut(Target<'_>, Space)) {
    let mut done = 0;
    view.scan(&Key::Session(SessionId::ZERO), &mut |key, value| {
        done += 1;
        progress::report(done);
        if let Some(target) = target_of_record(view, key, value) {
            visit(target, record_space(key, Some(value)));
        }
        match key.is_record() {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        }
    });
}

/// Counts a node that is about to get this value, or to be deleted.
pub(super) fn count_node<S: Store>(store: &mut S, path: &str, data: Option<&[u8]>) {
    if store.counters().quotas == 0 {
        return;
    }
    let before = node_space(path, store.node(path).map(|node| node.data));
    let after = node_space(path, data);
    if before != after {
        let quotas = quotas_on(store, target_of_node(path));
        change(store, quotas, before, after);
    }
}

/// The same for a record.
pub(super) fn count_record<S: Store>(store: &mut S, key: &Key, value: Option<&Value>) {
    if let Key::Credential(session) = key {
        return count_session(store, *session, value);
    }
    if !takes_space(key) || store.counters().quotas == 0 {
        return;
    }
    let former = store.value(key);
    let (before, after) = (record_space(key, former), record_space(key, value));
    if let Some(value) = value.or(former).filter(|_| before != after) {
        let quotas = quotas_on(store, target_of_record(store, key, value));
        change(store, quotas, before, after);
    }
}

fn quotas_on(view: &impl View, target: Option<Target<'_>>) -> Vec<Arc<str>> {
    let both = view.access().zip(target);
    both.map_or_else(Vec::new, |(access, target)| access.quotas_on(target))
}

fn change<S: Store>(store: &mut S, quotas: Vec<Arc<str>>, before: Space, after: Space) {
    for key in quotas.into_iter().map(Key::SpaceOf) {
        let space = space_in(store.value(&key)).plus(after).minus(before);
        store.put(key, Some(Value::Space(space)));
    }
}

/// Returns the roles of an identity that limit their sessions.
fn counting_roles<'a>(access: &'a Access, identity: &'a str) -> Vec<&'a str> {
    let rights = Rights::of(Some(access), identity);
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
            // The replay of a recording can have a document, but has no sums.
            let count = sessions_of(store, role).saturating_add_signed(change);
            let count = (count > 0).then_some(Value::Count(count));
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
    let (mut sums, mut tops) = (BTreeMap::new(), BTreeSet::new());
    for (name, quota) in quotas {
        let before = former.and_then(|former| former.document().quota.get(name));
        if before.is_none_or(|before| before.on != quota.on) {
            sums.insert(name.as_str(), Space::default());
            tops.extend(
                quota
                    .on
                    .iter()
                    .flat_map(|on| subtrees_of(on))
                    .map(PathKey::new),
            );
        }
    }
    if sums.is_empty() {
        return;
    }
    let mut add = |target: Target<'_>, space: Space| {
        for name in access.quotas_on(target) {
            if let Some(sum) = sums.get_mut(&*name) {
                *sum = sum.plus(space);
            }
        }
    };
    visit_records(store, &mut add);
    let mut tops = Vec::from_iter(tops);
    tops.dedup_by(|inner, outer| inner.is_within(outer.as_str()));
    let mut done = 0;
    for top in tops {
        store.visit_nodes(top.as_str(), &mut |path, data| {
            done += 1;
            progress::report(done);
            if let Some(target) = target_of_node(path) {
                add(target, node_space(path, Some(data)));
            }
        });
    }
    for (name, space) in sums {
        store.put(Key::SpaceOf(name.into()), Some(Value::Space(space)));
    }
}

/// Returns subtrees that contain all nodes of a quota's target.
fn subtrees_of(pattern: &str) -> Vec<&str> {
    match pattern {
        "*" => vec!["/"],
        path if path.starts_with('/') => vec![path],
        _ => vec![GROUPS, DETECTORS],
    }
}
