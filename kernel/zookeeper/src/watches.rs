//! The watches of this server's ZooKeeper clients.
//!
//! Execution reports changes and the replies to reads in one order. A watch is armed when the reply
//! to its read passes, so that the changes behind it are exactly those that the client has not seen.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use folkmoot_core::execution::{RoleWatches, StreamId};
use folkmoot_core::mutation::{self, Mutation};
use folkmoot_core::state::{NodeChange, is_within};
use folkmoot_proto::access::{Access, Right, Rights, Target, Team};
use folkmoot_proto::client::ChangeKind;
use folkmoot_proto::split_last;
use folkmoot_proto::zookeeper::{AclEntry, CALL_RESULTS};

use crate::words::WatchCounts;

/// The watches of a client at one path, as bits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Kinds(u8);

impl Kinds {
    /// Ends with the next change of the node itself.
    pub(crate) const DATA: Self = Self(1);
    /// Ends with the next change of the node's children, or with its deletion.
    pub(crate) const CHILDREN: Self = Self(2);
    /// Delivers the events of both until it is removed.
    pub(crate) const PERSISTENT: Self = Self(4);
    /// Delivers changes of the node and of all nodes below it until it is removed.
    pub(crate) const RECURSIVE: Self = Self(8);
    pub(crate) const ALL: Self = Self(15);
    /// The distance to the bits of one-shot watches that a hidden change has spent. As in ZooKeeper,
    /// these deliver no event any more. They still count as watches, because their end would reveal
    /// the change of a node that the client may not read.
    const SPENT_SHIFT: u8 = 4;

    /// Returns the bits that one-shot watches among these have once they are spent.
    fn spent(self) -> Self {
        Self((self.0 & Self::DATA.and(Self::CHILDREN).0) << Self::SPENT_SHIFT)
    }

    pub(crate) fn and(self, others: Self) -> Self {
        Self(self.0 | others.0)
    }

    fn without(self, others: Self) -> Self {
        Self(self.0 & !others.0)
    }

    fn among(self, others: Self) -> Self {
        Self(self.0 & others.0)
    }

    fn has(self, others: Self) -> bool {
        self.0 & others.0 != 0
    }

    /// Returns the number of watches as ZooKeeper counts them: one for data, and one for children.
    /// Spent ones count, or the number would reveal a hidden change.
    fn count(self) -> usize {
        let has = |once: Self| self.has(once.and(once.spent()).and(Self::PERSISTENT));
        usize::from(has(Self::DATA) || self.has(Self::RECURSIVE)) + usize::from(has(Self::CHILDREN))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EventKind {
    Created = 1,
    Deleted = 2,
    DataChanged = 3,
    ChildrenChanged = 4,
}

impl EventKind {
    /// Returns the one-shot watches that end with this event.
    fn ends(self) -> Kinds {
        match self {
            Self::Created | Self::DataChanged => Kinds::DATA,
            Self::Deleted => Kinds::DATA.and(Kinds::CHILDREN),
            Self::ChildrenChanged => Kinds::CHILDREN,
        }
    }
}

/// An event for a client. The path is that of the kernel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) client: StreamId,
    pub(crate) kind: EventKind,
    pub(crate) path: String,
}

#[derive(Debug, Default)]
pub(crate) struct Watches {
    by_path: BTreeMap<String, BTreeMap<StreamId, Kinds>>,
    of_client: BTreeMap<StreamId, Watched>,
    /// The estimated memory of all watches.
    bytes: usize,
    /// The number of recursive watches by the length of their paths. Only ancestors of these lengths
    /// are looked up: for all of them, the time would be quadratic in the depth of a path.
    recursive: BTreeMap<usize, usize>,
    /// See [`Kinds::count`].
    count: usize,
    /// The document, and the watched paths of its roles.
    access: Option<Arc<Access>>,
    of_roles: RoleWatches,
}

/// The paths that a client watches.
#[derive(Debug, Default)]
struct Watched {
    paths: BTreeSet<String>,
    bytes: usize,
}

/// Estimates the memory of a watch: its path, and its entries in both tables.
fn watch_bytes(path: &str) -> usize {
    2 * path.len() + 256
}

impl Watches {
    pub(crate) fn counts(&self) -> WatchCounts {
        WatchCounts {
            connections: self.of_client.len(),
            paths: self.by_path.len(),
            watches: self
                .of_client
                .values()
                .map(|watched| watched.paths.len())
                .sum(),
            by_kind: self.count,
        }
    }

    /// Returns each watched path with each of its clients, in the order of the paths.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&str, StreamId)> {
        let paths = self.by_path.iter();
        paths.flat_map(|(path, clients)| clients.keys().map(|client| (path.as_str(), *client)))
    }

    /// Returns the estimated memory of all watches.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the same for one client.
    pub(crate) fn bytes_of(&self, client: StreamId) -> usize {
        self.of_client
            .get(&client)
            .map_or(0, |watched| watched.bytes)
    }

    pub(crate) fn team(&self, identity: &str) -> Option<Team> {
        self.access.as_ref()?.identity_team(identity)
    }

    /// Returns the client with the most watches, on the largest machine of the largest team.
    pub(crate) fn largest<'a>(
        &self,
        clients: impl Iterator<Item = (StreamId, &'a str, IpAddr)>,
    ) -> Option<StreamId> {
        let clients =
            Vec::from_iter(clients.map(|(id, identity, at)| (id, self.team(identity), at)));
        let (mut teams, mut machines) = (BTreeMap::new(), BTreeMap::new());
        for (id, team, at) in &clients {
            *teams.entry(team).or_insert(0) += self.bytes_of(*id);
            *machines.entry((team, at)).or_insert(0) += self.bytes_of(*id);
        }
        let sizes = clients.iter().map(|(id, team, at)| {
            (
                teams.get(team),
                machines.get(&(team, at)),
                self.bytes_of(*id),
                *id,
            )
        });
        sizes.max().map(|(.., id)| id)
    }

    /// Applies the limits of another document to new watches.
    pub(crate) fn set_access<'a>(
        &mut self,
        access: Option<Arc<Access>>,
        clients: impl Iterator<Item = (StreamId, &'a str)>,
    ) {
        if self.access != access {
            (self.access, self.of_roles) = (access, RoleWatches::default());
            for client in clients {
                self.lacks_room(client, "");
            }
        }
    }

    /// Counts the watches of a client for the roles of its new identity.
    pub(crate) fn rename(&mut self, client: (StreamId, &str)) {
        self.of_roles.forget(client.0);
        self.lacks_room(client, "");
    }

    /// Returns why the roles of a client do not permit it to watch a path.
    pub(crate) fn lacks_room(&mut self, client: (StreamId, &str), path: &str) -> Option<String> {
        let paths = self.of_client.get(&client.0).map(|watched| &watched.paths);
        let count = || paths.map_or(0, BTreeSet::len);
        let reason = self.of_roles.follow(self.access.as_deref(), client, count);
        reason.filter(|_| paths.is_none_or(|paths| !paths.contains(path)))
    }

    /// Returns whether a client watches a node that it may read only with the second of these rights.
    pub(crate) fn become_readable(
        &self,
        client: StreamId,
        [before, now]: &[Rights<'_>; 2],
    ) -> bool {
        let is_new = |path: &str| {
            let may_read = |rights: &Rights<'_>| rights.has(Right::Read, Target::Path(path));
            may_read(now) && !may_read(before)
        };
        let grants = now.roles();
        let grants = grants.flat_map(|(_, role)| [&role.read, &role.write, &role.manage]);
        let tops = grants
            .flatten()
            .map(|top| if top == "*" { "/" } else { top });
        let tops = Vec::from_iter(tops.filter(|top| top.starts_with('/') && is_new(top)));
        let becomes_readable = |path: &String| {
            let is_recursive = self.kinds(client, path).has(Kinds::RECURSIVE);
            is_new(path) || (is_recursive && tops.iter().any(|top| is_within(top, path)))
        };
        // Most documents give a client nothing, and it can have a million watches.
        let watched = self.of_client.get(&client).filter(|_| !tops.is_empty());
        watched.is_some_and(|watched| watched.paths.iter().any(becomes_readable))
            && !mutation::is_on(Mutation::HiddenEventStalls)
    }

    pub(crate) fn add(&mut self, client: StreamId, path: &str, kinds: Kinds) {
        let before = self.kinds(client, path);
        self.put(client, path, before.and(kinds));
    }

    /// Returns whether the client has a watch of one of these kinds.
    pub(crate) fn has(&self, client: StreamId, path: &str, kinds: Kinds) -> bool {
        self.kinds(client, path).has(kinds.and(kinds.spent()))
    }

    pub(crate) fn remove(&mut self, client: StreamId, path: &str, kinds: Kinds) {
        let before = self.kinds(client, path);
        self.put(client, path, before.without(kinds.and(kinds.spent())));
    }

    /// Removes all watches of a client.
    pub(crate) fn forget(&mut self, client: StreamId) {
        let watched = self.of_client.remove(&client).unwrap_or_default();
        self.bytes -= watched.bytes;
        self.of_roles.forget(client);
        for path in watched.paths {
            self.put(client, &path, Kinds::default());
        }
    }

    fn kinds(&self, client: StreamId, path: &str) -> Kinds {
        let watchers = self.by_path.get(path);
        let kinds = watchers.and_then(|watchers| watchers.get(&client));
        kinds.copied().unwrap_or_default()
    }

    fn put(&mut self, client: StreamId, path: &str, kinds: Kinds) {
        let before = self.kinds(client, path);
        if kinds == before {
            return;
        }
        self.count = self.count + kinds.count() - before.count();
        if kinds.has(Kinds::RECURSIVE) != before.has(Kinds::RECURSIVE) {
            let count = self.recursive.entry(path.len()).or_default();
            *count += usize::from(kinds.has(Kinds::RECURSIVE));
            *count -= usize::from(before.has(Kinds::RECURSIVE));
            if *count == 0 {
                self.recursive.remove(&path.len());
            }
        }
        if kinds != Kinds::default() {
            let watchers = self.by_path.entry(path.to_owned()).or_default();
            watchers.insert(client, kinds);
            let watched = self.of_client.entry(client).or_default();
            if watched.paths.insert(path.to_owned()) {
                watched.bytes += watch_bytes(path);
                self.bytes += watch_bytes(path);
                self.of_roles.update(client, || watched.paths.len());
            }
            return;
        }
        if let Some(watchers) = self.by_path.get_mut(path) {
            watchers.remove(&client);
            if watchers.is_empty() {
                self.by_path.remove(path);
            }
        }
        if let Some(watched) = self.of_client.get_mut(&client)
            && watched.paths.remove(path)
        {
            watched.bytes -= watch_bytes(path);
            self.bytes -= watch_bytes(path);
            self.of_roles.update(client, || watched.paths.len());
            if watched.paths.is_empty() {
                self.of_client.remove(&client);
            }
        }
    }

    /// Returns the ancestors of a node that can have a recursive watch.
    fn ancestors<'a>(&self, path: &'a str) -> impl Iterator<Item = &'a str> {
        let lengths = self.recursive.range(..path.len());
        lengths.filter_map(|(length, _)| {
            let (ancestor, rest) = path.split_at_checked(*length)?;
            (!ancestor.is_empty() && rest.starts_with('/')).then_some(ancestor)
        })
    }

    /// Returns whether a change can have an event. It can return true for one that has none.
    pub(crate) fn is_watched(&self, change: &NodeChange) -> bool {
        let path = change.path.as_str();
        let is_watched = |path| self.by_path.contains_key(path);
        !self.by_path.is_empty()
            && (is_watched(path)
                || changed_parent(change).is_some_and(is_watched)
                || self.ancestors(path).any(is_watched))
    }

    /// Returns the events of a change, and ends the watches that deliver only one. `may_read` tells
    /// whether a client may read the node with this path and access control list. A client receives no event
    /// of a node that it may not read.
    pub(crate) fn fire(
        &mut self,
        change: &NodeChange,
        mut may_read: impl FnMut(StreamId, &str, &[AclEntry]) -> bool,
    ) -> Vec<Event> {
        let mut events = Vec::new();
        if !self.is_watched(change) {
            return events;
        }
        let (path, acls) = (change.path.as_str(), change.acls.as_deref());
        let kind = match change.kind {
            ChangeKind::Created => EventKind::Created,
            ChangeKind::Set => EventKind::DataChanged,
            ChangeKind::Deleted => EventKind::Deleted,
        };
        let kinds = kind.ends().and(Kinds::PERSISTENT).and(Kinds::RECURSIVE);
        let mut clients: BTreeSet<StreamId> = self.watching(path, kinds).collect();
        for ancestor in self.ancestors(path) {
            clients.extend(self.watching(ancestor, Kinds::RECURSIVE));
        }
        for client in clients {
            let is_visible = may_read(client, path, acls.map_or(&[], |acls| &acls.node));
            events.extend(self.trigger(client, kind, path, is_visible));
        }
        if let Some(parent) = changed_parent(change) {
            // Everybody may list the results of calls, and the event names none of them.
            let acls = acls.filter(|_| parent != CALL_RESULTS);
            let kind = EventKind::ChildrenChanged;
            let clients = self.watching(parent, kind.ends().and(Kinds::PERSISTENT));
            for client in clients.collect::<Vec<_>>() {
                let is_visible = may_read(client, parent, acls.map_or(&[], |acls| &acls.parent));
                events.extend(self.trigger(client, kind, parent, is_visible));
            }
        }
        events
    }

    /// Returns the clients with a watch of these kinds at a path.
    fn watching(&self, path: &str, kinds: Kinds) -> impl Iterator<Item = StreamId> {
        let watchers = self.by_path.get(path).into_iter().flatten();
        watchers.filter_map(move |(client, watched)| watched.has(kinds).then_some(*client))
    }

    /// Ends or spends the one-shot watches of a client, and returns its event if it gets one.
    fn trigger(
        &mut self,
        client: StreamId,
        kind: EventKind,
        path: &str,
        is_visible: bool,
    ) -> Option<Event> {
        if !is_visible {
            let before = self.kinds(client, path);
            let ended = before.among(kind.ends());
            self.put(client, path, before.without(ended).and(ended.spent()));
            return None;
        }
        self.remove(client, path, kind.ends());
        let path = path.to_owned();
        Some(Event { client, kind, path })
    }
}

/// Returns the node whose children a change has changed.
fn changed_parent(change: &NodeChange) -> Option<&str> {
    let parent = split_last(&change.path).map(|(parent, _)| parent);
    parent.filter(|_| change.kind != ChangeKind::Set)
}

#[cfg(test)]
mod tests {
    use folkmoot_core::state::{ChangedAcls, SharedAcl};
    use folkmoot_proto::zookeeper::Identity;

    use super::*;

    const ANN: StreamId = StreamId(1);
    const BOB: StreamId = StreamId(2);

    fn change(path: &str, kind: ChangeKind) -> NodeChange {
        NodeChange {
            path: path.to_owned(),
            kind,
            data: Vec::new().into(),
            version: 0,
            acls: None,
        }
    }

    fn fired(watches: &mut Watches, path: &str, kind: ChangeKind) -> Vec<(u64, EventKind, String)> {
        let events = watches
            .fire(&change(path, kind), |_, _, _| true)
            .into_iter();
        events
            .map(|event| (event.client.0, event.kind, event.path))
            .collect()
    }

    #[test]
    fn a_deletion_is_one_event_for_each_client_and_path() {
        let mut watches = Watches::default();
        watches.add(ANN, "/zk/a", Kinds::DATA);
        watches.add(ANN, "/zk/a", Kinds::CHILDREN);
        watches.add(ANN, "/zk", Kinds::CHILDREN);
        watches.add(BOB, "/zk", Kinds::RECURSIVE);
        let events = fired(&mut watches, "/zk/a", ChangeKind::Deleted);
        let expected = [
            (1, EventKind::Deleted, "/zk/a".to_owned()),
            (2, EventKind::Deleted, "/zk/a".to_owned()),
            (1, EventKind::ChildrenChanged, "/zk".to_owned()),
        ];
        assert_eq!(events, expected);
        assert_eq!(watches.counts().watches, 1);
        watches.forget(BOB);
        assert_eq!((watches.bytes, watches.recursive.len()), (0, 0));
        assert!(watches.by_path.is_empty());
    }

    #[test]
    fn only_ancestors_of_the_lengths_of_recursive_watches_are_looked_up() {
        let mut watches = Watches::default();
        let path = |depth| format!("/zk{}", "/d".repeat(depth));
        watches.add(ANN, &path(3000), Kinds::RECURSIVE);
        watches.add(BOB, "/zk/dd", Kinds::RECURSIVE);
        watches.add(BOB, "", Kinds::RECURSIVE);
        assert_eq!(watches.ancestors(&path(4000)).count(), 1);
        let events = fired(&mut watches, &path(4000), ChangeKind::Set);
        assert_eq!(events, [(1, EventKind::DataChanged, path(4000))]);
    }

    #[test]
    fn one_shot_watches_end_and_persistent_ones_stay() {
        let mut watches = Watches::default();
        watches.add(ANN, "/zk/a", Kinds::DATA);
        watches.add(BOB, "/zk/a", Kinds::PERSISTENT);
        assert_eq!(fired(&mut watches, "/zk/a", ChangeKind::Set).len(), 2);
        assert_eq!(fired(&mut watches, "/zk/a", ChangeKind::Set).len(), 1);
        let created = fired(&mut watches, "/zk/a/b", ChangeKind::Created);
        let expected = (2, EventKind::ChildrenChanged, "/zk/a".to_owned());
        assert_eq!(created, [expected]);
    }

    #[test]
    fn a_client_receives_no_event_of_a_node_that_it_may_not_read() {
        let mut watches = Watches::default();
        watches.add(ANN, "/zk", Kinds::RECURSIVE);
        watches.add(BOB, "/zk/a", Kinds::CHILDREN);
        let mut change = change("/zk/a/new", ChangeKind::Created);
        let entry = AclEntry {
            permissions: 31,
            identity: Identity::new("digest", "cid:x"),
        };
        let attributes = folkmoot_proto::zookeeper::Attributes {
            acl: vec![entry],
            ..Default::default()
        };
        change.acls = Some(Box::new(ChangedAcls {
            node: SharedAcl(None),
            parent: SharedAcl(Some(attributes.into())),
        }));
        let may_read = |_, _: &str, acl: &[AclEntry]| acl.is_empty();
        let events = watches.fire(&change, may_read);
        assert_eq!(events.len(), 1, "{events:?}");
        assert_eq!(
            (events[0].client, events[0].kind),
            (ANN, EventKind::Created)
        );
    }

    #[test]
    fn r54_a_watch_becomes_readable_whether_or_not_it_has_missed_an_event() {
        let reading = |top: &str| {
            let mut document = folkmoot_proto::access::Document::default();
            let role = document.role.entry("a".to_owned()).or_default();
            (role.members, role.read) = (vec!["zookeeper".to_owned()], vec![top.to_owned()]);
            Access::new(1, document).unwrap()
        };
        for (kinds, before, now, expected) in [
            (Kinds::DATA, "/zk/b", "/zk/a", true),
            (Kinds::CHILDREN, "/zk/b", "*", true),
            (Kinds::RECURSIVE, "/zk/b", "/zk/a/c", true),
            (Kinds::PERSISTENT, "/zk/b", "/zk/a/c", false),
            (Kinds::RECURSIVE, "/zk/a", "/zk", false),
            (Kinds::DATA, "/zk/b", "/zk/c", false),
            (Kinds::DATA, "/zk/a", "/zk/b", false),
        ] {
            let documents = [before, now].map(reading);
            let rights = documents
                .each_ref()
                .map(|of| Rights::new(Some(of), "zookeeper"));
            let mut watches = Watches::default();
            watches.add(ANN, "/zk/a", kinds);
            assert_eq!(watches.become_readable(ANN, &rights), expected, "{now}");
            watches.fire(&change("/zk/a", ChangeKind::Deleted), |_, _, _| false);
            assert_eq!(watches.become_readable(ANN, &rights), expected, "{now}");
            assert!(!watches.become_readable(BOB, &rights));
        }
    }

    #[test]
    fn r55_the_clients_of_a_role_share_its_watches() {
        let mut document = folkmoot_proto::access::Document::default();
        let role = document.role.entry("a".to_owned()).or_default();
        (role.members, role.watches) = (vec!["zookeeper".to_owned()], Some(2));
        let access = Access::new(1, document).unwrap();
        let (mut watches, [ann, bob]) =
            (Watches::default(), [ANN, BOB].map(|id| (id, "zookeeper")));
        watches.add(ANN, "/zk/a", Kinds::DATA);
        watches.set_access(Some(access.into()), [ann].into_iter());
        assert_eq!(watches.lacks_room(bob, "/zk/b"), None);
        watches.add(BOB, "/zk/b", Kinds::DATA);
        assert!(watches.lacks_room(bob, "/zk/c").is_some());
        assert_eq!(watches.lacks_room(bob, "/zk/b"), None);
        fired(&mut watches, "/zk/a", ChangeKind::Set);
        assert_eq!(watches.lacks_room(bob, "/zk/c"), None);
        watches.add(BOB, "/zk/c", Kinds::DATA);
        watches.forget(BOB);
        assert_eq!(watches.lacks_room(ann, "/zk/a"), None);
    }

    #[test]
    fn r55_a_team_on_many_machines_loses_its_own_watches() {
        use folkmoot_proto::access::Document;
        let (mut watches, mut document) = (Watches::default(), Document::default());
        for name in ["pay", "shop"] {
            let role = document.role.entry(name.into()).or_default();
            role.members.extend([name.to_owned()]);
        }
        let clients = [(1, "pay"), (2, "shop"), (3, "shop"), (4, "shop")];
        let clients =
            clients.map(|(id, name): (u8, _)| (StreamId(id.into()), name, IpAddr::from([id; 4])));
        for (id, path) in [(1, "/a"), (1, "/b"), (2, "/c"), (3, "/c"), (4, "/c")] {
            watches.add(StreamId(id), path, Kinds::DATA);
        }
        assert_eq!(watches.largest(clients.into_iter()), Some(StreamId(1)));
        watches.access = Some(Arc::new(Access::new(1, document).unwrap()));
        assert_eq!(watches.largest(clients.into_iter()), Some(StreamId(4)));
    }
}
