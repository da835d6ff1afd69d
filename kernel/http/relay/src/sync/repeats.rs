//! Keeps two holds of one session from having the same grant.
//!
//! A lock gives a session its own grant again. Two threads would then both work, and the first release would
//! free the lock under the other one.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{ErrorKind, Zxid};
use serde::Deserialize;

use super::mark::{Mark, Phase};
use super::steps::Progress;
use super::{Subject, Wish};

/// The path and the token of a grant.
type Key = (String, Zxid);

#[derive(Default, Deserialize)]
struct Limit {
    wait_ms: Option<u64>,
}

fn key(wish: &Wish, mark: &Mark) -> Option<Key> {
    let Subject::Hold(hold) = &wish.subject else {
        return None;
    };
    let guard = hold.guard(mark.grants.first()?);
    Some((guard.path, guard.token))
}

/// Returns the grant that a wish uses, or is about to release.
fn occupied(wish: &Wish, mark: &Mark) -> Option<Key> {
    key(wish, mark).filter(|_| matches!(mark.phase, Phase::Held | Phase::Surplus))
}

/// Lets each hold that has just got the grant of another one wait, and continues those whose turn has come.
pub(super) fn take_turns(all: &mut [Progress<'_>]) {
    let is_new = |it: &Progress| it.wish.mark.phase == Phase::New && it.mark.phase == Phase::Held;
    if !all
        .iter()
        .any(|it| is_new(it) || it.mark.phase == Phase::Repeated)
    {
        return;
    }
    // A release in this response can have come after the repeated reply, so the earlier marks count.
    let mut holders = BTreeMap::<Key, u64>::new();
    for it in all.iter() {
        holders.extend(occupied(it.wish, &it.wish.mark).map(|key| (key, it.wish.id)));
    }
    let mut new = Vec::from_iter(all.iter_mut().filter(|it| is_new(it)));
    new.sort_by_key(|it| it.wish.version);
    for it in new {
        let (Subject::Hold(hold), Some(key)) = (&it.wish.subject, key(it.wish, &it.mark)) else {
            continue;
        };
        let is_first = *holders.entry(key).or_insert(it.wish.id) == it.wish.id;
        if is_first || hold.is_nested || mutation::is_on(Mutation::RepeatedGrantHeld) {
            continue;
        }
        let Limit { wait_ms } = serde_json::from_slice(&hold.argument).unwrap_or_default();
        it.mark.phase = Phase::Repeated;
        it.mark.patience = wait_ms.map(|ms| ms.saturating_mul(1000));
        it.result = None;
        if wait_ms == Some(0) {
            fail(it, held());
        }
    }
    // A hold that the request leaves out can still have the grant. So only a visible end passes the turn on.
    let still_used = BTreeSet::from_iter(all.iter().filter_map(|it| occupied(it.wish, &it.mark)));
    for it in all.iter_mut().filter(|it| it.mark.phase == Phase::Repeated) {
        let has_ended = |key: Key| holders.contains_key(&key) && !still_used.contains(&key);
        if key(it.wish, &it.mark).is_some_and(has_ended) {
            it.mark.phase = Phase::Surplus;
            it.mark.patience = None;
        } else if it.mark.patience == Some(0) {
            fail(it, Refusal::DeadlineExceeded);
        }
    }
}

fn fail(it: &mut Progress<'_>, refusal: Refusal) {
    it.mark.has_failed = true;
    it.mark.patience = None;
    it.result = Some((Zxid::ZERO, Err(refusal)));
}

fn held() -> Refusal {
    Refusal::Rejected {
        code: ErrorKind::Held.code().to_owned(),
        message: "another hold of this session has the grant".to_owned(),
        details: Vec::new(),
    }
}
