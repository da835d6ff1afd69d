//! Scenarios of the leader's overlay, and of the state below it.

use folkmoot_core::execution::testbed::{self, Testbed};
use folkmoot_core::execution::{ExecutionAction, ExecutionConfig};
use folkmoot_core::state::{Speculative, Stamp, State, View as _};
use folkmoot_proto::batch::Txn;
use folkmoot_proto::client::TreeOperation;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::peer::ExecutionMessage;
use folkmoot_proto::servers::ServerChange;
use folkmoot_proto::{LogTime, WallTime, Zxid};

use super::leader::{Leader, SERVER, create};
use crate::runtime::NativeRuntime;
use crate::world::bootstrap;

/// After a refused batch, the next one is based on the applied state (rule R3).
pub(super) fn a_refused_batch_discards_the_overlay() -> Result<(), String> {
    let mut leader = Leader::new()?;
    leader.hold_proposals();
    leader.ask_session(1);
    leader.run()?;
    leader.refuse()?;
    leader.ask_session(2);
    leader.run()?;
    match leader.testbed.proposed.front() {
        Some(next) if next.base_zxid == Zxid::ZERO => Ok(()),
        next => Err(format!("after the refusal the next batch is {next:?}")),
    }
}

/// An applied transaction leaves the overlay, which would otherwise grow for as long as the leader
/// leads (rule R3).
pub(super) fn an_applied_transaction_leaves_the_overlay() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    let reply = leader.call(&mut client, create("/a", false))?;
    reply.map_err(|refusal| refusal.to_string())?;
    match leader.execution().status().overlay_txns {
        0 => Ok(()),
        more => Err(format!("{more} transactions remain in the overlay")),
    }
}

/// The `pzxid` of a node is the transaction that last created or deleted a child (rule R6).
pub(super) fn a_deletion_shows_in_the_parent() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    for operation in [
        create("/a", false),
        create("/a/b", false),
        TreeOperation::delete("/a/b", None).into(),
    ] {
        let reply = leader.call(&mut client, operation)?;
        reply.map_err(|refusal| refusal.to_string())?;
        let state = leader.state();
        let parents = ["/", "/a"].map(|path| state.node(path).map(|node| node.stat.pzxid));
        if !parents.contains(&Some(state.zxid())) {
            return Err(format!(
                "after zxid {}, the parents have the pzxids {parents:?}",
                state.zxid()
            ));
        }
    }
    Ok(())
}

/// A transaction that sets a missing node is an error, not an empty change (rule R6).
pub(super) fn effects_are_strict() -> Result<(), String> {
    let state = State::new(bootstrap(1)).map_err(|error| error.to_string())?;
    let mut state = Speculative::new(state);
    let stamp = Stamp {
        zxid: Zxid(1),
        log_time: LogTime(1),
        wall_time: WallTime(1_767_225_600_000),
    };
    let txn = Txn {
        effects: vec![Effect::SetNode {
            path: "/missing".to_owned(),
            data: Vec::new(),
            version: 7,
        }],
        ..Txn::default()
    };
    match state.apply_txn(stamp, &txn) {
        Err(_) => Ok(()),
        Ok(()) => Err("a change of a missing node was accepted".to_owned()),
    }
}

/// An observer serves its state too, so it needs the hashes of the voters (rule R27).
pub(super) fn an_observer_receives_the_hashes() -> Result<(), String> {
    let config = ExecutionConfig {
        hash_interval: 2,
        ..testbed::config(SERVER)
    };
    let servers = [(config, NativeRuntime::reliable())];
    let mut testbed = Testbed::start(bootstrap(3), testbed::START, servers);
    let observer = ServerChange::Add {
        peer_address: "observer:1".to_owned(),
        client_address: "observer:2".to_owned(),
        votes: false,
        replaces: None,
    };
    let listed = testbed.state(SERVER).servers().changed(&observer, |_| true);
    let listed = listed.map_err(|refused| refused.to_string())?;
    testbed.change_servers(&listed);
    let is_sent = testbed.others.into_iter().any(|(_, action)| {
        let ExecutionAction::ToPeer { to, message } = action else {
            return false;
        };
        to == listed.last_id && matches!(message, ExecutionMessage::StateHash { .. })
    });
    match is_sent {
        true => Ok(()),
        false => Err("the observer was sent no hash".to_owned()),
    }
}
