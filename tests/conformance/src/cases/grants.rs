//! Grants that are cancelled, revoked or deleted while their session lives.

use std::time::Instant;

use folkmoot_client::{Guard, Lock, Zxid};
use folkmoot_e2e::proxy::Traffic;
use serde_json::json;

use super::{acquire, cancel, cancellable, granted, holder, release, touch};
use crate::driver::{Driver, Id, eventually, number};
use crate::stage::{Stage, TIMEOUT};
use crate::verdict::{Verdict, ensure, same};

const NO_LEAK: &str = "a cancelled request leaves no grant behind";

fn is_open(stage: &Stage, client: &Driver) -> Verdict {
    let is_open = stage.session_of(client).is_some();
    ensure("the session stays open", is_open, "it has ended")
}

pub(super) fn cancelled_wait(stage: &Stage) -> Verdict {
    let mount = stage.mount("lock", "");
    let held = stage.must(Lock::new(&stage.direct, &mount, "a").acquire());
    let mut client = stage.client()?;
    let request = client.begin(cancellable(acquire(&mount, "a")));
    stage.waits("a lock has one holder", &mut client, request)?;
    cancel(&mut client, request)?;
    let reply = client.reply(request)?;
    same(
        "a cancelled call fails",
        &reply["error"]["code"],
        "cancelled",
    )?;
    eventually("a cancelled request leaves the queue", || {
        Ok(stage
            .session_of(&client)
            .filter(|session| session.waits == 0))
    })?;
    stage.must(held.release());
    same(NO_LEAK, stage.created(&holder(&mount, "a")), None)?;
    granted(&mut client, acquire(&mount, "a")).map(drop)
}

/// Waits until the cluster has granted a request whose reply the proxy holds.
fn until_granted(stage: &Stage, mount: &str) -> Verdict<Zxid> {
    eventually("a free lock is granted", || {
        Ok(stage.created(&holder(mount, "a")))
    })
}

/// Cancels a request that the cluster has granted, before the client has the reply.
fn cancel_too_late(stage: &Stage, mount: &str, mut client: Driver, request: Id) -> Verdict {
    until_granted(stage, mount)?;
    cancel(&mut client, request)?;
    client.proxy.heal();
    // A client may return the grant despite the cancellation. Its caller must then release it.
    let reply = client.reply(request)?;
    match reply.get("ok") {
        Some(_) => release(&mut client, request)?,
        None => same(
            "a cancelled call fails",
            &reply["error"]["code"],
            "cancelled",
        )?,
    }
    eventually(NO_LEAK, || {
        Ok(stage.created(&holder(mount, "a")).is_none().then_some(()))
    })?;
    is_open(stage, &client)?;
    let (_, token) = granted(&mut client, acquire(mount, "a"))?;
    same(
        "a lock can be acquired again",
        stage.created(&holder(mount, "a")),
        Some(Zxid(token)),
    )
}

pub(super) fn cancellation_against_a_grant(stage: &Stage) -> Verdict {
    let mount = stage.mount("lock", "");
    let held = stage.must(Lock::new(&stage.direct, &mount, "a").acquire());
    let mut client = stage.client()?;
    let request = client.begin(cancellable(acquire(&mount, "a")));
    stage.waits("a lock has one holder", &mut client, request)?;
    // The writes of a session are in order, so the client then has the reply that its call waits.
    touch(stage, &mut client)?;
    client.proxy.replies(Traffic::Hold);
    stage.must(held.release());
    cancel_too_late(stage, &mount, client, request)
}

pub(super) fn cancellation_against_an_immediate_grant(stage: &Stage) -> Verdict {
    let mount = stage.mount("lock", "");
    let mut client = stage.client()?;
    // Without replies, the client could not open the connection for its writes.
    touch(stage, &mut client)?;
    client.proxy.replies(Traffic::Hold);
    let request = client.begin(cancellable(acquire(&mount, "a")));
    cancel_too_late(stage, &mount, client, request)
}

/// The cluster grants a waiting request, and the message about it is lost.
pub(super) fn lost_grant_reply(stage: &Stage) -> Verdict {
    const RULE: &str = "a waiting call gets its result after a lost reply";
    let mount = stage.mount("lock", "");
    let held = stage.must(Lock::new(&stage.direct, &mount, "a").acquire());
    let mut client = stage.client()?;
    let request = client.begin(acquire(&mount, "a"));
    stage.waits("a lock has one holder", &mut client, request)?;
    touch(stage, &mut client)?;
    client.proxy.replies(Traffic::Drop);
    stage.must(held.release());
    let Zxid(token) = until_granted(stage, &mount)?;
    // The server queues the result before it answers this later write, but can send it afterwards.
    stage.must(stage.direct.sync());
    eventually(RULE, || Ok((client.proxy.dropped() > 0).then_some(())))?;
    client.proxy.heal();
    same(RULE, &client.reply(request)?["ok"]["token"], &json!(token))?;
    release(&mut client, request)
}

/// Waits until the holder of the first of two grants is asked to stop, after `end` has run.
fn end_one_of_two(stage: &Stage, mount: &str, end: impl FnOnce(Guard)) -> Verdict<(Driver, Id)> {
    const RULE: &str = "a holder is notified when its grant is taken away";
    let mut client = stage.client_with(TIMEOUT)?;
    let (ended, token) = granted(&mut client, acquire(mount, "a"))?;
    let (other, _) = granted(&mut client, acquire(mount, "b"))?;
    client.undisturbed(ended)?;
    let begun = Instant::now();
    end(Guard {
        path: holder(mount, "a"),
        token: Zxid(token),
    });
    // A client that ignores the end notices nothing for a whole timeout.
    eventually(RULE, || {
        ensure(
            RULE,
            begun.elapsed() < TIMEOUT / 2,
            "two heartbeats have passed",
        )?;
        Ok(client.events(ended, "stop")?.pop())
    })?;
    same(RULE, client.safe(ended)?, false)?;
    // Jeopardy of the session would have stopped both.
    client.undisturbed(other)?;
    Ok((client, ended))
}

pub(super) fn revoked_grant(stage: &Stage) -> Verdict {
    let (mount, node) = (stage.mount("lock", ""), stage.node("resource", ""));
    let revoke = |grant| stage.must(stage.direct.revoke(&grant));
    let (mut client, grant) = end_one_of_two(stage, &mount, revoke)?;
    let token = number(&client.finish(grant)?["token"])?;
    let held = stage.created(&holder(&mount, "a"));
    same(
        "a revoked grant lasts until its release",
        held,
        Some(Zxid(token)),
    )?;
    client.ok(json!({"op": "set", "path": node, "data": "last", "under": grant}))?;
    release(&mut client, grant)?;
    same(
        "a release frees the lock",
        stage.created(&holder(&mount, "a")),
        None,
    )?;
    is_open(stage, &client)
}

/// The session lives, so that only the guard can fence the write.
pub(super) fn deleted_grant(stage: &Stage) -> Verdict {
    const FENCED: &str = "the write of a former holder is refused";
    let (mount, node) = (stage.mount("lock", ""), stage.node("resource", "before"));
    let delete = |grant: Guard| _ = stage.must(stage.direct.delete(&grant.path, None));
    let (mut client, grant) = end_one_of_two(stage, &mount, delete)?;
    let _successor = stage.must(Lock::new(&stage.direct, &mount, "a").acquire());
    let write = json!({"op": "set", "path": node, "data": "late", "under": grant});
    let refused = client.refused(FENCED, write, "guard-failed");
    same(FENCED, stage.value(&node), "before")?;
    refused
}
