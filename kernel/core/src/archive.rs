//! Decides whether entries and the archives of backups belong to one history (rule R80).
//!
//! A cluster that was reset to snapshots, installed again or cloned keeps its id, and commits other
//! entries at the same indexes. Only a contradiction proves that. A gap or damage proves nothing.

use folkmoot_proto::batch::Batch;
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::{LogIndex, WallTime, Zxid};

use crate::mutation::{self, Mutation};
use crate::state::Position;

/// The place of a full backup in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backup {
    pub index: LogIndex,
    pub zxid: Zxid,
    /// The time at which it was written.
    pub at: WallTime,
}

/// The end of an archive: its last intact entries, and its last backup.
#[derive(Debug, Default)]
pub struct Tail {
    /// In the order of the log.
    entries: Vec<Entry>,
    pub backup: Option<Backup>,
}

/// The evidence that a server does not continue its archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Proof {
    #[error("the committed entry {0} contradicts the archive")]
    Entry(LogIndex),
    #[error("the state at entry {0} has an earlier term, zxid or log time than the archive")]
    State(LogIndex),
    #[error("the archive reaches entry {archived}, but the leader had committed only {committed}")]
    BeyondLeader {
        archived: LogIndex,
        committed: LogIndex,
    },
}

/// The result of comparing two archives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The longer one contains the end of the shorter one.
    Same,
    Different,
    /// They have nothing to compare.
    Unknown,
}

impl Tail {
    #[must_use]
    pub fn new(backup: Option<Backup>) -> Self {
        let entries = Vec::new();
        Self { entries, backup }
    }

    #[must_use]
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Adds the entries of the file before those that were added so far.
    pub fn prepend(&mut self, file: &[Entry]) {
        let first = self.entries.first().map(|entry| entry.index);
        // During a merge, a file also has the entries of later ones.
        let is_earlier = |entry: &&Entry| first.is_none_or(|first| entry.index < first);
        let earlier = file.iter().filter(is_earlier).cloned();
        self.entries.splice(..0, earlier);
    }

    /// Returns whether it has transactions, which have times. Other entries can be equal in two
    /// histories.
    #[must_use]
    pub fn is_distinctive(&self) -> bool {
        self.entries.iter().any(is_batch)
    }

    /// Returns the last entry that is in the log or in a backup.
    #[must_use]
    pub fn end(&self) -> LogIndex {
        let logged = self.entries.last().map(|entry| entry.index);
        let end = logged.max(self.backup.map(|backup| backup.index));
        end.unwrap_or_default()
    }

    #[must_use]
    pub fn last_zxid(&self) -> Zxid {
        let logged = self.entries.last().map(|entry| entry.last_zxid);
        let last = logged.max(self.backup.map(|backup| backup.zxid));
        last.unwrap_or_default()
    }

    /// Returns the last transactions of the log.
    #[must_use]
    pub fn last_batch(&self) -> Option<Batch> {
        let entry = self.entries.iter().rfind(|entry| is_batch(entry))?;
        Batch::decode(&entry.payload).ok()
    }

    fn entry(&self, index: LogIndex) -> Option<&Entry> {
        let place = self
            .entries
            .binary_search_by_key(&index, |entry| entry.index);
        self.entries.get(place.ok()?)
    }

    /// Returns whether a committed entry cannot be in the same log as this archive.
    #[must_use]
    pub fn contradicts(&self, entry: &Entry) -> bool {
        let differs = self.entry(entry.index).is_some_and(|own| own != entry)
            && !mutation::is_on(Mutation::IndexIdentifiesEntry);
        // Neither terms nor zxids fall along a log.
        let falls = |earlier: &Entry, later: &Entry| {
            earlier.index < later.index
                && (earlier.term > later.term || earlier.last_zxid > later.last_zxid)
        };
        let last = self.entries.last();
        let is_out_of_order = last.is_some_and(|last| falls(entry, last) || falls(last, entry));
        let misses_backup = self.backup.is_some_and(|backup| {
            (entry.index <= backup.index && entry.last_zxid > backup.zxid)
                || (entry.index >= backup.index && entry.last_zxid < backup.zxid)
        });
        differs || is_out_of_order || misses_backup
    }

    /// Looks for a proof that a server has another history. It has newly received `entries`, and
    /// has `reached` an entry. `leader_commit` is at least the last entry that was committed before
    /// the server started, so a server that only lags is never taken for another history.
    #[must_use]
    pub fn disprove(
        &self,
        entries: &[Entry],
        reached: LogIndex,
        leader_commit: Option<LogIndex>,
    ) -> Option<Proof> {
        if let Some(entry) = entries.iter().find(|entry| self.contradicts(entry)) {
            return Some(Proof::Entry(entry.index));
        }
        let (archived, committed) = (self.end(), leader_commit?.max(reached));
        let is_beyond = archived > committed && !mutation::is_on(Mutation::ArchiveBeyondLeader);
        is_beyond.then_some(Proof::BeyondLeader {
            archived,
            committed,
        })
    }

    /// Looks for a proof in the state of a server. After a snapshot from beyond the archive's end, the
    /// server has no entry to compare. But terms, zxids and the log clock never fall along a log.
    #[must_use]
    pub fn disprove_state(&self, state: Position) -> Option<Proof> {
        if state.index < self.end() || mutation::is_on(Mutation::SnapshotContinuesArchive) {
            return None;
        }
        let has_later_term = self
            .entries
            .last()
            .is_some_and(|last| last.term > state.term);
        let has_later_time = self
            .last_batch()
            .is_some_and(|last| last.log_time > state.log_time);
        let is_ahead = has_later_term || has_later_time || self.last_zxid() > state.zxid;
        is_ahead.then_some(Proof::State(state.index))
    }

    /// Compares this archive with one that reaches at least as far. `overlap` has the entries of
    /// the longer one at the indexes of this tail.
    #[must_use]
    pub fn relation(&self, longer: &Self, overlap: &[Entry]) -> Relation {
        let mut theirs = overlap.iter().chain(&longer.entries);
        if theirs.any(|entry| self.contradicts(entry))
            || self.entries.iter().any(|entry| longer.contradicts(entry))
        {
            return Relation::Different;
        }
        let place = |tail: &Self| tail.backup.map(|backup| (backup.index, backup.zxid));
        let ends_with_backup = place(self).is_some_and(|(index, _)| index == self.end());
        let shares_end = overlap.iter().any(|entry| entry.index == self.end())
            || (ends_with_backup && place(self) == place(longer));
        match shares_end {
            true => Relation::Same,
            false => Relation::Unknown,
        }
    }
}

fn is_batch(entry: &Entry) -> bool {
    entry.kind == EntryKind::Batch
}

/// Returns the archives of each history. They are numbered from the longest to the shortest, and
/// `relation` takes the lower number first. An archive that ends before two histories part is in both.
#[must_use]
pub fn group(count: usize, relation: impl Fn(usize, usize) -> Relation) -> Vec<Vec<usize>> {
    let mut pairs =
        (0..count).flat_map(|shorter| (0..shorter).map(move |longer| (longer, shorter)));
    let differ = pairs.any(|(longer, shorter)| relation(longer, shorter) == Relation::Different);
    if !differ || mutation::is_on(Mutation::MixHistories) {
        return vec![(0..count).collect()];
    }
    let mut histories: Vec<Vec<usize>> = Vec::new();
    for archive in 0..count {
        let mut has_history = false;
        for members in &mut histories {
            let any_is = |wanted| members.iter().any(|it| relation(*it, archive) == wanted);
            // With several histories, an archive that nothing contradicts can still be of another one.
            if any_is(Relation::Same) && !any_is(Relation::Different) {
                members.push(archive);
                has_history = true;
            }
        }
        if !has_history {
            histories.push(vec![archive]);
        }
    }
    histories
}
