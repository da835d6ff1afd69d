//! The leader's record of one peer.

use std::collections::VecDeque;

use folkmoot_proto::peer::AppendConflict;
use folkmoot_proto::{Incarnation, LogIndex, Tick};

use super::log_view::{LogView, before};
use super::{ConsensusConfig, LogReadId};

#[derive(Debug)]
pub(super) struct Progress {
    /// The last entry known to be durable on the peer and equal to the leader's. Goes down again if
    /// the peer loses its disk.
    pub(super) match_index: LogIndex,
    /// Like `match_index`, but only from answers as a voting server, which count for the quorum
    /// (rules R21, R23).
    pub(super) counted_index: LogIndex,
    /// The next entry to send.
    pub(super) next_index: LogIndex,
    pub(super) state: ProgressState,
    /// The unacknowledged appends: (last entry, bytes).
    in_flight: VecDeque<(LogIndex, usize)>,
    in_flight_bytes: usize,
    /// The pending disk read for this peer, and its first entry. There is only one at a time, even
    /// if its result is no longer needed: repeating reads at each answer of the peer would delay a
    /// slow disk further.
    pub(super) reading: Option<(LogReadId, LogIndex)>,
    /// The newest round that the peer answered as a voting server.
    pub(super) acked_round: u64,
    /// The newest round whose heartbeat the peer answered, voting or not.
    answered_round: u64,
    /// The time of the last answer to a heartbeat, or of the end of a snapshot.
    pub(super) answered_at: Option<Tick>,
    /// The arrival of the peer's last answer as a voting server (rule R19).
    pub(super) contact: Option<Tick>,
    /// The last entry that the peer has applied, for operators.
    pub(super) applied: Option<LogIndex>,
    /// The data directory with which the peer asks to join the cluster, and when it last did.
    pub(super) joins: Option<(Incarnation, Tick)>,
    /// The time from which on the leader has sent to this peer.
    pub(super) since: Tick,
    /// The time at which the peer last reported a full disk.
    pub(super) no_room_at: Option<Tick>,
    /// The last entry that the peer reported as matching, durable or not.
    verified: LogIndex,
    /// The last commit index that was sent to the peer, or that it has reported.
    pub(super) sent_commit: LogIndex,
    /// The last entry that was announced to the peer as durable on the leader (rule R48).
    pub(super) sent_durable: LogIndex,
    /// The time of the last progress: an acknowledgement, or the first append after a pause.
    moved_at: Tick,
}

/// The way in which entries are sent to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProgressState {
    /// The last matching entry is unknown, so one append is sent at a time. `sent_at` is the time
    /// of the last one, or the end of a pause, which can be in the future.
    Probe { sent_at: Option<Tick> },
    /// Appends are sent without waiting for the answers to earlier ones.
    Replicate,
    /// The peer needs entries that the log no longer has, and receives a snapshot. Holds the
    /// snapshot's last entry, once it is known.
    Snapshot(Option<LogIndex>),
}

impl Progress {
    /// Returns the record of a peer for a new leader whose log ends before `next_index`.
    pub(super) fn new(next_index: LogIndex, now: Tick) -> Self {
        Self {
            match_index: LogIndex::ZERO,
            counted_index: LogIndex::ZERO,
            next_index,
            state: ProgressState::Probe { sent_at: None },
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            reading: None,
            acked_round: 0,
            answered_round: 0,
            answered_at: None,
            contact: None,
            applied: None,
            joins: None,
            since: now,
            no_room_at: None,
            verified: LogIndex::ZERO,
            sent_commit: LogIndex::ZERO,
            sent_durable: LogIndex::ZERO,
            moved_at: now,
        }
    }

    /// Returns the last contact with the peer as a voting server, but not before `since`.
    pub(super) fn last_contact(&self, since: Tick) -> Tick {
        self.contact.unwrap_or(since).max(since)
    }

    /// Returns whether the peer has answered as a voting server within `patience_ms`.
    pub(super) fn is_up(&self, now: Tick, patience_ms: u64) -> bool {
        self.contact
            .is_some_and(|at| now.millis_since(at) < patience_ms)
    }

    /// Returns the length of the wait for a peer without a contact, such as a failed former leader.
    pub(super) fn awaited_ms(&self, now: Tick) -> Option<u64> {
        let since = self.answered_at.unwrap_or(self.since);
        self.contact.is_none().then(|| now.millis_since(since))
    }

    /// Returns whether the peer has not answered as a voting server for this time. `led_since` is
    /// the beginning of the leadership.
    pub(super) fn is_silent(&self, led_since: Tick, now: Tick, millis: u64) -> bool {
        now.millis_since(self.last_contact(led_since.max(self.since))) >= millis
    }

    /// Begins to search for the last matching entry, with an append from `next_index` on.
    pub(super) fn probe_from(&mut self, next_index: LogIndex) {
        self.next_index = next_index;
        self.state = ProgressState::Probe { sent_at: None };
        self.in_flight.clear();
        self.in_flight_bytes = 0;
        self.sent_durable = LogIndex::ZERO;
    }

    /// Like [`Progress::probe_from`] with the current `next_index`, but sends nothing yet. The
    /// probe follows when the peer answers a heartbeat at least `stall_ms` after this time.
    pub(super) fn probe_after_answer(&mut self, after: Tick) {
        self.probe_from(self.next_index);
        self.state = ProgressState::Probe {
            sent_at: Some(after),
        };
    }

    pub(super) fn may_send(&self, config: &ConsensusConfig) -> bool {
        match self.state {
            ProgressState::Probe { sent_at } => sent_at.is_none() && self.reading.is_none(),
            ProgressState::Replicate => {
                self.reading.is_none() && self.in_flight_bytes < config.inflight_bytes_max
            }
            ProgressState::Snapshot(_) => false,
        }
    }

    /// Returns the entry after which this peer still needs the log from disk to catch up. While it
    /// receives a snapshot, this is the snapshot's last entry. Otherwise, it is the one before the
    /// next entry to send; none if the peer has not answered since `answered_since`, or if memory
    /// has all entries that it lacks. Also returns none if the log no longer has the entries that
    /// follow, because the peer then needs another snapshot first.
    pub(super) fn needs_log_after(
        &self,
        log: &LogView,
        answered_since: impl Fn() -> Tick,
    ) -> Option<LogIndex> {
        let after = match self.state {
            ProgressState::Snapshot(last) => last?,
            ProgressState::Probe { .. } | ProgressState::Replicate => {
                let has_answered = || self.answered_at.is_some_and(|at| at >= answered_since());
                let needs_disk = self.next_index < log.cached_first();
                (needs_disk && has_answered()).then_some(before(self.next_index))?
            }
        };
        (after >= log.base_index()).then_some(after)
    }

    /// Records that an append with entries up to `last` was sent.
    pub(super) fn sent(&mut self, now: Tick, last: LogIndex, bytes: usize) {
        match &mut self.state {
            ProgressState::Probe { sent_at } => {
                *sent_at = Some(now);
                self.moved_at = now;
            }
            ProgressState::Replicate => {
                if self.in_flight.is_empty() {
                    self.moved_at = now;
                }
                self.in_flight.push_back((last, bytes));
                self.in_flight_bytes += bytes;
                self.next_index = last.next();
            }
            ProgressState::Snapshot(_) => {}
        }
    }

    /// Records that the peer's log is durable and matches the leader's up to `index`.
    pub(super) fn matched(&mut self, now: Tick, index: LogIndex, is_voting: bool) {
        if is_voting {
            self.counted_index = self.counted_index.max(index);
        }
        if index > self.match_index {
            self.match_index = index;
            self.verified = self.verified.max(index);
            self.moved_at = now;
        }
        while self
            .in_flight
            .front()
            .is_some_and(|(last, _)| *last <= index)
        {
            if let Some((_, bytes)) = self.in_flight.pop_front() {
                self.in_flight_bytes -= bytes;
            }
        }
        let reaches_probe = index >= before(self.next_index);
        match self.state {
            ProgressState::Probe { .. } if reaches_probe => {
                self.probe_from(index.next());
                self.state = ProgressState::Replicate;
            }
            ProgressState::Replicate if reaches_probe => {
                self.next_index = self.next_index.max(index.next())
            }
            _ => {}
        }
    }

    /// Handles a conflict: the peer's log does not match the leader's at this entry. Returns false
    /// if the answer is outdated, for example because it belongs to an append sent before the
    /// current probe.
    ///
    /// During replication, an answer that contradicts an acknowledgement is an old one and is
    /// ignored. A probe, however, asks about the last entry that the peer should have. Its answer
    /// is accepted, because the peer's disk may have lost acknowledged entries. If the answer is
    /// old after all, this costs another probe, and can cause a false `AcknowledgedLost`. Streams
    /// between servers are ordered, so that this does not happen.
    pub(super) fn conflicted(
        &mut self,
        conflict: &AppendConflict,
        is_voting: bool,
        log: &LogView,
    ) -> bool {
        let is_current = match self.state {
            ProgressState::Probe { .. } => conflict.prev_index == before(self.next_index),
            ProgressState::Replicate => conflict.prev_index < self.next_index,
            ProgressState::Snapshot(_) => false,
        };
        let is_below = conflict.prev_index <= self.match_index;
        if !is_current || (is_voting && is_below && self.state == ProgressState::Replicate) {
            return false;
        }
        if !is_voting || is_below {
            self.match_index = self.match_index.min(before(conflict.first_index));
            self.counted_index = self.counted_index.min(self.match_index);
            self.verified = self.match_index;
        }
        self.probe_from(first_to_try(conflict, log).max(self.match_index.next()));
        true
    }

    /// Handles the answer to a heartbeat: the peer's log matches up to `verified`. Returns whether
    /// an empty append is due, because there was no progress for `stall_ms`.
    ///
    /// Heartbeats overtake appends, so this answer cannot tell a lost append from a slow one. An
    /// empty append arrives after the earlier ones, so its answer can (rule R18).
    pub(super) fn heartbeat_answered(
        &mut self,
        now: Tick,
        (round, is_voting): (u64, bool),
        verified: LogIndex,
        stall_ms: u64,
    ) -> bool {
        if round <= self.answered_round {
            return false;
        }
        self.answered_round = round;
        self.answered_at = Some(now);
        if verified > self.verified {
            self.moved_at = now;
        }
        self.verified = verified;
        let last_sent = before(self.next_index);
        match self.state {
            // The entries are being read from disk; another read would only arrive later.
            ProgressState::Probe { .. } if self.reading.is_some() => false,
            ProgressState::Probe { sent_at } => match sent_at {
                Some(at) if now.millis_since(at) < stall_ms => false,
                // The peer reports an installed snapshot as verified before the snapshot's record
                // is durable and acknowledged. Entries up to `verified` must be neither probed nor
                // sent again.
                _ => {
                    self.probe_from(self.next_index.max(verified.next()));
                    true
                }
            },
            ProgressState::Replicate => {
                let acknowledged = match is_voting {
                    true => self.counted_index,
                    false => self.match_index,
                };
                let is_behind = verified < last_sent || acknowledged < last_sent;
                if !is_behind || now.millis_since(self.moved_at) < stall_ms {
                    return false;
                }
                self.moved_at = now;
                // Only a probe's answer can contradict an acknowledgement. Otherwise, the link or
                // the disk may merely be slow, and a probe would drain the pipeline.
                if verified < last_sent && last_sent <= self.match_index {
                    self.probe_from(self.next_index);
                }
                true
            }
            ProgressState::Snapshot(_) => false,
        }
    }

    /// Returns whether the peer has answered within `timeout_ms`, and has not reported a full disk
    /// in that time. Clients can write while a quorum has room. Otherwise, the remaining space is
    /// kept for votes and sessions.
    pub(super) fn has_room(&self, leader_since: Tick, now: Tick, timeout_ms: u64) -> bool {
        let is_recent = |at: Tick| now.millis_since(at) < timeout_ms;
        is_recent(self.last_contact(leader_since)) && !self.no_room_at.is_some_and(is_recent)
    }
}

/// Returns the entry to send next after a conflict. It skips the leader's entries with a higher
/// term than the conflicting entry of the peer (Raft §5.3, the last paragraphs).
fn first_to_try(conflict: &AppendConflict, log: &LogView) -> LogIndex {
    let Some(term) = conflict.term else {
        return conflict.first_index.min(conflict.prev_index);
    };
    let agreeing = log.last_with_term_at_most(term);
    if agreeing >= conflict.first_index && log.term_at(agreeing) == Some(term) {
        agreeing.next().min(conflict.prev_index)
    } else {
        agreeing.next().min(conflict.first_index)
    }
}
