//! Lets the holds of one session take turns at a grant, in the order of their ids.
//!
//! A lock gives a session its own grant again. Two threads would then both work, and the first release would
//! free the lock under the other one.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{ErrorKind, Zxid};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::mark::{Mark, Phase, Receipt};
use super::steps::Progress;
use super::{Hold, Subject, Wish};

/// The path and the token of a grant.
type Key = (String, Zxid);

/// The mount, the operation and the argument of a hold, without its time limit.
type Call<'a> = (&'a str, &'a str, String);

/// The calls of the holds that wait for their turn or ask again, each with the grant that they have met.
///
/// A new hold with such a call must not ask the recipe. Just after a release it would get the grant, so a thread
/// that loops could starve the others.
pub(super) struct Lines<'a>(BTreeMap<Call<'a>, Receipt>);

impl<'a> Lines<'a> {
    pub(super) fn new<'m>(wishes: impl Iterator<Item = (&'a Wish, &'m Mark)> + Clone) -> Self {
        let has_newcomer = (wishes.clone()).any(|(wish, mark)| newcomer(wish, mark).is_some());
        if !has_newcomer || mutation::is_on(Mutation::NewHoldOvertakes) {
            return Self(BTreeMap::new());
        }
        let lines = wishes.filter_map(|(wish, mark)| {
            let is_in_line = wish.is_wanted && matches!(mark.phase, Phase::New | Phase::Repeated);
            match (&wish.subject, mark.grants.first()) {
                (Subject::Hold(hold), Some(met)) if is_in_line => Some((call(hold)?, met.clone())),
                _ => None,
            }
        });
        Self(lines.collect())
    }

    /// Returns the grant for which other holds wait, if this wish must wait behind them.
    pub(super) fn ahead_of(&self, wish: &'a Wish, mark: &Mark) -> Option<&Receipt> {
        let hold = newcomer(wish, mark).filter(|_| !self.0.is_empty())?;
        // A hold that must not wait gets its answer from the recipe.
        self.0
            .get(&call(hold).filter(|_| wait_ms(hold) != Some(0))?)
    }
}

/// Returns a hold that has not asked yet, and accepts only a grant of its own.
fn newcomer<'a>(wish: &'a Wish, mark: &Mark) -> Option<&'a Hold> {
    let is_new = wish.is_wanted && mark.is_unbegun() && mark.grants.is_empty();
    match &wish.subject {
        Subject::Hold(hold) if is_new && !hold.is_nested => Some(hold),
        _ => None,
    }
}

fn call(hold: &Hold) -> Option<Call<'_>> {
    let mut keys: Map<String, Value> = serde_json::from_slice(&hold.argument).ok()?;
    keys.remove("wait_ms");
    keys.sort_keys();
    Some((
        &hold.mount,
        &hold.operation,
        Value::Object(keys).to_string(),
    ))
}

fn wait_ms(hold: &Hold) -> Option<u64> {
    #[derive(Deserialize)]
    struct Limit {
        wait_ms: Option<u64>,
    }
    let limit: Limit = serde_json::from_slice(&hold.argument).ok()?;
    limit.wait_ms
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

/// Lets each new hold wait behind the others with its call. One with an unanswered version can still get a grant.
pub(super) fn join_lines(all: &mut [Progress<'_>], is_unanswered: impl Fn(&Wish) -> bool) {
    // The earlier marks count too, because they have kept a hold from asking in this request.
    let marks = (all.iter()).flat_map(|it| [(it.wish, &it.wish.mark), (it.wish, &it.mark)]);
    let lines = Lines::new(marks);
    for it in all.iter_mut().filter(|it| !is_unanswered(it.wish)) {
        let wish = it.wish;
        if let (Some(met), Subject::Hold(hold)) = (lines.ahead_of(wish, &it.mark), &wish.subject) {
            it.mark.grants = vec![met.clone()];
            await_turn(it, hold);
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
    await_turn(repeater, hold);
}

fn await_turn(waiter: &mut Progress<'_>, hold: &Hold) {
    let wait_ms = wait_ms(hold);
    waiter.mark.phase = Phase::Repeated;
    let patience = wait_ms.map(|ms| waiter.timer(ms));
    waiter.mark.patience = waiter.mark.patience.or(patience);
    waiter.result = None;
    if wait_ms == Some(0) {
        waiter.fail(held());
    }
}

fn held() -> Refusal {
    Refusal::Rejected {
        code: ErrorKind::Held.code().to_owned(),
        message: "another hold of this session has the grant".to_owned(),
        details: Vec::new(),
    }
}
