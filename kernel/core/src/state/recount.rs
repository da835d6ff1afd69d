//! Compares everything that is derived from the records with a recount, and repairs it (rule R62).
//!
//! | derived data | where | in the hash |
//! |---|---|---|
//! | totals, such as the size of the state | [`Counters`] | no |
//! | usages of quotas and roles | index keys, see [`usage`] | no |
//! | indexes of sessions, waits, timers, mounts, uploads and maps | index keys | no |
//! | the number of nodes below a node, and its mark for attributes | the tree | no |
//! | the sums of a session, an event queue and a map | their records | yes |
//!
//! A server repairs the data outside the hash by itself. The hash is no such data: if it differs,
//! the records are in doubt (rule R27).

use std::collections::BTreeMap;

use folkmoot_proto::{SecretHash, SessionId};

use super::apply::ephemeral_bytes;
use super::committed::State;
use super::key::{Key, PathKey};
use super::progress;
use super::span::{Found, Span};
use super::store::{Store, indexes};
use super::usage::{self, UsageTally, Used};
use super::value::{Counters, Node, Value, event_bytes, reply_bytes};
use super::view::View;
use super::views::ViewId;

/// The old values of changed records that a recount may keep, in bytes. No limit of the state covers
/// this memory.
const KEPT_BYTES_MAX: u64 = 32 * 1024 * 1024;

/// Derived data that differs from a recount. Each kind appears once, with its first difference.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Miscount {
    #[error("the totals are {kept:?}, but a recount gives {counted:?}")]
    Totals {
        kept: Box<Counters>,
        counted: Box<Counters>,
    },
    #[error("the usages are {kept:?}, but a recount gives {counted:?}")]
    Usages { kept: Used, counted: Used },
    #[error("a total or a usage would have fallen below zero")]
    Underflow,
    #[error("an index or a count of the tree does not match the record {record:?}")]
    Index { record: Key },
    #[error("the record {record:?} has the sums {kept:?}, but a recount gives {counted:?}")]
    Record {
        record: Key,
        kept: [u64; 6],
        counted: [u64; 6],
    },
}

impl Miscount {
    /// Returns whether one server can correct it. A record changes only through the log.
    #[must_use]
    pub fn is_repairable(&self) -> bool {
        !matches!(self, Self::Record { .. })
    }
}

/// A recount in steps, of the state at its beginning.
#[derive(Debug)]
pub(crate) struct Recount {
    view: ViewId,
    tally: Tally,
    /// Whether the state has changed too much for the recount to continue.
    is_overrun: bool,
}

/// The derived data of a state at one moment, and what its records have added up to so far.
#[derive(Debug)]
struct Tally {
    kept: (Counters, Used),
    counters: Counters,
    usages: Option<UsageTally>,
    /// The sums in each record of a session, a queue or a map, and the counted ones.
    sums: BTreeMap<Key, ([u64; 6], [u64; 6])>,
    unindexed: Option<Key>,
}

impl State {
    /// Recounts the whole state at once, and returns the differences.
    #[must_use]
    pub fn miscounts(&self) -> Vec<Miscount> {
        let mut tally = Tally::new(self);
        self.visit_nodes("/", &mut |path, _| {
            if let Some(node) = self.node(path) {
                tally.add_node(self, &PathKey::new(path), node);
            }
        });
        usage::visit_records(self, &mut |key, value| tally.add_record(self, key, value));
        let mut reply = None;
        while let Some(key) = self.replies.key_after(reply.as_ref()) {
            if let Some(value) = self.value(&key) {
                tally.add_record(self, &key, value);
            }
            reply = Some(key);
        }
        tally.finish()
    }

    pub(crate) fn begin_recount(&mut self) -> Recount {
        Recount {
            tally: Tally::new(self),
            view: self.add_view(Span::Everything, None),
            is_overrun: false,
        }
    }

    /// Counts `records_max` further records, and as many more for each MiB of old values.
    /// Returns whether the recount is over.
    pub(crate) fn continue_recount(&mut self, recount: &mut Recount, records_max: usize) -> bool {
        let kept_bytes = self.views.kept_bytes(recount.view);
        recount.is_overrun = kept_bytes > KEPT_BYTES_MAX;
        // On a busy server, the recount hurries to end within its limit.
        let records_max = records_max * (1 + (kept_bytes >> 20) as usize);
        let mut done = 0;
        recount.is_overrun
            || self.walk_view(recount.view, &mut |state, key, found| {
                match (key, found) {
                    (Key::Node(path), Found::Node(node)) => {
                        recount.tally.add_node(state, path, node)
                    }
                    (_, Found::Value(value)) => recount.tally.add_record(state, key, value),
                    (_, Found::Node(_)) => {}
                }
                done += 1;
                done < records_max
            })
    }

    /// Returns the differences that a recount has found when it is over.
    pub(crate) fn end_recount(&mut self, recount: Recount) -> Vec<Miscount> {
        self.close_view(recount.view);
        match recount.is_overrun {
            true => Vec::from_iter(self.counters.has_underflowed.then_some(Miscount::Underflow)),
            false => recount.tally.finish(),
        }
    }

    /// Rebuilds all data that the hash does not cover, just as restoring a checkpoint does.
    pub(super) fn repair(&mut self) {
        drop(
            self.records
                .split_off(&Key::SessionBySecret(SecretHash([0; 32]))),
        );
        self.tree.derive_anew();
        let (mut counters, mut derived, mut done) = (Counters::default(), Vec::new(), 0);
        self.visit_nodes("/", &mut |path, data| {
            done += 1;
            progress::report(done);
            counters.count_node(path, None, Some(data));
            let node = self.node(path).filter(Node::is_ephemeral);
            derived.extend(node.and_then(|node| index_of_node(&PathKey::new(path), node)));
        });
        for (key, value) in &self.records {
            done += 1;
            progress::report(done);
            counters.count(key, None, Some(value));
            derived.extend(indexes(key, value));
            if let Key::Attributes(path) = key {
                self.tree.mark_attributes(path.as_str(), true);
            }
        }
        self.counters = counters;
        for (done, (key, value)) in derived.into_iter().enumerate() {
            progress::report(done);
            self.put(key, Some(value));
        }
        usage::count_anew(self, None);
    }

    /// Returns whether the present value of a record has its indexes. An index without a record shows
    /// in the size of the state.
    fn is_indexed(&self, key: &Key) -> bool {
        let has = |(index, value): (Key, Value)| self.value(&index) == Some(&value);
        match key {
            Key::Node(path) => self.tree.find(path.as_str()).is_none_or(|id| {
                let attributes = || self.value(&Key::Attributes(path.clone()));
                self.tree.is_counted(id)
                    && index_of_node(path, self.tree.node(id)).is_none_or(has)
                    && (!self.tree.has_attributes(id) || attributes().is_some())
            }),
            Key::Attributes(path) => {
                self.value(key).is_some() == self.shared_attributes(path.as_str()).is_some()
            }
            _ => (self.value(key)).is_none_or(|value| indexes(key, value).into_iter().all(has)),
        }
    }
}

fn index_of_node(path: &PathKey, node: Node<'_>) -> Option<(Key, Value)> {
    let owner = node.stat.ephemeral_owner?;
    Some((Key::EphemeralOf(owner, path.clone()), Value::Present))
}

impl Tally {
    fn new(state: &State) -> Self {
        Self {
            kept: (state.counters(), usage::kept(state)),
            counters: Counters::default(),
            usages: UsageTally::new(state),
            sums: BTreeMap::new(),
            unindexed: None,
        }
    }

    fn add_node(&mut self, state: &State, path: &PathKey, node: Node<'_>) {
        (self.counters).count_node(path.as_str(), None, Some(node.data));
        if let Some((index, value)) = index_of_node(path, node) {
            self.counters.count(&index, None, Some(&value));
        }
        if let Some(owner) = node.stat.ephemeral_owner {
            self.add_to_session(owner, [1, ephemeral_bytes(path.as_str()), 0, 0, 0, 0]);
        }
        if let Some(usages) = &mut self.usages {
            usages.add_node(path.as_str(), node.data);
            (usages.teams).add_node(path.as_str(), node.stat.ephemeral_owner, node.data);
        }
        self.check_indexes(state, &Key::Node(path.clone()));
    }

    fn add_record(&mut self, state: &State, key: &Key, value: &Value) {
        self.add_to_sums(key, value);
        // The size of a session includes its replies.
        if matches!(key, Key::Reply(..)) {
            return;
        }
        self.counters.count(key, None, Some(value));
        for (index, value) in indexes(key, value) {
            self.counters.count(&index, None, Some(&value));
        }
        if let Some(usages) = &mut self.usages {
            usages.add_record(key, value);
        }
        self.check_indexes(state, key);
    }

    fn check_indexes(&mut self, state: &State, key: &Key) {
        if self.unindexed.is_none() && !state.is_indexed(key) {
            self.unindexed = Some(key.clone());
        }
    }

    /// Notes the sums in a record, or adds the record to those of another one.
    fn add_to_sums(&mut self, key: &Key, value: &Value) {
        let mut keep = |sums| self.sums.entry(key.clone()).or_default().0 = sums;
        match (key, value) {
            (_, Value::Session(session)) => keep([
                session.ephemerals.into(),
                session.ephemeral_bytes,
                session.waits.into(),
                session.reply_bytes,
                session.completions.into(),
                session.completion_bytes,
            ]),
            (_, Value::EventQueue(queue)) => keep([queue.count(), queue.bytes, 0, 0, 0, 0]),
            (_, Value::Map(map)) => keep([map.partitions.into(), 0, 0, 0, 0, 0]),
            (&Key::HiddenMap(map), Value::HiddenMap(hidden)) => {
                self.sums.entry(Key::Map(map)).or_default().0 =
                    [hidden.partitions.into(), 0, 0, 0, 0, 0];
            }
            (_, Value::Wait(wait)) => self.add_to_session(wait.session, [0, 0, 1, 0, 0, 0]),
            (&Key::Reply(session, _), Value::Reply(reply)) => {
                self.add_to_session(session, [0, 0, 0, reply.bytes, 0, 0]);
            }
            (&Key::Completion(session, _), Value::Completion(completion)) => {
                self.add_to_session(session, [0, 0, 0, 0, 1, reply_bytes(&completion.reply)]);
            }
            (&Key::Event(mount, _), Value::Event(event)) => {
                self.add_to(Key::EventQueue(mount), [1, event_bytes(event), 0, 0, 0, 0]);
            }
            (&Key::Partition(map, _), _) => self.add_to(Key::Map(map), [1, 0, 0, 0, 0, 0]),
            _ => {}
        }
    }

    fn add_to_session(&mut self, session: SessionId, shares: [u64; 6]) {
        self.add_to(Key::Session(session), shares);
    }

    fn add_to(&mut self, record: Key, shares: [u64; 6]) {
        let (_, counted) = self.sums.entry(record).or_default();
        for (sum, share) in counted.iter_mut().zip(shares) {
            *sum += share;
        }
    }

    fn finish(mut self) -> Vec<Miscount> {
        let (counters, kept) = self.kept;
        let counted = self.usages.map(UsageTally::finish).unwrap_or_default();
        // The usages are index keys, which the totals include.
        let spaces = counted
            .space
            .keys()
            .map(|name| Key::SpaceOf(name.as_str().into()));
        let sessions = counted
            .sessions
            .keys()
            .map(|name| Key::SessionsOf(name.as_str().into()));
        let teams =
            (counted.teams.keys()).map(|(measure, team)| Key::TeamSum(*measure, team.clone()));
        for key in spaces.chain(sessions).chain(teams) {
            self.counters.count(&key, None, Some(&Value::Present));
        }
        let mut sums = self.sums.into_iter();
        let record = sums.find(|(_, (kept, counted))| kept != counted);
        let miscounts = [
            (kept != counted).then_some(Miscount::Usages { kept, counted }),
            (counters != self.counters).then(|| Miscount::Totals {
                kept: Box::new(counters),
                counted: Box::new(self.counters),
            }),
            self.unindexed.map(|record| Miscount::Index { record }),
            record.map(|(record, (kept, counted))| Miscount::Record {
                record,
                kept,
                counted,
            }),
        ];
        miscounts.into_iter().flatten().collect()
    }
}

/// Mistakes that a bug could make, for tests.
#[cfg(test)]
impl State {
    pub(crate) fn miscount_totals(&mut self, change: impl FnOnce(&mut Counters)) {
        change(&mut self.counters);
    }

    pub(crate) fn miscount_tree(&mut self, path: &str) {
        self.tree.miscount(self.tree.find(path).expect("a node"));
    }

    pub(crate) fn miscount_key(&mut self, key: Key, value: Option<Value>) {
        self.put(key, value);
    }
}
