//! A tenant's reads of several nodes, and the large values that give them several pages.

use folkmoot_proto::client::{NodesQuery, Put, Selection, WatchScope};
use folkmoot_proto::limits::CHUNK_BYTES_MAX;

use super::nodes;
use crate::dice::Dice;
use crate::oracle::Oracle;
use crate::reach::Kind;
use crate::reach::operations::SelectionKind;
use crate::yard::{BULK, YARD};

/// The number of large values. Together they fill a page, and each fits into the smallest log segment.
const BULK_NODES: usize = 4;

fn bulk_paths() -> impl Iterator<Item = String> {
    (0..BULK_NODES).map(|number| format!("{BULK}/{number}"))
}

/// Returns the put of a large value that is missing. A quota can refuse it for long, so that is rare.
pub(super) fn missing_bulk(dice: &mut Dice, oracle: &Oracle) -> Option<Put> {
    let path = bulk_paths().find(|path| !oracle.tree.exists(path))?;
    dice.chance(200).then(|| Put {
        parents: true,
        ..Put::new(path, vec![dice.bits() as u8; CHUNK_BYTES_MAX / BULK_NODES])
    })
}

pub(super) fn scope(dice: &mut Dice) -> WatchScope {
    dice.one_of(&[
        WatchScope::Node,
        WatchScope::Children,
        WatchScope::Recursive,
    ])
}

pub(super) fn query(dice: &mut Dice) -> NodesQuery {
    let is_large = dice.chance(500);
    let selection = match SelectionKind::draw(dice) {
        SelectionKind::Paths => {
            let mut paths = Vec::from_iter((0..dice.below(8)).map(|_| nodes::path(dice)));
            paths.extend(bulk_paths().filter(|_| is_large));
            Selection::Paths(paths)
        }
        SelectionKind::Tree if is_large => Selection::Tree {
            path: "/zk".to_owned(),
            scope: WatchScope::Recursive,
            prefix: dice.one_of(&["", "", "", "b"]).to_owned(),
        },
        SelectionKind::Tree => Selection::Tree {
            path: match dice.chance(700) {
                true => YARD.to_owned(),
                false => nodes::path(dice),
            },
            scope: scope(dice),
            prefix: dice.one_of(&["", "", "", "0", "1", "lo", "1/0"]).to_owned(),
        },
    };
    NodesQuery {
        selection,
        after: dice.chance(250).then(|| match dice.chance(400) {
            true => BULK.to_owned(),
            false => nodes::path(dice),
        }),
        limit: dice.chance(300).then(|| dice.below(12)),
        value_bytes: dice.chance(150).then(|| dice.one_of(&[0, 5])),
    }
}
