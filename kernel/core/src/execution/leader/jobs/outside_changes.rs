//! Queues the event `outside-changed` for the mounts that read paths or groups outside (rule R84).
//!
//! The event has a transaction of its own, after the change is applied. So a write costs its sender the
//! same, however many mounts read it. A new leader cannot tell which changes its predecessor has
//! handled, and queues the event for all these mounts.
//!
//! The handler of the event can write nodes that another mount reads. Such a transaction is a
//! *reaction*, and its *depth* is the number of reactions in a row that it ends. A long chain is
//! slowed down, but never cut: a request can wait for its end.

use core::ops::ControlFlow;
use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::access::Patterns;
use folkmoot_proto::capability::CAPABILITIES;
use folkmoot_proto::effect::{Effect, MountEvent};
use folkmoot_proto::entry::Entry;
use folkmoot_proto::{LogTime, MountId, Tick, Zxid};

use super::Job;
use crate::access::capabilities::{allowed, readable_subtrees};
use crate::execution::ExecutionAction;
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::execution::leader::executor::LeaderTurn;
use crate::mutation::{self, Mutation};
use crate::plugin::PluginRuntime;
use crate::state::{AppliedTxn, Key, Notice, PathKey, State, Value, View};
use crate::transaction::TransactionBuilder;
use crate::turn::{Turn, Work};

/// The depth from which the events that a reaction causes are delayed.
const SLOW_DEPTH: u32 = 16;
/// The longest such delay, in milliseconds.
const DELAY_MS: u64 = 1_000;
/// The time within which the timer of a reaction continues that reaction, in milliseconds. A fair
/// queue continues its work in this way.
const CONTINUATION_MS: u64 = 1_000;
/// The number of mounts that get the event in one step.
const MOUNTS_PER_STEP: usize = 64;

#[derive(Debug, Default)]
pub(in crate::execution::leader) struct OutsideChanges {
    /// Whether this leader has read the capabilities of all mounts.
    has_begun: bool,
    /// The mounts that are allowed a path or a group, whether or not their teams may read it.
    readers: BTreeMap<MountId, Reader>,
    subtrees: Subtrees,
    /// The mounts that need the event, each with the lowest depth among its causes.
    pending: BTreeMap<MountId, u32>,
    /// The same for those whose event is delayed for its depth.
    delayed: BTreeMap<MountId, u32>,
    /// The end of the delay for all of them.
    delayed_until: Option<Tick>,
    /// The depths of the reactions that are not applied yet.
    reactions: BTreeMap<Zxid, u32>,
}

#[derive(Debug, Default)]
struct Reader {
    /// The tops of the subtrees that it may read now.
    tops: Vec<PathKey>,
    /// The depth of the cause of its queued event. That of a change which is no reaction is 0.
    cause: u32,
    /// The depth of its last reaction.
    depth: u32,
    /// The timers that are due until this time continue that reaction.
    continues_until: Option<LogTime>,
}

/// The readers of each subtree. A change is looked up once, however many mounts read it.
#[derive(Debug, Default)]
struct Subtrees {
    /// Positions in `readers`.
    tops: Patterns<usize>,
    readers: Vec<Vec<MountId>>,
}

impl Subtrees {
    fn new(readers: &BTreeMap<MountId, Reader>) -> Self {
        let mut by_top: BTreeMap<&str, Vec<MountId>> = BTreeMap::new();
        for (mount, reader) in readers {
            for top in &reader.tops {
                by_top.entry(top.as_str()).or_default().push(*mount);
            }
        }
        let mut subtrees = Self::default();
        for (top, mounts) in by_top {
            subtrees.tops.insert(top, subtrees.readers.len());
            subtrees.readers.push(mounts);
        }
        subtrees
    }
}

impl Job for OutsideChanges {
    const WORK: Option<Work> = Some(Work::OutsideChanges);

    fn run(leader: &mut Leader, cx: &mut Context, _: &mut dyn PluginRuntime) {
        let job = &mut leader.jobs.outside_changes;
        if !job.has_begun && leader.executor.is_settled(cx) {
            job.begin(cx.state());
        }
        job.advance_delay(cx);
        job.queue_events(&mut LeaderTurn::new(cx, &mut leader.executor));
    }

    fn is_ready(&self, _: &Leader, _: &Context, _: &dyn PluginRuntime) -> bool {
        !self.pending.is_empty()
    }

    fn due(&self, _: &Leader, _: &Context) -> Option<Tick> {
        self.delayed_until
    }

    fn applied(&mut self, state: &State, _: &Entry, txns: &[AppliedTxn]) {
        if !self.has_begun {
            return;
        }
        // The permissions come first, so that no event reveals a change after their loss.
        let mut changed = BTreeSet::new();
        for notice in txns.iter().flat_map(|txn| &txn.notices) {
            match notice {
                Notice::MountPut { mount } | Notice::MountRemoved { mount } => {
                    changed.insert(*mount);
                }
                Notice::AccessChanged => changed.extend(self.readers.keys()),
                _ => {}
            }
        }
        self.update_readers(state, changed);
        if !self.subtrees.readers.is_empty() && !mutation::is_on(Mutation::OutsideNotQueued) {
            self.note_changes(state, txns);
        }
        self.reactions.retain(|zxid, _| *zxid > state.zxid());
    }
}

impl OutsideChanges {
    /// Returns the depth of the transaction that handles an event, if that is a reaction.
    pub(in crate::execution::leader) fn reaction_to(
        &self,
        mount: MountId,
        event: &MountEvent,
    ) -> Option<u32> {
        let reader = self.readers.get(&mount)?;
        match event {
            MountEvent::OutsideChanged => Some(reader.cause.saturating_add(1)),
            MountEvent::Timer { due, .. } if Some(*due) <= reader.continues_until => {
                Some(reader.depth)
            }
            _ => None,
        }
    }

    /// Records a reaction, before its transaction ends.
    pub(in crate::execution::leader) fn reacted(
        &mut self,
        mount: MountId,
        depth: u32,
        builder: &TransactionBuilder,
    ) {
        let Some(reader) = self.readers.get_mut(&mount) else {
            return;
        };
        let (effects, completions) = builder.written();
        // Each wait needs a client's request, so a chain that keeps ending waits is finite.
        let is_progress =
            !completions.is_empty() && !mutation::is_on(Mutation::WaitersStallInChain);
        reader.depth = if is_progress { 0 } else { depth };
        let soon = builder.stamp().log_time.plus_millis(CONTINUATION_MS);
        for effect in effects {
            if let Effect::SetTimer { due, .. } = effect
                && *due <= soon
            {
                reader.continues_until = reader.continues_until.max(Some(*due));
            }
        }
        self.reactions.insert(builder.stamp().zxid, reader.depth);
    }

    fn begin(&mut self, state: &State) {
        self.has_begun = true;
        let names = state.children(CAPABILITIES, None, usize::MAX);
        let mounts = names.iter().filter_map(|id| id.parse().ok().map(MountId));
        self.update_readers(state, mounts.collect());
        if mutation::is_on(Mutation::OutsideLostWithLeader) {
            self.pending.clear();
        }
    }

    /// Reads the capabilities of some mounts. One that is new, or may now read something else, needs the
    /// event.
    fn update_readers(&mut self, state: &State, mounts: BTreeSet<MountId>) {
        let mut is_stale = false;
        for mount in mounts {
            let tops = tops_outside(state, mount);
            if tops.as_ref() == self.readers.get(&mount).map(|reader| &reader.tops) {
                continue;
            }
            is_stale = true;
            if let Some(tops) = tops {
                self.readers.entry(mount).or_default().tops = tops;
                self.pending.insert(mount, 0);
            } else {
                self.readers.remove(&mount);
                self.pending.remove(&mount);
            }
        }
        if is_stale {
            self.subtrees = Subtrees::new(&self.readers);
        }
    }

    fn note_changes(&mut self, state: &State, txns: &[AppliedTxn]) {
        // The lowest depth for each changed subtree, and the mount to which the changed node belongs.
        let mut changed: BTreeMap<(usize, Option<MountId>), u32> = BTreeMap::new();
        for txn in txns {
            let depth = self.reactions.get(&txn.zxid).copied().unwrap_or(0);
            for change in &txn.changes {
                for subtree in self.subtrees.tops.matching(&change.path) {
                    let owner = state.mount_covering(&change.path).map(|mount| mount.id);
                    keep_lowest(&mut changed, (*subtree, owner), depth);
                }
            }
        }
        for ((subtree, owner), depth) in changed {
            let readers = self.subtrees.readers.get(subtree).into_iter().flatten();
            for mount in readers.filter(|mount| Some(**mount) != owner) {
                if depth < SLOW_DEPTH || mutation::is_on(Mutation::EndlessReactions) {
                    keep_lowest(&mut self.pending, *mount, depth);
                } else {
                    keep_lowest(&mut self.delayed, *mount, depth);
                }
            }
        }
    }

    /// Begins the delay if a mount needs one, and makes the events pending at its end.
    fn advance_delay(&mut self, cx: &mut Context) {
        let now = cx.tick();
        if !self.delayed.is_empty() {
            self.delayed_until.get_or_insert(now.plus_millis(DELAY_MS));
        }
        if self.delayed_until.take_if(|until| *until <= now).is_none() {
            return;
        }
        for (id, depth) in core::mem::take(&mut self.delayed) {
            keep_lowest(&mut self.pending, id, depth);
            if depth == SLOW_DEPTH
                && let Some(mount) = cx.state().mount(id).map(|mount| mount.path.clone())
            {
                let line = format!(
                    "the event {} is delayed after {SLOW_DEPTH} reactions in a row: mounts that read \
                     each other must write only if something has changed",
                    MountEvent::OUTSIDE_CHANGED
                );
                cx.act(ExecutionAction::GuestLog { mount, line });
            }
        }
    }

    fn queue_events(&mut self, turn: &mut impl Turn) {
        for _ in 0..MOUNTS_PER_STEP {
            if self.pending.is_empty() || !turn.may_execute() {
                return;
            }
            if let Some((mount, cause)) = self.pending.pop_first()
                && let Some(reader) = self.readers.get_mut(&mount)
                && turn.view().mount(mount).is_some()
            {
                if is_queued(turn.view(), mount) && !mutation::is_on(Mutation::OutsideNotCombined) {
                    reader.cause = reader.cause.min(cause);
                } else {
                    reader.cause = cause;
                    turn.transact(|builder| builder.queue_event(mount, MountEvent::OutsideChanged));
                }
            }
        }
    }
}

/// Returns the subtrees that a mount may read, or none if it is allowed no path and no group. A bad
/// value allows nothing (rule R76).
fn tops_outside(state: &State, mount: MountId) -> Option<Vec<PathKey>> {
    let allowed = allowed(state, mount, &state.mount(mount)?.path).ok()?;
    let reads = allowed.iter().any(|it| it.capability.target().is_some());
    reads.then(|| readable_subtrees(&allowed))
}

/// Returns whether a mount has the event in its queue. Its handler then sees all earlier changes.
fn is_queued(view: &impl View, mount: MountId) -> bool {
    let mut is_found = false;
    view.scan(
        &Key::Event(mount, 0),
        &mut |key, value| match (key, value) {
            (Key::Event(owner, _), Value::Event(event)) if *owner == mount && !is_found => {
                is_found = **event == MountEvent::OutsideChanged;
                ControlFlow::Continue(())
            }
            _ => ControlFlow::Break(()),
        },
    );
    is_found
}

fn keep_lowest<K: Ord>(depths: &mut BTreeMap<K, u32>, key: K, depth: u32) {
    let lowest = depths.entry(key).or_insert(depth);
    *lowest = depth.min(*lowest);
}
