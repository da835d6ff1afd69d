//! A lease ends while the client cannot reach the cluster.
//!
//! These cases sleep until a time by which a lease must have ended, and then ask the client. A slow
//! machine only delays the question, so a correct client always has the right answer. A wrong one
//! could then have it too, so the cases also check how exact they were.

use std::thread::sleep;
use std::time::{Duration, Instant};

use folkmoot_client::{GrantGuard, Lock, MapConfig};
use folkmoot_e2e::proxy::Traffic;
use folkmoot_e2e::{PATIENCE, Signal};
use serde_json::{Value, json};

use super::groups::{Owner, STEADY, map_of_one};
use super::{acquire, granted};
use crate::driver::{Driver, Id};
use crate::stage::{Stage, TIMEOUT};
use crate::verdict::{Verdict, conclusive, ensure, same};

const IN_JEOPARDY: &str =
    "a grant is unsafe two thirds of a timeout after its last heartbeat was sent";

fn sleep_until(time: Instant) {
    sleep(time.saturating_duration_since(Instant::now()));
}

/// Starts a client with a short timeout, which holds the lock `a`.
fn hold(stage: &Stage, mount: &str) -> Verdict<(Driver, Id)> {
    let mut client = stage.client_with(TIMEOUT)?;
    let (grant, _) = granted(&mut client, acquire(mount, "a"))?;
    Ok((client, grant))
}

/// Checks that a grant is unsafe in time, after its client's requests were cut off.
///
/// Returns whether that is exact: the last acknowledged heartbeat was sent less than `age` before the
/// cut, and the client has answered before a grant that is `excess` too long would have ended.
fn ends_in_time(client: &mut Driver, grant: Id, age: Duration, excess: Duration) -> Verdict<bool> {
    let jeopardy = Instant::now() + TIMEOUT * 2 / 3;
    sleep_until(jeopardy - age);
    let is_recent = client.safe(grant)? == true;
    sleep_until(jeopardy);
    same(IN_JEOPARDY, client.safe(grant)?, false)?;
    Ok(is_recent && jeopardy.elapsed() + age < excess)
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
    let (mut client, grant) = hold(stage, &mount)?;
    // A question about a grant could wake a client that has no timer, so this one gets none.
    let (unasked, _) = granted(&mut client, acquire(&mount, "b"))?;
    sleep(TIMEOUT);
    client.undisturbed(grant)?;
    client.proxy.cut();
    let cut = Instant::now();
    let is_exact = ends_in_time(&mut client, grant, TIMEOUT / 4, TIMEOUT * 32 / 100)?;
    sleep_until(cut + TIMEOUT * 9 / 10);
    let stops = client.events(unasked, "stop")?.len();
    same("a holder is notified before its lease ends", stops, 1)?;
    let _successor = succeed(stage, &mount);
    same(IN_JEOPARDY, client.safe(grant)?, false)?;
    conclusive(is_exact, "a heartbeat or an answer was slow")
}

/// The last acknowledgement that the client receives is delayed.
pub(super) fn late_acknowledgement(stage: &Stage) -> Verdict {
    let mount = stage.mount("lock", "");
    // After a fifth of the timeout, a client of HTTP gives a heartbeat up.
    let (every, delay) = (TIMEOUT / 5, TIMEOUT / 6);
    let (mut client, grant) = hold(stage, &mount)?;
    // Over QUIC, a reply can also belong to a probe. So begin just before a heartbeat is due.
    sleep_until(client.opened + every * 3 - every / 8);
    client.proxy.replies(Traffic::Delay(delay));
    let has_replied = client.proxy.next_reply();
    ensure(
        "a client sends heartbeats",
        has_replied,
        "the server sent nothing",
    )?;
    sleep(every / 4);
    client.proxy.requests(Traffic::Drop);
    let is_exact = ends_in_time(&mut client, grant, TIMEOUT / 10, delay)?;
    conclusive(
        is_exact,
        "the late acknowledgement did not arrive, or an answer was slow",
    )
}

/// The holder is stopped until another session has its lock, and then continues with a write.
pub(super) fn pause_beyond_the_lease(stage: &Stage) -> Verdict {
    const FENCED: &str = "the write of a former holder is refused";
    let (mount, node) = (stage.mount("lock", ""), stage.node("resource", ""));
    let (mut client, grant) = hold(stage, &mount)?;
    let write = |data| json!({"op": "set", "path": node, "data": data, "under": grant});
    client.ok(write("in time"))?;
    client.undisturbed(grant)?;
    client.signal(Signal::STOP);
    let successor = succeed(stage, &mount);
    stage.must(successor.session().set(&node, "successor", None));
    let was_safe = client.events(grant, "stop")?.is_empty();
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
    same(FENCED, stage.value(&node), "successor")?;
    conclusive(was_safe, "the grant was in jeopardy before the pause")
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
    let mut first = Owner::join(stage, stage.client_with(TIMEOUT)?, "first", false)?;
    let token = first.assigned()?;
    let mut next = Owner::join(stage, stage.client_with(STEADY)?, "next", false)?;
    same("an owner reports its token", first.token(partition)?, token)?;
    let losses = first.client.events(first.owner, "lost")?;
    same("heartbeats keep a partition", losses.len(), 0)?;
    first.client.proxy.cut();
    let cut = Instant::now();
    // The request fails if the session has expired already, which moves the partition too.
    let _ = stage.run(map.move_to(partition, vec!["next".to_owned()]));
    sleep_until(cut + TIMEOUT);
    same(STOPS, first.token(partition)?, Value::Null)?;

    let next_token = next.assigned()?;
    let lost = first.client.events(first.owner, "lost")?.len();
    same(STOPS, first.token(partition)?, Value::Null)?;
    ensure("tokens increase", next_token > token, next_token)?;
    first
        .client
        .event("an owner is notified of its loss", first.owner, "lost")?;
    same("an owner is notified before the next one starts", lost, 1)?;

    next.client.ok(next.write(&node, partition, "next"))?;
    first.client.proxy.heal();
    let late = first.client.begin(first.write(&node, partition, "late"));
    let reply = first.client.reply(late)?;
    let is_fenced = reply.get("error").is_some() && stage.value(&node) == "next";
    ensure("the write of a former owner is refused", is_fenced, reply)
}
