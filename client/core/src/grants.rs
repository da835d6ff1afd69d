//! Follows the grants of a session: their nodes, their durations and their revocations (rule R49).
//!
//! The session watches the node of each grant, and its own node below `/folkmoot/revocations`. This
//! begins a moment after the grant, so that a short hold costs nothing beyond its two requests.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::client::{
    ChangeKind, Guard, Query, ReadOutcome, ReadRefusal, Watch, WatchScope,
};
use folkmoot_proto::session::Revocations;
use folkmoot_proto::{ReadId, Tick, WatchId};

use crate::heartbeats::HEARTBEATS_PER_TIMEOUT;
use crate::{
    CLOCK_DRIFT_PERMILLE, LeaseView, Output, ReadAnswer, SessionCore, SessionState, WatchEvent,
};

/// The time after which a new grant is watched, unless the program sends something before.
const WATCH_AFTER_MS: u64 = 20;
/// The number of watches for grants, which leaves most of a session's watches to the program.
/// Further grants are read as often as heartbeats are sent.
const WATCHES_MAX: usize = 128;
/// The part of the session timeout between the loss of a revoked grant and its release, in which the
/// program reacts to the loss.
const RELEASE_DIVISOR: u64 = 10;

/// Identifies a grant that is followed. The caller chooses it.
pub type GrantKey = u64;

/// An event for the holder of a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GrantEvent {
    /// The grant ends earlier than before. The lease of the session limits it too.
    Shortened(LeaseView),
    /// The grant was revoked and is lost, but the program has not released it. Release it now, or
    /// the cluster ends the whole session.
    Release,
}

/// Returns the lease of a grant, apart from that of its session. If the grant has a duration, that
/// counts from `asked`: the time before its request was sent.
#[must_use]
pub fn grant_lease(now: Tick, timeout_ms: u64, duration: Option<(Tick, u64)>) -> LeaseView {
    let (mut jeopardy_at, mut expires_at) = (Tick(u64::MAX), Tick(u64::MAX));
    if let Some((asked, millis)) = duration {
        let micros = millis.saturating_mul(1000 - CLOCK_DRIFT_PERMILLE);
        expires_at = Tick(asked.0.saturating_add(micros));
        let left = expires_at.0.saturating_sub(now.0);
        jeopardy_at = Tick(expires_at.0 - left.min(timeout_ms.saturating_mul(1000)) / 3);
    }
    LeaseView {
        state: SessionState::Active,
        jeopardy_at,
        expires_at,
    }
}

/// A node that is watched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Revocations,
    Grant(GrantKey),
}

#[derive(Debug)]
struct Held {
    guard: Guard,
    lease: LeaseView,
    is_revoked: bool,
}

/// The grants of one session. It uses the watches and reads of a [`SessionCore`]: pass all outputs
/// of that through [`Grants::filter`].
#[derive(Debug, Default)]
pub struct Grants {
    held: BTreeMap<GrantKey, Held>,
    /// The grants that were never looked at, and the time for the first look.
    new: Vec<GrantKey>,
    new_at: Option<Tick>,
    watches: BTreeMap<WatchId, Subject>,
    watched: BTreeMap<Subject, WatchId>,
    reads: BTreeMap<ReadId, Subject>,
    /// The time of the next look at the nodes without a watch.
    again_at: Option<Tick>,
    revocations: Revocations,
    releases: BTreeSet<(Tick, GrantKey)>,
    events: VecDeque<(GrantKey, GrantEvent)>,
}

impl Grants {
    /// Follows a grant that the session has received. `lease` is from [`grant_lease`].
    pub fn follow(&mut self, now: Tick, key: GrantKey, guard: Guard, lease: LeaseView) {
        let held = Held {
            guard,
            lease,
            is_revoked: false,
        };
        self.held.insert(key, held);
        // The caller can use a key again, and the revocation of the former grant does not apply.
        self.releases.retain(|(_, of)| *of != key);
        self.new.push(key);
        self.new_at.get_or_insert(now.plus_millis(WATCH_AFTER_MS));
    }

    /// Stops following a grant. Call this before you submit its release.
    pub fn forget(&mut self, core: &mut SessionCore, key: GrantKey) {
        self.held.remove(&key);
        self.unwatch(core, Subject::Grant(key));
        if self.held.is_empty() {
            self.unwatch(core, Subject::Revocations);
            self.new.clear();
            (self.new_at, self.again_at) = (None, None);
        }
    }

    /// Watches the new grants. Call this before you submit a request or a read of the program: its
    /// reply then follows the end of every grant that it reflects (rule R28).
    pub fn watch_new(&mut self, now: Tick, core: &mut SessionCore) {
        if self.new_at.take().is_none() {
            return;
        }
        if !self.watched.contains_key(&Subject::Revocations) {
            self.look_at(now, core, Subject::Revocations);
        }
        for key in std::mem::take(&mut self.new) {
            self.look_at(now, core, Subject::Grant(key));
            // A session that acquires a lock again gets the same grant.
            self.check_revoked(now, core, key);
        }
    }

    /// Returns the time at which to call [`Grants::handle_timeout`].
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Tick> {
        let release = self.releases.first().map(|(at, _)| *at);
        let times = [self.new_at, self.again_at, release];
        times.into_iter().flatten().min()
    }

    /// Handles the timeouts that are due.
    pub fn handle_timeout(&mut self, now: Tick, core: &mut SessionCore) {
        if self.new_at.is_some_and(|at| at <= now) {
            self.watch_new(now, core);
        }
        if self.again_at.take_if(|at| *at <= now).is_some() {
            self.look_again(now, core);
        }
        while let Some(&(at, key)) = self.releases.first()
            && at <= now
        {
            self.releases.pop_first();
            if let Some(Held { guard, lease, .. }) = self.held.get(&key) {
                assert!(
                    lease.expires_at <= now,
                    "{guard:?} would be released at {now}, before it is lost: {lease:?}"
                );
                self.forget(core, key);
                self.events.push_back((key, GrantEvent::Release));
            }
        }
    }

    /// Returns the next event for a holder.
    pub fn poll_event(&mut self) -> Option<(GrantKey, GrantEvent)> {
        self.events.pop_front()
    }

    /// Handles an output of the session. Returns it, unless it only concerns grants.
    pub fn filter(&mut self, now: Tick, core: &mut SessionCore, output: Output) -> Option<Output> {
        match output {
            Output::Watch(id, event) if self.watches.contains_key(&id) => {
                self.watch_received(now, core, id, event);
            }
            Output::ReadAnswer(answer) if self.reads.contains_key(&answer.id) => {
                self.read_answered(now, core, answer);
            }
            Output::ReadUnanswered { id, .. } if self.reads.remove(&id).is_some() => {}
            // Only the present state matters. A resumed watch would need all events since, and would
            // move the session to another server if this one lacks them.
            Output::Attached { .. } if !self.held.is_empty() => {
                (self.new_at, self.again_at) = (None, None);
                self.new.clear();
                for subject in self.subjects() {
                    self.unwatch(core, subject);
                    self.look_at(now, core, subject);
                }
                return Some(output);
            }
            output => return Some(output),
        }
        None
    }

    fn subjects(&self) -> Vec<Subject> {
        let revocations = (!self.held.is_empty()).then_some(Subject::Revocations);
        let grants = self.held.keys().copied().map(Subject::Grant);
        revocations.into_iter().chain(grants).collect()
    }

    /// Watches a node if possible, and then reads it, so that no change falls between the two.
    fn look_at(&mut self, now: Tick, core: &mut SessionCore, subject: Subject) {
        let path = match subject {
            Subject::Revocations => core.session.map(Revocations::path),
            Subject::Grant(key) => self.held.get(&key).map(|held| held.guard.path.clone()),
        };
        let Some(path) = path.filter(|_| !core.closing && !core.is_over()) else {
            return;
        };
        let with_data = subject == Subject::Revocations;
        if self.watches.len() >= WATCHES_MAX && !with_data {
            self.look_later(now, core);
        } else if !self.watched.contains_key(&subject) {
            let id = core.submit_watch(Watch {
                id: WatchId::ZERO,
                path: path.clone(),
                scope: WatchScope::Node,
                from: None,
                with_snapshot: false,
                with_data,
            });
            self.watches.insert(id, subject);
            self.watched.insert(subject, id);
        }
        let query = match with_data {
            true => Query::Get { path },
            false => Query::Exists { path },
        };
        self.reads.insert(core.submit_read(false, query), subject);
    }

    fn look_later(&mut self, now: Tick, core: &SessionCore) {
        let pause_ms = u64::from(core.timeout_ms) / HEARTBEATS_PER_TIMEOUT;
        self.again_at.get_or_insert(now.plus_millis(pause_ms));
    }

    /// Looks at the nodes without a watch. During an outage, their reads must not pile up.
    fn look_again(&mut self, now: Tick, core: &mut SessionCore) {
        if !self.reads.is_empty() {
            return self.look_later(now, core);
        }
        for subject in self.subjects() {
            if !self.watched.contains_key(&subject) {
                self.look_at(now, core, subject);
            }
        }
    }

    fn unwatch(&mut self, core: &mut SessionCore, subject: Subject) {
        if let Some(id) = self.watched.remove(&subject) {
            self.watches.remove(&id);
            core.end_watch(id);
        }
    }

    fn watch_received(
        &mut self,
        now: Tick,
        core: &mut SessionCore,
        id: WatchId,
        event: WatchEvent,
    ) {
        let Some(&subject) = self.watches.get(&id) else {
            return;
        };
        match (subject, event) {
            (Subject::Grant(key), WatchEvent::Events { changes, .. })
                if changes.iter().any(|of| of.kind == ChangeKind::Deleted) =>
            {
                self.ended(now, core, key);
            }
            (Subject::Revocations, WatchEvent::Events { changes, .. }) => {
                if let Some(change) = changes.last() {
                    self.revoked(now, core, &change.data);
                }
            }
            (_, WatchEvent::Ended(_)) => {
                self.unwatch(core, subject);
                self.look_later(now, core);
            }
            _ => {}
        }
    }

    fn read_answered(&mut self, now: Tick, core: &mut SessionCore, answer: ReadAnswer) {
        let Some(subject) = self.reads.remove(&answer.id) else {
            return;
        };
        match (subject, answer.result) {
            (Subject::Grant(key), Ok(ReadOutcome::Exists(stat))) => {
                let token = self.held.get(&key).map(|held| held.guard.token);
                if stat.map(|stat| stat.czxid) != token {
                    self.ended(now, core, key);
                }
            }
            (Subject::Grant(key), Err(ReadRefusal::BadPath { .. })) => self.ended(now, core, key),
            (Subject::Revocations, Ok(ReadOutcome::Node { data, .. })) => {
                self.revoked(now, core, &data);
            }
            (Subject::Revocations, Err(ReadRefusal::NoNode { .. })) => {}
            // Without the read, the watch leaves a gap.
            _ => {
                self.unwatch(core, subject);
                self.look_later(now, core);
            }
        }
    }

    /// Handles a grant whose node is gone.
    fn ended(&mut self, now: Tick, core: &mut SessionCore, key: GrantKey) {
        self.shorten(key, now, now);
        self.forget(core, key);
    }

    /// Handles the value of the session's node with revocations.
    fn revoked(&mut self, now: Tick, core: &SessionCore, value: &[u8]) {
        self.revocations = Revocations::parse(value);
        for key in self.held.keys().copied().collect::<Vec<_>>() {
            self.check_revoked(now, core, key);
        }
    }

    /// Gives the holder of a revoked grant one session timeout to stop.
    fn check_revoked(&mut self, now: Tick, core: &SessionCore, key: GrantKey) {
        let Some(held) = self.held.get_mut(&key) else {
            return;
        };
        if held.is_revoked || !self.revocations.covers(&held.guard.path, held.guard.token) {
            return;
        }
        held.is_revoked = true;
        let timeout_ms = u64::from(core.timeout_ms);
        let lost_at = now.plus_millis(timeout_ms);
        self.shorten(key, now, lost_at);
        let release_at = match mutation::is_on(Mutation::ReleaseBeforeLost) {
            true => now,
            false => lost_at.plus_millis(timeout_ms / RELEASE_DIVISOR),
        };
        self.releases.insert((release_at, key));
    }

    fn shorten(&mut self, key: GrantKey, jeopardy_at: Tick, expires_at: Tick) {
        if let Some(Held { lease, .. }) = self.held.get_mut(&key) {
            lease.jeopardy_at = lease.jeopardy_at.min(jeopardy_at);
            lease.expires_at = lease.expires_at.min(expires_at);
            self.events.push_back((key, GrantEvent::Shortened(*lease)));
        }
    }
}
