//! The regular backups in an archive.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use chrono::{DateTime, SubsecRound as _, TimeDelta, Utc};
use folkmoot_proto::LogIndex;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::watch;

use super::files::{BackupName, LogName};
use super::keeper::{RETRY, retry};
use super::place::{Place, PlaceError};
use crate::BACKUP_HEADER;
use crate::config::Backups;
use crate::network::snapshot::{BACKUP_PAUSE, SnapshotError, send_view};
use crate::state_access::StateAccess;

/// The pause between two backups if the first one is too early, because the server has not yet
/// applied the entries before the archived ones.
const NOT_APPLIED: Duration = Duration::from_millis(500);
/// The maximum time for a backup: an open view of the state takes more and more memory.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(1800);

/// The time of the last regular backup.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastBackup(Arc<Mutex<Option<SystemTime>>>);

impl LastBackup {
    /// Returns the milliseconds since the last backup, if there is one.
    pub(crate) fn age_ms(&self) -> Option<u64> {
        let at = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let age = at?.elapsed().unwrap_or_default();
        Some(u64::try_from(age.as_millis()).unwrap_or(u64::MAX))
    }

    fn set(&self, at: DateTime<Utc>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(at.into());
    }
}

/// The regular backups.
pub(super) struct KeptBackups {
    pub(super) place: Place,
    pub(super) config: Backups,
    pub(super) state: StateAccess,
    pub(super) last: LastBackup,
    /// The first entry after the last gap in the archived log.
    pub(super) log_begins: watch::Receiver<LogIndex>,
}

impl KeptBackups {
    pub(super) async fn keep(mut self) {
        let interval = Duration::from_secs(60 * u64::from(self.config.every_minutes.get()));
        let mut newest = retry("list the backups", async || self.written().await)
            .await
            .pop();
        loop {
            if let Some(newest) = &newest {
                self.last.set(newest.at);
                let age = Utc::now().signed_duration_since(newest.at);
                let due = interval.saturating_sub(age.to_std().unwrap_or_default());
                let is_followed = |begins: &LogIndex| newest.index.next() >= *begins;
                // Without a backup after the gap, the log after it is worthless.
                let gap = self.log_begins.wait_for(|begins| !is_followed(begins));
                // The log ends only with the server.
                let _ = tokio::time::timeout(due, gap).await;
            }
            let pause = match self.write(newest.as_ref()).await {
                Ok(written) => {
                    newest = written.or(newest);
                    NOT_APPLIED
                }
                Err(error) => {
                    tracing::warn!(%error, place = %self.place, "could not write a backup");
                    RETRY
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Writes a backup, and deletes the oldest ones. Returns none if this server has no data yet.
    async fn write(
        &self,
        newest: Option<&BackupName>,
    ) -> Result<Option<BackupName>, SnapshotError> {
        let view = self.state.open_view().await?;
        // The next whole second, so that no transaction in the backup is later.
        let at = Utc::now().trunc_subsecs(0) + TimeDelta::seconds(1);
        let (index, zxid, term) = (view.meta().index, view.meta().zxid, view.meta().term);
        if index == LogIndex::ZERO {
            return Ok(None);
        }
        let name = BackupName { index, zxid, at };
        // A server that is cut off must not replace its backups by copies of one state.
        if newest.is_some_and(|newest| newest.index == index) {
            return Ok(Some(name));
        }
        let mut file = self.place.writer(&name.to_string());
        let written = async {
            send_view(
                &mut file,
                term,
                view,
                BACKUP_HEADER.to_vec(),
                Some(BACKUP_PAUSE),
            )
            .await?;
            Ok(file.shutdown().await?)
        };
        let written = tokio::time::timeout(BACKUP_TIMEOUT, written).await;
        if let Err(error) = written.unwrap_or(Err(SnapshotError::Stalled(BACKUP_TIMEOUT))) {
            // Otherwise, an object store would keep the parts.
            let _ = file.abort().await;
            return Err(error);
        }
        tracing::info!(%zxid, place = %self.place, "wrote a backup");
        if let Err(error) = self.delete_old().await {
            tracing::warn!(%error, "could not delete old backups");
        }
        Ok(Some(name))
    }

    /// Returns the backups in the order of the log.
    async fn written(&self) -> Result<Vec<BackupName>, PlaceError> {
        let names = self.place.list().await?.files;
        let names = names.iter().filter_map(|name| BackupName::parse(name));
        Ok(names.collect())
    }

    /// Deletes the backups that are not kept any longer, and the log before the others.
    async fn delete_old(&self) -> Result<(), PlaceError> {
        let backups = self.written().await?;
        let intervals = i32::try_from(self.config.keep.get()).unwrap_or(i32::MAX);
        let period = TimeDelta::minutes(self.config.every_minutes.get().into()) * intervals;
        let (old, kept) = backups.split_at(outdated(&backups, Utc::now() - period));
        for backup in old {
            self.place.delete(&backup.to_string()).await?;
        }
        let Some(oldest) = kept.first() else {
            return Ok(());
        };
        let names = self.place.list().await?.files;
        let logs = names.iter().filter_map(|name| LogName::parse(name));
        let logs: Vec<_> = logs.collect();
        for pair in logs.windows(2) {
            if let [log, next] = pair
                && next.first <= oldest.index.next()
            {
                self.place.delete(&log.to_string()).await?;
            }
        }
        Ok(())
    }
}

/// Returns the number of backups that are not necessary to restore a time since `begin`. The last
/// one before it is.
fn outdated(backups: &[BackupName], begin: DateTime<Utc>) -> usize {
    let before = backups.iter().take_while(|backup| backup.at <= begin);
    before.count().saturating_sub(1)
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::Zxid;

    use super::*;

    #[test]
    fn backups_of_the_whole_period_are_kept() {
        let at = |hour: i64| DateTime::from_timestamp_secs(3600 * hour).unwrap();
        let backup = |hour: i64| BackupName {
            index: LogIndex(1),
            zxid: Zxid(1),
            at: at(hour),
        };
        // Additional backups after gaps do not shorten the period.
        let backups = [1, 2, 3, 3, 3, 4].map(backup);
        assert_eq!(outdated(&backups, at(0)), 0);
        assert_eq!(outdated(&backups, at(2)), 1);
        assert_eq!(outdated(&backups, at(9)), 5);
    }
}
