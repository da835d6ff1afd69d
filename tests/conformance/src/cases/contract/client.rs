//! The locks, memberships and copies of a `Client`, across outages and the ends of sessions.

use std::thread::sleep;
use std::time::{Duration, Instant};

use folkmoot_client::{Lock, MapConfig, SessionId, Zxid};
use folkmoot_e2e::proxy::Traffic;
use serde_json::{Value, json};

use super::service::{Kind, Plan};
use super::{patient, with_millis};
use crate::cases::groups::map_of_one;
use crate::cases::{acquire, granted, holder, release, touch, with};
use crate::driver::{Driver, Id, eventually, number};
use crate::stage::{LONG, Stage, TIMEOUT};
use crate::verdict::{Verdict, all, conclusive, ensure, in_row, same};

fn by_client(mount: &str, name: &str) -> Value {
    with(acquire(mount, name), "by_client", true)
}

fn shared_session(client: &mut Driver) -> Verdict<SessionId> {
    number(&client.ok(json!({"op": "session"}))?["session"]).map(SessionId)
}

pub(in crate::cases) fn client_lock(stage: &Stage) -> Verdict {
    const EXCLUDES: &str = "the callers of a client's lock exclude each other";
    const RENEWS: &str = "a client's lock outlives a session";
    let mount = stage.mount("lock", "");
    let mut client = stage.client_with(TIMEOUT)?;
    let (first, first_token) = granted(&mut client, by_client(&mount, "a"))?;
    let second = client.begin(by_client(&mount, "a"));
    // A request that did not wait for its turn would come before the last of these writes.
    for _ in 0..3 {
        client.ok(json!({"op": "set", "path": stage.root(), "data": "", "under": first}))?;
    }
    client.still_waits(EXCLUDES, second)?;
    release(&mut client, first)?;
    let token = number(&client.finish(second)?["token"])?;
    ensure(EXCLUDES, token > first_token, token)?;

    let session = shared_session(&mut client)?;
    let record = stage.must(stage.direct.get(&holder(&mount, "a")));
    let owner = record.stat.ephemeral_owner;
    same(
        "a client's lock uses the shared session",
        owner,
        Some(session),
    )?;
    stage.must(stage.direct.expire_session_now(session));
    client.event("a loss stops the work", second, "stop")?;
    eventually(RENEWS, || {
        Ok((shared_session(&mut client)? != session).then_some(()))
    })?;
    let (_, token) = granted(&mut client, by_client(&mount, "a"))?;
    same(
        RENEWS,
        stage.created(&holder(&mount, "a")),
        Some(Zxid(token)),
    )
}

/// Attempts with a time limit end without the lock: because of another holder, and because of an outage.
pub(in crate::cases) fn lock_in_an_outage(stage: &Stage) -> Verdict {
    const CONTENTION: &str = "contention is not reported as an outage";
    const OUTAGE: &str = "an outage is not reported as contention";
    const LIMIT: Duration = Duration::from_secs(2);
    /// The limit of a request that is queued before the outage. Half of it remains to notice the silence.
    const QUEUED_LIMIT: Duration = Duration::from_secs(20);
    let mount = stage.mount("lock", "");
    let permits = stage.mount("semaphore", r#"{"permits": 1}"#);
    let _held = stage.must(Lock::new(&stage.direct, &mount, "held").acquire());
    let limited = |command, limit| with(with_millis(command, "wait_ms", limit), "strict", true);
    let mut client = stage.start(patient(LONG), None)?;
    granted(&mut client, acquire(&mount, "own"))?;
    shared_session(&mut client)?;
    // Only an attempt that does not queue waits for its answer on any machine.
    for name in ["held", "own"] {
        let attempt = client.begin(limited(acquire(&mount, name), Duration::ZERO));
        let reply = client.reply(attempt)?;
        let error = &reply["error"];
        let is_contention = error.is_null() || error["code"] == "held";
        let is_plain =
            reply["ok"]["token"].is_null() && is_contention && error["retryable"] != true;
        ensure(CONTENTION, is_plain, reply)?;
    }

    touch(stage, &mut client)?;
    let begun = Instant::now();
    let queued = client.begin(limited(acquire(&mount, "held"), QUEUED_LIMIT));
    stage.waits("a request waits for a held lock", &mut client, queued)?;
    client.proxy.requests(Traffic::Hold);
    client.proxy.replies(Traffic::Hold);
    conclusive(
        begun.elapsed() < QUEUED_LIMIT / 2,
        "the outage began too late",
    )?;
    let semaphore = with(acquire(&permits, "free"), "recipe", "semaphore");
    let unanswered = [
        ("a lock", acquire(&mount, "a")),
        ("any grant", with(acquire(&mount, "b"), "recipe", "grant")),
        ("a semaphore", semaphore),
        ("a client's lock", by_client(&mount, "c")),
        ("one of two callers", by_client(&mount, "d")),
        ("one of two callers", by_client(&mount, "d")),
    ];
    let mut attempts = vec![("a request that was queued", queued)];
    attempts.extend(unanswered.map(|(row, command)| (row, client.begin(limited(command, LIMIT)))));
    all(attempts.into_iter().map(|(row, attempt)| {
        let reply = client.reply(attempt)?;
        let error = &reply["error"];
        // Rust reports a timeout. Python must keep the code `held`, and differs from contention by the flag.
        let is_timeout = error["code"] == "no-answer" || error["code"] == "outcome-unknown";
        let is_outage = is_timeout || error["retryable"] == true;
        in_row(row, ensure(OUTAGE, is_outage, &reply))
    }))
}

pub(in crate::cases) fn lasting_member(stage: &Stage) -> Verdict {
    const AGAIN: &str = "a member joins again after its session has ended";
    const LEAVES: &str = "a member leaves at its shutdown";
    let open = with_millis(patient(TIMEOUT), "shutdown_timeout_ms", LONG);
    let mut client = stage.start(open, None)?;
    let plan = Plan::new(stage, Kind::Join, "member").in_group(stage);
    let member = plan.start(stage, &mut client)?;
    let former = member.session(stage, &mut client)?;
    member.expire(stage, &mut client)?;
    eventually(AGAIN, || {
        member.continues(AGAIN, &mut client)?;
        Ok(stage
            .member(&member.name)
            .filter(|session| *session != former))
    })?;
    member.shut_down(&mut client)?;
    member.succeeds("a shutdown succeeds", &mut client)?;
    same(LEAVES, stage.member(&member.name), None)
}

/// A copy gets no updates in two outages.
pub(in crate::cases) fn stale_copies(stage: &Stage) -> Verdict {
    let rows = [
        ("cache", "cached"),
        ("discover", "discovered"),
        ("client_router", "route"),
    ];
    stage.each(&rows, |stage, (start, read)| {
        const WARNS: &str = "a copy without updates logs one warning for each outage";
        map_of_one(stage, MapConfig::default());
        let mut client = stage.start(patient(TIMEOUT), None)?;
        let copy =
            client.object(json!({"op": start, "path": stage.root(), "group": stage.name}))?;
        let age = |client: &mut Driver| age_of(stage, client, read, copy);
        let warnings = |client: &mut Driver| client.logged(&stage.name).map(|logs| logs.len());
        let becomes_current = |client: &mut Driver| {
            eventually("a copy recovers", || {
                Ok(age(client)?.is_zero().then_some(()))
            })
        };
        for outage in 1..=2 {
            becomes_current(&mut client)?;
            same(WARNS, warnings(&mut client)?, outage - 1)?;
            client.proxy.cut();
            let cut = Instant::now();
            // Jeopardy begins after two thirds of this time at the latest.
            while warnings(&mut client)? < outage {
                ensure(
                    WARNS,
                    cut.elapsed() < TIMEOUT,
                    "the lease has ended without one",
                )?;
                sleep(Duration::from_millis(100));
            }
            if outage == 1 {
                // The session expires meanwhile, so the copy meets several kinds of errors.
                sleep((TIMEOUT * 5 / 4).saturating_sub(cut.elapsed()));
                let age = age(&mut client)?;
                ensure("a stale copy ages", age >= TIMEOUT / 2, format!("{age:?}"))?;
                client.proxy.heal();
            }
        }
        Ok(())
    })
}

fn age_of(stage: &Stage, client: &mut Driver, read: &str, copy: Id) -> Verdict<Duration> {
    let reply = client.ok(json!({"op": read, "of": copy, "path": stage.root(), "key": "k"}))?;
    number(&reply["age_ms"]).map(Duration::from_millis)
}
