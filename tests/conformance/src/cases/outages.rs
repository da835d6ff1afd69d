//! Calls that give up, and copies that fall behind, while no server answers.

use std::time::{Duration, Instant};

use folkmoot_client::{Group, MapConfig, MemberSpec, Queue};
use folkmoot_e2e::PATIENCE;
use serde_json::{Value, json};

use super::groups::map_of_one;
use super::{acquire, cancel, cancellable, holder, touch, with};
use crate::driver::{Driver, Id, eventually, number};
use crate::proxy::Traffic;
use crate::stage::{LONG, Stage, open};
use crate::verdict::{Verdict, conclusive, ensure, given_time, same};

/// The timeout of calls that are to give up.
const WAIT_MS: u64 = 300;

/// The time for which a client may wait for the cluster's answer after a timeout.
const GRACE: Duration = Duration::from_secs(1);

/// A write is stuck on its way, and a read on a new connection could overtake it.
pub(super) fn read_after_an_unknown_outcome(stage: &Stage) -> Verdict {
    const RULE: &str = "a read sees the result of a write with an unknown outcome";
    let node = stage.node("resource", "before");
    let limit = (stage.timeout / 3).as_millis();
    let open = with(open(LONG), "request_timeout_ms", json!(limit));
    let mut client = given_time(|| stage.start(open, None))?;
    given_time(|| touch(stage, &mut client))?;
    client.proxy.requests(Traffic::Hold);
    let write = client.begin(json!({"op": "set", "path": node, "data": "written"}));
    let is_unknown = client.reply(write)?["error"]["outcome_unknown"].take();
    given_time(|| {
        same(
            "a write without a reply has an unknown outcome",
            is_unknown,
            true,
        )
    })?;

    client.proxy.requests(Traffic::HoldOlder(Instant::now()));
    let get = json!({"op": "get", "path": node});
    let (begun, early) = (Instant::now(), client.begin(get.clone()));
    let early = client.reply(early)?;
    let waited = begun.elapsed().as_millis();
    client.proxy.heal();
    let result = eventually("a session completes its writes", || {
        Ok(Some(stage.value(&node)).filter(|value| value == "written"))
    })?;
    // The read can reach its own deadline while it waits, but must not fail before that.
    let has_waited = early["error"]["retryable"] == true && waited >= limit * 9 / 10;
    let is_right = early["ok"]["data"] == result || has_waited;
    ensure(RULE, is_right, early)?;
    same(RULE, given_time(|| client.ok(get))?["data"].take(), result)
}

/// Waits for the reply to a command that was cancelled or has begun its timeout, which must have no result.
fn gives_up(client: &mut Driver, command: Id, since: Instant) -> Verdict {
    const RULE: &str = "a timeout or a cancellation returns on time";
    // The limit does not grow with further attempts, so a client that is always late fails all of them.
    let limit = Duration::from_millis(WAIT_MS) + 3 * GRACE;
    let reply = given_time(|| {
        eventually(RULE, || {
            let (waited, reply) = (since.elapsed(), client.reply_so_far(command)?);
            let detail = format_args!("the command {command} still runs after {waited:?}");
            ensure(RULE, reply.is_some() || waited < limit, detail)?;
            Ok(reply)
        })
    })?;
    let mut fields = reply["ok"].as_object().into_iter().flatten();
    let is_empty = fields.all(|(_, value)| value.is_null());
    ensure("a call without an answer has no result", is_empty, &reply)
}

/// The requests reach the cluster only after their callers have given up.
pub(super) fn timeouts_during_an_outage(stage: &Stage) -> Verdict {
    let (locks, queues) = (stage.mount("lock", ""), stage.mount("queue", ""));
    let mut client = stage.client()?;
    touch(stage, &mut client)?;
    client.proxy.requests(Traffic::Hold);
    let cancelled = client.begin(cancellable(acquire(&locks, "a")));
    let limited = [
        acquire(&locks, "b"),
        with(acquire(&locks, "c"), "recipe", "grant"),
        json!({"op": "take", "mount": queues, "name": "a"}),
        json!({"op": "call", "mount": queues, "operation": "take", "argument": {"name": "b"}}),
    ];
    let begun = Instant::now();
    for command in limited.map(|command| client.begin(with(command, "wait_ms", WAIT_MS))) {
        gives_up(&mut client, command, begun)?;
    }
    let begun = Instant::now();
    cancel(&mut client, cancelled)?;
    gives_up(&mut client, cancelled, begun)?;

    client.proxy.heal();
    touch(stage, &mut client)?;
    eventually("a call that has given up leaves nothing behind", || {
        let is_free = |name| stage.created(&holder(&locks, name)).is_none();
        let is_idle = stage.session_of(&client).is_some_and(|it| it.waits == 0);
        Ok((is_idle && ["a", "b", "c"].into_iter().all(is_free)).then_some(()))
    })
}

/// The cluster delivers an item, and the caller gives up before the reply arrives.
pub(super) fn abandoned_take(stage: &Stage) -> Verdict {
    const RULE: &str = "an item that the program never got loses no attempt";
    let mount = stage.mount("queue", r#"{"timeout_ms": 600000}"#);
    let (queue, hidden) = (
        Queue::new(&stage.direct, &mount, "a"),
        format!("{mount}/hidden"),
    );
    let is_delivered = || stage.created(&hidden).is_some() && !stage.children(&hidden).is_empty();
    let take = json!({"op": "take", "mount": mount, "name": "a"});
    let mut client = stage.client()?;
    for is_cancelled in [false, true] {
        stage.must(queue.put(&"item"));
        touch(stage, &mut client)?;
        client.proxy.replies(Traffic::Hold);
        let begun = Instant::now();
        let command = client.begin(match is_cancelled {
            true => cancellable(take.clone()),
            false => with(take.clone(), "wait_ms", WAIT_MS),
        });
        eventually("an item is delivered", || {
            conclusive(
                begun.elapsed() < stage.timeout,
                "the request did not arrive",
            )?;
            Ok(is_delivered().then_some(()))
        })?;
        let delivered = Instant::now();
        if is_cancelled {
            cancel(&mut client, command)?;
        }
        gives_up(&mut client, command, delivered)?;
        client.proxy.heal();
        let again = stage.must(queue.try_take_for(PATIENCE));
        same(RULE, again.as_ref().map(|it| it.attempt()), Some(1))?;
        stage.must(again.expect("a delivery").ack());
    }
    Ok(())
}

/// Returns whether a router has this owner. If not, its age must reach back to the time of the change.
fn is_current(
    stage: &Stage,
    client: &mut Driver,
    router: Id,
    owner: &Value,
    changed: Instant,
) -> Verdict<bool> {
    let behind = changed.elapsed();
    let route = client.ok(json!({"op": "route", "of": router, "key": "k"}))?;
    let age = Duration::from_millis(number(&route["age_ms"])?);
    let is_current = route["owner"] == *owner;
    // A client needs up to a session timeout to notice silence.
    ensure(
        "a router is current, or reports its true age",
        is_current || behind < stage.timeout || age >= behind * 9 / 10,
        format_args!("it is {behind:?} behind, and reports {age:?}"),
    )?;
    Ok(is_current)
}

/// One server after the other falls silent, and leaves its connections open.
pub(super) fn copies_at_silent_servers(stage: &Stage) -> Verdict {
    const FOLLOWS: &str = "a router and a watch follow their session to another server";
    let config = MapConfig {
        readiness: false,
        ..MapConfig::default()
    };
    map_of_one(stage, config);
    let group = Group::new(&stage.direct, &stage.name);
    let expected = stage.must(group.router());
    let mut member = stage.must(group.join("w0", MemberSpec::at("w.example:9000")));
    let mut replace_owner = |id: &str| {
        stage.must(member.leave());
        member = stage.must(group.join(id, MemberSpec::at("w.example:9000")));
        eventually("the only member gets the partition", || {
            let owner = expected.route("k").and_then(|route| route.owner);
            Ok(owner
                .filter(|owner| owner.id == id)
                .map(|_| (json!(id), Instant::now())))
        })
    };
    given_time(|| {
        let mut client = stage.start(open(stage.timeout), Some(1))?;
        let router = client.object(json!({"op": "router", "group": stage.name}))?;
        let watch = client.object(json!({"op": "watch", "path": stage.root()}))?;
        for (others, id) in [([1, 3], "w1"), ([1, 2], "w2")] {
            client.proxy.silence(others);
            let (owner, changed) = replace_owner(id)?;
            let zxid = json!(stage.must(stage.direct.set(&stage.root(), id, None)).zxid);
            eventually(FOLLOWS, || {
                let is_current = is_current(stage, &mut client, router, &owner, changed)?;
                let last = client.events(watch, "transaction")?.pop();
                ensure(
                    FOLLOWS,
                    changed.elapsed() < stage.timeout * 2,
                    "one is behind",
                )?;
                Ok(last.filter(|last| is_current && last["zxid"] == zxid))
            })?;
        }
        client.proxy.silence([1, 2, 3]);
        let (owner, changed) = replace_owner("w3")?;
        std::thread::sleep(stage.timeout);
        let is_current = is_current(stage, &mut client, router, &owner, changed)?;
        same("a client uses only its endpoints", is_current, false)
    })
}
