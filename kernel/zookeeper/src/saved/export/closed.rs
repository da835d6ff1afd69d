//! Decides whether ZooKeeper continues from the export of a closed subtree (rule R75).
//!
//! An export leaves a marker for each closing in its snapshot, and ZooKeeper keeps it.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_core::access::{identity_of, rights_of};
use folkmoot_core::import_sides::{Closing, arrivals, closing_at, sides};
use folkmoot_core::state::kernel_nodes::BadNode;
use folkmoot_core::state::{View, is_within};
use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::SessionId;
use folkmoot_proto::access::{Right, Target};
use folkmoot_proto::zookeeper::{AclEntry, Identity};
use serde::{Deserialize, Serialize};

use super::{Node, OWN, Route, Tree};

/// Records that ZooKeeper has got the nodes of a closing within `from`, at its path `to`.
#[derive(Clone, Debug, Deserialize, Serialize)]
struct Marker {
    closing: Closing,
    from: String,
    to: String,
}

/// The exports of closed subtrees from which a ZooKeeper continues.
#[derive(Clone, Debug, Default)]
pub struct Markers(Vec<Marker>);

impl Markers {
    /// ZooKeeper's path of the node that has them.
    pub const PATH: &str = "/zookeeper/folkmoot-exports";

    /// A damaged value proves no export.
    #[must_use]
    pub fn decode(value: Option<&[u8]>) -> Self {
        let markers = value.and_then(|value| serde_json::from_slice(value).ok());
        Self(markers.unwrap_or_default())
    }

    #[must_use]
    pub fn read(zookeeper: &Tree) -> Self {
        let node = zookeeper.nodes.get(Self::PATH);
        Self::decode(node.and_then(|node| node.data.as_deref()))
    }

    /// Returns ZooKeeper's paths that continue from a closed path of the cluster.
    pub fn targets(&self, closing: Closing, path: &str) -> impl Iterator<Item = String> {
        self.0
            .iter()
            .filter(move |it| {
                it.closing == closing || mutation::is_on(Mutation::MarkerOfAnyClosing)
            })
            .filter(move |it| is_within(path, &it.from))
            .map(move |Marker { from, to, .. }| Route { from, to }.target(path))
    }

    /// Returns their node after an export, which replaces the markers within its target.
    pub(super) fn after(
        mut self,
        cluster: &impl View,
        route: Route<'_>,
    ) -> Result<Option<Node>, BadNode> {
        self.0.retain(|it| !is_within(&it.to, route.to));
        let mut tops = sides(cluster)?;
        tops.insert(route.from.to_owned(), closing_at(&tops, route.from));
        for (from, closing) in tops {
            if let Some(closing) = closing.filter(|_| is_within(&from, route.from)) {
                let to = route.target(&from);
                self.0.push(Marker { closing, from, to });
            }
        }
        let read_only = AclEntry {
            permissions: 1,
            identity: Identity::new("world", "anyone"),
        };
        Ok((!self.0.is_empty()).then(|| Node {
            data: Some(serde_json::json!(self.0).to_string().into_bytes()),
            acl: vec![read_only],
            ..Node::default()
        }))
    }
}

/// Returns the tops of the closed subtrees, apart from `exported`, whose export `zookeeper` lacks.
pub fn missing_exports(
    cluster: &impl View,
    exported: &str,
    zookeeper: &Tree,
) -> Result<Vec<String>, BadNode> {
    let (markers, mut tops) = (Markers::read(zookeeper), sides(cluster)?);
    tops.retain(|top, closing| {
        !is_within(top, exported)
            && cluster.node(top).is_some()
            && closing.is_some_and(|closing| markers.targets(closing, top).next().is_none())
    });
    Ok(tops.into_keys().collect())
}

/// Returns the topmost imported nodes, apart from `exported`, that are open and have later writes than
/// their originals in `zookeeper`. An export without `--close` leaves no record, so they are either of
/// an application that stays, or of one whose export `zookeeper` lacks.
pub fn outdated_originals(
    cluster: &impl View,
    exported: &str,
    zookeeper: &Tree,
) -> Result<BTreeSet<String>, BadNode> {
    let (sides, mut outdated) = (sides(cluster)?, BTreeSet::new());
    for arrival in arrivals(cluster)? {
        let Some(original) = &arrival.original else {
            continue;
        };
        let route = Route {
            from: &arrival.root,
            to: &original.path,
        };
        let mut pending = vec![arrival.root.clone()];
        while let Some(path) = pending.pop() {
            let target = route.target(&path);
            let is_skipped = is_within(&path, exported)
                || is_within(&target, OWN)
                || closing_at(&sides, &path).is_some();
            let Some((new, old)) = cluster.node(&path).zip(zookeeper.nodes.get(&target)) else {
                continue;
            };
            if is_skipped {
                continue;
            }
            let is_later = new.stat.mzxid.0 > old.mzxid.cast_unsigned()
                || new.stat.pzxid.0 > old.pzxid.cast_unsigned();
            if is_later && !is_within(exported, &path) {
                outdated.insert(path);
            } else {
                let names = cluster.children(&path, None, usize::MAX).into_iter();
                pending.extend(names.map(|name| format!("{path}/{name}")));
            }
        }
    }
    Ok(outdated)
}

/// The signs that an application still writes to open nodes.
#[derive(Debug, Default)]
pub struct Use {
    /// The nodes that show the last request of an open session, or have changed during the export.
    pub written: Vec<String>,
    /// Whether an open session can have written a node. It can belong to another application,
    /// because no node records its writer.
    pub is_possible: bool,
}

/// Examines the subtree `top` for an export whose session is `own`.
pub fn in_use(cluster: &impl View, top: &str, own: SessionId) -> Result<Use, BadNode> {
    let (mut writers, mut requests) = (BTreeMap::new(), BTreeSet::<u64>::new());
    for id in cluster.sessions() {
        if let Some(session) = cluster.session(id).filter(|it| it.last_id.0 > 0) {
            let last = cluster.reply(id, session.last_id).map(|it| it.zxid.0);
            requests.extend(last);
            let (_, spans) = writers
                .entry(identity_of(cluster, id))
                .or_insert_with(|| (rights_of(cluster, id), Vec::<(u64, u64)>::new()));
            spans.push((id.0, last.unwrap_or(u64::MAX)));
        }
    }
    let (sides, mut pending, mut used) = (sides(cluster)?, vec![top.to_owned()], Use::default());
    while let Some(path) = pending.pop()
        && let Some(node) = cluster.node(&path)
    {
        let names = cluster.children(&path, None, usize::MAX).into_iter();
        pending.extend(names.rev().map(|name| format!("{path}/{name}")));
        if closing_at(&sides, &path).is_some() {
            continue;
        }
        let (mzxid, pzxid) = (node.stat.mzxid.0, node.stat.pzxid.0);
        let (created, changed) = (node.stat.czxid.0, mzxid.max(pzxid));
        used.is_possible = used.is_possible
            || writers.values().any(|(rights, spans)| {
                rights.has(Right::Write, Target::Path(&path))
                    && spans
                        .iter()
                        .any(|&(opened, last)| opened < changed && created <= last)
            });
        if changed > own.0 || requests.contains(&mzxid) || requests.contains(&pzxid) {
            used.written.push(path);
        }
    }
    Ok(used)
}
