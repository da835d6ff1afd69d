//! The commit mark, with which a restarted server applies its entries again without a leader (rule
//! R77).
//!
//! The next run needs an entry that is committed, and a proof that this run has applied no later
//! one. The mark gives both, because an entry is marked before it is delivered.

use folkmoot_proto::{LogIndex, Tick};

use super::{Action, Consensus};
use crate::log::{CommitMark, EntryPlace, RecoveredMark};
use crate::mutation::{self, Mutation};

/// The time without a leader after which the mark is sealed. The next mark then needs a sync, which
/// must not prolong an ordinary election.
const SEAL_AFTER_MS: u64 = 3_000;

/// The condition on which a restarted server may read without a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replay {
    /// Earlier runs on this data directory have applied no entry after this place.
    pub up_to: EntryPlace,
    /// Set if the directory may lack entries that the server has applied, because it is new,
    /// damaged or a copy. The state must then also reach the term of a leader.
    pub needs_leader: bool,
}

impl Replay {
    /// Returns the condition for a server about whose earlier runs nothing is known.
    #[must_use]
    pub fn unknown() -> Self {
        Self {
            up_to: EntryPlace::default(),
            needs_leader: true,
        }
    }
}

/// The marks of this run.
#[derive(Debug)]
pub(super) struct Marks {
    replay: Replay,
    /// The last mark that was requested. Without one, the next run trusts no mark.
    requested: Option<CommitMark>,
    is_writing: bool,
    /// The entry of the last mark that was written.
    written: LogIndex,
    /// The last time at which this server had a leader, or its start.
    had_leader_at: Tick,
}

impl Consensus {
    /// Commits the entries up to the mark of the previous run, and requests marks from here on.
    /// Call it before the first input. Returns the condition for reads without a leader.
    ///
    /// # Panics
    ///
    /// Panics if it was called before.
    pub fn resume_from(&mut self, mark: Option<RecoveredMark>) -> Replay {
        assert!(self.marks.is_none(), "consensus has already resumed");
        let has_own_data = self.has_own_data();
        let usable = mark.filter(|mark| has_own_data && self.has_entry(mark.place));
        if let Some(mark) = usable {
            self.commit = self.commit.max(mark.place.index);
        }
        let up_to = match usable {
            Some(mark) if mark.is_exact => mark.place,
            // The loss of the last write looks like a torn tail, but the mark can name its entries.
            _ => {
                let marked = mark.map(|mark| mark.place).unwrap_or_default();
                marked.max(self.last_possibly_applied())
            }
        };
        let replay = Replay {
            up_to,
            needs_leader: usable.is_none(),
        };
        self.marks = Some(Marks {
            replay,
            requested: None,
            is_writing: false,
            written: self.commit,
            had_leader_at: self.now,
        });
        self.deliver();
        replay
    }

    /// Reports that the last [`Action::WriteMark`] is done.
    pub fn handle_marked(&mut self, now: Tick) {
        self.begin(now);
        if let Some(marks) = &mut self.marks
            && let Some(mark) = marks.requested
        {
            marks.is_writing = false;
            marks.written = mark.place.index;
        }
        self.deliver();
    }

    /// Returns the last entry that the mark permits to deliver.
    pub(super) fn marked(&self) -> LogIndex {
        let is_binding =
            |marks: &&Marks| marks.requested.is_some() && !mutation::is_on(Mutation::ApplyUnmarked);
        let marks = self.marks.as_ref().filter(is_binding);
        marks.map_or(self.commit, |marks| marks.written)
    }

    /// Returns the action that writes the next mark, if one is due. Only one is written at a time,
    /// so a mark covers all commits that have waited for it.
    pub(super) fn mark_changed(&mut self) -> Option<Action> {
        if self.leader().is_some() {
            self.marks.as_mut()?.had_leader_at = self.now;
        }
        let mark = self.due_mark()?;
        let marks = self.marks.as_mut()?;
        if marks.is_writing || marks.requested == Some(mark) {
            return None;
        }
        // After a power failure, the former mark would otherwise return, and still count as exact.
        let breaks_seal = marks.requested.is_some_and(|former| former.is_sealed)
            && !mutation::is_on(Mutation::UnsealWithoutSync);
        marks.requested = Some(mark);
        marks.is_writing = true;
        let sync = mark.is_sealed || breaks_seal;
        Some(Action::WriteMark { mark, sync })
    }

    /// Returns the mark for the entries that can be delivered, unless it would claim too much.
    fn due_mark(&self) -> Option<CommitMark> {
        let marks = self.marks.as_ref()?;
        let index = self.deliverable()?;
        let term = self.log.term_at(index)?;
        let place = EntryPlace { term, index };
        if marks.requested.is_none() && !self.covers_earlier_runs(marks.replay, place) {
            return None;
        }
        // At the end of the log, a mark needs no seal: there is no later entry to have applied.
        let has_tail = index < self.log.last_index();
        let is_sealed = has_tail && self.now.millis_since(marks.had_leader_at) >= SEAL_AFTER_MS;
        Some(CommitMark { place, is_sealed })
    }

    /// Returns whether this server has never applied an entry after `place`. Before that, a mark
    /// would let the next run serve a state that this run refuses to serve.
    fn covers_earlier_runs(&self, replay: Replay, place: EntryPlace) -> bool {
        let is_of_leader = self.leader().is_some() && place.term == self.term;
        let is_replayed = place >= replay.up_to && (is_of_leader || !replay.needs_leader);
        self.has_own_data() && (is_replayed || mutation::is_on(Mutation::MarkBeforeReplay))
    }

    /// Returns whether the log has all that this server has acknowledged (rules R21, R23).
    fn has_own_data(&self) -> bool {
        self.admission.is_admitted() && self.damage.is_none()
    }

    /// Returns whether the checkpoint or the log has this entry.
    fn has_entry(&self, place: EntryPlace) -> bool {
        place.index <= self.commit || self.log.term_at(place.index) == Some(place.term)
    }

    /// Returns a bound on the applied entries that needs no mark. Only durable entries are applied
    /// (rule R17). If some were lost, recovery has raised the term above theirs (rule R23).
    fn last_possibly_applied(&self) -> EntryPlace {
        let end = EntryPlace {
            term: self.log.last_term(),
            index: self.log.last_index(),
        };
        let after_loss = self.damage.as_ref().map(|_| EntryPlace {
            term: self.term,
            index: LogIndex::ZERO,
        });
        end.max(after_loss.unwrap_or_default())
    }
}
