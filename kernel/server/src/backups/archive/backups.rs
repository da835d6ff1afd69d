//! The regular backups in an archive.

use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, SubsecRound as _, TimeDelta, Utc};
use folkmoot_proto::LogIndex;
use folkmoot_proto::frame::FrameError;

use super::files::{BackupName, LogName};
use super::keeper::Shared;
use crate::backups::file::Encoder;
use crate::config::Backups;
use crate::services::state_access::{BACKUP_PAUSE, OpenView, StateAccess, ViewLost};
use crate::store::{StoreError, Upload, Waiting};
use crate::views::LastBackup;

/// The pause between two backups if the first one is too early, because the server has not yet
/// applied the entries before the archived ones.
const NOT_APPLIED: Duration = Duration::from_millis(500);
/// The maximum time for a backup, unless the interval is longer: an open view of the state takes
/// more and more memory.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(1800);
/// The maximum time for which a backup waits for the log before it.
const LOG_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest pause after a failure. Each attempt reads the state.
const RETRY_MAX: Duration = Duration::from_secs(60);
/// The time between two checks that the last backup and the log after it still exist.
const CHECK_EVERY: Duration = Duration::from_secs(10);

const WRITE: &str = "write a backup";
pub(super) const LIST: &str = "list the backups";
const DELETE: &str = "delete old backups";

/// The reason a regular backup was not written.
#[derive(Debug, thiserror::Error)]
enum WriteError {
    #[error(transparent)]
    View(#[from] ViewLost),
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("it took more than {} minutes: raise every_minutes", .0.as_secs() / 60)]
    TooSlow(Duration),
}

/// The regular backups.
pub(super) struct KeptBackups<'a> {
    pub(super) shared: &'a Shared,
    pub(super) config: &'a Backups,
    pub(super) state: &'a StateAccess,
    pub(super) last: &'a LastBackup,
    pub(super) waiting: Arc<Waiting>,
}

impl KeptBackups<'_> {
    pub(super) async fn keep(self) {
        let reporter = &self.shared.reporter;
        let list = async || self.written().await;
        let mut newest = reporter.insist(LIST, 0, list).await.pop();
        let mut retry = reporter.retry;
        loop {
            self.last.set(newest.map(|backup| backup.at.into()));
            if let Some(backup) = newest {
                tokio::select! {
                    () = self.until_due(backup) => {}
                    () = self.until_lost(backup) => {
                        newest = None;
                        continue;
                    }
                }
            }
            match reporter.result(WRITE, self.write(newest).await) {
                Some(written) => {
                    newest = written.or(newest);
                    self.last.set(newest.map(|backup| backup.at.into()));
                    retry = reporter.retry;
                    tokio::time::sleep(NOT_APPLIED).await;
                }
                None => {
                    tokio::time::sleep(retry).await;
                    retry = RETRY_MAX.min(2 * retry);
                }
            }
        }
    }

    fn interval(&self) -> Duration {
        Duration::from_secs(60 * u64::from(self.config.every_minutes.get()))
    }

    /// Waits until the backup after this one is due.
    async fn until_due(&self, newest: BackupName) {
        let age = Utc::now().signed_duration_since(newest.at).to_std();
        let due = self.interval().saturating_sub(age.unwrap_or_default());
        // Without a backup after the gap, the log after it is worthless.
        let mut log = self.shared.log.subscribe();
        let gap = log.wait_for(|log| newest.index.next() < log.begins);
        let _ = tokio::time::timeout(due, gap).await;
    }

    /// Waits until the store has lost a backup or the log after it, to a cleanup job for example.
    async fn until_lost(&self, newest: BackupName) {
        loop {
            let _ = tokio::time::timeout(CHECK_EVERY, self.shared.recovered.notified()).await;
            if self.shared.has_all_from(newest.index).await == Some(false) {
                tracing::warn!("the last backup or the log after it is gone: writing a new backup");
                return;
            }
        }
    }

    /// Writes a backup, and deletes the oldest ones. Returns none if this server has no data yet.
    async fn write(&self, newest: Option<BackupName>) -> Result<Option<BackupName>, WriteError> {
        let Shared {
            store, reporter, ..
        } = self.shared;
        // The check that was waiting for the store has ended, and this write takes over.
        reporter.succeeded(LIST);
        reporter.watch(WRITE, 0, store.create()).await?;
        let view = self.state.open_view().await?;
        // The next whole second, so that no transaction in the backup is later.
        let at = Utc::now().trunc_subsecs(0) + TimeDelta::seconds(1);
        let (index, zxid) = (view.meta().index, view.meta().zxid);
        if index == LogIndex::ZERO {
            return Ok(None);
        }
        let name = BackupName { index, zxid, at };
        // A server that is cut off must not replace its backups by copies of one state.
        if newest.is_some_and(|newest| newest.index == index) {
            return Ok(Some(name));
        }
        let file = name.to_string();
        let mut upload = Upload::new(store, &file);
        let limit = BACKUP_TIMEOUT.max(self.interval());
        let written = tokio::time::timeout(limit, self.send(view, &mut upload)).await;
        if let Err(error) = written.unwrap_or(Err(WriteError::TooSlow(limit))) {
            reporter.watch(WRITE, 0, upload.abort()).await;
            return Err(error);
        }
        tracing::info!(%zxid, place = %store, "wrote a backup");
        reporter.result(DELETE, self.delete_old().await);
        Ok(Some(name))
    }

    async fn send(&self, mut view: OpenView, upload: &mut Upload<'_>) -> Result<(), WriteError> {
        let (reporter, bytes) = (&self.shared.reporter, upload.piece_bytes());
        let index = view.meta().index;
        let mut encoder = Encoder::default();
        upload.write(&encoder.begin(view.meta().clone())?).await?;
        loop {
            let records = view.read().await?;
            if records.is_empty() {
                break;
            }
            let chunk = encoder.chunk(records)?;
            reporter.watch(WRITE, bytes, upload.write(&chunk)).await?;
            tokio::time::sleep(BACKUP_PAUSE).await;
        }
        drop(view);
        let end = encoder.end()?;
        reporter.watch(WRITE, bytes, upload.write(&end)).await?;
        // A reader takes a backup that is ahead of the log for the sign of a gap.
        self.waiting.hurry();
        let mut log = self.shared.log.subscribe();
        let _ = tokio::time::timeout(LOG_TIMEOUT, log.wait_for(|log| log.next > index)).await;
        Ok(reporter.watch(WRITE, bytes, upload.finish()).await?)
    }

    /// Returns the backups in the order of the log.
    async fn written(&self) -> Result<Vec<BackupName>, StoreError> {
        let names = self.shared.store.list().await?.files;
        let names = names.iter().filter_map(|name| BackupName::parse(name));
        Ok(names.collect())
    }

    /// Deletes the backups that are not kept any longer, and the log before the others.
    async fn delete_old(&self) -> Result<(), StoreError> {
        let Shared {
            store, reporter, ..
        } = self.shared;
        let _deleting = self.shared.deleting.lock().await;
        let names = reporter.watch(DELETE, 0, store.list()).await?.files;
        let backups = names.iter().filter_map(|name| BackupName::parse(name));
        let backups: Vec<_> = backups.collect();
        let intervals = i32::try_from(self.config.keep.get()).unwrap_or(i32::MAX);
        let interval = TimeDelta::minutes(self.config.every_minutes.get().into());
        let period = interval.checked_mul(intervals);
        let begin = period.and_then(|period| Utc::now().checked_sub_signed(period));
        let (old, kept) = backups.split_at(begin.map_or(0, |begin| outdated(&backups, begin)));
        let Some(oldest) = kept.first() else {
            return Ok(());
        };
        let logs = names.iter().filter_map(|name| LogName::parse(name));
        let before = logs.take_while(|log| log.first <= oldest.index.next());
        let mut old_logs: Vec<_> = before.map(|log| log.to_string()).collect();
        // The last one can contain the entry after the backup.
        old_logs.pop();
        for name in old.iter().map(ToString::to_string).chain(old_logs) {
            reporter.watch(DELETE, 0, store.delete(&name)).await?;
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
