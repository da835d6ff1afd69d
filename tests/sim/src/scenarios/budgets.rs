//! Scenarios of valid calls that come near their limits (rule R82).

use folkmoot_proto::client::Operation;
use folkmoot_proto::reply::Outcome;
use serde_json::Value;

use super::leader::{Leader, invoke};
use crate::runtime::strains::BATCH;
use crate::runtime::{Failing, Known};

/// Each call runs out of memory at first. It succeeds nevertheless, and has its effects once.
pub(super) fn a_call_outlives_its_worn_instance() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let (mut holder, mut waiting) = (leader.open(1)?, leader.open(2)?);
    leader.mount(&mut holder, Known::Ledger)?;
    leader.mount(&mut holder, Known::Lock)?;
    leader.runtime().failing = Failing::WornInstances;
    let add = invoke(Known::Ledger, "add", r#"{"amount":1}"#);
    match leader.call(&mut holder, add)? {
        Ok(Outcome::Invoked(total)) if total == b"1" => {}
        other => return Err(format!("adding 1 to nothing returns {other:?}")),
    }
    let acquire = || invoke(Known::Lock, "acquire", r#"{"name":"l"}"#);
    let Ok(Outcome::Invoked(grant)) = leader.call(&mut holder, acquire())? else {
        return Err("a free lock is not granted".to_owned());
    };
    leader.wait(&mut waiting, acquire())?;
    let release = invoke(Known::Lock, "release", &String::from_utf8_lossy(&grant));
    leader.call_ok(&mut holder, release)?;
    match leader.completion(&waiting) {
        Some(Ok(Outcome::Invoked(_))) => Ok(()),
        other => Err(format!("after the release, the next client has {other:?}")),
    }
}

/// A recipe works until its budget is low, beside another mount. None of its calls is refused.
pub(super) fn work_within_the_budget_is_not_throttled() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    leader.mount(&mut client, Known::Ledger)?;
    leader.mount(&mut client, Known::Counter)?;
    for _ in 0..100 {
        let add = invoke(Known::Counter, "add", r#"{"amount":1}"#);
        leader.call_ok(&mut client, add)?;
        leader.call_ok(&mut client, invoke(Known::Ledger, BATCH, "{}"))?;
        leader.pass(10)?;
    }
    Ok(())
}

/// The steps of a candidate take other times than those of the recipe. It stops at the same step.
pub(super) fn a_shadow_stops_where_the_recipe_does() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let (mut client, mut author) = (leader.open(1)?, leader.open(2)?);
    leader.mount(&mut client, Known::Ledger)?;
    let shadow = Operation::Shadow {
        mount: Known::Ledger.mount().to_owned(),
        digest: Known::Ledger.digest(),
        millis: 1_000,
    };
    leader.wait(&mut author, shadow)?;
    for _ in 0..10 {
        leader.call_ok(&mut client, invoke(Known::Ledger, BATCH, "{}"))?;
        leader.pass(110)?;
    }
    let Some(Ok(Outcome::Invoked(report))) = leader.completion(&author) else {
        return Err("the shadow has no report".to_owned());
    };
    let report: Value = serde_json::from_slice(&report).map_err(|error| error.to_string())?;
    match report["compared"] == 10 && report["different"] == 0 {
        true => Ok(()),
        false => Err(format!("a recipe beside itself has the report {report}")),
    }
}
