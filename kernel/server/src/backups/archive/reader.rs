//! Finds the archives of a cluster, and reads their files while servers may still write them.

use std::collections::{BTreeMap, BTreeSet};

use chrono::{DateTime, SecondsFormat, Utc};
use folkmoot_core::state::State;
use folkmoot_proto::entry::Entry;
use folkmoot_proto::{LogIndex, WallTime, Zxid};

use super::files::{ArchiveName, BackupName, DecodedLog, LogName, Write, decode_log};
use crate::backups::download::download_backup;
use crate::backups::file::BackupError;
use crate::store::{Listing, Progress, Store};

/// The directories below a store that are searched: those of clusters, and of their servers.
const DEPTH: usize = 2;

/// The archives of the servers of one cluster. Those of one history contain the same committed log.
pub struct Archives<'a> {
    pub(super) store: Store,
    pub(super) archives: Vec<Archive<'a>>,
    /// The errors of directories that can contain further archives.
    pub(super) unlisted: Vec<String>,
    /// Whether the archives were compared, and those of other histories dropped.
    pub(super) is_one_history: bool,
    /// The highest zxid at the end of any archive, also of a dropped one.
    pub(super) known_zxid: Zxid,
}

/// The archive of one server.
pub(super) struct Archive<'a> {
    pub(super) store: Store,
    /// The name of its directory.
    pub(super) name: String,
    cluster: String,
    /// In the order of the log.
    pub(super) backups: Vec<BackupName>,
    pub(super) logs: Vec<LogName>,
    /// The files that were read, by name, and what is wrong with each.
    pub(super) checked: BTreeMap<String, Option<String>>,
    /// The hashes of the states in the backups that were loaded.
    pub(super) state_hashes: BTreeMap<BackupName, u64>,
    /// The writes that were read, by the entry after their last one.
    writes: BTreeMap<LogIndex, Write>,
    /// The entries that were written after other entries than those before them in the archive.
    pub(super) breaks: BTreeSet<LogIndex>,
    /// The file of the log that was read last. It has no content if it is unreadable.
    current: Option<(LogName, DecodedLog)>,
    /// The entry for which the files were last listed again.
    listed_for: Option<LogIndex>,
    progress: Progress<'a>,
}

impl<'a> Archives<'a> {
    /// Finds the archives in `store`: the directory of one server, or one that contains those of
    /// several servers of the same cluster.
    ///
    /// # Errors
    ///
    /// The store cannot be listed, or contains the archives of several clusters.
    pub async fn open(store: &Store, progress: Progress<'a>) -> Result<Self, BackupError> {
        let mut found = Self {
            store: store.clone(),
            archives: Vec::new(),
            unlisted: Vec::new(),
            is_one_history: false,
            known_zxid: Zxid::ZERO,
        };
        let mut directories = vec![(store.clone(), String::new(), 0)];
        while let Some((store, cluster, depth)) = directories.pop() {
            let listing = match store.list().await {
                Ok(listing) => listing,
                Err(error) if depth == 0 => return Err(error.into()),
                Err(error) => {
                    found.unlisted.push(error.to_string());
                    continue;
                }
            };
            let archive = Archive::new(store.clone(), cluster.clone(), &listing, progress);
            if !archive.backups.is_empty() || !archive.logs.is_empty() {
                found.archives.push(archive);
            } else if depth < DEPTH {
                // Only root can list that directory of a file system.
                let names = listing.directories.iter().rev();
                for name in names.filter(|name| *name != "lost+found") {
                    // The directories of servers are in that of their cluster.
                    let is_server =
                        name.starts_with("server-") || ArchiveName::parse(name).is_some();
                    let cluster = if is_server { &cluster } else { name };
                    directories.push((store.directory(name), cluster.clone(), depth + 1));
                }
            }
        }
        found.check_clusters()?;
        Ok(found)
    }

    fn check_clusters(&self) -> Result<(), BackupError> {
        let mut clusters = BTreeMap::<_, Vec<_>>::new();
        for archive in &self.archives {
            let times = archive.backups.iter().map(|backup| backup.at);
            clusters.entry(&archive.cluster).or_default().extend(times);
        }
        if clusters.len() <= 1 {
            return Ok(());
        }
        let mut clusters: Vec<_> = clusters.into_iter().collect();
        clusters.sort_by_key(|(_, times)| times.iter().max().copied());
        let describe = |(cluster, times): &(&String, Vec<_>)| {
            let show = |at: &DateTime<_>| at.to_rfc3339_opts(SecondsFormat::Secs, true);
            match times.iter().min().zip(times.iter().max()) {
                Some((first, last)) => {
                    format!("{cluster} (backups from {} to {})", show(first), show(last))
                }
                None => format!("{cluster} (no backup)"),
            }
        };
        Err(BackupError::SeveralClusters {
            store: self.store.to_string(),
            clusters: clusters.iter().map(describe).collect(),
        })
    }

    /// Returns the directories of the servers.
    #[must_use]
    pub fn stores(&self) -> Vec<Store> {
        self.archives
            .iter()
            .map(|archive| archive.store.clone())
            .collect()
    }

    /// Describes each damaged or unreadable file that was found so far.
    #[must_use]
    pub fn flaws(&self) -> Vec<String> {
        let files = self
            .archives
            .iter()
            .flat_map(|archive| archive.checked.values());
        let all = self.unlisted.iter().chain(files.flatten());
        let breaks = self.archives.iter().flat_map(|archive| {
            let indexes = archive.breaks.iter();
            indexes.map(|index| archive.describe_break(*index))
        });
        all.cloned().chain(breaks).collect()
    }
}

impl<'a> Archive<'a> {
    fn new(store: Store, cluster: String, listing: &Listing, progress: Progress<'a>) -> Self {
        let path = store.to_string();
        let mut archive = Self {
            store,
            name: path.rsplit('/').next().unwrap_or_default().to_owned(),
            cluster,
            backups: Vec::new(),
            logs: Vec::new(),
            checked: BTreeMap::new(),
            state_hashes: BTreeMap::new(),
            writes: BTreeMap::new(),
            breaks: BTreeSet::new(),
            current: None,
            listed_for: None,
            progress,
        };
        archive.take(listing);
        archive
    }

    fn take(&mut self, listing: &Listing) {
        let files = listing.files.iter();
        self.backups = files
            .clone()
            .filter_map(|name| BackupName::parse(name))
            .collect();
        self.logs = files.filter_map(|name| LogName::parse(name)).collect();
        self.current = None;
    }

    /// Lists the files again, which the server may have merged or deleted.
    async fn list_again(&mut self) {
        match self.store.list().await {
            Ok(listing) => self.take(&listing),
            Err(error) => {
                self.checked.insert(String::new(), Some(error.to_string()));
            }
        }
    }

    /// Loads a backup. Returns none if it has a flaw, or if the server has deleted it meanwhile.
    pub(super) async fn load(&mut self, backup: BackupName) -> Option<State> {
        let name = backup.to_string();
        let flaw = match download_backup(&self.store, &name, self.progress).await {
            Ok(state) => {
                let position = state.position();
                if (position.index, position.zxid) == (backup.index, backup.zxid) {
                    self.checked.insert(name, None);
                    self.state_hashes.insert(backup, state.state_hash());
                    return Some(state);
                }
                let file = self.store.name_of(&name);
                format!("{file} is damaged: its content does not match its name")
            }
            Err(BackupError::Store(error)) if error.is_missing() => {
                self.list_again().await;
                if !self.backups.contains(&backup) {
                    return None;
                }
                error.to_string()
            }
            Err(error) => error.to_string(),
        };
        self.checked.insert(name, Some(flaw));
        None
    }

    /// Reads a file of the log. Returns none if the server has deleted it meanwhile.
    pub(super) async fn read(&mut self, log: LogName) -> Option<&DecodedLog> {
        if self.current.as_ref().is_none_or(|(name, _)| *name != log) {
            let name = log.to_string();
            let (file, flaw) = match self.store.read_with(&name, self.progress).await {
                Ok(content) => {
                    let file = decode_log(log.first, &content);
                    let flaw = || format!("{} is damaged", self.store.name_of(&name));
                    let flaw = (!file.is_intact).then(flaw);
                    (file, flaw)
                }
                Err(error) => {
                    if error.is_missing() {
                        self.list_again().await;
                        if !self.logs.contains(&log) {
                            return None;
                        }
                    }
                    (DecodedLog::default(), Some(error.to_string()))
                }
            };
            self.checked.insert(name, flaw);
            self.check_chain(log, &file.writes);
            self.current = Some((log, file));
        }
        self.current.as_ref().map(|(_, file)| file)
    }

    /// Checks the links of a file's writes, within it and to the files that were read before.
    fn check_chain(&mut self, log: LogName, writes: &[Write]) {
        let mut before = self.writes.get(&log.first).copied();
        for write in writes {
            if before.is_some_and(|before| write.breaks_chain(&before)) {
                self.breaks.insert(write.first);
            }
            before = Some(*write);
            // After damage, a later file has the same entries in other writes, and the chain follows it.
            if self.log_with(LogIndex(write.next.0.saturating_sub(1))) == Some(log) {
                self.writes.insert(write.next, *write);
            }
        }
    }

    pub(super) fn describe_break(&self, index: LogIndex) -> String {
        format!(
            "{} continues with another history at entry {index}",
            self.store
        )
    }

    /// Returns the last file that begins at or before an entry.
    pub(super) fn log_with(&self, index: LogIndex) -> Option<LogName> {
        let after = self.logs.partition_point(|log| log.first <= index);
        self.logs.get(after.checked_sub(1)?).copied()
    }

    /// Returns some successive entries from `next` on; none if this archive lacks that one.
    pub(super) async fn entries_from(&mut self, next: LogIndex) -> Vec<Entry> {
        loop {
            if let Some(log) = self.log_with(next) {
                let Some(file) = self.read(log).await else {
                    continue;
                };
                let entries: Vec<_> = file.run_from(next).cloned().collect();
                if !entries.is_empty() {
                    return entries;
                }
            }
            // A listing is not atomic, so it can have a gap that the archive does not have.
            let has_later = self.logs.last().is_some_and(|log| log.first > next)
                || self.backups.last().is_some_and(|last| last.index >= next);
            if !has_later || self.listed_for.replace(next) == Some(next) {
                return Vec::new();
            }
            self.list_again().await;
        }
    }
}

pub(super) fn time(at: WallTime) -> DateTime<Utc> {
    let millis = i64::try_from(at.0).ok();
    millis
        .and_then(DateTime::from_timestamp_millis)
        .unwrap_or(DateTime::<Utc>::MAX_UTC)
}
