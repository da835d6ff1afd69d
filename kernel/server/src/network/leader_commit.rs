//! Finds an index that no entry from before this server's start exceeds (rule R80). It has no I/O.

use folkmoot_proto::{LogIndex, Term};

/// The facts of one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) term: Term,
    /// The term and the index of the last entry in this server's log.
    pub(super) log_end: (Term, LogIndex),
    pub(super) commit: LogIndex,
    /// The commit index that the leader has last reported to this process.
    pub(super) reported: Option<LogIndex>,
}

/// An entry of the present term, whose commit is awaited. Until a new leader has committed an entry
/// of its own term, its commit index can be below entries that earlier leaders have committed.
#[derive(Debug, Default)]
pub(super) struct LeaderCommit(Option<(Term, LogIndex)>);

impl LeaderCommit {
    /// Returns the leader's commit index, once it covers all earlier terms.
    pub(super) fn observe(&mut self, sample: Sample) -> Option<LogIndex> {
        let is_present = |(term, _): &(Term, LogIndex)| *term == sample.term;
        let awaited = self.0.filter(is_present);
        self.0 = awaited.or(Some(sample.log_end).filter(is_present));
        let (_, awaited) = self.0?;
        (sample.commit >= awaited).then_some(sample.reported?.max(sample.commit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r80_the_commit_of_a_new_leader_counts_only_with_an_entry_of_its_term() {
        let mut search = LeaderCommit::default();
        let mut observe = |term, (last_term, last), commit, reported: Option<u64>| {
            let found = search.observe(Sample {
                term: Term(term),
                log_end: (Term(last_term), LogIndex(last)),
                commit: LogIndex(commit),
                reported: reported.map(LogIndex),
            });
            found.map(|index| index.0)
        };
        assert_eq!(observe(3, (2, 5), 5, Some(5)), None);
        assert_eq!(observe(3, (3, 9), 5, Some(5)), None);
        assert_eq!(observe(4, (3, 9), 9, Some(9)), None);
        assert_eq!(observe(4, (4, 10), 10, None), None);
        // A follower that lags takes the leader's index.
        assert_eq!(observe(4, (4, 12), 11, Some(90)), Some(90));
    }
}
