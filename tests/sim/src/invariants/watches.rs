//! A watch delivers everything, in order and once: each transaction that changed what it watches,
//! with all the changes, without gaps or repeats, across streams and servers. No reply overtakes an
//! event that it reflects (rules R28–R30).

use folkmoot_proto::client::{Change, SnapshotNode, WatchScope};
use folkmoot_proto::{WatchId, Zxid};

use crate::client::watcher::Watcher;
use crate::oracle::Oracle;
use crate::oracle::tree::is_kernels;
use crate::violation::{Checked, violation};

fn wrong(id: WatchId, watcher: &Watcher, what: String) -> Checked {
    let Watcher {
        path,
        scope,
        position,
        ..
    } = watcher;
    Err(violation!(
        "watches",
        "watch {id} of {path} ({scope:?}), at {position:?}: {what}"
    ))
}

/// Returns the next transaction after `from` and up to `to` that the watch must deliver.
fn next(oracle: &Oracle, watcher: &Watcher, from: Zxid, to: Zxid) -> Option<(Zxid, Vec<Change>)> {
    oracle.changes(from, to).find_map(|(zxid, changes)| {
        let covered: Vec<Change> = changes
            .iter()
            .filter(|change| watcher.covers(&change.path))
            .map(|change| Change {
                path: change.path.clone(),
                kind: change.kind,
                data: change.data.clone(),
                version: change.version,
            })
            .collect();
        (!covered.is_empty()).then_some((zxid, covered))
    })
}

/// Checks a transaction that the watch has delivered.
pub(crate) fn received(
    oracle: &Oracle,
    id: WatchId,
    watcher: &Watcher,
    zxid: Zxid,
    changes: &[Change],
) -> Checked {
    let Some(position) = watcher.position else {
        return wrong(
            id,
            watcher,
            format!("zxid {zxid} comes before its snapshot"),
        );
    };
    if zxid <= position {
        return wrong(id, watcher, format!("zxid {zxid} is delivered again"));
    }
    match next(oracle, watcher, position, zxid) {
        Some((expected, made)) if expected == zxid && made == changes => Ok(()),
        expected => wrong(
            id,
            watcher,
            format!("zxid {zxid} is delivered with {changes:?}, but expected is {expected:?}"),
        ),
    }
}

/// Checks that the watch has delivered everything up to `zxid`, where a progress notification or a
/// reply has arrived.
pub(crate) fn complete(oracle: &Oracle, id: WatchId, watcher: &Watcher, zxid: Zxid) -> Checked {
    let Some(position) = watcher.position else {
        return Ok(());
    };
    match next(oracle, watcher, position, zxid) {
        None => Ok(()),
        Some((missing, _)) => wrong(
            id,
            watcher,
            format!("zxid {zxid} is reflected, but zxid {missing} was not delivered"),
        ),
    }
}

/// Checks that the watch's snapshot is complete.
pub(crate) fn snapshot(
    oracle: &Oracle,
    id: WatchId,
    watcher: &Watcher,
    zxid: Zxid,
    nodes: &[SnapshotNode],
) -> Checked {
    let mut expected: Vec<(String, Vec<u8>, u64)> = Vec::new();
    for path in paths(oracle, watcher, zxid) {
        if let Some(node) = oracle.tree.at(&path, zxid) {
            expected.push((path, node.data.clone(), node.version));
        }
    }
    let received = nodes
        .iter()
        .filter(|node| node.path != "/" && !is_kernels(&node.path));
    let mut received: Vec<_> = received
        .map(|node| (node.path.clone(), node.data.clone(), node.stat.version))
        .collect();
    expected.sort();
    received.sort();
    if expected == received {
        return Ok(());
    }
    wrong(
        id,
        watcher,
        format!("its snapshot at zxid {zxid} has {received:?}, but the tree had {expected:?}"),
    )
}

fn paths(oracle: &Oracle, watcher: &Watcher, zxid: Zxid) -> Vec<String> {
    let mut paths = vec![watcher.path.clone()];
    if watcher.scope == WatchScope::Node {
        return paths;
    }
    let mut place = 0;
    while let Some(parent) = paths.get(place).cloned() {
        let names = oracle.tree.children_at(&parent, zxid);
        paths.extend(names.into_iter().map(|name| format!("{parent}/{name}")));
        place += 1;
        if watcher.scope == WatchScope::Children {
            break;
        }
    }
    paths
}
