//! A worker stops while it has a partition and a lock.

use std::time::{Duration, Instant};

use folkmoot_client::{EndCause, MapConfig, PartitionId};
use folkmoot_e2e::Signal;
use serde_json::{Value, json};

use super::groups::{Owner, STEADY, map_of_one};
use super::{acquire, granted, holder, with};
use crate::driver::{Id, eventually};
use crate::stage::{Stage, TIMEOUT};
use crate::verdict::{Verdict, ensure, same};

const WAITS: &str = "a worker gives nothing up before its work has ended";
const WITH_SESSION: &str = "a lock ends with its session";

#[derive(Clone, Copy, Debug)]
enum Stop {
    Leave,
    Close,
    Signal(Signal),
}

/// A worker whose `revoked` runs, and the member that is to succeed it.
struct Stopping {
    first: Owner,
    next: Owner,
    partition: PartitionId,
    /// The path of the first worker's lock.
    lock: String,
    grant: Id,
    /// The command that stops the worker, and a time before it.
    command: Id,
    begun: Instant,
}

fn begin(stage: &Stage, stop: Stop, timeout: Duration) -> Verdict<Stopping> {
    const REVOKED: &str = "a worker that stops is asked to finish its work";
    let mount = stage.mount("lock", "");
    let (_, partition) = map_of_one(stage, MapConfig::default());
    let mut first = Owner::join(stage, stage.client_with(timeout)?, "first", true)?;
    first.assigned()?;
    let next = Owner::join(stage, stage.client_with(STEADY)?, "next", false)?;
    let (grant, _) = granted(&mut first.client, acquire(&mount, "a"))?;
    let begun = Instant::now();
    let command = first.client.begin(match stop {
        Stop::Leave => json!({"op": "leave", "of": first.member}),
        Stop::Close => json!({"op": "close"}),
        Stop::Signal(_) => {
            json!({"op": "until_signal", "blocks": [grant, first.member, first.owner]})
        }
    });
    if let Stop::Signal(signal) = stop {
        first
            .client
            .event("a worker waits for a signal", command, "waiting")?;
        first.client.signal(signal);
    }
    eventually(REVOKED, || {
        same(REVOKED, first.count("lost")?, 0)?;
        Ok((first.count("revoked")? > 0).then_some(()))
    })?;
    let lock = holder(&mount, "a");
    Ok(Stopping {
        first,
        next,
        partition,
        lock,
        grant,
        command,
        begun,
    })
}

fn hands_over(stage: &Stage, stop: Stop) -> Verdict {
    let node = stage.node("resource", "");
    let Stopping {
        mut first,
        mut next,
        partition,
        lock,
        grant,
        command,
        ..
    } = begin(stage, stop, STEADY)?;
    first.still_writes(WAITS, &node, partition)?;
    same(WAITS, next.count("assigned")?, 0)?;
    ensure(WAITS, stage.created(&lock).is_some(), "the lock is free")?;
    let early = first.client.reply_so_far(command)?;
    same("stopping returns after the work has ended", early, None)?;

    first
        .client
        .ok(json!({"op": "proceed", "of": first.owner}))?;
    let keeps_session = matches!(stop, Stop::Leave);
    if !keeps_session {
        first.client.event(WITH_SESSION, grant, "stop")?;
    }
    same(WITH_SESSION, first.client.safe(grant)?, keeps_session)?;
    // A close may wait for this release, or may have ended the grant already.
    let release = first.client.begin(json!({"op": "release", "of": grant}));
    first.client.reply(release)?;
    first.client.finish(command)?;
    let is_open = stage.session_of(&first.client).is_some();
    same(
        "a worker that stops closes its session",
        is_open,
        keeps_session,
    )?;
    next.assigned()?;
    same(
        "a released partition is not owned",
        first.token(partition)?,
        Value::Null,
    )?;
    same("finished work is not lost", first.count("lost")?, 0)
}

/// One task closes the session, while another one works under a lock.
pub(super) fn stop_beside_a_holder(stage: &Stage) -> Verdict {
    const HOLDER: &str = "a close waits for the holder of a lock";
    let (mount, node) = (stage.mount("lock", ""), stage.node("resource", ""));
    let mut client = stage.client_with(STEADY)?;
    let (grant, _) = granted(&mut client, with(acquire(&mount, "a"), "block", true))?;
    let write = json!({"op": "set", "path": node, "data": "flushed", "under": grant});
    client.ok(write.clone())?;
    let close = client.begin(json!({"op": "close"}));
    client.event(WITH_SESSION, grant, "stop")?;
    // The second write follows any close that the first one has overtaken.
    for _ in 0..2 {
        let written = client.ok(write.clone());
        ensure(HOLDER, written.is_ok(), "a guarded write failed")?;
    }
    same(HOLDER, client.reply_so_far(close)?, None)?;
    client.ok(json!({"op": "release", "of": grant}))?;
    client.finish(close)?;
    same(WITH_SESSION, stage.created(&holder(&mount, "a")), None)
}

pub(super) fn stop_by_leaving(stage: &Stage) -> Verdict {
    hands_over(stage, Stop::Leave)
}

pub(super) fn stop_by_closing(stage: &Stage) -> Verdict {
    hands_over(stage, Stop::Close)
}

pub(super) fn stop_by_ctrl_c(stage: &Stage) -> Verdict {
    hands_over(stage, Stop::Signal(Signal::INT))
}

pub(super) fn stop_by_sigterm(stage: &Stage) -> Verdict {
    hands_over(stage, Stop::Signal(Signal::TERM))
}

/// The callback never returns, so only the end of the lease can free the partition and the lock.
pub(super) fn stop_with_endless_work(stage: &Stage) -> Verdict {
    let stops = [Stop::Signal(Signal::INT), Stop::Close];
    stage.each(&stops, |stage, stop| keeps_the_lease(stage, *stop))
}

fn keeps_the_lease(stage: &Stage, stop: Stop) -> Verdict {
    const LEASE: &str = "unfinished work keeps its partition and its lock for the lease";
    const ENDS: &str = "a lease ends after a stop";
    const EXPIRY: &str = "the successor of unfinished work waits until the session expires";
    let Stopping {
        mut first,
        mut next,
        partition,
        lock,
        grant,
        begun,
        ..
    } = begin(stage, stop, TIMEOUT)?;
    let is_free = || stage.created(&lock).is_none();
    let mut has_successor = || -> Verdict<bool> { Ok(next.count("assigned")? > 0 || is_free()) };
    // A close can wait one lease for the partition, and another for the lock. The expiry follows both.
    eventually(ENDS, || {
        Ok((first.count("lost")? > 0 || has_successor()?).then_some(()))
    })?;
    let kept = eventually(ENDS, || Ok(has_successor()?.then(|| begun.elapsed())))?;
    ensure(LEASE, kept >= TIMEOUT, format!("only for {kept:?}"))?;
    let token = next.assigned()?;
    same(LEASE, first.token(partition)?, Value::Null)?;
    eventually(WITH_SESSION, || Ok(is_free().then_some(())))?;
    same(LEASE, first.client.safe(grant)?, false)?;
    // After a signal, Python's blocks leave the group first. A leave ends the partition's lease, but
    // not the session.
    if !matches!(stop, Stop::Close) {
        return Ok(());
    }

    // Heartbeats can extend the lease after the signal, so the time alone does not prove its end.
    let end = eventually(EXPIRY, || Ok(stage.end_of(&first.client)))?;
    let has_expired = matches!(end.cause, EndCause::Silent { .. });
    ensure(
        EXPIRY,
        has_expired && end.paths.contains(&lock) && token >= end.zxid.0,
        format_args!("the successor has the token {token}, and the session ended as {end:?}"),
    )
}
