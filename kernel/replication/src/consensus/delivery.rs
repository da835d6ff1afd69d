//! Delivers committed entries to execution, and reads old entries from disk, for execution and for
//! peers.

use folkmoot_proto::entry::Entry;
use folkmoot_proto::{LogIndex, ServerId, Tick};

use super::log_view::before;
use super::progress::ProgressState;
use super::{Action, Consensus, ConsensusEvent, LogRead, LogReadId, LogReadRequest, RoleState};
use crate::mutation::{self, Mutation};

impl Consensus {
    /// Returns the last entry that is committed, and durable on this server (rule R17). Returns none
    /// until the hard state is durable too. Otherwise this server could restart in an earlier term,
    /// and accept the log of a leader that never had these entries.
    pub(super) fn deliverable(&self) -> Option<LogIndex> {
        let term_is_durable =
            self.out.hard_state_is_durable() || mutation::is_on(Mutation::ApplyBeforeTerm);
        let durable = if mutation::is_on(Mutation::ApplyUndurable) {
            self.log.last_index()
        } else {
            self.out.durable()
        };
        let awaits_snapshot = self.delivered < self.log.base_index();
        (term_is_durable && !awaits_snapshot).then(|| self.commit.min(durable))
    }

    /// Delivers those entries once they are marked (rule R77), in order and without gaps.
    ///
    /// If execution falls behind, it gets no more entries than it has room for. The rest stays on
    /// disk instead of in memory, and votes and acknowledgements continue (rule R7).
    pub(super) fn deliver(&mut self) {
        let Some(deliverable) = self.deliverable() else {
            return;
        };
        let up_to = deliverable.min(self.marked());
        let from = self.delivered.next();
        if from > up_to || self.delivery_read.is_some() {
            return;
        }
        let bytes_max = (self.config.unapplied_bytes_max).min(self.config.allowance_bytes);
        let room = bytes_max.saturating_sub(self.unapplied.bytes());
        if room == 0 && !self.unapplied.is_empty() {
            return self.evict(up_to);
        }
        match self.log.cached(from, up_to, room) {
            Some(entries) => self.deliver_entries(entries),
            None => self.read_for_delivery(from, up_to, room),
        }
    }

    fn read_for_delivery(&mut self, from: LogIndex, up_to: LogIndex, room: usize) {
        let id = self.next_log_read;
        self.next_log_read = LogReadId(id.0 + 1);
        self.delivery_read = Some(id);
        self.out.push(Action::ReadLog(LogReadRequest {
            id,
            from,
            to: up_to.min(before(self.log.cached_first())),
            bytes_max: self.config.append_bytes_max.min(room),
        }));
    }

    /// Reports that execution has applied the entries up to `index`, which makes room for more. A
    /// report from before a snapshot was installed has no effect.
    pub fn handle_applied(&mut self, now: Tick, index: LogIndex) {
        self.begin(now);
        self.applied = index;
        self.unapplied.remove_up_to(index);
        self.deliver();
    }

    fn deliver_entries(&mut self, entries: Vec<Entry>) {
        for entry in &entries {
            assert!(
                entry.index == self.delivered.next() && entry.index <= self.commit,
                "entry {} would be delivered to execution after {}, commit is {}",
                entry.index,
                self.delivered,
                self.commit,
            );
            self.delivered = entry.index;
            self.unapplied.add(entry);
        }
        self.out.push(ConsensusEvent::Committed { entries });
        if let RoleState::Leader(leader) = &mut self.role {
            leader.delivered(self.delivered);
        }
        self.evict(self.delivered);
    }

    fn evict(&mut self, up_to: LogIndex) {
        let bytes_max = self.config.cache_bytes_max.min(self.config.allowance_bytes);
        self.log.evict(up_to, bytes_max);
    }

    /// Limits the recent entries in memory, and the unapplied ones, to `bytes` each (rule R51).
    pub fn set_allowance(&mut self, bytes: usize) {
        self.config.allowance_bytes = bytes;
        self.evict(self.delivered);
    }

    /// Handles the result of a `ReadLog` action.
    pub fn handle_log_read(&mut self, now: Tick, read: LogRead) {
        self.begin(now);
        if self.delivery_read == Some(read.id) {
            self.delivery_read = None;
            assert!(
                !read.entries.is_empty(),
                "the log no longer has entry {}, which is not applied yet",
                self.delivered.next(),
            );
            self.deliver_entries(read.entries);
            self.deliver();
        } else if let Some(peer) = self.reading_peer(read.id) {
            self.send_read_entries(peer, read.entries);
        }
    }

    /// Returns the peer for which these entries were read.
    fn reading_peer(&self, id: LogReadId) -> Option<ServerId> {
        let RoleState::Leader(leader) = &self.role else {
            return None;
        };
        let mut peers = leader.peers.iter();
        peers
            .find(|(_, progress)| progress.reading.is_some_and(|(read, _)| read == id))
            .map(|(peer, _)| *peer)
    }

    fn send_read_entries(&mut self, to: ServerId, entries: Vec<Entry>) {
        let RoleState::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(progress) = leader.peers.get_mut(&to) else {
            return;
        };
        let Some((_, from)) = progress.reading.take() else {
            return;
        };
        // A read for an earlier `next_index` is obsolete, even if it found that the log no longer
        // has the entry.
        let is_wanted = from == progress.next_index && progress.may_send(&self.config);
        if is_wanted && entries.is_empty() {
            progress.state = ProgressState::Snapshot(None);
            self.out.push(Action::SnapshotNeeded {
                to,
                term: self.term,
            });
        } else if is_wanted {
            self.send_append(to, entries);
        }
        self.send_appends(to);
    }

    /// Passes a new commit index to admission and membership.
    pub(super) fn commit_servers(&mut self) {
        let commit = match mutation::is_on(Mutation::JoinUncommitted) {
            true => self.log.last_index(),
            false => self.commit,
        };
        let committed = self.membership.committed(commit);
        let record = committed.and_then(|servers| self.admission.handle_committed(servers));
        self.persist_any(record);
        let votes = self.admission.is_admitted() && self.damage.is_none();
        self.membership.commit(self.commit, votes, &mut self.out);
    }
}
