//! Calls that give up, and copies that fall behind, while no server answers.

use std::time::{Duration, Instant};

use folkmoot_client::{ChangeKind, Group, MapConfig, MemberSpec, Queue, WatchOptions};
use folkmoot_e2e::PATIENCE;
use folkmoot_e2e::proxy::Traffic;
use serde_json::{Value, json};

use super::groups::map_of_one;
use super::{acquire, cancel, cancellable, holder, touch, with};
use crate::driver::{Driver, Id, eventually, number};
use crate::stage::{LONG, Stage, TIMEOUT, open};
use crate::verdict::{Verdict, conclusive, ensure, same};

const ON_TIME: &str = "a timeout or a cancellation returns on time";

/// The timeout of calls that are to give up. A client must have sent its request by then.
const WAIT_MS: u64 = 1500;
const WAIT: Duration = Duration::from_millis(WAIT_MS);

/// The time for which a client may wait for the cluster's answer after a timeout.
const GRACE: Duration = Duration::from_secs(1);

/// A write is stuck on its way, and a read on a new connection could overtake it.
pub(super) fn read_after_an_unknown_outcome(stage: &Stage) -> Verdict {
    const RULE: &str = "a read sees the result of a write with an unknown outcome";
    let node = stage.node("resource", "before");
    let limit = (TIMEOUT / 3).as_millis();
    let open = with(open(LONG), "request_timeout_ms", json!(limit));
    let mut client = stage.start(open, None)?;
    touch(stage, &mut client)?;
    client.proxy.requests(Traffic::Hold);
    let write = client.begin(json!({"op": "set", "path": node, "data": "written"}));
    let is_unknown = client.reply(write)?["error"]["outcome_unknown"].take();
    same(
        "a write without a reply has an unknown outcome",
        is_unknown,
        true,
    )?;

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
    let is_on_time = waited < limit + (3 * GRACE).as_millis();
    ensure(ON_TIME, is_on_time, format!("the read took {waited} ms"))?;
    same(RULE, client.ok(get)?["data"].take(), result)
}

/// Waits for the reply to a command that is cancelled or times out at `due`. It must have no result.
fn gives_up(client: &mut Driver, command: Id, due: Instant) -> Verdict {
    let reply = eventually(ON_TIME, || {
        let (late, reply) = (due.elapsed(), client.reply_so_far(command)?);
        let detail = format_args!("the command {command} is late by {late:?}");
        ensure(ON_TIME, reply.is_some() || late < 3 * GRACE, detail)?;
        Ok(reply)
    })?;
    let mut fields = reply["ok"].as_object().into_iter().flatten();
    let is_empty = fields.all(|(_, value)| value.is_null());
    ensure("a call without an answer has no result", is_empty, &reply)
}

/// Holds the client's requests until these calls have given up. At least one must then reach the cluster.
fn outage(stage: &Stage, client: &mut Driver, calls: &[Value]) -> Verdict {
    touch(stage, client)?;
    let root = stage.root();
    stage.must(stage.direct.sync());
    let mut watch = stage.must(stage.direct.watch(WatchOptions::recursive(&root)));
    client.proxy.requests(Traffic::Hold);
    let mut due = Instant::now() + WAIT;
    let commands = Vec::from_iter(calls.iter().map(|call| client.begin(call.clone())));
    for (call, command) in calls.iter().zip(commands) {
        if call["cancellable"] == true {
            // This caller has its own timeout.
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            due = Instant::now();
            cancel(client, command)?;
        }
        gives_up(client, command, due)?;
    }

    client.proxy.heal();
    touch(stage, client)?;
    // The writes of a session are in order, so the node of a grant or a wait comes before this one.
    loop {
        let changes = stage
            .must(async { watch.next().await.expect("an open watch") })
            .changes;
        if changes.iter().any(|it| it.kind == ChangeKind::Created) {
            return Ok(());
        }
        let is_earlier = changes.iter().all(|it| it.path != root);
        conclusive(is_earlier, "no request arrived")?;
    }
}

/// The requests reach the cluster only after their callers have given up.
pub(super) fn timeouts_during_an_outage(stage: &Stage) -> Verdict {
    let (locks, queues) = (stage.mount("lock", ""), stage.mount("queue", ""));
    let mut client = stage.client()?;
    let limited = [
        acquire(&locks, "b"),
        with(acquire(&locks, "c"), "recipe", "grant"),
        json!({"op": "take", "mount": queues, "name": "a"}),
        json!({"op": "call", "mount": queues, "operation": "take", "argument": {"name": "b"}}),
    ];
    let mut all = Vec::from(limited.map(|call| with(call, "wait_ms", WAIT_MS)));
    all.push(cancellable(acquire(&locks, "a")));
    // A client with one write in flight never sends the others, so each call also runs alone.
    for calls in all.chunks(1).chain([all.as_slice()]) {
        outage(stage, &mut client, calls)?;
        eventually("a call that has given up leaves nothing behind", || {
            let is_free = |name| stage.created(&holder(&locks, name)).is_none();
            let is_idle = stage.session_of(&client).is_some_and(|it| it.waits == 0);
            Ok((is_idle && ["a", "b", "c"].into_iter().all(is_free)).then_some(()))
        })?;
    }
    Ok(())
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
            conclusive(begun.elapsed() < TIMEOUT, "the request did not arrive")?;
            Ok(is_delivered().then_some(()))
        })?;
        let mut due = Instant::now();
        match is_cancelled {
            true => cancel(&mut client, command)?,
            false => due += WAIT,
        }
        gives_up(&mut client, command, due)?;
        client.proxy.heal();
        let again = stage.must(queue.try_take_for(PATIENCE));
        same(RULE, again.as_ref().map(|it| it.attempt()), Some(1))?;
        stage.must(again.expect("a delivery").ack());
    }
    Ok(())
}

/// A new owner for the router, and a transaction for the watch.
struct Change {
    owner: Value,
    zxid: Value,
    /// A time after both.
    at: Instant,
}

/// Returns whether a router and a watch have a change. The age of a copy without it must reach back to it.
fn are_current(
    client: &mut Driver,
    [router, watch]: [Id; 2],
    change: &Change,
) -> Verdict<[bool; 2]> {
    let behind = change.at.elapsed();
    let check = |copy: &str, reply: &Value, is_current: bool| -> Verdict<bool> {
        let age = Duration::from_millis(number(&reply["age_ms"])?);
        // A client needs up to a session timeout to notice silence.
        ensure(
            &format!("{copy} is current, or reports its true age"),
            is_current || behind < TIMEOUT || age >= behind * 9 / 10,
            format_args!("it is {behind:?} behind, and reports {age:?}"),
        )?;
        Ok(is_current)
    };
    let route = client.ok(json!({"op": "route", "of": router, "key": "k"}))?;
    let age = client.ok(json!({"op": "age", "of": watch}))?;
    let last = client.events(watch, "transaction")?.pop();
    let has_event = last.is_some_and(|last| last["zxid"] == change.zxid);
    Ok([
        check("a router", &route, route["owner"] == change.owner)?,
        check("a watch", &age, has_event)?,
    ])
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
    let mut change_to = |id: &str| -> Verdict<Change> {
        stage.must(member.leave());
        member = stage.must(group.join(id, MemberSpec::at("w.example:9000")));
        eventually("the only member gets the partition", || {
            let owner = expected.route("k").and_then(|route| route.owner);
            Ok(owner.filter(|owner| owner.id == id).map(drop))
        })?;
        let zxid = stage.must(stage.direct.set(&stage.root(), id, None)).zxid;
        Ok(Change {
            owner: json!(id),
            zxid: json!(zxid),
            at: Instant::now(),
        })
    };
    let mut client = stage.client_at(1, TIMEOUT)?;
    let router = client.object(json!({"op": "router", "group": stage.name}))?;
    let watch = client.object(json!({"op": "watch", "path": stage.root()}))?;
    eventually("a current watch reports an age of 0", || {
        let age = client.ok(json!({"op": "age", "of": watch}))?;
        Ok((age["age_ms"] == 0).then_some(()))
    })?;
    for (others, id) in [([1, 3], "w1"), ([1, 2], "w2")] {
        client.proxy.silence(others);
        let change = change_to(id)?;
        eventually(FOLLOWS, || {
            let current = are_current(&mut client, [router, watch], &change)?;
            let is_on_time = change.at.elapsed() < TIMEOUT * 2;
            ensure(FOLLOWS, is_on_time, "one is behind")?;
            Ok((current == [true; 2]).then_some(()))
        })?;
    }
    client.proxy.silence([1, 2, 3]);
    let change = change_to("w3")?;
    std::thread::sleep(TIMEOUT);
    let current = are_current(&mut client, [router, watch], &change)?;
    same("a client uses only its endpoints", current, [false; 2])
}
