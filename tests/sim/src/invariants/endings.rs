//! The end of a session in steps is final from its first step on (rule R32). The session is never
//! attached again, gets no node or wait, and has no request executed. Its request to close it is
//! answered only by the last step.

use folkmoot_proto::batch::Txn;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::reply::Outcome;
use folkmoot_proto::{SessionId, Zxid};

use crate::oracle::Oracle;
use crate::seen::Event;
use crate::violation::{Violation, violation};

/// Returns whether `txn` begins, continues or completes the end of a session.
pub(crate) fn ends(oracle: &Oracle, txn: &Txn, id: SessionId) -> bool {
    let is_end = |effect: &Effect| matches!(effect, Effect::CloseSession { session, .. } | Effect::BeginSessionEnd { session, .. } if *session == id);
    is_ending(oracle, id) || txn.effects.iter().any(is_end)
}

fn is_ending(oracle: &Oracle, session: SessionId) -> bool {
    let life = oracle.sessions.get(&session);
    life.is_some_and(|life| life.ending.is_some() && life.ended.is_none())
}

/// Returns the sessions whose end has begun, and is not complete.
pub(crate) fn unfinished(oracle: &Oracle) -> Vec<SessionId> {
    let sessions = oracle.sessions.keys().copied();
    sessions.filter(|id| is_ending(oracle, *id)).collect()
}

/// Checks `txn`, which is about to be applied.
pub(crate) fn check(oracle: &Oracle, zxid: Zxid, txn: &Txn) -> Result<Option<Event>, Violation> {
    let wrong = |what: String| Err(violation!("endings", "zxid {zxid}: {what}"));
    let (mut event, mut closed) = (None, None);
    for effect in &txn.effects {
        match effect {
            Effect::AttachSession { session, .. }
            | Effect::BeginWait { session, .. }
            | Effect::BeginSessionEnd { session, .. }
            | Effect::CreateNode {
                owner: Some(session),
                ..
            } if is_ending(oracle, *session) => {
                return wrong(format!("session {session} is ending, but has {effect:?}"));
            }
            Effect::CloseSession { session, expired } => {
                closed = Some(*session);
                let Some((_, end)) = oracle.sessions.get(session).and_then(|life| life.ending)
                else {
                    continue;
                };
                let answered = txn.origin.as_ref().map(|origin| origin.request);
                if (end.expired, end.request) != (*expired, answered) {
                    return wrong(format!("{end:?} has {effect:?}, and answers {answered:?}"));
                }
                event = Some(match expired {
                    true => Event::ExpiredInSteps,
                    false => Event::ClosedInSteps,
                });
            }
            _ => {}
        }
    }
    if let Some(origin) = &txn.origin {
        let is_last = origin.reply == Ok(Outcome::SessionClosed);
        if (is_last || is_ending(oracle, origin.session)) && closed != Some(origin.session) {
            return wrong(format!(
                "{origin:?} is logged, but its session is not closed"
            ));
        }
    }
    Ok(event)
}
