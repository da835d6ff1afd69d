//! A read returns the tree as it was at the zxid in the reply. That zxid is never older than what
//! the session has seen and what the read must follow. For a linearizable read, it also covers
//! everything that any client had seen before the read was sent (rule R20).

use folkmoot_proto::Zxid;
use folkmoot_proto::client::{Query, ReadOutcome, ReadRefusal, Stat};

use crate::oracle::Oracle;
use crate::oracle::tree::NodeAt;
use crate::violation::{Checked, violation};

/// Checks a read that was answered at `zxid`, which must not be before `floor`.
pub(crate) fn check(
    oracle: &Oracle,
    query: &Query,
    (floor, zxid): (Zxid, Zxid),
    result: &Result<ReadOutcome, ReadRefusal>,
) -> Checked {
    let wrong = |what: String| {
        Err(violation!(
            "reads",
            "{query:?} is answered {result:?} at zxid {zxid}, but {what}"
        ))
    };
    if zxid < floor {
        return wrong(format!(
            "zxid {floor} had been seen before the read was sent"
        ));
    }
    if zxid > oracle.zxid {
        return wrong(format!("only zxid {} is committed", oracle.zxid));
    }
    let fits = match (query, result) {
        (Query::Get { path }, Ok(ReadOutcome::Node { data, stat })) => oracle
            .tree
            .at(path, zxid)
            .is_some_and(|node| node.data == *data && same(node, stat)),
        (Query::Get { path }, Err(ReadRefusal::NoNode { .. })) => {
            oracle.tree.at(path, zxid).is_none()
        }
        (Query::Exists { path }, Ok(ReadOutcome::Exists(stat))) => {
            match (oracle.tree.at(path, zxid), stat) {
                (Some(node), Some(stat)) => same(node, stat),
                (node, stat) => node.is_none() && stat.is_none(),
            }
        }
        (Query::Children { path, .. }, Ok(ReadOutcome::Children { names, more, .. })) => {
            let expected = oracle.tree.children_at(path, zxid);
            match more {
                true => expected.starts_with(names),
                false => expected == *names,
            }
        }
        (Query::Children { path, .. }, Err(ReadRefusal::NoNode { .. })) => {
            oracle.tree.at(path, zxid).is_none()
        }
        _ => false,
    };
    match fits {
        true => Ok(()),
        false => wrong("the tree was different".to_owned()),
    }
}

fn same(node: &NodeAt, stat: &Stat) -> bool {
    node.czxid == stat.czxid
        && node.mzxid == stat.mzxid
        && node.version == stat.version
        && node.owner == stat.ephemeral_owner
}
