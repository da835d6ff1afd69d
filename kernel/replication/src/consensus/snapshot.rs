//! Snapshots for followers whose next entries are no longer in the log (Raft §7). Their content is
//! transferred outside consensus.

use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::{LogIndex, ServerId, Term, Tick};

use super::backlog::Backlog;
use super::configuration::Configuration;
use super::log_view::LogView;
use super::progress::{Progress, ProgressState};
use super::validation::{is_reachable, stop_for_lost_safety};
use super::{Action, Consensus, ConsensusEvent, RoleState};
use crate::log::LogRecord;

/// Election timeouts for which the log is kept for a peer that is catching up and has stopped
/// answering.
const CATCH_UP_TIMEOUTS: u64 = 4;

/// Election timeouts before the next snapshot is sent to a peer that did not accept one: its disk
/// may be full.
const REFUSED_TIMEOUTS: u64 = 10;

impl Consensus {
    /// Installs a snapshot whose files are complete and synced (rule R25); `offered_in` is the term
    /// of the leader that sent it. `SnapshotInstalled` follows once the log record of the snapshot
    /// is durable. If the log already has the snapshot's entry, or the snapshot is invalid,
    /// `DiscardSnapshot` follows instead.
    ///
    /// The server adopts the term, as it does with every message: an entry that is committed in
    /// that term may be missing in the log of an earlier leader, from which this server must not
    /// accept entries any longer.
    pub fn snapshot_installed(&mut self, now: Tick, offered_in: Term, meta: StateMeta) {
        self.begin(now);
        let has_it = self.log.term_at(meta.index) == Some(meta.term);
        let term = offered_in.max(meta.term);
        // The leader of this term has sent another entry, which this server may have acknowledged.
        let contradicts_leader = term <= self.term && meta.index <= self.following.verified;
        let is_valid = is_reachable(term, meta.index) && !contradicts_leader;
        if meta.index <= self.commit || has_it || !is_valid {
            return self.out.push(Action::DiscardSnapshot { meta });
        }
        let (Ok(configuration), Ok(bootstrap)) = (
            Configuration::from_state(&meta),
            Bootstrap::from_bytes(&meta.bootstrap),
        ) else {
            return self.out.push(Action::DiscardSnapshot { meta });
        };
        if term > self.term {
            self.adopt_term(term, None);
        }
        if self.leads() {
            stop_for_lost_safety(format_args!(
                "the leader of term {} lacks entry {}, which is committed",
                self.term, meta.index,
            ));
        }
        self.out.replaced(self.commit);
        self.log = LogView::after(meta.index, meta.term, meta.zxid);
        self.commit = meta.index;
        self.delivery_read = None;
        self.following.verified = self.following.verified.max(meta.index);
        self.admission.set_founders(bootstrap.voters());
        self.membership
            .install(meta.index, configuration, &mut self.out);
        self.persist(vec![LogRecord::SnapshotInstalled { meta }]);
        self.commit_servers();
    }

    /// Makes execution continue on the snapshot, whose log record is now durable.
    pub(super) fn finish_install(&mut self, meta: StateMeta) {
        self.delivered = meta.index;
        self.unapplied = Backlog::default();
        self.out.push(ConsensusEvent::SnapshotInstalled { meta });
    }

    /// Reports that a snapshot is being sent to the peer. The peer then needs the log after the
    /// entry `last`.
    pub fn snapshot_begun(&mut self, now: Tick, peer: ServerId, last: LogIndex) {
        self.begin(now);
        if let Some(progress) = self.progress_in_snapshot(peer) {
            progress.state = ProgressState::Snapshot(Some(last));
        }
    }

    /// Reports that the peer has received the whole snapshot. Appends continue after it as soon as
    /// the peer answers.
    pub fn snapshot_sent(&mut self, now: Tick, peer: ServerId) {
        self.begin(now);
        if let Some(progress) = self.progress_in_snapshot(peer) {
            if let ProgressState::Snapshot(Some(last)) = progress.state {
                progress.next_index = last.next();
            }
            progress.answered_at = Some(now);
            progress.probe_after_answer(now);
        }
    }

    /// Reports that a snapshot did not begin, or ended early. `SnapshotNeeded` follows again when
    /// the peer answers a heartbeat; if the snapshot had begun, only after a pause.
    pub fn snapshot_failed(&mut self, now: Tick, peer: ServerId) {
        self.begin(now);
        let pause_ms = REFUSED_TIMEOUTS * self.config.election_timeout_ms;
        if let Some(progress) = self.progress_in_snapshot(peer) {
            let had_begun = matches!(progress.state, ProgressState::Snapshot(Some(_)));
            progress.probe_after_answer(match had_begun {
                true => now.plus_millis(pause_ms),
                false => now,
            });
        }
    }

    /// Returns the record of a peer if it needs or receives a snapshot.
    fn progress_in_snapshot(&mut self, peer: ServerId) -> Option<&mut Progress> {
        let RoleState::Leader(leader) = &mut self.role else {
            return None;
        };
        let progress = leader.peers.get_mut(&peer)?;
        matches!(progress.state, ProgressState::Snapshot(_)).then_some(progress)
    }

    /// Returns to appends once the peer has the entries for which it needed a snapshot: those up to
    /// the log's base, or a damaged entry after it.
    pub(super) fn leave_snapshot(&mut self, peer: ServerId, verified: LogIndex) {
        let base = self.log.base_index();
        if let Some(progress) = self.progress_in_snapshot(peer)
            && verified >= base.max(progress.next_index)
        {
            progress.probe_from(verified.next());
            self.send_appends(peer);
        }
    }

    /// Returns the entry after which a peer that is catching up still needs the log from disk; none
    /// if no peer does. Nothing is kept for a peer that is down, because it may never return.
    fn log_kept_after(&self) -> Option<LogIndex> {
        let RoleState::Leader(leader) = &self.role else {
            return None;
        };
        let answered_since = |peer| {
            let patience_us = CATCH_UP_TIMEOUTS * self.round_trips.patience_ms(peer) * 1000;
            Tick(self.now.0.saturating_sub(patience_us))
        };
        let peers = leader.peers.iter();
        peers
            .filter_map(|(peer, progress)| {
                progress.needs_log_after(&self.log, || answered_since(*peer))
            })
            .min()
    }

    /// Returns the action for a change of `log_kept_after` since the last call.
    pub(super) fn kept_log_changed(&mut self) -> Option<Action> {
        let after = self.log_kept_after();
        let before = core::mem::replace(&mut self.kept_after, after);
        (before != after).then_some(Action::KeepLogAfter(after))
    }

    /// Reports that the log no longer has the entries up to `up_to`, which a durable checkpoint
    /// covers (rule R24).
    pub fn log_removed(&mut self, now: Tick, up_to: LogIndex) {
        self.begin(now);
        self.log.compact(up_to.min(self.delivered));
    }
}
