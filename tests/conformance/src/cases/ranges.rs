//! Owners, followers and routers while ranges are split and merged.

use folkmoot_client::{Group, MapConfig, MemberSpec, PartitionId, PartitionKey, PartitionMap};
use folkmoot_e2e::proxy::Traffic;
use serde_json::{Value, json};

use super::groups::{Owner, STEADY, map_of_one};
use super::replicas::two_members;
use crate::driver::{Driver, eventually};
use crate::stage::Stage;
use crate::verdict::{Verdict, ensure, same};

const QUARTER: u64 = 1 << 62;
const SERVES: &str = "an owner serves a new range at once";

/// Waits until the map has `N` ranges with owners, and returns them in the order of their hashes.
fn ranges<const N: usize>(stage: &Stage, map: &PartitionMap) -> Verdict<[PartitionId; N]> {
    eventually("the cluster changes the ranges", || {
        let mut all = stage.must(map.view()).partitions;
        all.retain(|it| it.owner.is_some());
        all.sort_by_key(|it| match it.key {
            PartitionKey::Range { first, .. } => first,
            PartitionKey::Name(_) => 0,
        });
        Ok(Vec::from_iter(all.iter().map(|it| it.partition))
            .try_into()
            .ok())
    })
}

impl Owner {
    /// Waits for an event of a partition.
    fn event_of(&mut self, rule: &str, event: &str, partition: PartitionId) -> Verdict<Value> {
        eventually(rule, || {
            let mut events = self.client.events(self.owner, event)?.into_iter();
            Ok(events.find(|it| it["partition"] == partition.0))
        })
    }
}

pub(super) fn split_and_merged_replicas(stage: &Stage) -> Verdict {
    const PARTS: &str = "a member learns the parts of its replica";
    const WHOLE: &str = "a member learns the whole of each merged replica";
    const FOLLOWS: &str = "a follower follows a new range";
    let config = MapConfig {
        replicas: 2,
        ..MapConfig::default()
    };
    let (map, all) = map_of_one(stage, config);
    let (mut owner, mut follower) = two_members(stage, false)?;
    follower.event_of(FOLLOWS, "follow", all)?;

    stage.must(map.split_at(all, vec![QUARTER, 2 * QUARTER]));
    let [left, middle, right] = ranges(stage, &map)?;
    for member in [&mut owner, &mut follower] {
        let split = member.event_of(PARTS, "split", all)?;
        same(PARTS, &split["parts"], &json!([left, middle, right]))?;
    }
    let before = owner.event_of(SERVES, "assigned", left)?;

    stage.must(map.merge(left, middle));
    let [half, _] = ranges(stage, &map)?;
    for member in [&mut owner, &mut follower] {
        for part in [left, middle] {
            let merged = member.event_of(WHOLE, "merged", part)?;
            same(WHOLE, &merged["whole"], &json!(half))?;
        }
    }
    let after = owner.event_of(SERVES, "assigned", half)?;
    ensure(
        "tokens increase",
        after["token"].as_u64() > before["token"].as_u64(),
        &after,
    )?;
    same(
        "a former range is not owned",
        owner.token(left)?,
        Value::Null,
    )?;
    let late = owner.write(&stage.root(), left, "late");
    owner
        .client
        .refused("the guard of a former range fails", late, "guard-failed")?;

    // The members receive a merge and a split together.
    for member in [&owner, &follower] {
        member.client.proxy.replies(Traffic::Hold);
    }
    stage.must(map.merge(half, right));
    let [all] = ranges(stage, &map)?;
    stage.must(map.split_at(all, vec![3 * QUARTER]));
    for member in [&owner, &follower] {
        member.client.proxy.replies(Traffic::Pass);
    }
    for part in ranges::<2>(stage, &map)? {
        owner.event_of(SERVES, "assigned", part)?;
        follower.event_of(FOLLOWS, "follow", part)?;
    }
    for member in [&mut owner, &mut follower] {
        member.event_of(WHOLE, "merged", half)?;
        same(
            "splits and merges drop no data",
            member.count("dropped")?,
            0,
        )?;
    }
    Ok(())
}

/// The work on the first range continues through its split, the merge of its halves, and a revoke.
pub(super) fn release_of_a_merged_range(stage: &Stage) -> Verdict {
    const WAITS: &str = "a range is released only after the work on its former ranges";
    let config = MapConfig {
        revoke_timeout_ms: 600_000,
        ..MapConfig::default()
    };
    let (map, former) = map_of_one(stage, config);
    let own = json!({"op": "own", "slow": true, "only": former});
    let mut first = Owner::join_with(stage, stage.client_with(STEADY)?, "first", own)?;
    first.assigned()?;
    let mut next = Owner::join(stage, stage.client_with(STEADY)?, "next", false)?;
    stage.must(map.split(former));
    let [left, right] = ranges(stage, &map)?;
    stage.must(map.merge(left, right));
    let [whole] = ranges(stage, &map)?;
    first.event_of(SERVES, "assigned", whole)?;

    stage.must(map.move_to(whole, vec!["next".to_owned()]));
    first.event_of("an owner is asked to release", "revoked", whole)?;
    first.still_writes(WAITS, &stage.root(), whole)?;
    same(WAITS, next.token(whole)?, Value::Null)?;
    first
        .client
        .ok(json!({"op": "proceed", "of": first.owner}))?;
    first.gets("a range that has moved is dropped", "dropped", 0)?;
    next.assigned().map(drop)
}

pub(super) fn routes_of_changing_ranges(stage: &Stage) -> Verdict {
    let config = MapConfig {
        readiness: false,
        ..MapConfig::default()
    };
    let (map, _) = map_of_one(stage, config);
    let group = Group::new(&stage.direct, &stage.name);
    let _member = stage.must(group.join("w", MemberSpec::at("w.example:9000")));
    let [all] = ranges(stage, &map)?;
    let mut client = stage.client()?;
    let router = client.object(json!({"op": "router", "group": stage.name}))?;
    let follows = |client: &mut Driver| -> Verdict {
        // The expectation comes from no router, because that could share a fault with the client.
        let ranges = stage.must(map.view()).partitions;
        for key in (0..32).map(|number| format!("user:{number}")) {
            let hash = folkmoot_client::key_hash(key.as_bytes());
            let range = ranges.iter().find(|it| match it.key {
                PartitionKey::Range { first, last } => (first..=last).contains(&hash),
                PartitionKey::Name(_) => false,
            });
            let expected = json!(range.map(|it| it.partition));
            eventually("a router follows splits and merges", || {
                let found = client.ok(json!({"op": "route", "of": router, "key": key}))?;
                Ok((found["partition"] == expected && found["owner"] == "w").then_some(()))
            })?;
        }
        Ok(())
    };
    stage.must(map.split_at(all, vec![QUARTER, 2 * QUARTER, 3 * QUARTER]));
    follows(&mut client)?;
    let [first, second, ..] = ranges::<4>(stage, &map)?;
    stage.must(map.merge(second, first));
    let [half, third, _] = ranges(stage, &map)?;
    follows(&mut client)?;

    client.proxy.replies(Traffic::Hold);
    stage.must(map.merge(half, third));
    let [most, _] = ranges(stage, &map)?;
    stage.must(map.split(most));
    client.proxy.replies(Traffic::Pass);
    follows(&mut client)
}
