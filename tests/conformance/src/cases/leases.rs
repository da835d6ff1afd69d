//! A lease ends while the client cannot reach the cluster.
//!
//! These cases sleep until a time by which a lease must have ended, and then ask the client. A slow
//! machine only delays the question, so a correct client always has the right answer.

use std::thread::sleep;
use std::time::{Duration, Instant};

use folkmoot_client::{GrantGuard, Lock, MapConfig};
use folkmoot_e2e::{PATIENCE, Signal};
use serde_json::{Value, json};

use super::groups::{Owner, STEADY, map_of_one};
use super::{acquire, granted};
use crate::driver::{Driver, Id};
use crate::proxy::Traffic;
use crate::stage::Stage;
use crate::verdict::{Verdict, ensure, given_time, same};

const IN_JEOPARDY: &str =
    "a grant is unsafe two thirds of a timeout after its last heartbeat was sent";

/// Returns the longest time for which a heartbeat keeps a grant safe.
fn safe_for(stage: &Stage) -> Duration {
    stage.timeout * 2 / 3
}

/// Starts a client with a short timeout, which holds the lock `a` for some time.
fn hold(stage: &Stage, mount: &str, time: Duration) -> Verdict<(Driver, Id)> {
    given_time(|| {
        let mut client = stage.client_with(stage.timeout)?;
        let (grant, _) = granted(&mut client, acquire(mount, "a"))?;
        sleep(time);
        same("heartbeats keep a grant safe", client.safe(grant)?, true)?;
        let stops = client.events(grant, "stop")?;
        same("heartbeats keep a grant safe", stops.len(), 0)?;
        Ok((client, grant))
    })
}

/// Waits until the holder's session has expired, and takes its lock.
fn succeed(stage: &Stage, mount: &str) -> GrantGuard {
    let lock = Lock::new(&stage.direct, mount, "a");
    stage
        .must(lock.try_acquire_for(PATIENCE))
        .expect("the lock")
}

pub(super) fn grant_while_cut_off(stage: &Stage) -> Verdict {
    let mount = stage.mount("lock", "");
    let (mut client, grant) = hold(stage, &mount, stage.timeout)?;
    client.proxy.cut();
    // The client gets no question before this check, because that could wake one without a timer.
    sleep(stage.timeout * 9 / 10);
    let stops = client.events(grant, "stop")?.len();
    same(IN_JEOPARDY, client.safe(grant)?, false)?;
    given_time(|| same("a holder is notified before its lease ends", stops, 1))?;
    let _successor = succeed(stage, &mount);
    same(IN_JEOPARDY, client.safe(grant)?, false)
}

/// Delays the replies from now on. After `time`, it waits for a reply, and cuts off the requests while
/// that reply is on its way.
fn acknowledge_late(stage: &Stage, delay: Duration, time: Duration) -> Verdict {
    let mount = stage.mount("lock", "");
    let (mut client, grant) = hold(stage, &mount, stage.timeout / 4)?;
    client.proxy.replies(Traffic::Delay(delay));
    sleep(time);
    let has_replied = client.proxy.next_reply();
    client.proxy.requests(Traffic::Drop);
    ensure(
        "a client sends heartbeats",
        has_replied,
        "the server sent nothing",
    )?;
    sleep(safe_for(stage));
    same(IN_JEOPARDY, client.safe(grant)?, false)
}

/// The delay is shorter than the time between heartbeats, after which a client of HTTP gives one up.
pub(super) fn late_acknowledgement(stage: &Stage) -> Verdict {
    acknowledge_late(stage, stage.timeout / 6, Duration::ZERO)
}

/// Over QUIC, the next reply can belong to a probe. With a delay beyond the time between heartbeats,
/// an acknowledgement is always on its way.
pub(super) fn late_acknowledgements_in_a_row(stage: &Stage) -> Verdict {
    acknowledge_late(stage, stage.timeout * 3 / 10, stage.timeout / 5)
}

/// The holder is stopped until another session has its lock, and then continues with a write.
pub(super) fn pause_beyond_the_lease(stage: &Stage) -> Verdict {
    const FENCED: &str = "the write of a former holder is refused";
    let (mount, node) = (stage.mount("lock", ""), stage.node("resource", ""));
    let (mut client, grant) = hold(stage, &mount, Duration::ZERO)?;
    let write = |data| json!({"op": "set", "path": node, "data": data, "under": grant});
    given_time(|| client.ok(write("in time")))?;
    client.signal(Signal::STOP);
    let successor = succeed(stage, &mount);
    stage.must(successor.session().set(&node, "successor", None));
    // The commands are the first thing that the client sees, and it has only its clock.
    client.proxy.replies(Traffic::Hold);
    let safe = client.begin(json!({"op": "safe", "of": grant}));
    let late = client.begin(write("late"));
    client.signal(Signal::CONT);
    same(
        "a pause counts against the lease",
        &client.finish(safe)?["safe"],
        &json!(false),
    )?;
    client.event("a holder is notified after a pause", grant, "stop")?;
    client.proxy.heal();
    let reply = client.reply(late)?;
    let codes = ["guard-failed", "session-ended", "outcome-unknown"];
    ensure(
        FENCED,
        codes.iter().any(|code| reply["error"]["code"] == *code),
        reply,
    )?;
    same(FENCED, stage.value(&node), "successor")
}

/// The cluster moves a partition whose owner does not receive the request to release it.
pub(super) fn partition_revoked_while_cut_off(stage: &Stage) -> Verdict {
    const STOPS: &str = "an owner stops before the next one starts";
    let config = MapConfig {
        revoke_timeout_ms: 100,
        ..MapConfig::default()
    };
    let (map, partition) = map_of_one(stage, config);
    let node = stage.node("resource", "");
    let mut first = given_time(|| {
        let mut first = Owner::join(stage, stage.client_with(stage.timeout)?, "first", false)?;
        first.assigned()?;
        Ok(first)
    })?;
    let mut next = Owner::join(stage, stage.client_with(STEADY)?, "next", false)?;
    let token = given_time(|| {
        let token = first.assigned()?;
        same("an owner reports its token", first.token(partition)?, token)?;
        Ok(token)
    })?;
    first.client.proxy.cut();
    let cut = Instant::now();
    // The request fails if the session has expired already, which moves the partition too.
    let _ = stage.run(map.move_to(partition, vec!["next".to_owned()]));
    sleep(stage.timeout.saturating_sub(cut.elapsed()));
    same(STOPS, first.token(partition)?, Value::Null)?;

    let next_token = next.assigned()?;
    let lost = first.client.events(first.owner, "lost")?.len();
    same(STOPS, first.token(partition)?, Value::Null)?;
    ensure("tokens increase", next_token > token, next_token)?;
    first
        .client
        .event("an owner is notified of its loss", first.owner, "lost")?;
    given_time(|| same("an owner is notified before the next one starts", lost, 1))?;

    next.client.ok(next.write(&node, partition, "next"))?;
    first.client.proxy.heal();
    let late = first.client.begin(first.write(&node, partition, "late"));
    let reply = first.client.reply(late)?;
    let is_fenced = reply.get("error").is_some() && stage.value(&node) == "next";
    ensure("the write of a former owner is refused", is_fenced, reply)
}
