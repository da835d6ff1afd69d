//! The sessions of each team, and the results that they keep (rule R55).
//!
//! *Results* are unacknowledged replies and completions, and the nodes in which ZooKeeper's clients get
//! the results of calls. They belong to no target, and so to no quota. The sums are index keys, like
//! those of [`usage`](super::usage).

use core::ops::ControlFlow;
use std::collections::BTreeMap;

use folkmoot_proto::SessionId;
use folkmoot_proto::access::{Access, Team};
use folkmoot_proto::zookeeper::CALL_RESULTS;

use super::key::{Key, PathKey, is_within};
use super::size::{node_bytes, record_bytes};
use super::store::Store;
use super::value::Value;
use super::view::View;

/// A session's replies count in whole steps of this size, so that most requests change no sum.
const STEP_BYTES: u64 = 8 * 1024;
/// The size of a completion's record, without its reply.
const COMPLETION_BYTES: u64 = 160;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Measure {
    Sessions,
    ResultBytes,
}

/// The sums that are not 0, for each team and, under `None`, for all teams together.
pub type Sums = BTreeMap<(Measure, Option<Team>), u64>;

/// Returns the sum of a team, or of all teams.
pub fn sum(view: &impl View, measure: Measure, team: Option<&Team>) -> u64 {
    match view.value(&Key::TeamSum(measure, team.cloned())) {
        Some(Value::Count(count)) => *count,
        _ => 0,
    }
}

fn kept_bytes(key: &Key, value: Option<&Value>) -> u64 {
    let Some(value @ Value::Session(session)) = value else {
        return 0;
    };
    // A damaged checkpoint is counted before it is refused, and can have any numbers.
    let completions = session.completion_bytes.min(u32::MAX.into());
    let bytes =
        record_bytes(key, value) + completions + u64::from(session.completions) * COMPLETION_BYTES;
    bytes - bytes % STEP_BYTES
}

/// The node's access control list and its index repeat its path.
fn result_bytes(path: &str, data: Option<&[u8]>) -> u64 {
    data.map_or(0, |data| node_bytes(path, data) + 2 * node_bytes(path, &[]))
}

fn bytes_in_session(view: &impl View, session: SessionId) -> u64 {
    let key = Key::Session(session);
    let mut bytes = kept_bytes(&key, view.value(&key));
    view.scan(
        &Key::EphemeralOf(session, PathKey::new(CALL_RESULTS)),
        &mut |key, _| match key {
            Key::EphemeralOf(owner, path) if *owner == session && path.is_within(CALL_RESULTS) => {
                bytes += result_bytes(
                    path.as_str(),
                    view.node(path.as_str()).map(|node| node.data),
                );
                ControlFlow::Continue(())
            }
            _ => ControlFlow::Break(()),
        },
    );
    bytes
}

fn team_in(view: &impl View, session: SessionId) -> Option<Team> {
    view.access()?
        .identity_team(&view.credential(session)?.identity)
}

fn shift<S: Store>(store: &mut S, measure: Measure, team: Option<Team>, before: u64, after: u64) {
    if team.is_none() || before == after {
        return;
    }
    for team in [team, None] {
        let count = (sum(store, measure, team.as_ref()) + after).checked_sub(before);
        if count.is_none() {
            store.note_underflow();
        }
        let count = count.filter(|count| *count > 0).map(Value::Count);
        store.put(Key::TeamSum(measure, team), count);
    }
}

/// Counts a record that is about to get this value, or to be deleted.
pub(super) fn count_record<S: Store>(store: &mut S, key: &Key, value: Option<&Value>) {
    match *key {
        Key::Session(session) if store.counters().team_sums > 0 => {
            let (before, after) = (kept_bytes(key, store.value(key)), kept_bytes(key, value));
            if before != after {
                let team = team_in(store, session);
                shift(store, Measure::ResultBytes, team, before, after);
            }
        }
        Key::Credential(session) => {
            let from = team_in(store, session);
            let to = match (store.access(), value) {
                (Some(access), Some(Value::Credential(new))) => access.identity_team(&new.identity),
                _ => None,
            };
            if from != to {
                let bytes = bytes_in_session(store, session);
                for (measure, amount) in [(Measure::Sessions, 1), (Measure::ResultBytes, bytes)] {
                    shift(store, measure, from.clone(), amount, 0);
                    shift(store, measure, to.clone(), 0, amount);
                }
            }
        }
        _ => {}
    }
}

/// The same for a node. `creator` is the owner of a new one.
pub(super) fn count_node<S: Store>(
    store: &mut S,
    path: &str,
    creator: Option<SessionId>,
    data: Option<&[u8]>,
) {
    if !is_within(path, CALL_RESULTS) {
        return;
    }
    let node = store.node(path);
    let before = result_bytes(path, node.as_ref().map(|node| node.data));
    let owner = node.map_or(creator, |node| node.stat.ephemeral_owner);
    let team = owner.and_then(|owner| team_in(store, owner));
    shift(
        store,
        Measure::ResultBytes,
        team,
        before,
        result_bytes(path, data),
    );
}

/// Counts the sums from the sessions of a state.
pub(super) fn count(view: &impl View) -> Sums {
    let sessions = view.sessions().into_iter();
    add_up(sessions.filter_map(|id| Some((team_in(view, id)?, bytes_in_session(view, id)))))
}

fn add_up(sessions: impl Iterator<Item = (Team, u64)>) -> Sums {
    let mut sums = Sums::new();
    for (team, bytes) in sessions {
        for team in [Some(team), None] {
            *sums.entry((Measure::Sessions, team.clone())).or_default() += 1;
            *sums.entry((Measure::ResultBytes, team)).or_default() += bytes;
        }
    }
    sums.retain(|_, sum| *sum > 0);
    sums
}

/// Counts the same from nodes and records in any order, without indexes (rule R62).
#[derive(Debug, Default)]
pub(super) struct TeamTally(BTreeMap<SessionId, (Option<Team>, u64)>);

impl TeamTally {
    pub(super) fn add_node(&mut self, path: &str, owner: Option<SessionId>, data: &[u8]) {
        if let Some(owner) = owner.filter(|_| is_within(path, CALL_RESULTS)) {
            self.0.entry(owner).or_default().1 += result_bytes(path, Some(data));
        }
    }

    pub(super) fn add_record(&mut self, access: &Access, key: &Key, value: &Value) {
        match (key, value) {
            (&Key::Session(id), _) => {
                self.0.entry(id).or_default().1 += kept_bytes(key, Some(value))
            }
            (&Key::Credential(id), Value::Credential(credential)) => {
                self.0.entry(id).or_default().0 = access.identity_team(&credential.identity);
            }
            _ => {}
        }
    }

    pub(super) fn finish(self) -> Sums {
        add_up(
            self.0
                .into_values()
                .filter_map(|(team, bytes)| Some((team?, bytes))),
        )
    }
}
