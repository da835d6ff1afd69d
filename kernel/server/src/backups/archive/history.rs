//! Decides whether entries and archives belong to one history (rule R80). It has no I/O.
//!
//! A cluster that was reset to snapshots, installed again or cloned keeps its id, and commits other
//! entries at the same indexes. Only a contradiction proves that. A gap or damage proves nothing.

use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::{LogIndex, Zxid};

use super::files::BackupName;

/// The number of files at the end of a log in which a [`Tail`] looks for transactions.
pub(super) const TAIL_FILES_MAX: usize = 8;

/// The end of an archive: its last intact entries, and its last backup.
#[derive(Debug, Default)]
pub(super) struct Tail {
    /// In the order of the log.
    entries: Vec<Entry>,
    pub(super) backup: Option<BackupName>,
}

/// The evidence that a server does not continue its archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Proof {
    #[error("the committed entry {0} contradicts the archive")]
    Entry(LogIndex),
    #[error("the archive reaches entry {archived}, but the leader had committed only {committed}")]
    BeyondLeader {
        archived: LogIndex,
        committed: LogIndex,
    },
}

/// The result of comparing two archives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Relation {
    /// The longer one contains the end of the shorter one.
    Same,
    Different,
    /// They have nothing to compare.
    Unknown,
}

impl Tail {
    pub(super) fn new(backup: Option<BackupName>) -> Self {
        let entries = Vec::new();
        Self { entries, backup }
    }

    pub(super) fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Adds the entries of the file before those that were added so far.
    pub(super) fn prepend(&mut self, file: &[Entry]) {
        let first = self.entries.first().map(|entry| entry.index);
        // During a merge, a file also has the entries of later ones.
        let is_earlier = |entry: &&Entry| first.is_none_or(|first| entry.index < first);
        let earlier = file.iter().filter(is_earlier).cloned();
        self.entries.splice(..0, earlier);
    }

    /// Returns whether it has transactions, which have times. Other entries can be equal in two
    /// histories.
    pub(super) fn is_distinctive(&self) -> bool {
        self.entries.iter().any(is_batch)
    }

    /// Returns the last entry that is in the log or in a backup.
    pub(super) fn end(&self) -> LogIndex {
        let logged = self.entries.last().map(|entry| entry.index);
        let end = logged.max(self.backup.map(|backup| backup.index));
        end.unwrap_or_default()
    }

    pub(super) fn last_zxid(&self) -> Zxid {
        let logged = self.entries.last().map(|entry| entry.last_zxid);
        let last = logged.max(self.backup.map(|backup| backup.zxid));
        last.unwrap_or_default()
    }

    fn entry(&self, index: LogIndex) -> Option<&Entry> {
        let place = self
            .entries
            .binary_search_by_key(&index, |entry| entry.index);
        self.entries.get(place.ok()?)
    }

    /// Returns whether a committed entry cannot be in the same log as this archive.
    pub(super) fn contradicts(&self, entry: &Entry) -> bool {
        let differs = self.entry(entry.index).is_some_and(|own| own != entry);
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
    pub(super) fn disprove(
        &self,
        entries: &[Entry],
        reached: LogIndex,
        leader_commit: Option<LogIndex>,
    ) -> Option<Proof> {
        if let Some(entry) = entries.iter().find(|entry| self.contradicts(entry)) {
            return Some(Proof::Entry(entry.index));
        }
        let (archived, committed) = (self.end(), leader_commit?.max(reached));
        (archived > committed).then_some(Proof::BeyondLeader {
            archived,
            committed,
        })
    }

    /// Compares this archive with one that reaches at least as far. `overlap` has the entries of
    /// the longer one at the indexes of this tail.
    pub(super) fn relation(&self, longer: &Self, overlap: &[Entry]) -> Relation {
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
pub(super) fn group(count: usize, relation: impl Fn(usize, usize) -> Relation) -> Vec<Vec<usize>> {
    let mut pairs =
        (0..count).flat_map(|shorter| (0..shorter).map(move |longer| (longer, shorter)));
    if !pairs.any(|(longer, shorter)| relation(longer, shorter) == Relation::Different) {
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
