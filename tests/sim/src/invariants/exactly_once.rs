//! Requests take effect exactly once, in the order of their session (rules R1, R2, R10). Their ids
//! have no gaps and no repeats, and every attempt gets the one reply that was logged.

use folkmoot_proto::batch::Txn;
use folkmoot_proto::reply::Reply;
use folkmoot_proto::{RequestId, SessionId, Ticket, Zxid};

use crate::oracle::Oracle;
use crate::violation::{Checked, violation};

/// Checks `txn`, which is about to be applied.
pub(crate) fn logged(oracle: &Oracle, zxid: Zxid, txn: &Txn) -> Checked {
    let Some(origin) = &txn.origin else {
        return Ok(());
    };
    let wrong = |what: String| {
        Err(violation!(
            "exactly_once",
            "zxid {zxid} answers request {} of session {}, but {what}",
            origin.request,
            origin.session
        ))
    };
    let Some(session) = oracle.sessions.get(&origin.session) else {
        return wrong("the session does not exist".to_owned());
    };
    if let Some((ended, _)) = session.ended {
        return wrong(format!("the session ended at zxid {ended}"));
    }
    if origin.request != session.last_id.next() {
        return wrong(format!("the last request was {}", session.last_id));
    }
    Ok(())
}

/// Checks a reply that a client has received for its request.
pub(crate) fn replied(
    oracle: &Oracle,
    (session, request): (SessionId, RequestId),
    zxid: Zxid,
    reply: &Reply,
) -> Checked {
    let logged = oracle
        .sessions
        .get(&session)
        .and_then(|life| life.replies.get(&request));
    match logged {
        Some((logged_at, logged)) if (*logged_at, logged) == (zxid, reply) => Ok(()),
        logged => Err(violation!(
            "exactly_once",
            "request {request} of session {session} was answered {reply:?} at zxid {zxid}, but the log has {logged:?}"
        )),
    }
}

/// Checks the completion of a wait that a client has received.
pub(crate) fn completed(
    oracle: &Oracle,
    (session, request, ticket): (SessionId, RequestId, Ticket),
    zxid: Zxid,
    reply: &Reply,
) -> Checked {
    let wait = oracle.waits.get(&ticket);
    let logged = wait.and_then(|wait| wait.ended.as_ref());
    let same = wait.is_some_and(|wait| (wait.session, wait.request) == (session, request))
        && logged.is_some_and(|(ended, _, logged)| (*ended, logged) == (zxid, reply));
    if same {
        return Ok(());
    }
    Err(violation!(
        "exactly_once",
        "wait {ticket} of request {request} of session {session} was completed with {reply:?} at zxid {zxid}, but the log has {wait:?}"
    ))
}

/// Checks the outcome that a program gets for its request: the logged reply, or the completion of
/// the wait that the request began.
pub(crate) fn outcome(
    oracle: &Oracle,
    (session, request): (SessionId, RequestId),
    zxid: Zxid,
    reply: &Reply,
) -> Checked {
    let mut waits = oracle.waits.iter();
    match waits.find(|(_, wait)| (wait.session, wait.request) == (session, request)) {
        Some((ticket, _)) => completed(oracle, (session, request, *ticket), zxid, reply),
        None => replied(oracle, (session, request), zxid, reply),
    }
}
