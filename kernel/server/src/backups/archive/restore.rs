//! Loading the state as of any transaction from the archives of a cluster.

use std::cmp::Reverse;

use bytes::Bytes;
use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
use folkmoot_core::state::State;
use folkmoot_proto::batch::Batch;
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::{LogIndex, Zxid};

use super::files::BackupName;
use super::reader::{Archive, Archives, time};
use crate::backups::file::BackupError;

/// The last transaction to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The last one in the archive.
    Latest,
    Zxid(Zxid),
    /// The last one until this time, by the clocks of the servers.
    Time(DateTime<Utc>),
}

/// A state from an archive.
#[derive(Debug)]
pub struct Restored {
    pub state: State,
    /// The time of its last transaction; none if no transaction followed the backup.
    pub time: Option<DateTime<Utc>>,
    /// The reason the state is, or can be, older than the target.
    pub loss: Option<String>,
    /// The highest zxid that was seen in the archives, also after the target and in other histories.
    pub known_zxid: Zxid,
}

/// A backup that is this much older than the chosen time is preferred, and the log then contains the
/// rest. The clocks of two servers can differ.
const CLOCKS_DIFFER_MAX: TimeDelta = TimeDelta::minutes(5);

impl Target {
    /// Describes which backups it needs, for errors.
    fn describe(self) -> String {
        match self {
            Self::Latest => String::new(),
            Self::Zxid(zxid) => format!(" as old as zxid {zxid}"),
            Self::Time(time) => format!(" as old as {}", time.to_rfc3339()),
        }
    }

    /// Returns whether a backup contains nothing after the target.
    fn accepts(self, backup: &BackupName) -> bool {
        match self {
            Self::Latest => true,
            Self::Zxid(zxid) => backup.zxid <= zxid,
            Self::Time(time) => backup.at <= time,
        }
    }

    /// Returns whether this holds even if the clocks of the servers differ.
    fn prefers(self, backup: &BackupName) -> bool {
        match self {
            Self::Time(time) => time - backup.at >= CLOCKS_DIFFER_MAX,
            _ => true,
        }
    }

    /// Returns the part of an entry that is not after the target; none if all of it is.
    fn limit(self, entry: Entry) -> Result<Option<Entry>, BackupError> {
        if entry.kind != EntryKind::Batch || self == Self::Latest {
            return Ok(Some(entry));
        }
        let decoded = Batch::decode(&entry.payload);
        let mut batch = decoded.map_err(|error| BackupError::Entry {
            index: entry.index,
            reason: error.to_string(),
        })?;
        match self {
            Self::Zxid(last) if batch.first_zxid > last => Ok(None),
            Self::Zxid(last) if batch.last_zxid() > last => {
                let count = usize::try_from(last.0 - batch.first_zxid.0 + 1).unwrap_or(usize::MAX);
                batch.txns.truncate(count);
                Ok(Some(Entry {
                    last_zxid: last,
                    payload: Bytes::from(batch.encode()),
                    ..entry
                }))
            }
            Self::Time(last) if time(batch.wall_time) > last => Ok(None),
            _ => Ok(Some(entry)),
        }
    }
}

impl Archives<'_> {
    /// Loads the state as of `target`, or the latest one before it that the archives permit. It
    /// begins with the newest backup that loads, and continues with the log of any archive.
    ///
    /// # Errors
    ///
    /// No backup from before the target can be loaded, or the log contradicts it. Or there are several
    /// histories, and none was [chosen](Self::choose).
    pub async fn restore(&mut self, target: Target) -> Result<Restored, BackupError> {
        self.choose(None).await?;
        let mut backups = Vec::new();
        for (number, archive) in self.archives.iter().enumerate() {
            let suitable = archive
                .backups
                .iter()
                .filter(|backup| target.accepts(backup));
            backups.extend(suitable.map(|backup| (*backup, number)));
        }
        backups.sort_by_key(|(backup, _)| Reverse((target.prefers(backup), backup.index)));
        let all = self.archives.iter().flat_map(|archive| &archive.backups);
        let known_zxid = all
            .map(|backup| backup.zxid)
            .fold(self.known_zxid, Ord::max);
        let mut best: Option<Restored> = None;
        for (backup, number) in backups {
            // Only a backup after the gap at which the log has ended can lead further.
            let reached = best.as_ref().map(|best| best.state.position().index);
            let archive = self.archives.get_mut(number);
            let Some(archive) = archive.filter(|_| Some(backup.index) > reached) else {
                continue;
            };
            let Some(state) = archive.load(backup).await else {
                continue;
            };
            let mut restored = Restored {
                state,
                time: None,
                loss: None,
                known_zxid,
            };
            if self.follow(&mut restored, target).await? {
                if let Target::Time(last) = target {
                    restored.loss = self.set_back(restored.state.position().index, last).await;
                }
                return Ok(restored);
            }
            best = Some(restored);
        }
        let Some(mut restored) = best else {
            return Err(BackupError::NoBackup {
                store: self.store.to_string(),
                target: target.describe(),
            });
        };
        restored.loss = self.loss(&restored, target).await;
        Ok(restored)
    }

    /// Applies the log as far as any archive has it. Returns whether it has reached the target.
    async fn follow(
        &mut self,
        restored: &mut Restored,
        target: Target,
    ) -> Result<bool, BackupError> {
        if target == Target::Zxid(restored.state.position().zxid) {
            return Ok(true);
        }
        loop {
            let before = restored.state.position().index;
            for archive in &mut self.archives {
                if archive.follow(restored, target).await? {
                    return Ok(true);
                }
                // Another archive can continue with the wrong side of the break.
                if archive
                    .breaks
                    .contains(&restored.state.position().index.next())
                {
                    return Ok(false);
                }
            }
            if restored.state.position().index == before {
                // The time of the last transaction is a moment that the archive contains.
                return Ok(restored.time.map(Target::Time) == Some(target));
            }
        }
    }

    /// Looks for a transaction after the entry `reached` that is not later than `last`. A leader's
    /// clock was then ahead for a while. The search ends at the first backup of a later time.
    async fn set_back(&mut self, reached: LogIndex, last: DateTime<Utc>) -> Option<String> {
        let backups = self.archives.iter().flat_map(|archive| &archive.backups);
        let earlier = backups.clone().filter(|backup| backup.at <= last);
        let earlier = earlier.map(|backup| backup.index).fold(reached, Ord::max);
        let indexes = backups.map(|backup| backup.index);
        let end = indexes.filter(|index| *index > earlier).min();
        let mut next = reached.next();
        for archive in &mut self.archives {
            while end.is_none_or(|end| next <= end) {
                let entries = archive.entries_from(next).await;
                let Some(newest) = entries.last() else {
                    break;
                };
                next = newest.index.next();
                let batches = entries
                    .iter()
                    .filter(|entry| entry.kind == EntryKind::Batch);
                let mut batches = batches.filter_map(|entry| Batch::decode(&entry.payload).ok());
                if let Some(batch) = batches.find(|batch| time(batch.wall_time) <= last) {
                    return Some(format!(
                        "a leader's clock was ahead, so zxid {} is before the requested time \
                         although an earlier one is after it (--to-zxid needs no clock)",
                        batch.first_zxid
                    ));
                }
            }
        }
        None
    }

    /// Returns the reason a state at the end of the log is, or can be, older than the target.
    async fn loss(&mut self, restored: &Restored, target: Target) -> Option<String> {
        let (store, position) = (&self.store, restored.state.position());
        let at = restored.time.map_or(String::new(), |time| {
            format!(", of {}", time.to_rfc3339_opts(SecondsFormat::Millis, true))
        });
        let end = format!("zxid {}{at}", position.zxid);
        for archive in &mut self.archives {
            if let Some(later) = archive.later_file(position.index, position.zxid).await {
                return Some(format!(
                    "{store} lacks some of the transactions after {end}, because {later}"
                ));
            }
        }
        match (self.unlisted.first(), target) {
            (Some(error), _) => Some(format!(
                "a directory that cannot be read can have transactions after {end} ({error})"
            )),
            (None, Target::Latest) => None,
            (None, Target::Zxid(_)) => Some(format!("{store} ends with {end}")),
            (None, Target::Time(_)) => Some(format!(
                "{store} ends with {end}, before the requested time, so either the cluster was \
                 idle or later transactions were not archived"
            )),
        }
    }
}

impl Archive<'_> {
    /// Applies the log as far as this archive has it. Returns whether it has reached the target.
    async fn follow(
        &mut self,
        restored: &mut Restored,
        target: Target,
    ) -> Result<bool, BackupError> {
        loop {
            let next = restored.state.position().index.next();
            let entries = self.entries_from(next).await;
            let Some(last) = entries.last() else {
                return Ok(false);
            };
            restored.known_zxid = restored.known_zxid.max(last.last_zxid);
            for entry in entries {
                if self.breaks.contains(&entry.index) {
                    return Ok(false);
                }
                let Some(entry) = target.limit(entry)? else {
                    return Ok(true);
                };
                let applied = restored.state.apply_entry(&entry);
                let applied = applied.map_err(|error| BackupError::Entry {
                    index: entry.index,
                    reason: error.to_string(),
                })?;
                if let Some(last) = applied.last() {
                    restored.time = Some(time(last.wall_time));
                }
                if target == Target::Zxid(restored.state.position().zxid) {
                    return Ok(true);
                }
            }
        }
    }

    /// Describes a file that has, or can have, entries after `last`, whose zxid is `zxid`.
    async fn later_file(&mut self, last: LogIndex, zxid: Zxid) -> Option<String> {
        if self.breaks.contains(&last.next()) {
            return Some(self.describe_break(last.next()));
        }
        if let Some(backup) = self.backups.last().filter(|backup| backup.zxid > zxid) {
            let file = self.store.name_of(&backup.to_string());
            return Some(format!("{file} is later"));
        }
        // Each file but the last ends where another one begins.
        loop {
            let log = *self.logs.last()?;
            let name = self.store.name_of(&log.to_string());
            let Some(file) = self.read(log).await else {
                continue;
            };
            if log.first > last.next() {
                return Some(format!("{name} is later"));
            }
            // An intact file with the next entry was written after the log was followed.
            let can_be_later = !file.is_intact && file.last_max.is_none_or(|max| max > last);
            return can_be_later.then(|| format!("{name} cannot be read to its end"));
        }
    }
}
