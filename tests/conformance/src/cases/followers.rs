//! The followers that an owner's writes must reach, and their withdrawal (rules R40, R89).

use folkmoot_client::{MapConfig, MapSpec, PartitionId, PartitionMap};
use folkmoot_e2e::proxy::Traffic;
use serde_json::{Value, json};

use super::groups::{Owner, STEADY, map_of_one};
use super::with;
use crate::driver::{Id, eventually};
use crate::stage::Stage;
use crate::verdict::{Verdict, same};

const LISTS: &str = "an owner lists its followers";
const MINIMUM: &str = "no write succeeds below the least number of replicas";
const REACHES: &str = "a write reaches each follower";

/// A patience after which a silent follower is withdrawn at once, and one that outlasts the case.
const IMPATIENT_MS: u64 = 1;
const PATIENT_MS: u64 = 600_000;

/// A member of a map with one partition.
struct Store {
    member: Owner,
    partition: PartitionId,
}

impl Store {
    fn join(stage: &Stage, partition: PartitionId, id: &str, is_slow: bool) -> Verdict<Self> {
        let own = json!({"op": "own", "slow_prepare": is_slow});
        let member = Owner::join_with(stage, stage.client_with(STEADY)?, id, own)?;
        Ok(Self { member, partition })
    }

    /// Sends a command about the partition.
    fn begin(&mut self, command: Value) -> Id {
        let command = with(command, "of", self.member.owner);
        let command = with(command, "partition", self.partition.0);
        self.member.client.begin(command)
    }

    /// Returns the reply to `followers` or `followers_changed`, with only the names of the followers.
    fn summary(&mut self, command: Id) -> Verdict<Value> {
        let followers = self.member.client.finish(command)?["followers"].take();
        let Some(list) = followers["list"].as_array() else {
            return Ok(Value::Null);
        };
        let names = |copies: bool| {
            let chosen = list.iter().filter(|it| it["copies"] == copies);
            let mut names = Vec::from_iter(chosen.map(|it| it["member"].as_str()));
            names.sort_unstable();
            names
        };
        Ok(json!({"ready": names(false), "copying": names(true), "enough": followers["enough"]}))
    }

    fn followers(&mut self) -> Verdict<Value> {
        let command = self.begin(json!({"op": "followers"}));
        self.summary(command)
    }

    /// Waits until these followers are ready, and no other one copies.
    fn await_ready(&mut self, rule: &str, ready: &[&str]) -> Verdict {
        let expected = json!({"ready": ready, "copying": [], "enough": true});
        eventually(rule, || Ok((self.followers()? == expected).then_some(())))
    }

    fn replicate(&mut self, patience_ms: u64, failing: &[&str], hanging: &[&str]) -> Id {
        self.begin(json!({
            "op": "replicate", "patience_ms": patience_ms, "failing": failing, "hanging": hanging,
        }))
    }

    /// Counts the sends of a write to a member.
    fn sends(&mut self, write: Id, member: &str) -> Verdict<usize> {
        let sends = self.member.client.events(write, "send")?;
        Ok(sends.iter().filter(|it| it["member"] == member).count())
    }

    fn admit(&mut self, ticket: &str) -> Id {
        self.begin(json!({"op": "admit_copy", "ticket": ticket}))
    }

    fn withdraw(&mut self, member: &str) -> Id {
        self.begin(json!({"op": "withdraw", "member": member}))
    }

    /// Waits for a command's end. Returns the code of its error, or null.
    fn code(&mut self, command: Id) -> Verdict<Value> {
        Ok(self.member.client.reply(command)?["error"]["code"].clone())
    }

    /// Waits until the member has caught up after this number of withdrawals.
    fn follows_again(&mut self, withdrawals: usize) -> Verdict {
        const KEEPS: &str = "a withdrawn follower keeps its data";
        let member = &mut self.member;
        eventually("a withdrawn follower prepares again", || {
            let follows = member.count("follow")? > withdrawals;
            same(KEEPS, member.count("dropped")?, 0)?;
            Ok(follows.then_some(()))
        })?;
        let last = member.client.events(member.owner, "prepare")?.pop();
        same(KEEPS, &last.unwrap_or_default()["data"], &json!("behind"))
    }
}

/// Creates a map with two replicas, and returns the owner of its partition with its token.
fn start(stage: &Stage) -> Verdict<(PartitionMap, Store, u64)> {
    let config = MapConfig {
        replicas: 2,
        ..MapConfig::default()
    };
    let (map, partition) = map_of_one(stage, config);
    let mut first = Store::join(stage, partition, "first", false)?;
    let token = first.member.assigned()?;
    Ok((map, first, token))
}

/// A follower joins, copies, gets ready and takes over.
pub(super) fn followers_of_an_owner(stage: &Stage) -> Verdict {
    const ADMITS: &str = "a copy is admitted only with a current ticket";
    const FORMER: &str = "the write of a former owner fails";
    let (map, mut first, token) = start(stage)?;
    let alone = first.begin(json!({"op": "followers"}));
    same(
        LISTS,
        &first.member.client.finish(alone)?["followers"],
        &json!({"token": token, "list": [], "min_replicas": 2, "enough": false}),
    )?;
    let write = first.replicate(PATIENT_MS, &[], &[]);
    same(MINIMUM, first.code(write)?, "too-few-replicas")?;

    let changed = first.begin(json!({"op": "followers_changed", "known": alone}));
    let client = &mut first.member.client;
    client.still_waits("an owner waits for a change of its followers", changed)?;
    let mut next = Store::join(stage, first.partition, "next", true)?;
    let (client, owner) = (&mut next.member.client, next.member.owner);
    let prepare = client.event("a new replica is prepared", owner, "prepare")?;
    let incarnation = client.finish(next.member.member)?["incarnation"].take();
    let view = stage.must(map.view());
    let movement = view.partitions[0].movement.as_ref().map_or(0, |it| it.id.0);
    let ticket = format!("{token}.{movement}.{incarnation}");
    same(
        "a ticket is the same in all clients",
        &prepare["ticket"],
        &json!(ticket),
    )?;
    same(
        "an owner lists a replica that copies",
        first.summary(changed)?,
        json!({"ready": [], "copying": ["next"], "enough": false}),
    )?;

    let admitted = first.admit(&ticket);
    let follower = json!({
        "member": "next", "address": "next.example:9000", "incarnation": incarnation, "copies": true,
    });
    let admitted = first.member.client.finish(admitted)?["follower"].take();
    same(ADMITS, admitted, follower)?;
    let others = [
        (
            format!("{}.{movement}.{incarnation}", token - 1),
            "not-owner",
        ),
        (
            format!("{token}.{}.{incarnation}", movement - 1),
            "no-answer",
        ),
        (format!("{token}.{movement}.1"), "no-answer"),
        ("no ticket".to_owned(), "bad-arguments"),
    ];
    for (command, code) in others.map(|(ticket, code)| (first.admit(&ticket), code)) {
        same(ADMITS, first.code(command)?, code)?;
    }
    let write = first.replicate(PATIENT_MS, &[], &[]);
    same(MINIMUM, first.code(write)?, "too-few-replicas")?;

    next.member
        .client
        .ok(json!({"op": "proceed", "of": owner}))?;
    first.await_ready(LISTS, &["next"])?;
    same(
        "only an owner has followers",
        next.followers()?,
        Value::Null,
    )?;
    let write = first.replicate(PATIENT_MS, &[], &[]);
    same(REACHES, first.code(write)?, Value::Null)?;
    same(REACHES, first.sends(write, "next")?, 1)?;

    let overtaken = first.replicate(PATIENT_MS, &[], &["next"]);
    first.member.client.event(REACHES, overtaken, "send")?;
    let target = vec!["next".to_owned(), "first".to_owned()];
    stage.must(map.move_to(first.partition, target));
    let token = next.member.assigned()?;
    let taken_over = next.begin(json!({"op": "followers"}));
    same(
        "the followers arrive with the ownership",
        &next.member.client.finish(taken_over)?["followers"]["token"],
        &json!(token),
    )?;
    same(FORMER, first.code(overtaken)?, "not-owner")?;
    let late = first.replicate(PATIENT_MS, &[], &[]);
    same(FORMER, first.code(late)?, "not-owner")?;
    same(
        "only an owner has followers",
        first.followers()?,
        Value::Null,
    )
}

/// The only follower falls silent, while its session lives. At first, the map can do without it.
pub(super) fn silent_follower(stage: &Stage) -> Verdict {
    const RECORDED: &str = "a follower is skipped only after its withdrawal is recorded";
    let (map, mut first, _) = start(stage)?;
    let require = |replicas| {
        let mut spec = MapSpec::default();
        spec.min_replicas = Some(replicas);
        stage.must(map.ensure(&spec));
    };
    require(1);
    let mut next = Store::join(stage, first.partition, "next", false)?;
    next.member
        .gets("a ready replica receives `follow`", "follow", 0)?;
    first.await_ready(LISTS, &["next"])?;

    // The repeats of the failed send show that the patience has passed.
    first.member.client.proxy.requests(Traffic::Hold);
    let write = first.replicate(IMPATIENT_MS, &["next"], &[]);
    eventually("a failed send is repeated", || {
        same(RECORDED, first.member.client.reply_so_far(write)?, None)?;
        Ok((first.sends(write, "next")? > 3).then_some(()))
    })?;
    first.member.client.proxy.requests(Traffic::Pass);
    same(RECORDED, first.code(write)?, Value::Null)?;
    next.follows_again(1)?;

    require(2);
    eventually("an owner learns of a new least number", || {
        let list = first.begin(json!({"op": "followers"}));
        let list = first.member.client.finish(list)?["followers"].take();
        Ok((list["min_replicas"] == 2 && list["enough"] == true).then_some(()))
    })?;
    // This comes first: if a client overlooks the refusal, its write only waits for a new list.
    let withdrawal = first.withdraw("next");
    same(MINIMUM, first.code(withdrawal)?, "too-few-replicas")?;
    let write = first.replicate(IMPATIENT_MS, &[], &["next"]);
    same(MINIMUM, first.code(write)?, "too-few-replicas")?;
    let write = first.replicate(PATIENT_MS, &[], &[]);
    same(REACHES, first.code(write)?, Value::Null)?;

    require(1);
    let withdrawal = first.withdraw("next");
    same(RECORDED, first.code(withdrawal)?, Value::Null)?;
    next.follows_again(2)
}
