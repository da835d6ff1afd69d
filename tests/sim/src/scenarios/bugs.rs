//! Scenarios with planted bugs (rules R62, R63).

use std::sync::Arc;

use folkmoot_core::mutation::planted::{Site, plant, uproot};
use folkmoot_core::state::View as _;
use folkmoot_proto::access::{Credential, ROOT};
use folkmoot_proto::client::{NodeKind, Operation, TreeOperation};
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::session::KERNEL;
use serde_json::json;

use super::leader::{Leader, TIMEOUT_MS, create};

/// A bug of this thread, until it is dropped.
pub(super) struct Planted;

impl Planted {
    pub(super) fn at(site: Site, text: &str) -> Self {
        plant(site, text);
        Self
    }
}

impl Drop for Planted {
    fn drop(&mut self) {
        uproot();
    }
}

fn start() -> Result<Leader, String> {
    let mut leader = Leader::containing_panics()?;
    leader.raise_feature_level()?;
    Ok(leader)
}

/// A quota misses a creation, so that the deletion subtracts more than the quota has.
pub(super) fn a_wrong_usage_is_recounted() -> Result<(), String> {
    let mut leader = start()?;
    leader.credential = Arc::new(Credential::named(ROOT));
    let mut root = leader.open(1)?;
    let document = json!({"quota": {"all": {"on": ["/"], "nodes": 100}}});
    let set_access = Operation::call(
        KERNEL.to_owned(),
        "set-access".to_owned(),
        json!({"expected": 0, "document": document})
            .to_string()
            .into_bytes(),
    );
    let mut call = |leader: &mut Leader, operation| {
        let reply = leader.call(&mut root, operation)?;
        reply.map(drop).map_err(|refusal| refusal.to_string())
    };
    call(&mut leader, set_access)?;
    call(&mut leader, create("/counted", false))?;
    let bug = Planted::at(Site::Count, "");
    let large = TreeOperation::create("/missed", vec![0; 1000], NodeKind::PERSISTENT);
    call(&mut leader, large.into())?;
    drop(bug);
    call(&mut leader, TreeOperation::delete("/missed", None).into())?;
    leader.pass(100)?;
    match leader.state().miscounts().first() {
        Some(miscount) => Err(miscount.to_string()),
        None if leader.bugs.is_empty() => Err("the wrong usage is not reported".to_owned()),
        None => Ok(()),
    }
}

pub(super) fn a_request_that_panics_leaves_only_its_reply() -> Result<(), String> {
    let mut leader = start()?;
    let mut client = leader.open(1)?;
    let _bug = Planted::at(Site::Execute, "/doomed");
    let steps = ["/half", "/doomed"].map(|at| TreeOperation::create(at, "", NodeKind::PERSISTENT));
    let replies = [
        leader.call(&mut client, Operation::Multi(steps.into()))?,
        leader.call(&mut client, create("/half", false))?,
    ];
    match &replies {
        [Err(refusal), Ok(_)] if *refusal == Refusal::internal_error() => Ok(()),
        _ => Err(format!("the replies are {replies:?}")),
    }
}

pub(super) fn no_later_leader_repeats_an_expiry_that_panics() -> Result<(), String> {
    let mut leader = start()?;
    let mut client = leader.open(1)?;
    let _ = leader.call(&mut client, create("/doomed", true))?;
    let _bug = Planted::at(Site::Execute, "DeleteNode");
    let timeouts = 2 * u64::from(TIMEOUT_MS);
    leader.pass(timeouts)?;
    let first = leader.bugs.len();
    leader.elect()?;
    leader.pass(2 * timeouts)?;
    let is_whole = leader.state().node("/doomed").is_some();
    match (first, leader.bugs.len() - first) {
        (2, 0) if is_whole => Ok(()),
        panics => Err(format!("two leaders have panicked {panics:?} times")),
    }
}
