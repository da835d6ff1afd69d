//! The return of subtrees that an export has closed (rule R75).

use std::collections::BTreeSet;

use folkmoot_client::{Session, WatchOptions};
use folkmoot_core::import_sides::{closing_at, sides_among};
use folkmoot_proto::import::IMPORTS;
use folkmoot_zookeeper::saved::export::closed::Markers;

use super::pass::Pass;
use crate::failure::{Failure, bad_node};

pub(super) const NOT_INSTALLED: &str = "the subtree is closed, and the source does not continue from its export: \
    install that export in ZooKeeper, keep the cluster's nodes with `folkmoot export --reopen`, \
    or discard them with --overwrite --delete";

/// Returns the closed paths of both sides whose export the source has, and whether the cluster has
/// other closed nodes.
pub(super) async fn closed(
    session: &Session,
    pass: &Pass,
    markers: &Markers,
) -> Result<(BTreeSet<String>, bool), Failure> {
    let records = session
        .snapshot(WatchOptions::children(IMPORTS).with_data())
        .await?;
    let sides = sides_among(&records.nodes).map_err(bad_node)?;
    let (mut returning, mut lacks_export) = (BTreeSet::new(), false);
    let copies = pass.checked.nodes.iter().map(|node| &node.path);
    for path in pass.target.nodes.keys().chain(copies) {
        if let Some(closing) = closing_at(&sides, path)
            && pass.is_surplus(path)
            && !pass.target.is_mounted(path)
            && !pass.target.is_ephemeral(path)
        {
            let source = pass.scope.source(path);
            if markers.targets(closing, path).any(|it| it == source) {
                returning.insert(path.clone());
            } else {
                lacks_export |= pass.target.nodes.contains_key(path);
            }
        }
    }
    Ok((returning, lacks_export))
}
