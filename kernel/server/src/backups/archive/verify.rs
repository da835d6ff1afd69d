//! Checks every file of the archives of a cluster.

use folkmoot_core::state::State;
use folkmoot_proto::LogIndex;

use super::reader::{Archive, Archives};
use super::restore::{Restored, Target};
use crate::backups::file::BackupError;

impl Archives<'_> {
    /// Reads all files of all archives, and returns the latest state.
    ///
    /// # Errors
    ///
    /// A file is damaged or unreadable, or an archive lacks entries after its oldest backup. Or the
    /// archives have several histories, and none was [chosen](Self::choose).
    pub async fn verify(&mut self) -> Result<Restored, BackupError> {
        self.choose(None).await?;
        let restored = self.restore(Target::Latest).await;
        let mut gaps = Vec::new();
        for archive in &mut self.archives {
            gaps.extend(archive.gaps().await);
            archive.read_the_rest().await;
            gaps.extend(archive.unreached_backups().await);
        }
        let mut flaws = self.flaws();
        flaws.append(&mut gaps);
        if flaws.is_empty() {
            flaws.extend(restored.as_ref().ok().and_then(|state| state.loss.clone()));
        }
        if flaws.is_empty() {
            return restored;
        }
        Err(BackupError::Flawed {
            store: self.store.to_string(),
            flaws,
            outcome: match restored {
                Ok(restored) if restored.loss.is_none() => {
                    let zxid = restored.state.position().zxid;
                    format!("The latest state, of zxid {zxid}, can be restored")
                }
                Ok(restored) => {
                    let zxid = restored.state.position().zxid;
                    format!("A restore reaches only zxid {zxid}")
                }
                Err(_) => "No state can be restored".to_owned(),
            },
        })
    }
}

impl Archive<'_> {
    /// Follows the log from the oldest backup on, and describes the entries that it lacks.
    async fn gaps(&mut self) -> Vec<String> {
        let mut gaps = Vec::new();
        let mut next = LogIndex::ZERO;
        loop {
            next = next.max(self.needed_from());
            if let Some(last) = self.entries_from(next).await.last() {
                next = last.index.next();
                continue;
            }
            // The server may have deleted its oldest backup meanwhile.
            if next < self.needed_from() {
                continue;
            }
            let Some(resumes) = self.resumes_after(next).await else {
                return gaps;
            };
            let (store, last) = (&self.store, resumes.0 - 1);
            gaps.push(format!("{store} lacks the entries {next} to {last}"));
            next = resumes;
        }
    }

    /// Returns the first entry from which the log is of use.
    fn needed_from(&self) -> LogIndex {
        let after_backup = self.backups.first().map(|backup| backup.index.next());
        let first = after_backup.or(self.logs.first().map(|log| log.first));
        first.unwrap_or_default()
    }

    /// Returns the place after a missing entry at which the log or a backup continues.
    async fn resumes_after(&mut self, missing: LogIndex) -> Option<LogIndex> {
        let mut later = Vec::new();
        if let Some(log) = self.log_with(missing)
            && let Some(file) = self.read(log).await
        {
            later.extend(file.entries.iter().map(|entry| entry.index));
        }
        later.extend(self.logs.iter().map(|log| log.first));
        let in_log = later.into_iter().filter(|index| *index > missing).min();
        let after_backup = self.backups.last().map(|backup| backup.index.next());
        in_log.or(after_backup.filter(|index| *index > missing))
    }

    /// Describes each backup that differs from the result of the backup and the log before it. This
    /// finds two histories in the archive of an earlier release too, which has no chain.
    async fn unreached_backups(&mut self) -> Vec<String> {
        let backups = Vec::from_iter(self.state_hashes.clone());
        let (mut flaws, mut reached) = (Vec::new(), None);
        for (&(earlier, _), &(later, hash)) in backups.iter().zip(backups.iter().skip(1)) {
            if reached.is_none() {
                reached = self.load(earlier).await;
            }
            let Some(mut state) = reached.take() else {
                continue;
            };
            let is_valid = self.replay(&mut state, later.index).await;
            let has_gap = is_valid && state.position().index < later.index;
            let is_equal = (state.position().zxid, state.state_hash()) == (later.zxid, hash);
            if is_valid && !has_gap && is_equal {
                reached = Some(state);
            } else if !has_gap {
                let file = self.store.name_of(&later.to_string());
                flaws.push(format!(
                    "{file} has another history than the files before it"
                ));
            }
        }
        flaws
    }

    /// Applies the log up to the entry `last`, or to a gap. Returns whether all entries fit the state.
    async fn replay(&mut self, state: &mut State, last: LogIndex) -> bool {
        while state.position().index < last {
            let entries = self.entries_from(state.position().index.next()).await;
            if entries.is_empty() {
                break;
            }
            let mut wanted = entries.iter().take_while(|entry| entry.index <= last);
            if wanted.any(|entry| state.apply_entry(entry).is_err()) {
                return false;
            }
        }
        true
    }

    /// Reads the files that were not needed so far.
    async fn read_the_rest(&mut self) {
        for backup in self.backups.clone() {
            if !self.checked.contains_key(&backup.to_string()) {
                self.load(backup).await;
            }
        }
        for log in self.logs.clone() {
            if !self.checked.contains_key(&log.to_string()) && self.logs.contains(&log) {
                self.read(log).await;
            }
        }
    }
}
