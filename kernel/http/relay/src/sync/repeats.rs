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

/// Lets each hold that has just got the grant of another one wait.
pub(super) fn find(all: &mut [Progress<'_>]) {
    let is_new = |it: &Progress| it.wish.mark.phase == Phase::New && it.mark.phase == Phase::Held;
    if !all.iter().any(is_new) {
        return;
    }
    // A release in this response can have come after the repeated reply, so the earlier marks count.
    let mut holders = BTreeMap::<Key, usize>::new();
    let mut new = Vec::new();
    for (place, it) in all.iter().enumerate() {
        holders.extend(occupied(it.wish, &it.wish.mark).map(|key| (key, place)));
        if let Some(key) = key(it.wish, &it.mark).filter(|_| is_new(it)) {
            new.push((it.wish.version, place, key));
        }
    }
    new.sort();
    for (_, place, key) in new {
        let first = *holders.entry(key).or_insert(place);
        // The two places are equal if no other hold has the grant.
        if let Ok([holder, repeater]) = all.get_disjoint_mut([first, place]) {
            wait_for(holder, repeater);
        }
    }
}

/// Lets the first hold that waits for a grant ask again, once no other one has that grant or asks for it.
pub(super) fn pass_turns(all: &mut [Progress<'_>]) {
    let waits = |it: &Progress| it.mark.phase == Phase::Repeated;
    if !all.iter().any(waits) {
        return;
    }
    let path = |it: &Progress| key(it.wish, &it.mark).map(|(path, _)| path);
    let mut taken = BTreeSet::from_iter(all.iter().filter(|it| !waits(it)).filter_map(path));
    let mut waiting = Vec::from_iter(all.iter_mut().filter(|it| waits(it)));
    waiting.sort_by_key(|it| it.wish.id);
    for it in waiting {
        if path(it).is_some_and(|path| taken.insert(path)) {
            it.mark.phase = Phase::New;
        }
    }
}

/// Lets a hold wait for the holder of the grant that it has got. The holder releases for both.
fn wait_for(holder: &mut Progress<'_>, repeater: &mut Progress<'_>) {
    let Subject::Hold(hold) = &repeater.wish.subject else {
        return;
    };
    if hold.is_nested || mutation::is_on(Mutation::RepeatedGrantHeld) {
        return;
    }
    holder.mark.repeats = holder.mark.repeats.saturating_add(1);
    if holder.mark.phase == Phase::Over {
        holder.mark.phase = Phase::Surplus;
        holder.mark.grants.clone_from(&repeater.mark.grants);
    }
    let Limit { wait_ms } = serde_json::from_slice(&hold.argument).unwrap_or_default();
    repeater.mark.phase = Phase::Repeated;
    let patience = wait_ms.map(|ms| repeater.timer(ms));
    repeater.mark.patience = repeater.mark.patience.or(patience);
    repeater.result = None;
    if wait_ms == Some(0) {
        repeater.fail(held());
    }
}

fn held() -> Refusal {
    Refusal::Rejected {
        code: ErrorKind::Held.code().to_owned(),
        message: "another hold of this session has the grant".to_owned(),
        details: Vec::new(),
    }
}
