//! Groups, owners of partitions and routers.

use std::time::{Duration, Instant};

use folkmoot_client::{Group, Layout, MapConfig, MemberSpec, PartitionId, PartitionMap};
use serde_json::{Value, json};

use super::with;
use crate::driver::{Driver, Id, eventually, number};
use crate::stage::Stage;
use crate::verdict::{Verdict, ensure, same};

/// The session timeout of owners that stay connected.
pub(super) const STEADY: Duration = Duration::from_secs(25);

pub(super) fn join(stage: &Stage, member: &str) -> Value {
    let address = format!("{member}.example:9000");
    json!({"op": "join", "group": stage.name, "member": member, "address": address})
}

/// Creates the map of this run's group, with one partition.
pub(super) fn map_of_one(stage: &Stage, config: MapConfig) -> (PartitionMap, PartitionId) {
    let map = PartitionMap::new(&stage.direct, &stage.name);
    let config = MapConfig {
        offline_delay_ms: 0,
        ..config
    };
    stage.must(map.create(config, Layout::Ranges(1)));
    let partition = stage.must(map.view()).partitions[0].partition;
    (map, partition)
}

/// A client that owns partitions.
pub(super) struct Owner {
    pub(super) client: Driver,
    pub(super) member: Id,
    pub(super) owner: Id,
}

impl Owner {
    pub(super) fn join(stage: &Stage, client: Driver, id: &str, slow: bool) -> Verdict<Self> {
        Self::join_with(stage, client, id, json!({"op": "own", "slow": slow}))
    }

    pub(super) fn join_with(
        stage: &Stage,
        mut client: Driver,
        id: &str,
        own: Value,
    ) -> Verdict<Self> {
        let member = client.object(join(stage, id))?;
        let owner = client.object(with(own, "of", member))?;
        Ok(Self {
            client,
            member,
            owner,
        })
    }

    /// Waits for the first assignment, and returns its token.
    pub(super) fn assigned(&mut self) -> Verdict<u64> {
        let event = self
            .client
            .event("a member gets its partition", self.owner, "assigned")?;
        number(&event["token"])
    }

    /// Returns the token with which the client claims to own a partition, or null.
    pub(super) fn token(&mut self, partition: PartitionId) -> Verdict<Value> {
        let owns = json!({"op": "owns", "of": self.owner, "partition": partition});
        Ok(self.client.ok(owns)?["token"].take())
    }

    pub(super) fn count(&mut self, event: &str) -> Verdict<usize> {
        Ok(self.client.events(self.owner, event)?.len())
    }

    /// Checks that guarded writes succeed. A release that did not wait would come before the last one.
    pub(super) fn still_writes(
        &mut self,
        rule: &str,
        path: &str,
        partition: PartitionId,
    ) -> Verdict {
        for _ in 0..5 {
            let flush = self.client.begin(self.write(path, partition, "flushed"));
            let reply = self.client.reply(flush)?;
            ensure(rule, reply.get("ok").is_some(), reply)?;
        }
        Ok(())
    }

    /// Returns a command that writes under the partition's guard.
    pub(super) fn write(&self, path: &str, partition: PartitionId, data: &str) -> Value {
        json!({"op": "set", "path": path, "data": data, "under": self.owner, "partition": partition})
    }
}

/// A partition moves at an operator's request, and returns when its new owner leaves.
pub(super) fn handover(stage: &Stage) -> Verdict {
    const WAITS: &str = "a partition is released only after its callback has returned";
    let config = MapConfig {
        revoke_timeout_ms: 600_000,
        ..MapConfig::default()
    };
    let (map, partition) = map_of_one(stage, config);
    let node = stage.node("resource", "");
    let mut first = Owner::join(stage, stage.client_with(STEADY)?, "first", true)?;
    let token = first.assigned()?;
    let mut next = Owner::join(stage, stage.client_with(STEADY)?, "next", false)?;
    stage.must(map.move_to(partition, vec!["next".to_owned()]));
    first
        .client
        .event("an owner is asked to release", first.owner, "revoked")?;
    first.still_writes(WAITS, &node, partition)?;
    same(WAITS, next.token(partition)?, Value::Null)?;

    first
        .client
        .ok(json!({"op": "proceed", "of": first.owner}))?;
    let next_token = next.assigned()?;
    ensure("tokens increase", next_token > token, next_token)?;
    same(
        "a released partition is not owned",
        first.token(partition)?,
        Value::Null,
    )?;
    same(
        "an owner reports its token",
        next.token(partition)?,
        next_token,
    )?;
    let late = first.write(&node, partition, "late");
    first.client.refused(
        "the write of a former owner is refused",
        late,
        "guard-failed",
    )?;

    next.client.ok(json!({"op": "leave", "of": next.member}))?;
    same(
        "a member that has left owns nothing",
        next.token(partition)?,
        Value::Null,
    )?;
    eventually("a partition can be assigned again", || {
        Ok(first
            .client
            .events(first.owner, "assigned")?
            .into_iter()
            .nth(1))
    })?;
    first
        .client
        .ok(first.write(&node, partition, "again"))
        .map(drop)
}

/// A partition moves to a new member before any regular heartbeat is due.
pub(super) fn handover_between_heartbeats(stage: &Stage) -> Verdict {
    const RULE: &str = "a new owner does not wait for a regular heartbeat";
    const LONGEST: Duration = Duration::from_secs(300);
    let (map, partition) = map_of_one(stage, MapConfig::default());
    let begun = Instant::now();
    let mut first = Owner::join(stage, stage.client_with(LONGEST)?, "first", false)?;
    first.gets(RULE, "assigned", 0)?;
    let mut next = Owner::join(stage, stage.client_with(LONGEST)?, "next", false)?;
    stage.must(map.move_to(partition, vec!["next".to_owned()]));
    next.gets(RULE, "assigned", 0)?;
    let took = begun.elapsed();
    ensure(RULE, took < LONGEST / 5, format!("{took:?}"))
}

/// Each client finds the partitions that the cluster's own hash function gives.
pub(super) fn routers(stage: &Stage) -> Verdict {
    let (map, group) = (
        PartitionMap::new(&stage.direct, &stage.name),
        Group::new(&stage.direct, &stage.name),
    );
    let config = MapConfig {
        readiness: false,
        ..MapConfig::default()
    };
    stage.must(map.create(config, Layout::Ranges(61)));
    let expected = stage.must(group.router());
    let mut client = stage.client()?;
    let router = client.object(json!({"op": "router", "group": stage.name}))?;
    let route = |key: &str| json!({"op": "route", "of": router, "key": key});

    // XXH3 has separate code for lengths up to 3, 8, 16, 128 and 240 bytes, and blocks of 1,024.
    let lengths = [
        0, 1, 3, 4, 8, 9, 16, 17, 33, 65, 97, 128, 129, 240, 241, 1024, 1025, 3000,
    ];
    let letters = || ('a'..='z').cycle();
    let keys = lengths.map(|length| letters().take(length).collect::<String>());
    let keys: Vec<_> = keys
        .iter()
        .map(String::as_str)
        .chain(["user:17", "größe/鍵"])
        .collect();
    let commands: Vec<_> = keys.iter().map(|key| client.begin(route(key))).collect();
    for (key, command) in keys.iter().zip(commands) {
        let found = client.finish(command)?;
        let partition = expected.route(key).map(|route| route.partition);
        same(
            "a key has the same partition in all clients",
            &found["partition"],
            &json!(partition),
        )?;
        same(
            "a partition can have no owner",
            &found["owner"],
            &Value::Null,
        )?;
    }

    let _member = stage.must(group.join("w", MemberSpec::at("w.example:9000")));
    eventually("a router follows its map", || {
        let found = client.ok(route("user:17"))?;
        Ok((found["owner"] == "w" && found["address"] == "w.example:9000").then_some(()))
    })
}

pub(super) fn members(stage: &Stage) -> Verdict {
    const RULE: &str = "a group lists its members with their states";
    let list = |client: &mut Driver| {
        let members = client.ok(json!({"op": "members", "group": stage.name}))?["members"].take();
        let members = members.as_array().into_iter().flatten();
        let member = |member: &Value| match member["state"] == "alive" {
            true => json!([member["id"], member["state"], member["address"]]),
            false => json!([member["id"], member["state"]]),
        };
        Ok(members.map(member).collect::<Value>())
    };
    let group = Group::new(&stage.direct, &stage.name);
    let _other = stage.must(group.join("a", MemberSpec::at("a.example:9000")));
    let mut client = stage.client()?;
    client.refused("an id has one session", join(stage, "a"), "member-in-use")?;
    let member = client.begin(join(stage, "b"));
    let incarnation = client.finish(member)?["incarnation"].take();
    let live = stage.created(&format!("/folkmoot/groups/{}/live/b", stage.name));
    same(
        "an incarnation is the zxid of its join",
        incarnation,
        json!(live),
    )?;
    let a = json!(["a", "alive", "a.example:9000"]);
    same(
        RULE,
        list(&mut client)?,
        json!([a, ["b", "alive", "b.example:9000"]]),
    )?;
    client.ok(json!({"op": "leave", "of": member}))?;
    same(RULE, list(&mut client)?, json!([a, ["b", "gone"]]))
}
