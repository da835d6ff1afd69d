//! Raft's safety properties (Raft, Figure 3).

use folkmoot_proto::entry::Entry;
use folkmoot_proto::peer::ReadContext;
use folkmoot_proto::{LogIndex, ServerId, Term};
use folkmoot_replication::consensus::Role;
use folkmoot_replication::log::LogRecord;

use super::Cluster;

impl Cluster {
    /// Checks that the entries that a leader has just committed are on the disks of a majority of
    /// the voters; while these change, of both the former and the new ones (rule R45).
    pub(super) fn check_counted(&mut self, id: ServerId) {
        let Some(machine) = &self.nodes[&id].machine else {
            return;
        };
        let status = machine.status();
        if status.role != Role::Leader || status.commit_index <= self.counted {
            return;
        }
        let log = self.nodes[&id].disk.written();
        let new = self.counted.next()..=status.commit_index;
        for entry in log
            .entries
            .iter()
            .filter(|entry| new.contains(&entry.index))
        {
            for voters in [
                machine.servers().voters(),
                machine.servers().former_voters(),
            ] {
                let has_it = |voter: &&ServerId| self.nodes[voter].disk.has(entry);
                let count = voters.iter().filter(has_it).count();
                assert!(
                    self.a_disk_is_lost || count > voters.len() / 2,
                    "entry {} is committed, but only {count} of {voters:?} have it",
                    entry.index
                );
            }
        }
        self.counted = status.commit_index;
    }

    /// Checks log matching: all entries with the same index and term are equal, and so are the
    /// terms of the entries before them.
    pub(super) fn check_written(&mut self, id: ServerId, records: &[LogRecord]) {
        let log = self.nodes[&id].disk.written();
        for record in records {
            let entry = match record {
                LogRecord::Entry(entry) => entry,
                LogRecord::Truncate { .. } => {
                    self.conflicts_repaired += 1;
                    continue;
                }
                _ => continue,
            };
            let before = log.entries.iter().rfind(|other| other.index < entry.index);
            let before = before.map_or(log.base.1, |other| other.term);
            let place = (entry.index, entry.term);
            let facts = (entry.payload.clone(), before);
            let known = self.written.entry(place).or_insert_with(|| facts.clone());
            assert_eq!(*known, facts, "server {id} has another entry at {place:?}");
        }
    }

    /// Checks that servers apply the same entries without gaps, each once it is durable there.
    pub(super) fn check_committed(&mut self, id: ServerId, entries: Vec<Entry>) {
        for entry in entries {
            let index = entry.index;
            let node = self.node(id);
            assert_eq!(index, node.applied.next(), "server {id} skips entries");
            node.applied = index;
            assert!(
                node.disk.has(&entry),
                "server {id} applies entry {index} before it is durable"
            );
            match self.committed.get(&index) {
                Some(other) => assert_eq!(*other, entry, "server {id} applies another entry"),
                None => {
                    self.committed.insert(index, entry);
                }
            }
        }
    }

    /// Checks election safety and leader completeness.
    pub(super) fn check_elected(&mut self, id: ServerId, term: Term, first_index: LogIndex) {
        let other = self.elected.insert(term, id);
        assert!(
            other.is_none(),
            "{other:?} and {id} were both elected in term {term}"
        );
        let log = self.nodes[&id].disk.written();
        for (index, entry) in &self.committed {
            assert!(
                *index < first_index,
                "leader {id} of term {term} does not have entry {index}"
            );
            let own = log.entries.iter().find(|own| own.index == *index);
            assert!(
                *index <= log.base.0 || own == Some(entry),
                "leader {id} of term {term} has another entry {index}"
            );
        }
    }

    /// Checks that a read covers everything that was committed anywhere when it was requested (rule
    /// R20).
    pub(super) fn check_read(&mut self, context: ReadContext, index: Option<LogIndex>) {
        let floor = self.reads[&context];
        assert!(
            index.is_none_or(|index| index >= floor),
            "the read {context:?} covers {index:?}, but entry {floor} was already committed"
        );
        let other = self.answered.insert(context, index);
        assert_eq!(other, None, "{context:?} was answered twice");
    }
}
