//! Scenarios of nodes of the kernel whose values cannot be decoded (rule R76).

use folkmoot_core::state::{View as _, kernel_nodes};
use folkmoot_proto::client::{KernelOperation, Operation};
use folkmoot_proto::import::{Side, Transfer};
use folkmoot_proto::session::KERNEL;
use folkmoot_proto::zookeeper::ROOT;

use super::leader::{Leader, SERVER, create};

const BAD: &[u8] = b"{";

pub(super) fn a_bad_value_opens_no_subtree() -> Result<(), String> {
    let mut leader = Leader::new()?;
    leader.raise_feature_level()?;
    let mut client = leader.open(1)?;
    leader.call_ok(&mut client, create(ROOT, false))?;
    let close = Box::new(Transfer::new(ROOT, Some(Side::ZooKeeper)));
    leader.call_ok(&mut client, KernelOperation::TransferSubtree(close).into())?;

    let sides = kernel_nodes::sides();
    leader.testbed.overwrite(SERVER, sides.path(), BAD);
    match leader.call(&mut client, create("/zk/a", false))? {
        Err(refusal) if refusal.to_string().contains(sides.path()) => {}
        reply => return Err(format!("a write to a closed subtree gets {reply:?}")),
    }
    leader.call_ok(&mut client, create("/zk/zookeeper", false))?;
    leader.call_ok(&mut client, create("/elsewhere", false))
}

pub(super) fn a_bad_value_keeps_no_revoked_grant() -> Result<(), String> {
    let mut leader = Leader::new()?;
    leader.raise_feature_level()?;
    let (mut holder, mut operator) = (leader.open(1)?, leader.open(2)?);
    leader.call_ok(&mut holder, create("/grant", true))?;
    let arguments = serde_json::json!({"path": "/grant", "token": leader.state().grant("/grant")});
    let payload = arguments.to_string().into_bytes();
    let revoke = Operation::call(KERNEL.to_owned(), "revoke".to_owned(), payload);
    leader.call_ok(&mut operator, revoke)?;

    let demands = kernel_nodes::revocations(holder.session);
    leader.testbed.overwrite(SERVER, demands.path(), BAD);
    for second in 0..30 {
        leader.heartbeat(&holder, second);
        leader.pass(1_000)?;
    }
    match leader.state().grant("/grant") {
        None => Ok(()),
        Some(_) => Err("the holder still has its revoked grant after 30 s".to_owned()),
    }
}
