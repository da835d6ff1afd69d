//! The kernel's own nodes under `/folkmoot`. Clients read and watch them (rule R54); only the kernel
//! writes them. `list` has all kinds, and [`KernelNode`] reads and encodes their values (rule R76).
//!
//! Most are written by ordinary effects. This file derives the others from typed records: the nodes of
//! mounts and components, and the tree of a new cluster. That happens in the same transaction, so they
//! are replicated and hashed like all others.

mod list;
mod node;

use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::capability::CAPABILITIES;
use folkmoot_proto::client::ChangeKind;
use folkmoot_proto::detector::DETECTORS;
use folkmoot_proto::group::{GROUPS, GroupConfig};
use folkmoot_proto::limits::{LIMITS, Limits};
use folkmoot_proto::{Digest, MountId, ServerId, WallTime, Zxid, split_last};

pub use self::list::*;
pub use self::node::{BadNode, KernelNode, Kind, Repair};
use super::applied::NodeChange;
use super::apply::Stamp;
use super::key::is_within;
use super::store::Store;
use super::value::{Component, Directory, Mount, NodeFixed};
use super::view::View;

pub const ROOT: &str = "/folkmoot";

pub(crate) const SERVERS: &str = "/folkmoot/servers";
/// The same nodes as below [`SERVERS`], only in clusters that the first release has created.
pub(crate) const MEMBERS: &str = "/folkmoot/members";
/// The work that the leader leaves undone, because it has met a bug (rule R63).
pub const SUSPENDED: &str = "/folkmoot/suspended";
/// The recipes of mounts that were removed while they had holders (rule R70).
pub const UNMOUNTED: &str = "/folkmoot/unmounted";
pub(crate) const MOUNTS: &str = "/folkmoot/mounts";
const PLUGINS: &str = "/folkmoot/plugins";

#[derive(serde::Serialize)]
struct MountNode<'a> {
    path: &'a str,
    digest: Digest,
    config: &'a str,
    version: Zxid,
}

#[derive(serde::Serialize)]
struct PluginNode<'a> {
    name: &'a str,
    size: u32,
    description: &'a str,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    aliases: &'a [String],
}

/// Returns whether only the kernel writes this path.
#[must_use]
pub fn is_reserved(path: &str) -> bool {
    is_within(path, ROOT)
}

/// Returns the kind of the node at a path. A directory has none.
#[must_use]
pub fn kind_at(path: &str) -> Option<&'static Kind> {
    if !is_reserved(path) {
        return None;
    }
    KINDS.iter().find(|kind| kind.matches(path))
}

/// Returns whether the node is derived from a record and therefore has no effects of its own. Effects
/// write only in the directories of the other kinds, so that no log can create an unlisted one.
#[must_use]
pub(super) fn mirrors_records(path: &str) -> bool {
    fn directory(path: &str) -> Option<&str> {
        path.split('/').nth(2)
    }
    if !is_reserved(path) {
        return false;
    }
    let is_derived = |kind: &Kind| kind.repair == Repair::Derived;
    let exists_from_the_start = [GROUPS, MEMBERS, PLUGINS, SERVERS].contains(&path);
    let mut neighbours = KINDS
        .iter()
        .filter(|kind| directory(kind.pattern) == directory(path));
    exists_from_the_start
        || neighbours.clone().all(is_derived)
        || neighbours.any(|kind| is_derived(kind) && kind.matches(path))
}

/// Checks that the node at any path has a value of its kind, if something depends on that value.
///
/// # Errors
///
/// The value is bad.
pub fn check(view: &impl View, path: &str) -> Result<(), BadNode> {
    let is_needed = |kind: &&Kind| matches!(kind.repair, Repair::Delete | Repair::Replace(_));
    let Some(kind) = kind_at(path).filter(is_needed) else {
        return Ok(());
    };
    if let Some((GROUPS, name)) = split_last(path) {
        return group_config(view, name).map(drop);
    }
    match view.node(path) {
        Some(node) if !(kind.decodes)(node.data) => Err(BadNode::new(kind, path)),
        _ => Ok(()),
    }
}

/// Returns the bad values among the settings of the whole cluster. They suspend no work, so an operator
/// would otherwise not learn of them. A client that lists detectors or components fails at a bad one,
/// and a client of 0.1.2 or earlier does not name it.
#[must_use]
pub fn bad_settings(view: &impl View) -> Vec<BadNode> {
    let mut found = Vec::from_iter(cluster().read(view).err());
    found.extend(recorded_limits(view).err());
    found.extend(sides().read(view).err());
    for name in view.children(DETECTORS, None, usize::MAX) {
        found.extend(detector(name).read(view).err());
    }
    for digest in view.children(PLUGINS, None, usize::MAX) {
        found.extend(installations(digest).read(view).err());
    }
    for id in view.children(CAPABILITIES, None, usize::MAX) {
        found.extend(capabilities(id).read(view).err());
    }
    found
}

/// Returns the configuration of a group, or none if the group does not exist.
pub(crate) fn group_config(view: &impl View, name: &str) -> Result<Option<GroupConfig>, BadNode> {
    let node = group(name);
    match view.node(node.path()) {
        None => Ok(None),
        // The first member of a group creates its node without a value.
        Some(stored) if stored.data.is_empty() => Ok(Some(GroupConfig::default())),
        Some(stored) => node.decode(stored.data).map(Some),
    }
}

/// Returns the limits of the last raise, or else those of the bootstrap entry. In a restored cluster,
/// an unchanged node is that of the former bootstrap entry.
pub(crate) fn recorded_limits(view: &impl View) -> Result<Limits, BadNode> {
    match view.node(LIMITS).filter(|node| node.stat.version > 0) {
        None => Ok(view.bootstrap().limits.clone()),
        Some(raised) => limits().decode(raised.data),
    }
}

/// Creates the tree of a new cluster, as of zxid 0, with the servers in the directory `servers`.
pub(super) fn make_first<S: Store>(store: &mut S, bootstrap: &Bootstrap, servers: &str) {
    let stamp = first_stamp(bootstrap);
    store.insert_node("/", fixed(stamp.zxid, stamp.wall_time), b"");
    let ignored = &mut Vec::new();
    for directory in [ROOT, MOUNTS, PLUGINS, GROUPS] {
        put(store, stamp, directory, Vec::new(), ignored);
    }
    put(
        store,
        stamp,
        LIMITS,
        limits().encode(&bootstrap.limits),
        ignored,
    );
    put_servers(store, bootstrap, servers);
}

/// Creates a directory with the servers of a new cluster, as of zxid 0.
pub(super) fn put_servers<S: Store>(store: &mut S, bootstrap: &Bootstrap, directory: &str) {
    let (stamp, ignored) = (first_stamp(bootstrap), &mut Vec::new());
    put(store, stamp, directory, Vec::new(), ignored);
    let mut servers: Vec<_> = bootstrap.servers.iter().collect();
    servers.sort_by_key(|server| server.id);
    for server in servers {
        let node = server_in(directory, server.id);
        put(store, stamp, node.path(), node.encode(server), ignored);
    }
}

/// Returns the node of a server in [`SERVERS`] or in [`MEMBERS`].
pub(crate) fn server_in<T>(directory: &str, id: ServerId) -> KernelNode<T> {
    match directory {
        MEMBERS => first_server(id).holding(),
        _ => server(id).holding(),
    }
}

fn first_stamp(bootstrap: &Bootstrap) -> Stamp {
    Stamp {
        zxid: Zxid::ZERO,
        log_time: folkmoot_proto::LogTime::ZERO,
        wall_time: bootstrap.created,
    }
}

/// Returns the size of a mount's node. JSON can take six bytes for one byte of the configuration.
#[must_use]
pub fn mount_bytes(mount: &Mount) -> usize {
    mount_value(mount).len()
}

/// Returns the size of an installed component's node.
#[must_use]
pub fn component_bytes(name: &str, aliases: &[String], size: u32, description: &str) -> usize {
    let value = PluginNode {
        name,
        size,
        description,
        aliases,
    };
    // The digest is only in the path.
    component("").holding().encode(&value).len()
}

fn mount_value(mount: &Mount) -> Vec<u8> {
    list::mount(mount.id).holding().encode(&MountNode {
        path: &mount.path,
        digest: mount.digest,
        config: &String::from_utf8_lossy(&mount.config),
        version: mount.version,
    })
}

pub(super) fn put_mount<S: Store>(
    store: &mut S,
    stamp: Stamp,
    mount: &Mount,
    changes: &mut Vec<NodeChange>,
) {
    put(
        store,
        stamp,
        list::mount(mount.id).path(),
        mount_value(mount),
        changes,
    );
}

pub(super) fn remove_mount<S: Store>(
    store: &mut S,
    stamp: Stamp,
    mount: MountId,
    changes: &mut Vec<NodeChange>,
) {
    remove(store, stamp, list::mount(mount).path().to_owned(), changes);
}

pub(super) fn put_component<S: Store>(
    store: &mut S,
    stamp: Stamp,
    digest: Digest,
    component: &Component,
    changes: &mut Vec<NodeChange>,
) {
    let value = PluginNode {
        name: &component.name,
        size: component.size,
        description: &component.description,
        aliases: &component.aliases,
    };
    let node = list::component(digest).holding();
    put(store, stamp, node.path(), node.encode(&value), changes);
}

pub(super) fn remove_component<S: Store>(
    store: &mut S,
    stamp: Stamp,
    digest: Digest,
    changes: &mut Vec<NodeChange>,
) {
    remove(store, stamp, component(digest).path().to_owned(), changes);
}

fn fixed(zxid: Zxid, wall_time: WallTime) -> NodeFixed {
    NodeFixed {
        czxid: zxid,
        ctime: wall_time,
        owner: None,
    }
}

/// Creates a node, or sets its value if it exists.
fn put<S: Store>(
    store: &mut S,
    stamp: Stamp,
    path: &str,
    data: Vec<u8>,
    changes: &mut Vec<NodeChange>,
) {
    let version = store.node(path).map(|node| node.stat.version + 1);
    if let Some(version) = version {
        store.set_data(path, &data, version, stamp);
    } else {
        store.insert_node(path, fixed(stamp.zxid, stamp.wall_time), &data);
        count_child(store, stamp, path, true);
    }
    changes.push(NodeChange {
        path: path.to_owned(),
        kind: version.map_or(ChangeKind::Created, |_| ChangeKind::Set),
        data: data.into(),
        version: version.unwrap_or_default(),
        acls: None,
    });
}

fn remove<S: Store>(store: &mut S, stamp: Stamp, path: String, changes: &mut Vec<NodeChange>) {
    store.remove_node(&path);
    count_child(store, stamp, &path, false);
    changes.push(NodeChange {
        path,
        kind: ChangeKind::Deleted,
        data: bytes::Bytes::new(),
        version: 0,
        acls: None,
    });
}

/// Updates the parent after a child was created or deleted.
fn count_child<S: Store>(store: &mut S, stamp: Stamp, path: &str, created: bool) {
    let Some((parent_path, _)) = split_last(path) else {
        return;
    };
    let Some(parent) = store.node(parent_path) else {
        panic!("the parent of the kernel's node {path} does not exist");
    };
    let children = parent.stat.num_children;
    let directory = Directory {
        pzxid: stamp.zxid,
        cversion: parent.stat.cversion + 1,
        children: if created { children + 1 } else { children - 1 },
        sequence: parent.sequence,
    };
    store.set_directory(parent_path, directory);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn effects_write_the_listed_nodes_and_their_directories_but_no_derived_one() {
        for kind in KINDS {
            assert_eq!(
                mirrors_records(kind.pattern),
                kind.repair == Repair::Derived,
                "{}",
                kind.name
            );
        }
        for path in [
            ROOT,
            GROUPS,
            SERVERS,
            MEMBERS,
            MOUNTS,
            PLUGINS,
            "/folkmoot/mounts/1/a",
            "/folkmoot/other",
        ] {
            assert!(mirrors_records(path), "{path}");
        }
        for path in [
            "/",
            "/folkmoot-a",
            DETECTORS,
            SUSPENDED,
            "/folkmoot/groups/g/live",
            "/folkmoot/imports/originals",
        ] {
            assert!(!mirrors_records(path), "{path}");
        }
    }
}
