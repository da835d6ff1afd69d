//! The part of the log that consensus keeps in memory: the term of every entry, and the recent
//! entries.

use std::collections::VecDeque;

use folkmoot_proto::entry::Entry;
use folkmoot_proto::{LogIndex, Term, Zxid};

/// Bytes that an entry is counted for in addition to its payload: its header and its place in a
/// queue.
const ENTRY_OVERHEAD_BYTES: usize = 64;

/// Returns the bytes that an entry is counted for.
pub(super) fn entry_bytes(entry: &Entry) -> usize {
    entry.payload.len() + ENTRY_OVERHEAD_BYTES
}

/// Returns the index before `index`, or 0 for 0.
pub(super) const fn before(index: LogIndex) -> LogIndex {
    LogIndex(index.0.saturating_sub(1))
}

fn are_rising(runs: &[(LogIndex, Term)]) -> bool {
    runs.is_sorted_by(|left, right| left.0 < right.0 && left.1 < right.1)
}

/// The log after its base: the terms of all entries, and a cache of the last ones.
#[derive(Debug)]
pub(super) struct LogView {
    /// The entry before the first one that the log still has; 0 if the log begins with entry 1.
    base_index: LogIndex,
    base_term: Term,
    /// (First index, term) of each run of entries with the same term, in ascending order, all after
    /// the base.
    term_runs: Vec<(LogIndex, Term)>,
    last_index: LogIndex,
    last_zxid: Zxid,
    /// The last entries of the log, without gaps up to `last_index`.
    cache: VecDeque<Entry>,
    cache_bytes: usize,
}

impl LogView {
    /// Returns an empty log that begins after `base_index`.
    pub(super) fn after(base_index: LogIndex, base_term: Term, last_zxid: Zxid) -> Self {
        Self {
            base_index,
            base_term,
            term_runs: Vec::new(),
            last_index: base_index,
            last_zxid,
            cache: VecDeque::new(),
            cache_bytes: 0,
        }
    }

    /// Returns a recovered log, or the inconsistency in it.
    pub(super) fn recovered(
        base: (LogIndex, Term),
        term_runs: Vec<(LogIndex, Term)>,
        recent: Vec<Entry>,
        last_index: LogIndex,
        last_zxid: Zxid,
    ) -> Result<Self, &'static str> {
        let (base_index, base_term) = base;
        if last_index < base_index {
            return Err("the log ends before the checkpoint or snapshot that it continues");
        }
        let runs_begin_at_base = match term_runs.first() {
            Some((first, term)) => *first == base_index.next() && *term >= base_term,
            None => last_index == base_index,
        };
        let runs_end = term_runs
            .last()
            .is_none_or(|(first, _)| *first <= last_index);
        if !runs_begin_at_base || !are_rising(&term_runs) || !runs_end {
            return Err("the recorded terms do not cover all entries");
        }
        let mut view = Self {
            term_runs,
            last_index,
            ..Self::after(base_index, base_term, last_zxid)
        };
        let end = last_index.next();
        let first = recent.first().map_or(end, |entry| entry.index);
        if first <= base_index || first.0.checked_add(recent.len() as u64) != Some(end.0) {
            return Err("the recent entries do not end with the last entry");
        }
        for (offset, entry) in recent.into_iter().enumerate() {
            let index = LogIndex(first.0 + offset as u64);
            if entry.index != index || view.term_at(index) != Some(entry.term) {
                return Err("the recent entries do not match the recorded terms");
            }
            view.cache_bytes += entry_bytes(&entry);
            view.cache.push_back(entry);
        }
        Ok(view)
    }

    /// Moves the base back to the first of the entries up to it that are still on disk. That entry
    /// cannot be sent, because an append names the term of the entry before it.
    pub(super) fn with_covered(mut self, runs: &[(LogIndex, Term)]) -> Result<Self, &'static str> {
        let (Some(oldest), Some(newest)) = (runs.first(), runs.last()) else {
            return Ok(self);
        };
        let ends_at_base = newest.0 <= self.base_index && newest.1 == self.base_term;
        if !ends_at_base || !are_rising(runs) {
            return Err("the terms of the covered entries do not lead to the checkpoint");
        }
        self.term_runs.splice(..0, runs.iter().copied());
        self.term_runs.dedup_by_key(|(_, term)| *term);
        self.base_index = before(oldest.0);
        self.compact(oldest.0);
        Ok(self)
    }

    /// Asserts that the terms and the cache end with the log, and begin within it.
    pub(super) fn check(&self) {
        let (base, first, last) = (self.base_index, self.cached_first(), self.last_index);
        let (cached, bytes) = (self.cache.len(), self.cache_bytes);
        assert!(
            base < first && first.0 + cached as u64 == last.0 + 1 && (cached == 0) == (bytes == 0),
            "the cache has {cached} entries of {bytes} bytes from {first} on: base {base}, last {last}"
        );
        let (oldest, newest) = (self.term_runs.first(), self.term_runs.last());
        assert!(
            oldest.map_or(last, |(first, _)| before(*first)) == base
                && newest.is_none_or(|(first, _)| *first <= last),
            "the terms run from {oldest:?} to {newest:?}: base {base}, last {last}"
        );
    }

    /// Returns the entry before the first one that the log still has.
    pub(super) fn base_index(&self) -> LogIndex {
        self.base_index
    }

    pub(super) fn last_index(&self) -> LogIndex {
        self.last_index
    }

    pub(super) fn last_term(&self) -> Term {
        self.term_runs
            .last()
            .map_or(self.base_term, |(_, term)| *term)
    }

    pub(super) fn last_zxid(&self) -> Zxid {
        self.last_zxid
    }

    /// Returns the term of an entry, or of the base; none if the log does not have it.
    pub(super) fn term_at(&self, index: LogIndex) -> Option<Term> {
        if index == self.base_index {
            return Some(self.base_term);
        }
        if index < self.base_index || index > self.last_index {
            return None;
        }
        Some(self.run_of(index).map_or(self.base_term, |(_, term)| term))
    }

    /// Returns the first entry of the run of equal terms that contains `index`.
    pub(super) fn run_start(&self, index: LogIndex) -> LogIndex {
        self.run_of(index)
            .map_or(self.base_index, |(first, _)| first)
    }

    /// Returns the last entry with at most this term; the base if there is none.
    pub(super) fn last_with_term_at_most(&self, term: Term) -> LogIndex {
        match self.term_runs.iter().find(|(_, run)| *run > term) {
            Some((first, _)) => before(*first),
            None => self.last_index,
        }
    }

    /// Returns the first entry in memory, or the index after the last entry if none is.
    pub(super) fn cached_first(&self) -> LogIndex {
        self.cache
            .front()
            .map_or(self.last_index.next(), |entry| entry.index)
    }

    /// Returns the entries `from..=to` from memory, up to `bytes_max` bytes, but at least one
    /// entry. Returns none if the first is not in memory.
    pub(super) fn cached(
        &self,
        from: LogIndex,
        to: LogIndex,
        bytes_max: usize,
    ) -> Option<Vec<Entry>> {
        let offset = from.0.checked_sub(self.cached_first().0)? as usize;
        let mut bytes = 0;
        let mut entries = Vec::new();
        for entry in self
            .cache
            .iter()
            .skip(offset)
            .take_while(|entry| entry.index <= to)
        {
            bytes += entry_bytes(entry);
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }
        Some(entries)
    }

    pub(super) fn append(&mut self, entry: Entry) {
        assert!(
            entry.index == self.last_index.next() && entry.term >= self.last_term(),
            "entry {} of term {} does not follow entry {} of term {}",
            entry.index,
            entry.term,
            self.last_index,
            self.last_term(),
        );
        if self
            .term_runs
            .last()
            .is_none_or(|(_, term)| *term != entry.term)
        {
            self.term_runs.push((entry.index, entry.term));
        }
        self.last_index = entry.index;
        self.last_zxid = entry.last_zxid;
        self.cache_bytes += entry_bytes(&entry);
        self.cache.push_back(entry);
    }

    /// Drops the entries after `last`. The next call must append an entry: until then `last_zxid`
    /// may be wrong, because the zxid of an entry that is not in memory is unknown.
    pub(super) fn truncate(&mut self, last: LogIndex) {
        assert!(
            last >= self.base_index,
            "cannot truncate to entry {last}: the log begins after entry {}",
            self.base_index,
        );
        while self.cache.back().is_some_and(|entry| entry.index > last) {
            if let Some(entry) = self.cache.pop_back() {
                self.cache_bytes -= entry_bytes(&entry);
            }
        }
        self.term_runs.retain(|(first, _)| *first <= last);
        self.last_index = self.last_index.min(last);
        if let Some(entry) = self.cache.back() {
            self.last_zxid = entry.last_zxid;
        }
    }

    /// Drops the entries up to `up_to`, from memory too, because the log no longer has them.
    pub(super) fn compact(&mut self, up_to: LogIndex) {
        let Some(term) = self.term_at(up_to) else {
            return;
        };
        self.base_index = up_to;
        self.base_term = term;
        let after = up_to.next();
        let ended = self.term_runs.partition_point(|(first, _)| *first <= up_to);
        let running = self.term_runs.drain(..ended).next_back();
        let next_run = self
            .term_runs
            .first()
            .map_or(self.last_index.next(), |(first, _)| *first);
        if let Some((_, term)) = running
            && after < next_run
        {
            self.term_runs.insert(0, (after, term));
        }
        self.drop_front(|entry, _| entry.index <= up_to);
    }

    /// Drops entries up to `up_to` from memory until it holds at most `bytes_max` bytes.
    pub(super) fn evict(&mut self, up_to: LogIndex, bytes_max: usize) {
        self.drop_front(|entry, bytes| entry.index <= up_to && bytes > bytes_max);
    }

    fn drop_front(&mut self, is_dropped: impl Fn(&Entry, usize) -> bool) {
        while self
            .cache
            .front()
            .is_some_and(|entry| is_dropped(entry, self.cache_bytes))
        {
            if let Some(entry) = self.cache.pop_front() {
                self.cache_bytes -= entry_bytes(&entry);
            }
        }
    }

    fn run_of(&self, index: LogIndex) -> Option<(LogIndex, Term)> {
        let runs = self.term_runs.partition_point(|(first, _)| *first <= index);
        self.term_runs.get(runs.checked_sub(1)?).copied()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use folkmoot_proto::entry::EntryKind;

    use super::*;

    fn entry(index: u64, term: u64) -> Entry {
        Entry {
            index: LogIndex(index),
            term: Term(term),
            last_zxid: Zxid(index * 10),
            kind: EntryKind::Batch,
            payload: Bytes::from_static(b"0123456789"),
        }
    }

    fn log(terms: &[u64]) -> LogView {
        let mut log = LogView::after(LogIndex::ZERO, Term::ZERO, Zxid::ZERO);
        for (offset, term) in terms.iter().enumerate() {
            log.append(entry(offset as u64 + 1, *term));
        }
        log
    }

    fn terms(log: &LogView) -> Vec<Option<u64>> {
        (0..=log.last_index().0 + 1)
            .map(|i| log.term_at(LogIndex(i)).map(|t| t.0))
            .collect()
    }

    #[test]
    fn terms_are_known_from_base_to_last() {
        let log = log(&[1, 1, 4, 4, 5]);
        assert_eq!(
            terms(&log),
            [Some(0), Some(1), Some(1), Some(4), Some(4), Some(5), None]
        );
        assert_eq!(log.run_start(LogIndex(4)), LogIndex(3));
        assert_eq!(log.last_with_term_at_most(Term(3)), LogIndex(2));
        assert_eq!(log.last_with_term_at_most(Term(0)), LogIndex(0));
        assert_eq!(log.last_with_term_at_most(Term(9)), LogIndex(5));
    }

    #[test]
    fn truncation_restores_the_zxid() {
        let mut log = log(&[1, 1, 4, 4, 5]);
        log.truncate(LogIndex(3));
        assert_eq!(terms(&log), [Some(0), Some(1), Some(1), Some(4), None]);
        assert_eq!(log.last_zxid(), Zxid(30));
        log.append(entry(4, 7));
        assert_eq!(log.last_term(), Term(7));
    }

    #[test]
    fn compaction_keeps_the_term_of_its_base() {
        for up_to in 0..=5 {
            let mut log = log(&[1, 1, 4, 4, 5]);
            let all = terms(&log);
            log.compact(LogIndex(up_to));
            for index in up_to..=6 {
                let term = log.term_at(LogIndex(index)).map(|term| term.0);
                assert_eq!(term, all[index as usize], "base {up_to}, entry {index}");
            }
            assert_eq!(log.cached_first(), LogIndex(up_to + 1));
            log.append(entry(6, 5));
            assert_eq!(log.last_term(), Term(5));
        }
    }

    #[test]
    fn covered_entries_extend_the_log_backwards() {
        let extended = |base: u64, runs: &[(u64, u64)]| {
            let mut log = log(&[1, 1, 4, 4, 5]);
            log.compact(LogIndex(base));
            let runs = Vec::from_iter(runs.iter().map(|(i, t)| (LogIndex(*i), Term(*t))));
            let log = log.with_covered(&runs)?;
            log.check();
            Ok::<_, &str>(terms(&log))
        };
        let from_two = vec![None, None, Some(1), Some(4), Some(4), Some(5), None];
        assert_eq!(extended(2, &[(2, 1)]), Ok(from_two.clone()));
        assert_eq!(extended(3, &[(2, 1), (3, 4)]), Ok(from_two.clone()));
        assert_eq!(extended(5, &[(2, 1), (3, 4), (5, 5)]), Ok(from_two));
        assert!(extended(3, &[(2, 1)]).is_err());
        assert!(extended(3, &[(4, 4)]).is_err());
        assert!(extended(3, &[(2, 5), (3, 4)]).is_err());
    }

    #[test]
    fn cached_reads_respect_the_limit_but_return_at_least_one_entry() {
        let log = log(&[1, 1, 1, 1]);
        let indexes = |entries: Vec<Entry>| entries.iter().map(|e| e.index.0).collect::<Vec<_>>();
        let read = |from, to, bytes| log.cached(LogIndex(from), LogIndex(to), bytes).map(indexes);
        assert_eq!(read(1, 4, 0), Some(vec![1]));
        assert_eq!(read(2, 4, 2 * 74), Some(vec![2, 3]));
        assert_eq!(read(2, 3, 9999), Some(vec![2, 3]));
        assert_eq!(read(5, 5, 9999), Some(vec![]));
    }

    #[test]
    fn eviction_keeps_entries_after_the_limit() {
        let mut log = log(&[1, 1, 1, 1]);
        log.evict(LogIndex(2), 74);
        assert_eq!(log.cached_first(), LogIndex(3));
        assert_eq!(log.cached(LogIndex(2), LogIndex(4), 9999), None);
        log.evict(LogIndex(4), 74);
        assert_eq!(log.cached_first(), LogIndex(4));
    }

    #[test]
    fn an_inconsistent_log_is_rejected() {
        let recovered = |base: u64, runs: &[(u64, u64)], recent: &[Entry], last: u64| {
            let runs = runs.iter().map(|(i, t)| (LogIndex(*i), Term(*t))).collect();
            LogView::recovered(
                (LogIndex(base), Term(1)),
                runs,
                recent.to_vec(),
                LogIndex(last),
                Zxid(0),
            )
            .map(|log| terms(&log))
        };
        let fits = recovered(2, &[(3, 1), (4, 2)], &[entry(4, 2), entry(5, 2)], 5);
        assert_eq!(
            fits,
            Ok(vec![None, None, Some(1), Some(1), Some(2), Some(2), None])
        );
        assert!(recovered(2, &[], &[], 2).is_ok());
        assert!(recovered(2, &[], &[], 1).is_err());
        assert!(recovered(2, &[(4, 2)], &[], 5).is_err());
        assert!(recovered(2, &[(3, 2), (4, 1)], &[], 5).is_err());
        assert!(recovered(2, &[(3, 2), (9, 3)], &[], 5).is_err());
        assert!(recovered(2, &[(3, 1)], &[entry(4, 1)], 5).is_err());
        assert!(recovered(2, &[(3, 1)], &[entry(5, 2)], 5).is_err());
    }
}
