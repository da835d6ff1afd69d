//! Each standard recipe, and calls of any plugin.

use folkmoot_client::{Barrier, Election, Latch, Lock, Queue, Semaphore, Zxid};
use serde_json::{Value, json};

use super::{acquire, granted, holder, release, with};
use crate::driver::{eventually, number};
use crate::stage::Stage;
use crate::verdict::{Verdict, ensure, same};

/// Returns a command for the object `a` of a mount.
pub(super) fn command(op: &str, mount: &str) -> Value {
    json!({"op": op, "mount": mount, "name": "a"})
}

pub(super) fn plugin_call(stage: &Stage) -> Verdict {
    const CODE: &str = "a rejection has the plugin's code";
    let mount = stage.mount("counter", "");
    let call = |operation, amount: i64| json!({"op": "call", "mount": mount, "operation": operation, "argument": {"amount": amount}});
    let mut client = stage.client()?;
    // A float would round this number.
    let reply = client.ok(call("add", i64::MAX - 1))?["reply"].take();
    same(
        "arguments and replies arrive unchanged",
        reply,
        json!({"total": i64::MAX - 1}),
    )?;
    client.refused(CODE, call("add", 2), "overflow")?;
    client.refused(CODE, call("subtract", 1), "unknown-operation")
}

pub(super) fn counter(stage: &Stage) -> Verdict {
    const RULE: &str = "concurrent writes take effect once each";
    let mount = stage.mount("counter", "");
    let mut client = stage.client()?;
    let add = json!({"op": "add", "mount": mount, "amount": 1});
    let commands: Vec<_> = (0..20).map(|_| client.begin(add.clone())).collect();
    let mut totals = Vec::new();
    for command in commands {
        totals.push(client.reply(command)?["ok"]["total"].as_u64());
    }
    totals.sort_unstable();
    same(RULE, totals, (1..=20).map(Some).collect::<Vec<_>>())?;
    same(RULE, stage.value(&format!("{mount}/total")), "20")
}

pub(super) fn lock(stage: &Stage) -> Verdict {
    const EXCLUDES: &str = "a lock has one holder";
    let mount = stage.mount("lock", "");
    let held = stage.must(Lock::new(&stage.direct, &mount, "a").acquire());
    let mut client = stage.client()?;
    for wait_ms in [0, 50] {
        let attempt = client.ok(with(acquire(&mount, "a"), "wait_ms", wait_ms))?;
        same(EXCLUDES, &attempt["token"], &Value::Null)?;
    }
    let grant = client.begin(acquire(&mount, "a"));
    stage.waits(EXCLUDES, &mut client, grant)?;
    stage.must(held.release());
    let token = Zxid(number(&client.finish(grant)?["token"])?);
    same(
        "a grant has the cluster's token",
        Some(token),
        stage.created(&holder(&mount, "a")),
    )?;
    same("a new grant is safe", client.safe(grant)?, true)?;
    release(&mut client, grant)?;
    same(
        "a release frees the lock",
        stage.created(&holder(&mount, "a")),
        None,
    )?;

    let _reader = stage.must(Lock::shared(&stage.direct, &mount, "db/rows").acquire());
    let shared = with(
        with(acquire(&mount, "db/rows"), "shared", true),
        "wait_ms",
        0,
    );
    let token = client.ok(shared)?["token"].take();
    ensure("readers share a lock", token.is_u64(), token)
}

/// The plugin gives a session the same grant again, so the client must keep its own tasks apart.
pub(super) fn lock_within_a_session(stage: &Stage) -> Verdict {
    const RULE: &str = "the tasks of a session exclude each other";
    let mount = stage.mount("lock", "");
    let mut client = stage.client()?;
    let (first, first_token) = granted(&mut client, acquire(&mount, "a"))?;
    let second = client.begin(acquire(&mount, "a"));
    let attempt = client.ok(with(acquire(&mount, "a"), "wait_ms", 0))?;
    same(RULE, &attempt["token"], &Value::Null)?;
    client.still_waits(RULE, second)?;
    release(&mut client, first)?;
    let token = number(&client.finish(second)?["token"])?;
    ensure("tokens increase", token > first_token, token)?;
    same(RULE, stage.created(&holder(&mount, "a")), Some(Zxid(token)))
}

pub(super) fn reply_and_outcome(stage: &Stage) -> Verdict {
    const RULE: &str = "a recipe that takes no outcome is released";
    let mount = stage.mount("lock", "");
    let mut client = stage.client()?;
    let grant = client.begin(acquire(&mount, "a"));
    let held = client.finish(grant)?;
    let reply = json!({"token": held["token"], "guard": "holders/a"});
    same("a grant has the recipe's reply", &held["reply"], &reply)?;
    let release = json!({"op": "release", "of": grant, "outcome": {"ok": true}});
    client.refused("a rejected outcome is reported", release, "bad-arguments")?;
    same(RULE, stage.created(&holder(&mount, "a")), None)
}

pub(super) fn semaphore(stage: &Stage) -> Verdict {
    const RULE: &str = "a semaphore counts permits";
    let mount = stage.mount("semaphore", r#"{"permits": 3}"#);
    let take = |permits: u32| {
        with(
            with(acquire(&mount, "a"), "recipe", "semaphore"),
            "permits",
            permits,
        )
    };
    let mut client = stage.client()?;
    let (two, _) = granted(&mut client, take(2))?;
    let direct = Semaphore::new(&stage.direct, &mount, "a").with_permits(2);
    same(RULE, stage.must(direct.try_acquire()).is_some(), false)?;
    same(
        RULE,
        &client.ok(with(take(2), "wait_ms", 0))?["token"],
        &Value::Null,
    )?;
    client.refused(RULE, take(4), "too-many-permits")?;
    let three = client.begin(take(3));
    stage.waits(RULE, &mut client, three)?;
    release(&mut client, two)?;
    number(&client.finish(three)?["token"]).map(drop)
}

pub(super) fn election(stage: &Stage) -> Verdict {
    const RULE: &str = "an observer sees each leader";
    let mount = stage.mount("election", "");
    let leadership = stage.must(Election::new(&stage.direct, &mount, "a").campaign("alice", ""));
    let mut client = stage.client()?;
    let observer = client.object(command("observe", &mount))?;
    client.event(RULE, observer, "leader")?;
    let campaign = with(acquire(&mount, "a"), "recipe", "election");
    let campaign = client.begin(with(campaign, "candidate", "bob"));
    stage.waits("an election has one leader", &mut client, campaign)?;
    stage.must(leadership.release());
    client.finish(campaign)?;
    release(&mut client, campaign)?;
    let leaders = eventually(RULE, || {
        let events = client.events(observer, "leader")?;
        let leaders: Vec<_> = events.iter().map(|event| event["leader"].clone()).collect();
        Ok(leaders
            .last()
            .is_some_and(Value::is_null)
            .then_some(leaders))
    })?;
    same(RULE, json!(leaders), json!(["alice", "bob", null]))
}

pub(super) fn queue(stage: &Stage) -> Verdict {
    const RULE: &str = "an item is delivered until it is acknowledged";
    let mount = stage.mount("queue", "");
    let mut client = stage.client()?;
    let first = client.begin(command("take", &mount));
    stage.waits("a worker waits for an item", &mut client, first)?;
    for item in ["one", "two"] {
        client.ok(with(command("put", &mount), "item", item))?;
    }
    let delivery = client.finish(first)?;
    same(
        RULE,
        json!([delivery["item"], delivery["attempt"]]),
        json!(["one", 1]),
    )?;
    client.ok(json!({"op": "ack", "of": first}))?;
    same(RULE, &client.ok(command("take", &mount))?["item"], "two")?;
    client.ok(json!({"op": "close"}))?;
    let direct = Queue::new(&stage.direct, &mount, "a");
    let again = stage.must(direct.try_take_for(folkmoot_e2e::PATIENCE));
    let again = again.map(|delivery| (delivery.item::<String>().ok(), delivery.attempt()));
    same(RULE, again, Some((Some("two".to_owned()), 2)))
}

pub(super) fn latch(stage: &Stage) -> Verdict {
    const RULE: &str = "a latch opens after its count";
    let mount = stage.mount("latch", "");
    let mut client = stage.client()?;
    client.ok(with(command("latch_close", &mount), "count", 2))?;
    same(
        RULE,
        &client.ok(command("latch_count_down", &mount))?["count"],
        &json!(1),
    )?;
    let wait = client.begin(command("latch_wait", &mount));
    stage.waits(RULE, &mut client, wait)?;
    stage.must(Latch::new(&stage.direct, &mount, "a").count_down());
    client.finish(wait).map(drop)
}

pub(super) fn barrier(stage: &Stage) -> Verdict {
    const RULE: &str = "participants enter and leave together";
    let mount = stage.mount("barrier", "");
    let mut client = stage.client()?;
    let enter = client.begin(with(command("barrier_enter", &mount), "participants", 2));
    stage.waits(RULE, &mut client, enter)?;
    let other = stage.must(Barrier::new(&stage.direct, &mount, "a").enter(2));
    client.finish(enter)?;
    let leave = client.begin(json!({"op": "barrier_leave", "of": enter}));
    stage.waits(RULE, &mut client, leave)?;
    stage.must(other.leave());
    client.finish(leave).map(drop)
}

pub(super) fn rate_limit(stage: &Stage) -> Verdict {
    let mount = stage.mount(
        "rate-limit",
        r#"{"permits": 1, "per_ms": 3600000, "burst": 3}"#,
    );
    let mut client = stage.client()?;
    for (permits, granted) in [(2, true), (2, false), (1, true), (1, false)] {
        let taken = client.ok(with(command("rate_try", &mount), "permits", permits))?;
        same(
            "a rate limit counts permits",
            &taken["granted"],
            &json!(granted),
        )?;
    }
    Ok(())
}
