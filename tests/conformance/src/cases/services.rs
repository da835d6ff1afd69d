//! `run`, `lead` and `consume`.

use std::time::Duration;

use folkmoot_client::{Guard, PutOptions, Queue, SessionId, Zxid};
use folkmoot_e2e::PATIENCE;
use serde_json::{Value, json};

use super::recipes::command;
use super::{touch, with};
use crate::driver::{Driver, Id, eventually, number};
use crate::stage::{Stage, TIMEOUT};
use crate::verdict::{Verdict, ensure, same};

/// Waits until a service, which must not return, calls its work. Calls count from 0.
fn work(rule: &str, client: &mut Driver, service: Id, call: usize) -> Verdict<Value> {
    eventually(rule, || {
        same(rule, client.reply_so_far(service)?, None)?;
        Ok(client.events(service, "work")?.into_iter().nth(call))
    })
}

fn tell(client: &mut Driver, service: Id, op: &str) -> Verdict {
    client.ok(json!({"op": op, "of": service})).map(drop)
}

fn shut_down(rule: &str, client: &mut Driver, service: Id) -> Verdict {
    tell(client, service, "shutdown")?;
    let reply = eventually(rule, || client.reply_so_far(service))?;
    ensure(rule, reply.get("ok").is_some(), reply)
}

/// Waits until a request waits at a mount.
fn queued(rule: &str, stage: &Stage, mount: &str) -> Verdict {
    let path = format!("{mount}/queue");
    eventually(rule, || {
        let exists = stage.created(&path).is_some();
        Ok((exists && !stage.children(&path).is_empty()).then_some(()))
    })
}

/// Checks the numbers of ready, delayed, taken and dead items.
fn has_length(rule: &str, client: &mut Driver, mount: &str, expected: [u64; 4]) -> Verdict {
    let length = client.ok(command("length", mount))?;
    let counts = ["ready", "delayed", "taken", "dead"].map(|state| length[state].as_u64());
    same(rule, counts, expected.map(Some))
}

pub(super) fn late_ack_in_a_service(stage: &Stage) -> Verdict {
    const RULE: &str = "a service continues after a late acknowledgement";
    let mount = stage.mount("queue", r#"{"deliveries_max": 0}"#);
    let queue = Queue::new(&stage.direct, &mount, "a");
    stage.must(queue.put(&"slow"));
    let mut client = stage.client()?;
    let service = client.begin(with(command("run", &mount), "timeout_ms", 500));
    work("a service runs its work", &mut client, service, 0)?;
    let again = stage.must(queue.try_take_for(PATIENCE));
    stage.must(again.expect("a second delivery").ack());
    tell(&mut client, service, "finish")?;
    stage.must(queue.put(&"next"));
    same(RULE, &work(RULE, &mut client, service, 1)?["item"], "next")?;
    queued(RULE, stage, &mount)?;
    shut_down("a shutdown ends waiting", &mut client, service)
}

pub(super) fn lead_after_losses(stage: &Stage) -> Verdict {
    const AGAIN: &str = "a leader campaigns again after a loss";
    const KEEPS: &str = "a leadership is released after its work has returned";
    const STOPS: &str = "a shutdown stops a leader";
    const STANDBY: &str = "a standby waits until its shutdown";
    let mount = stage.mount("election", "");
    let lead = |id: &str| with(command("lead", &mount), "candidate", id);
    let mut client = stage.client_with(TIMEOUT)?;
    let leader = client.begin(lead("alice"));
    let first = work("a candidate leads", &mut client, leader, 0)?;
    let grant = Guard {
        path: format!("{mount}/leaders/a"),
        token: Zxid(number(&first["token"])?),
    };
    stage.must(stage.direct.revoke(&grant));
    client.event("a revocation stops the work", leader, "stop")?;
    touch(stage, &mut client)?;
    client.still_waits(KEEPS, leader)?;
    same(KEEPS, stage.created(&grant.path), Some(grant.token))?;
    tell(&mut client, leader, "finish")?;

    let session = number(&work(AGAIN, &mut client, leader, 1)?["session"])?;
    stage.must(stage.direct.expire_session_now(SessionId(session)));
    let token = number(&work(AGAIN, &mut client, leader, 2)?["token"])?;
    same(AGAIN, stage.created(&grant.path), Some(Zxid(token)))?;

    let standby = client.begin(lead("bob"));
    queued(STANDBY, stage, &mount)?;
    shut_down(STANDBY, &mut client, standby)?;
    same(STANDBY, client.events(standby, "work")?.len(), 0)?;
    shut_down(STOPS, &mut client, leader)?;

    // Unlike the first leader's, this work has had no `finish`, so it outlasts its shutdown.
    let slow = client.begin(lead("carol"));
    let token = number(&work("a candidate leads", &mut client, slow, 0)?["token"])?;
    tell(&mut client, slow, "shutdown")?;
    client.event(STOPS, slow, "stop")?;
    touch(stage, &mut client)?;
    client.still_waits(KEEPS, slow)?;
    same(KEEPS, stage.created(&grant.path), Some(Zxid(token)))?;
    tell(&mut client, slow, "finish")?;
    client.finish(slow)?;
    same(KEEPS, stage.created(&grant.path), None)
}

pub(super) fn proclaimed_data(stage: &Stage) -> Verdict {
    const SEES: &str = "an observer sees the leader's new data";
    let mount = stage.mount("election", "");
    let mut client = stage.client()?;
    let observer = client.object(command("observe", &mount))?;
    let lead = with(command("lead", &mount), "candidate", "alice");
    let leader = client.begin(with(lead, "data", "proclaimed"));
    let token = work("a candidate leads", &mut client, leader, 0)?["token"].take();
    let mut sees = |data: &str| {
        let seen = eventually(SEES, || {
            let last = client.events(observer, "leader")?.pop();
            Ok(last.filter(|event| event["data"] == data))
        })?;
        same("an observer reports the true token", &seen["token"], &token)
    };
    sees("proclaimed")?;
    let path = format!("{mount}/leaders/a");
    let edited = stage.value(&path).replace("proclaimed", "edited");
    stage.must(stage.direct.set(&path, edited, None));
    sees("edited")?;
    let stops = client.events(leader, "stop")?.len();
    same("new data does not end a leadership", stops, 0)
}

pub(super) fn consume_a_slow_item(stage: &Stage) -> Verdict {
    const EXTENDS: &str = "an item is extended while its work runs";
    const FINISHES: &str = "a shutdown lets the present item finish, and takes no other";
    const ACK_MS: u64 = 6000;
    let mount = stage.mount("queue", "");
    let queue = Queue::new(&stage.direct, &mount, "a");
    stage.must(queue.put(&"slow"));
    let mut client = stage.client()?;
    let service = client.begin(with(command("consume", &mount), "timeout_ms", ACK_MS));
    work("a consumer gets an item", &mut client, service, 0)?;
    // The extensions must go on after the shutdown.
    tell(&mut client, service, "shutdown")?;
    let stolen = stage.must(queue.try_take_for(Duration::from_millis(ACK_MS + 1500)));
    same(EXTENDS, stolen.is_some(), false)?;
    has_length(EXTENDS, &mut client, &mount, [0, 0, 1, 0])?;
    stage.must(queue.put(&"next"));
    client.still_waits(FINISHES, service)?;
    tell(&mut client, service, "finish")?;
    let returning = client.event(FINISHES, service, "returning")?;
    same(FINISHES, returning["stopped"].as_bool(), Some(false))?;
    shut_down(FINISHES, &mut client, service)?;
    has_length(FINISHES, &mut client, &mount, [1, 0, 0, 0])
}

pub(super) fn consume_a_failing_item(stage: &Stage) -> Verdict {
    const AGAIN: &str = "a consumer continues after a failure";
    // No delay ends during the case, so its verdict does not depend on the machine's speed.
    let settings = r#"{"timeout_ms": 600000, "backoff_ms": 600000, "backoff_max_ms": 600000}"#;
    let mount = stage.mount("queue", settings);
    let queue = Queue::new(&stage.direct, &mount, "a");
    stage.must(queue.put_all(&["succeeding", "failing"], PutOptions::default()));
    let first_attempt = stage.must(queue.take());
    let mut client = stage.client()?;
    let consume = with(command("consume", &mount), "timeout_ms", 600_000);
    let service = client.begin(with(consume, "failures", 1));
    work("a consumer gets an item", &mut client, service, 0)?;
    tell(&mut client, service, "finish")?;
    queued(AGAIN, stage, &mount)?;
    has_length(
        "a failed item is delayed",
        &mut client,
        &mount,
        [0, 1, 1, 0],
    )?;

    stage.must(first_attempt.release(Duration::ZERO));
    let attempt = number(&work(AGAIN, &mut client, service, 1)?["attempt"])?;
    same(AGAIN, attempt, 2)?;
    queued(AGAIN, stage, &mount)?;
    shut_down("a shutdown ends waiting", &mut client, service)?;
    has_length(
        "a success is acknowledged",
        &mut client,
        &mount,
        [0, 1, 0, 0],
    )
}

pub(super) fn queue_length(stage: &Stage) -> Verdict {
    let mount = stage.mount("queue", r#"{"deliveries_max": 1, "timeout_ms": 600000}"#);
    let queue = Queue::new(&stage.direct, &mount, "a");
    let later = PutOptions {
        priority: 0,
        delay: Duration::from_secs(600),
    };
    stage.must(queue.put_all(&["now"; 7], PutOptions::default()));
    stage.must(queue.put_all(&["later"; 3], later));
    stage.must(stage.must(queue.take()).release(Duration::ZERO));
    let _taken = stage.must(queue.take_up_to(2));
    let mut client = stage.client()?;
    has_length(
        "a length counts each state",
        &mut client,
        &mount,
        [4, 3, 2, 1],
    )
}
