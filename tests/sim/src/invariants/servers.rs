//! The servers according to the logs. Entries are counted by them (rule R45).

use std::collections::BTreeMap;

use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::servers::{FIRST_FEATURE_LEVEL, ServerRecord, Servers};
use folkmoot_proto::{LogIndex, ServerId, Term};

use super::logs::ServerLog;
use super::quorums::is_quorum;
use crate::violation::{Checked, Violation, violation};

#[derive(Clone, Debug)]
pub(crate) struct ServerHistory {
    committed_at: LogIndex,
    committed: Servers,
    /// The servers of the committed entries before that one.
    former: BTreeMap<LogIndex, Servers>,
    /// The servers of all entries that were ever appended.
    written: BTreeMap<(LogIndex, Term), Servers>,
    /// The servers of entries that may still be committed.
    appended: Vec<(LogIndex, Servers)>,
    /// The highest feature level that each server has ever supported.
    supported: BTreeMap<ServerId, u32>,
}

impl ServerHistory {
    pub(crate) fn new(listed: Servers) -> Self {
        Self {
            committed_at: LogIndex(1),
            committed: listed,
            former: BTreeMap::new(),
            written: BTreeMap::new(),
            appended: Vec::new(),
            supported: BTreeMap::new(),
        }
    }

    /// Returns the servers as of the last committed entry.
    pub(crate) fn committed(&self) -> &Servers {
        &self.committed
    }

    /// Records an entry that a server appends to its log. Returns its servers, if it lists them and
    /// no log has had it before.
    pub(crate) fn appended(
        &mut self,
        server: ServerId,
        entry: &Entry,
    ) -> Result<Option<Servers>, Violation> {
        let place = (entry.index, entry.term);
        if entry.kind != EntryKind::Servers || self.written.contains_key(&place) {
            return Ok(None);
        }
        let listed = Servers::from_bytes(&entry.payload).expect("a leader lists the servers");
        self.check_directories(server, &listed)?;
        self.written.insert(place, listed.clone());
        if entry.index > self.committed_at {
            self.appended.push((entry.index, listed.clone()));
        }
        Ok(Some(listed))
    }

    /// Checks that the first entry that names a data directory gives it no vote, unless it is the
    /// leader's own (rule R46).
    fn check_directories(&self, leader: ServerId, listed: &Servers) -> Checked {
        let is_known = |record: &ServerRecord| {
            let mut earlier = self.written.values().filter_map(|then| then.get(record.id));
            earlier.any(|then| then.incarnation == record.incarnation)
        };
        let is_new = |record: &&ServerRecord| {
            record.id != leader && record.incarnation.is_some() && !is_known(record)
        };
        let mut new = listed.servers.iter().filter(is_new);
        match new.find(|record| record.role.is_voter()) {
            None => Ok(()),
            Some(record) => Err(violation!(
                "new_directory",
                "a new data directory votes at once: {record:?}"
            )),
        }
    }

    /// Returns the servers of all committed entries from the last one up to `index` on.
    fn committed_since(&self, index: LogIndex) -> impl Iterator<Item = &Servers> {
        let first = self.former.range(..=index).next_back();
        let first = match first {
            _ if self.committed_at <= index => self.committed_at,
            Some((at, _)) => *at,
            None => LogIndex::ZERO,
        };
        let former = self.former.range(first..).map(|(_, listed)| listed);
        former.chain([&self.committed])
    }

    /// Returns the servers as of the end of a log.
    pub(crate) fn of_log(&self, log: &ServerLog) -> &Servers {
        let mut written = self.written.iter().rev();
        let last =
            written.find(|((at, term), _)| log.at(*at).is_some_and(|entry| entry.term == *term));
        let of_base = self.committed_since(log.base()).next();
        let listed = last.map(|(_, listed)| listed).or(of_base);
        listed.unwrap_or(&self.committed)
    }

    /// Returns the feature level that every server must support from now on.
    pub(crate) fn feature_level(&self) -> u32 {
        let appended = self.appended.iter().map(|(_, listed)| listed);
        let levels = appended
            .chain([&self.committed])
            .map(Servers::feature_level);
        levels.max().unwrap_or(FIRST_FEATURE_LEVEL)
    }

    /// Records that a server starts with a release that supports this feature level.
    pub(crate) fn supports(&mut self, server: ServerId, level: u32) {
        let supported = self.supported.entry(server).or_default();
        *supported = level.max(*supported);
    }

    /// Checks that all servers support the features that they begin to use (rule R5). An operator
    /// can install a former release at the very moment at which the level rises, or add a server
    /// with one afterwards, and must then undo that.
    fn check_level(&self, listed: &Servers) -> Checked {
        let level = listed.feature_level();
        if level == self.committed.feature_level() {
            return Ok(());
        }
        let supports = |server| self.supported.get(&server).copied().unwrap_or(level);
        let mut servers = listed.servers.iter().map(|record| record.id);
        match servers.find(|server| supports(*server) < level) {
            None => Ok(()),
            Some(server) => Err(violation!(
                "feature_level",
                "server {server} never supported the features of {listed:?}"
            )),
        }
    }

    /// Records a committed entry, and checks its servers.
    pub(crate) fn committed_entry(&mut self, entry: &Entry) -> Checked {
        if entry.kind == EntryKind::Servers
            && let Ok(listed) = Servers::from_bytes(&entry.payload)
        {
            self.check_level(&listed)?;
            let former = std::mem::replace(&mut self.committed, listed);
            self.former.insert(self.committed_at, former);
            self.committed_at = entry.index;
            self.appended.retain(|(at, _)| *at > entry.index);
        }
        Ok(())
    }

    /// Returns whether the holders of an entry can have committed it. The leader counts by the last
    /// servers in its log, which need not be committed.
    pub(crate) fn can_commit(&self, holders: &[ServerId]) -> bool {
        self.was_quorum_since(self.committed_at, holders)
    }

    /// Returns whether `servers` may have been a quorum at some time after `index` was committed.
    pub(crate) fn was_quorum_since(&self, index: LogIndex, servers: &[ServerId]) -> bool {
        let appended = self.appended.iter().map(|(_, listed)| listed);
        let mut possible = appended.chain(self.committed_since(index));
        possible.any(|listed| is_quorum(listed, servers))
    }

    /// Returns whether the other voters have a majority without `server`, whichever entries are
    /// committed.
    pub(crate) fn can_lose(&self, server: ServerId) -> bool {
        let appended = self.appended.iter().map(|(_, listed)| listed);
        let mut possible = appended.chain([&self.committed]);
        possible.all(|listed| listed.failures_survived(|id| id != server).is_some())
    }
}
