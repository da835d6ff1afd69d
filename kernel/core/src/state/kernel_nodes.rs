//! The kernel's own nodes under `/folkmoot`. Clients read and watch them (rule R54); only the
//! kernel writes them. Servers, limits, mounts and plugins are JSON nodes, written from the typed records
//! in the same transaction, and therefore replicated and hashed like all others. The nodes of
//! groups, failure detectors, revocations and suspended work are written by ordinary effects, and so
//! are those of servers and limits once these have changed.

use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::client::ChangeKind;
use folkmoot_proto::cluster::CLUSTER;
use folkmoot_proto::detector::DETECTORS;
use folkmoot_proto::group::GROUPS;
use folkmoot_proto::import::IMPORTS;
use folkmoot_proto::limits::{LIMITS, Limits};
use folkmoot_proto::plugin_history::PREVIOUS;
use folkmoot_proto::session::REVOCATIONS;
use folkmoot_proto::{Digest, MountId, WallTime, Zxid, split_last};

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

/// Returns whether the node is derived from a record and therefore has no effects of its own. This
/// holds for all of the kernel's nodes except those of the cluster, servers, groups, failure detectors,
/// imports, limits, previous plugins, installations, revocations, removed mounts and suspended work.
#[must_use]
pub(super) fn mirrors_records(path: &str) -> bool {
    let is_of_groups = path != GROUPS && is_within(path, GROUPS);
    let is_below = |directory| path != directory && is_within(path, directory);
    let is_of_servers = is_below(SERVERS) || is_below(MEMBERS);
    let is_of_operators = [
        CLUSTER,
        DETECTORS,
        IMPORTS,
        LIMITS,
        PREVIOUS,
        REVOCATIONS,
        SUSPENDED,
        UNMOUNTED,
    ]
    .iter()
    .any(|top| is_within(path, top));
    let is_below_component =
        is_below(PLUGINS) && split_last(path).is_some_and(|(parent, _)| parent != PLUGINS);
    is_reserved(path) && !is_of_groups && !is_of_servers && !is_of_operators && !is_below_component
}

/// Returns the limits of the last raise, or else those of the bootstrap entry. In a restored cluster,
/// an unchanged node is that of the former bootstrap entry.
pub(crate) fn recorded_limits(view: &impl View) -> Limits {
    let raised = view.node(LIMITS).filter(|node| node.stat.version > 0);
    match raised.map(|node| serde_json::from_slice(node.data)) {
        None => view.bootstrap().limits.clone(),
        Some(Ok(limits)) => limits,
        Some(Err(error)) => panic!("cannot decode {LIMITS}: {error}"),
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
    put(store, stamp, LIMITS, json(&bootstrap.limits), ignored);
    put_servers(store, bootstrap, servers);
}

/// Creates a directory with the servers of a new cluster, as of zxid 0.
pub(super) fn put_servers<S: Store>(store: &mut S, bootstrap: &Bootstrap, directory: &str) {
    let (stamp, ignored) = (first_stamp(bootstrap), &mut Vec::new());
    put(store, stamp, directory, Vec::new(), ignored);
    let mut servers: Vec<_> = bootstrap.servers.iter().collect();
    servers.sort_by_key(|server| server.id);
    for server in servers {
        let path = format!("{directory}/{}", server.id);
        put(store, stamp, &path, json(server), ignored);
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
    json(&PluginNode {
        name,
        size,
        description,
        aliases,
    })
    .len()
}

fn mount_value(mount: &Mount) -> Vec<u8> {
    json(&MountNode {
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
    let path = format!("{MOUNTS}/{}", mount.id);
    put(store, stamp, &path, mount_value(mount), changes);
}

pub(super) fn remove_mount<S: Store>(
    store: &mut S,
    stamp: Stamp,
    mount: MountId,
    changes: &mut Vec<NodeChange>,
) {
    remove(store, stamp, format!("{MOUNTS}/{mount}"), changes);
}

pub(super) fn put_component<S: Store>(
    store: &mut S,
    stamp: Stamp,
    digest: Digest,
    component: &Component,
    changes: &mut Vec<NodeChange>,
) {
    let node = PluginNode {
        name: &component.name,
        size: component.size,
        description: &component.description,
        aliases: &component.aliases,
    };
    let path = format!("{PLUGINS}/{digest}");
    put(store, stamp, &path, json(&node), changes);
}

pub(super) fn remove_component<S: Store>(
    store: &mut S,
    stamp: Stamp,
    digest: Digest,
    changes: &mut Vec<NodeChange>,
) {
    remove(store, stamp, format!("{PLUGINS}/{digest}"), changes);
}

fn fixed(zxid: Zxid, wall_time: WallTime) -> NodeFixed {
    NodeFixed {
        czxid: zxid,
        ctime: wall_time,
        owner: None,
    }
}

/// Encodes a value as JSON, with its fields in the order of the type.
fn json(value: &impl serde::Serialize) -> Vec<u8> {
    match serde_json::to_vec(value) {
        Ok(bytes) => bytes,
        Err(error) => panic!("cannot encode a kernel node as JSON: {error}"),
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
