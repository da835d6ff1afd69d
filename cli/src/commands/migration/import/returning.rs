//! The return of subtrees that an export has closed (rule R75).

use std::collections::BTreeSet;

use folkmoot_client::{Session, WatchOptions};
use folkmoot_proto::import::IMPORTS;
use folkmoot_zookeeper::saved::export::closed::{Sides, Stats, descends};

use super::Pass;
use super::target::compare;
use super::writer::probe;
use crate::failure::Failure;

pub(super) const NOT_INSTALLED: &str = "the subtree is closed, and the source does not continue from its export: \
    install that export in ZooKeeper, keep the cluster's nodes with `folkmoot export --reopen`, \
    or discard them with --overwrite --delete";

/// Returns the closed paths of both sides, and whether the source continues from their export.
pub(super) async fn closed(
    session: &Session,
    pass: &Pass,
) -> Result<(BTreeSet<String>, bool), Failure> {
    let records = session
        .snapshot(WatchOptions::children(IMPORTS).with_data())
        .await?;
    let sides = records.nodes.iter().find(|node| node.path == Sides::PATH);
    let sides = sides
        .map(|node| Sides::decode(&node.data))
        .unwrap_or_default();
    let is_closed = |path: &str| {
        sides.closed_top(path).is_some()
            && pass.is_surplus(path)
            && !pass.target.is_mounted(path)
            && !pass.target.is_ephemeral(path)
    };
    let paths = pass.target.nodes.keys().filter(|path| is_closed(path));
    let probes = Vec::from_iter(paths.map(|path| probe(path, None)));
    if probes.is_empty() {
        return Ok((BTreeSet::new(), true));
    }
    let found = compare(session, &probes, |_| true).await?;
    let pairs = probes.into_iter().zip(found);
    let copy: Stats = pairs
        .filter_map(|(node, here)| Some((node.path, here?)))
        .collect();
    let nodes = pass
        .checked
        .nodes
        .iter()
        .filter(|node| is_closed(&node.path));
    let source: Stats = nodes
        .map(|node| (node.path.clone(), node.as_present()))
        .collect();
    let is_descendant = descends(&source, pass.checked.zxid, &copy);
    Ok((
        copy.into_keys().chain(source.into_keys()).collect(),
        is_descendant,
    ))
}
