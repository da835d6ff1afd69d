//! State machine safety: all servers apply the same entry at each index (Raft Figure 3), in order
//! and without gaps. Leader completeness: a leader has every entry that was ever committed (Raft
//! §5.4). Together with the checks of replies against the log, this means that no acknowledged
//! write is lost.

use std::collections::BTreeMap;

use folkmoot_proto::entry::Entry;
use folkmoot_proto::{LogIndex, ServerId, Term};

use super::logs::{Logs, Print, ServerLog};
use super::servers::ServerHistory;
use crate::violation::{Checked, Violation, violation};

#[derive(Clone, Debug, Default)]
pub(crate) struct CommittedLog {
    /// From entry 1, each with the term of the server that first committed it.
    entries: Vec<(Print, Term)>,
    handed_out: BTreeMap<ServerId, LogIndex>,
}

/// Whether an entry is committed for the first time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum First {
    Yes,
    No,
}

impl CommittedLog {
    /// Returns the log of a cluster whose servers have not applied any of these entries yet.
    pub(crate) fn restored(self) -> Self {
        Self {
            handed_out: BTreeMap::new(),
            ..self
        }
    }

    /// Returns the last entry that any server has committed.
    pub(crate) fn last(&self) -> LogIndex {
        LogIndex(self.entries.len() as u64)
    }

    /// Records that a server starts with everything up to `applied` applied, or has installed a
    /// snapshot of it.
    pub(crate) fn starts_at(&mut self, server: ServerId, applied: LogIndex) -> Checked {
        self.handed_out.insert(server, applied);
        if applied <= self.last() {
            return Ok(());
        }
        Err(violation!(
            "state_machine_safety",
            "server {server} starts at entry {applied}, but only {} are committed",
            self.last()
        ))
    }

    /// Checks `entry`, which `server` passes to its execution as committed.
    pub(crate) fn committed(
        &mut self,
        server: ServerId,
        term: Term,
        entry: &Entry,
    ) -> Result<First, Violation> {
        let before = self.handed_out.entry(server).or_default();
        if entry.index != before.next() {
            return Err(violation!(
                "commit_monotone",
                "server {server} applies entry {} after entry {before}",
                entry.index
            ));
        }
        *before = entry.index;
        let print = Print::of(entry);
        match self.entries.get(entry.index.0 as usize - 1) {
            None => {
                self.entries.push((print, term));
                Ok(First::Yes)
            }
            Some((first, _)) if *first == print => Ok(First::No),
            Some((first, _)) => Err(violation!(
                "state_machine_safety",
                "server {server} applies {print:?} at entry {}, but another one applied {first:?}",
                entry.index
            )),
        }
    }

    /// Checks the log of `server`, which leads `term`.
    pub(crate) fn elected(&self, server: ServerId, term: Term, log: &ServerLog) -> Checked {
        for index in log.base().0 + 1..=self.entries.len() as u64 {
            let index = LogIndex(index);
            let (committed, committed_in) = self.entries[index.0 as usize - 1];
            // An election of an earlier term can be won late. It promises nothing about entries of
            // later terms.
            if committed_in < term && log.at(index) != Some(committed) {
                return Err(violation!(
                    "leader_completeness",
                    "server {server} leads term {term} with {:?} at entry {index}, but {committed:?} was committed",
                    log.at(index)
                ));
            }
        }
        Ok(())
    }

    /// Checks that an entry is on a majority of disks when it is first committed (rule R17).
    pub(crate) fn on_majority(
        logs: &Logs,
        (index, committed): (LogIndex, Print),
        servers: &ServerHistory,
    ) -> Checked {
        let holders = logs.disks_with(index, committed);
        if servers.can_commit(&holders) {
            return Ok(());
        }
        Err(violation!(
            "durable_majority",
            "entry {index} is committed, but only {holders:?} have it on disk: {servers:?}"
        ))
    }
}
