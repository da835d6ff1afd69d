//! Checks every file of the archives of a cluster.

use folkmoot_proto::LogIndex;

use super::reader::{Archive, Archives};
use super::restore::{Restored, Target};
use crate::backups::file::BackupError;

impl Archives<'_> {
    /// Reads all files of all archives, and returns the latest state.
    ///
    /// # Errors
    ///
    /// A file is damaged or unreadable, or an archive lacks entries after its oldest backup.
    pub async fn verify(&mut self) -> Result<Restored, BackupError> {
        let restored = self.restore(Target::Latest).await;
        let mut gaps = Vec::new();
        for archive in &mut self.archives {
            gaps.extend(archive.gaps().await);
            archive.read_the_rest().await;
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
