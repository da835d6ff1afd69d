//! Members whose data outlasts their processes.

use folkmoot_client::{MapConfig, OnLoss, PartitionId};
use serde_json::{Value, json};

use super::groups::{Owner, map_of_one};
use crate::stage::Stage;
use crate::verdict::{Verdict, same};

/// Starts a member that must have these replicas.
fn start(stage: &Stage, id: &str, replicas: &[PartitionId]) -> Verdict<Owner> {
    const RULE: &str = "a starting member receives its replicas";
    let own = json!({"op": "own", "started": true});
    let mut member = Owner::join_with(stage, stage.client()?, id, own)?;
    let started = member.client.event(RULE, member.owner, "started")?;
    same(RULE, &started["partitions"], &json!(replicas))?;
    Ok(member)
}

/// Checks a member's last preparation.
fn has_prepared(member: &mut Owner, data: &str, source: &Value) -> Verdict {
    let last = member.client.events(member.owner, "prepare")?.pop();
    let last = last.unwrap_or_default();
    same(
        "`prepare` receives the state of its data, and its source",
        json!([last["data"], last["source"]]),
        json!([data, source]),
    )
}

/// Both members stop, and the outdated one returns first.
pub(super) fn restarted_store(stage: &Stage) -> Verdict {
    const FOLLOWS: &str = "a ready replica receives `follow`";
    const WAITS: &str = "an outdated replica waits for the newest data";
    let config = MapConfig {
        replicas: 2,
        ..MapConfig::default()
    };
    let (map, partition) = map_of_one(stage, config);
    stage.must(map.set_on_loss(OnLoss::Wait));
    let source =
        |token| json!({"member": "first", "address": "first.example:9000", "token": token});
    let mut first = Owner::join(stage, stage.client()?, "first", false)?;
    same(
        "a client reports the id of its cluster",
        &first.client.ok(json!({"op": "cluster_id"}))?["cluster"],
        &json!(stage.cluster_id()),
    )?;
    let token = first.assigned()?;
    has_prepared(&mut first, "empty", &Value::Null)?;
    let mut next = Owner::join(stage, stage.client()?, "next", false)?;
    next.gets(FOLLOWS, "follow", 0)?;
    has_prepared(&mut next, "empty", &source(token))?;
    for mut member in [next, first] {
        member.client.ok(json!({"op": "close"}))?;
    }

    let mut next = start(stage, "next", &[partition])?;
    let mut first = start(stage, "first", &[partition])?;
    let token = first.assigned()?;
    has_prepared(&mut first, "current", &Value::Null)?;
    next.gets(FOLLOWS, "follow", 0)?;
    has_prepared(&mut next, "behind", &source(token))?;
    same(WAITS, next.count("assigned")? + next.count("dropped")?, 0)?;
    same("a member starts once", next.count("started")?, 1)?;
    start(stage, "spare", &[]).map(drop)
}
