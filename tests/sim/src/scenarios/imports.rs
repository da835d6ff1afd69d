//! Scenarios of an import from ZooKeeper.

use folkmoot_core::state::View as _;
use folkmoot_proto::Zxid;
use folkmoot_proto::client::Operation;
use folkmoot_proto::codec::Compact;
use folkmoot_proto::import::{CopiedNode, History};
use folkmoot_proto::session::KERNEL;
use folkmoot_proto::zookeeper::ROOT;

use super::leader::{Leader, create};
use crate::runtime::Known;

fn call(operation: &str, item: &impl Compact) -> Operation {
    Operation::call(KERNEL.to_owned(), operation.to_owned(), item.to_compact())
}

/// The jump arrives between two writes. All servers give each write the zxid with which the leader
/// has executed it (rule R3).
pub(super) fn the_zxid_jumps_between_two_batches() -> Result<(), String> {
    let mut leader = Leader::new()?;
    leader.raise_feature_level()?;
    let mut client = leader.open(1)?;
    let (last, floor) = (leader.state().zxid(), Zxid(1 << 36));
    leader.ask(&mut client, create("/before", false));
    leader.ask(&mut client, call("import-advance", &floor));
    leader.ask(&mut client, create("/after", false));
    leader.run()?;
    let czxid = |path| Some(leader.state().node(path)?.stat.czxid);
    match (czxid("/before"), czxid("/after")) {
        found if found == (Some(last.next()), Some(floor.next().next())) => Ok(()),
        found => Err(format!("the nodes have the zxids {found:?}")),
    }
}

/// A copy below a mount is refused, because its `czxid` can be the token of an ended grant (rule
/// R13).
pub(super) fn an_import_revives_no_grant() -> Result<(), String> {
    let mut leader = Leader::new()?;
    leader.raise_feature_level()?;
    let mut client = leader.open(1)?;
    leader.install(&mut client, Known::Lock.bytes())?;
    let mount = Operation::Mount {
        path: ROOT.to_owned(),
        digest: Known::Lock.digest(),
        config: Vec::new(),
    };
    let mounted = leader.call(&mut client, mount)?;
    mounted.map_err(|refusal| refusal.to_string())?;
    let node = CopiedNode {
        path: format!("{ROOT}/holder"),
        history: History {
            czxid: Zxid(1),
            ..History::default()
        },
        ..CopiedNode::default()
    };
    match leader.call(&mut client, call("import-copy", &node))? {
        Ok(_) => Err(format!("{} has the token 1 again", node.path)),
        Err(_) => Ok(()),
    }
}
