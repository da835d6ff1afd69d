//! Gives each path of `--exclude` one owner (rule R75).

use std::collections::BTreeSet;

use folkmoot_client::{Session, WatchOptions};
use folkmoot_core::ImportLedger;
use folkmoot_core::import_sides::{closing_at, sides_among};
use folkmoot_core::state::is_within;
use folkmoot_proto::ErrorKind;
use folkmoot_proto::import::{IMPORTS, Record, Transfer};
use folkmoot_zookeeper::saved::export::excluded::exclusion;

use super::pass::Pass;
use crate::failure::{Code, Failure, bad_node};

/// Returns the records that leave the excluded subtrees to ZooKeeper. A subtree that has moved in an
/// import of its own is only skipped, and any other open copy is refused.
pub(super) async fn records(
    session: &Session,
    pass: &Pass,
    can_record: bool,
) -> Result<Vec<Transfer>, Failure> {
    let (Pass { scope, target, .. }, mut calls) = (pass, Vec::new());
    if scope.excluded.is_empty() {
        return Ok(calls);
    }
    // Without the record, an export would take the excluded nodes for deleted copies.
    if !can_record {
        let text = "--exclude needs feature level 4: finish the upgrade of all servers, or \
                    pass each of the other subtrees in --subtree";
        return Err(Code::UpgradeNeeded.because(text));
    }
    let all = WatchOptions::children(IMPORTS).with_data();
    let nodes = session.snapshot(all).await?.nodes;
    let sides = sides_among(&nodes).map_err(bad_node)?;
    let records = ImportLedger::records_among(&nodes).map_err(bad_node)?;
    let (moved, discarded): (Vec<Record>, Vec<Record>) = records
        .into_iter()
        .filter(|it| scope.excludes(&it.root))
        .partition(|it| target.nodes.contains_key(&it.root));
    if let Some(path) = pass.extra().find(|path| {
        scope.excludes(path)
            && !target.is_needed(path)
            && !target.is_ephemeral(path)
            && closing_at(&sides, path).is_none()
            && !moved.iter().any(|it| it.overlaps(path))
    }) {
        return Err(Code::from(ErrorKind::ImportConflicts).because(format!(
            "--exclude leaves {} to ZooKeeper, but the cluster has it too: discard the cluster's \
             nodes with `folkmoot delete --recursive {path}`, or pass each of the other subtrees \
             in --subtree",
            scope.source(path)
        )));
    }
    // The record of a deeper import outranks an exclusion, even if its copy is gone.
    let roots = discarded.iter().map(|it| &it.root);
    for top in BTreeSet::from_iter(roots.chain(&scope.excluded)) {
        if !moved.iter().any(|it| is_within(top, &it.root)) {
            calls.push(exclusion(&scope.source(top), top));
        }
    }
    Ok(calls)
}
