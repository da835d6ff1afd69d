//! The life of a replica: following, lagging, splits, failures and its end.

use folkmoot_client::{MapConfig, PartitionId};
use serde_json::{Value, json};

use super::groups::{Owner, STEADY, map_of_one};
use crate::driver::eventually;
use crate::stage::Stage;
use crate::verdict::{Verdict, ensure, same};

impl Owner {
    fn decline(&mut self, partition: PartitionId, kind: &str) -> Verdict {
        let decline =
            json!({"op": "decline", "of": self.owner, "partition": partition, "kind": kind});
        self.client.ok(decline).map(drop)
    }

    /// Waits until there are more than `before` events of this name.
    pub(super) fn gets(&mut self, rule: &str, event: &str, before: usize) -> Verdict {
        eventually(rule, || Ok((self.count(event)? > before).then_some(())))
    }
}

/// Returns the owner of the only partition, and a member that has joined later.
pub(super) fn two_members(stage: &Stage, is_first_slow: bool) -> Verdict<(Owner, Owner)> {
    let mut first = Owner::join(stage, stage.client_with(STEADY)?, "first", is_first_slow)?;
    first.assigned()?;
    Ok((
        first,
        Owner::join(stage, stage.client_with(STEADY)?, "next", false)?,
    ))
}

pub(super) fn life_of_a_follower(stage: &Stage) -> Verdict {
    let config = MapConfig {
        replicas: 2,
        ..MapConfig::default()
    };
    let (map, whole) = map_of_one(stage, config);
    let (mut first, mut next) = two_members(stage, false)?;
    next.gets("a ready replica receives `follow`", "follow", 0)?;
    next.decline(whole, "unready")?;
    next.gets("a follower that lags prepares again", "prepare", 1)?;
    next.gets("a follower that has caught up follows again", "follow", 1)?;

    let before = first.count("follow")?;
    stage.must(map.move_to(whole, vec!["next".to_owned(), "first".to_owned()]));
    next.assigned()?;
    first.gets(
        "a former owner that keeps its replica receives `follow`",
        "follow",
        before,
    )?;

    stage.must(map.split(whole));
    let parts = stage.must(map.view()).partitions.into_iter();
    let parts = Vec::from_iter(parts.map(|it| it.partition));
    for member in [&mut first, &mut next] {
        const RULE: &str = "a member learns the parts of its replica";
        let split = member.client.event(RULE, member.owner, "split")?;
        same(RULE, &split["parts"], &json!(parts))?;
        same("a split drops no data", member.count("dropped")?, 0)?;
    }

    // After a move, the member would get the replica back before it has to notice the gap.
    first.decline(parts[0], "failed")?;
    const DROPPED: &str = "a follower learns that its replica is dropped";
    let dropped = first.client.event(DROPPED, first.owner, "dropped")?;
    same(DROPPED, &dropped["partition"], &json!(parts[0]))
}

pub(super) fn failed_owner(stage: &Stage) -> Verdict {
    const STOPS: &str = "an owner that has failed stops";
    const WAITS: &str = "a failure is reported only after the work has ended";
    let (_, partition) = map_of_one(stage, MapConfig::default());
    let node = stage.node("resource", "");
    let (mut first, mut next) = two_members(stage, true)?;
    first.decline(partition, "failed")?;
    same(STOPS, first.token(partition)?, Value::Null)?;
    first.gets(STOPS, "lost", 0)?;
    first.still_writes(WAITS, &node, partition)?;
    same(WAITS, next.count("assigned")?, 0)?;

    first
        .client
        .ok(json!({"op": "proceed", "of": first.owner}))?;
    eventually("another member gets a failed partition", || {
        Ok((next.count("assigned")? > 0).then_some(()))
    })?;
    same(STOPS, first.count("lost")?, 1)?;
    first.gets("a failed replica is dropped", "dropped", 0)?;
    let late = first.write(&node, partition, "late");
    first.client.refused(
        "the write of a former owner is refused",
        late,
        "guard-failed",
    )
}

/// The first member's `assigned` always fails, and the next one's only twice.
pub(super) fn failing_handler(stage: &Stage) -> Verdict {
    const AGAIN: &str = "a handler that fails is tried again";
    const GIVES_UP: &str = "a handler that keeps failing gives its partition up";
    let (_, partition) = map_of_one(stage, MapConfig::default());
    let join = |id: &str, failures: u32| {
        let own = json!({"op": "own", "failures": failures});
        Owner::join_with(stage, stage.client_with(STEADY)?, id, own)
    };
    let mut first = join("first", u32::MAX)?;
    first.gets(AGAIN, "assigned", 2)?;
    let mut next = join("next", 2)?;
    next.gets(GIVES_UP, "assigned", 0)?;
    same(GIVES_UP, first.token(partition)?, Value::Null)?;
    next.gets(AGAIN, "assigned", 2)?;
    next.still_writes(AGAIN, &stage.root(), partition)?;
    same(
        "two failures do not cost a partition",
        next.token(partition)?,
        next.assigned()?,
    )
}

pub(super) fn partition_given_back(stage: &Stage) -> Verdict {
    let (_, partition) = map_of_one(stage, MapConfig::default());
    let (mut first, mut next) = two_members(stage, false)?;
    first.decline(partition, "give-back")?;
    next.gets(
        "another member gets a partition that is given back",
        "assigned",
        0,
    )?;
    first.gets("a replica that is given back is dropped", "dropped", 0)?;
    let ends = (first.count("revoked")?, first.count("lost")?);
    ensure(
        "a partition that is given back is handed over",
        ends == (1, 0),
        format!("{ends:?}"),
    )
}
