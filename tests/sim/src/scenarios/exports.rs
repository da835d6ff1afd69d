//! Scenarios of an export to ZooKeeper.

use folkmoot_core::state::View as _;
use folkmoot_proto::client::{KernelOperation, Operation};
use folkmoot_proto::codec::Compact as _;
use folkmoot_proto::import::{Side, Transfer};
use folkmoot_proto::session::KERNEL;
use folkmoot_proto::zookeeper::ROOT;
use folkmoot_proto::{SessionId, WallTime, Zxid};
use folkmoot_zookeeper::saved::export::{Export, Route, closed};
use folkmoot_zookeeper::saved::{Kind, Replay};

use super::leader::{Leader, create};

/// ZooKeeper continues above the cluster's tokens. A second export reports the sequence numbers that
/// ZooKeeper has issued since the first one (rule R13).
pub(super) fn an_export_repeats_no_token() -> Result<(), String> {
    let mut leader = Leader::new()?;
    leader.raise_feature_level()?;
    let mut client = leader.open(1)?;
    let floor = Zxid(1 << 50).to_compact();
    let advance = Operation::call(KERNEL.to_owned(), "import-advance".to_owned(), floor);
    for operation in [advance, create(ROOT, false), create("/zk/app", false)] {
        leader.call_ok(&mut client, operation)?;
    }
    let export = |tree| {
        Route::new("/zk/app", None)
            .and_then(|route| Export::new(leader.state(), route, tree, WallTime(0)))
            .map_err(|error| error.to_string())
    };
    let first = export(None)?;
    if first.zxid.cast_unsigned() <= leader.state().zxid().0 {
        return Err(format!("ZooKeeper continues at {:#x}", first.zxid));
    }
    let read = Replay::from_snapshot(first.zxid, &mut first.encode().as_slice());
    let mut tree = read
        .and_then(Replay::finish)
        .map_err(|error| error.to_string())?;
    tree.nodes
        .get_mut("/app")
        .ok_or("/app is missing")?
        .cversion += 2;
    match export(Some(tree))?.findings.contains_key(&Kind::Newer) {
        true => Ok(()),
        false => Err("ZooKeeper issues a sequence number again".to_owned()),
    }
}

/// Clients can have written between two closings (rule R75).
pub(super) fn a_marker_proves_only_its_own_closing() -> Result<(), String> {
    let mut leader = Leader::new()?;
    leader.raise_feature_level()?;
    let mut client = leader.open(1)?;
    let give = |to| {
        Operation::from(KernelOperation::TransferSubtree(Box::new(Transfer::new(
            "/zk/a",
            Some(to),
        ))))
    };
    for operation in [
        create(ROOT, false),
        create("/zk/a", false),
        give(Side::ZooKeeper),
    ] {
        leader.call_ok(&mut client, operation)?;
    }
    let export = Route::new("/zk/a", None)
        .and_then(|route| Export::new(leader.state(), route, None, WallTime(0)))
        .map_err(|error| error.to_string())?;
    let tree = Replay::from_snapshot(export.zxid, &mut export.encode().as_slice())
        .and_then(Replay::finish)
        .map_err(|error| error.to_string())?;
    for (side, count) in [
        (Side::ZooKeeper, 0),
        (Side::Cluster, 0),
        (Side::ZooKeeper, 1),
    ] {
        leader.call_ok(&mut client, give(side))?;
        let missing = closed::missing_exports(leader.state(), "/zk/b", &tree)
            .map_err(|bad| bad.to_string())?;
        if missing.len() != count {
            return Err(format!("expected {count} missing exports: {missing:?}"));
        }
    }
    Ok(())
}

/// Only a write that shows in the subtree stops its export (rule R75).
pub(super) fn an_export_tells_writers_from_possible_ones() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    leader.call_ok(&mut client, create(ROOT, false))?;
    let before = SessionId(leader.state().zxid().0);
    for path in ["/zk/a", "/zk/b"] {
        leader.call_ok(&mut client, create(path, false))?;
    }
    let after = SessionId(leader.state().zxid().0 + 1);
    for (case, top, own, count) in [
        ("a last write elsewhere", "/zk/a", after, 0),
        ("a last write within", "/zk/b", after, 1),
        ("a change during the export", "/zk/a", before, 1),
    ] {
        let used = closed::in_use(leader.state(), top, own).map_err(|bad| bad.to_string())?;
        if used.written.len() != count || !used.is_possible {
            return Err(format!("{case} gives {used:?}"));
        }
    }
    Ok(())
}
