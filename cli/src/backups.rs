//! Reads backups, for the commands and for servers that restore their cluster by themselves.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use folkmoot_client::Zxid;
use folkmoot_core::state::State;
use folkmoot_core::state::founding::{FormerClients, longest_timeout_ms};
use folkmoot_server::{
    Archives, BackupError, Progress, Restored, Store, Target, download_backup, last_restore,
    load_backup, record_restore,
};

use crate::args::Moment;
use crate::failure::{Code, Failure};
use crate::ui::note;

/// The time between two notes on the progress.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// The state to restore. It is also the table `[auto.restore]`.
#[derive(Debug, clap::Args, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Source {
    /// File or URL that `folkmoot backup` has written, or the directory with the regular backups of
    /// the servers.
    #[arg(value_name = "FILE")]
    pub(crate) from: PathBuf,
    /// Last transaction to restore from regular backups. [default: the latest]
    #[arg(long, value_name = "ZXID", conflicts_with = "to_time")]
    to_zxid: Option<u64>,
    /// Time up to which to restore from regular backups, such as 2026-12-24T18:00Z. Without a zone,
    /// as in "2026-12-24 18:00", it is local time.
    #[arg(long, value_name = "TIME")]
    pub(crate) to_time: Option<Moment>,
    /// History to restore, if the regular backups have several. The error lists their names.
    #[arg(long, value_name = "NAME")]
    history: Option<String>,
    /// Restore an earlier state if the regular backups are damaged, or end before the requested
    /// moment.
    #[arg(long)]
    #[serde(default)]
    pub(crate) accept_loss: bool,
    /// Make all new zxids and fencing tokens higher than this one. Pass the highest that the former
    /// cluster has issued.
    #[arg(long, value_name = "ZXID")]
    after_zxid: Option<u64>,
}

impl Source {
    /// Checks what the parser of the command line would.
    pub(crate) fn check(&self) -> Result<(), String> {
        match self.to_zxid.is_some() && self.to_time.is_some() {
            true => Err("auto.restore has both to_zxid and to_time: remove one".to_owned()),
            false => Ok(()),
        }
    }

    /// Returns a text that differs for each other request.
    pub(crate) fn describe(&self) -> String {
        let zxid = self.to_zxid.map(|zxid| format!(" to zxid {zxid}"));
        let time = self
            .to_time
            .map(|time| format!(" to {}", time.to_utc().to_rfc3339()));
        let history = self.history.as_ref().map(|name| format!(" in {name}"));
        format!(
            "{}{}{}",
            self.from.display(),
            history.unwrap_or_default(),
            zxid.or(time).unwrap_or_default()
        )
    }

    /// Loads the requested state, with the highest zxid that the backups, earlier restores or the operator
    /// name. Also returns the directories with the backups.
    pub(crate) async fn load(&self) -> Result<(Restored, Vec<Store>), Failure> {
        let (mut loaded, stores) = self.read().await?;
        let earlier = earlier_restores(&stores).await;
        let known = Zxid(self.after_zxid.unwrap_or_default()).max(loaded.known_zxid);
        loaded.known_zxid = known.max(earlier).max(loaded.state.position().zxid);
        Ok((loaded, stores))
    }

    /// Returns the longest session timeout at the end of any history in the archives, if
    /// another state is requested and no timeout is `stated`. Otherwise 0. Call it before [`Self::load`]:
    /// the memory may not suffice for two states.
    pub(crate) async fn later_timeout_ms(&self, stated: Option<Duration>) -> u32 {
        let is_latest = self.to_zxid.is_none() && self.to_time.is_none();
        if stated.is_some() || (is_latest && self.history.is_none()) {
            return 0;
        }
        // `load` reports why they cannot be opened.
        let Ok(store) = Store::open(&self.from) else {
            return 0;
        };
        let progress = progress("read");
        let Ok(mut archives) = Archives::open(&store, &progress).await else {
            return 0;
        };
        let histories = archives.history_names().await;
        // Without a choice, `load` refuses several histories.
        if archives.choose(self.history.as_deref()).await.is_err() {
            return 0;
        }
        let mut timeout_ms = 0;
        for name in &histories {
            let name = (histories.len() > 1).then_some(name.as_str());
            let loss = match latest_state(&store, name, &progress).await {
                Ok(latest) => {
                    timeout_ms = timeout_ms.max(longest_timeout_ms(&latest.state));
                    latest.loss
                }
                Err(error) => Some(error.to_string()),
            };
            // Later damage can be the reason for this restore.
            if let Some(loss) = loss {
                note(format!(
                    "warning: later session timeouts are unknown: {loss}"
                ));
            }
        }
        timeout_ms
    }

    async fn read(&self) -> Result<(Restored, Vec<Store>), Failure> {
        let target = match (self.to_zxid, self.to_time) {
            (Some(zxid), _) => Target::Zxid(Zxid(zxid)),
            (None, Some(time)) => Target::Time(time.to_utc()),
            (None, None) => Target::Latest,
        };
        let (from, progress) = (&self.from, progress("read"));
        if !is_single(from).await.map_err(failed)? {
            let store = Store::open(from).map_err(failed)?;
            let mut archives = Archives::open(&store, &progress).await.map_err(failed)?;
            // A later restore of another history must find the record of this one.
            let stores = archives.stores();
            let chosen = archives.choose(self.history.as_deref()).await;
            chosen.map_err(failed)?;
            let restored = archives.restore(target).await;
            for flaw in archives.flaws() {
                note(format!("warning: {flaw}"));
            }
            return Ok((restored.map_err(failed)?, stores));
        }
        let state = load(from, &progress).await.map_err(failed)?;
        if target != Target::Latest || self.history.is_some() {
            let text =
                "a single backup contains one moment: give the directory with regular backups";
            return Err(Failure::configuration(text));
        }
        let restored = Restored {
            known_zxid: state.position().zxid,
            state,
            time: None,
            loss: None,
        };
        // A pipe has no directory.
        let file = match Store::local_path(from) {
            Some(path) => path.canonicalize().ok().filter(|path| path.is_file()),
            None => Some(from.clone()),
        };
        let store = file.as_deref().map(Store::containing).transpose();
        Ok((restored, Vec::from_iter(store.map_err(failed)?)))
    }
}

async fn latest_state(
    store: &Store,
    history: Option<&str>,
    progress: Progress<'_>,
) -> Result<Restored, BackupError> {
    let mut archives = Archives::open(store, progress).await?;
    archives.choose(history).await?;
    archives.restore(Target::Latest).await
}

/// Returns the longest session timeout that the former data records, unless the operator has stated one.
pub(crate) fn assumed_timeout_ms(state: &State, clients: FormerClients) -> Option<u32> {
    let recorded = || longest_timeout_ms(state).max(clients.further_timeout_ms);
    clients.stated_timeout.is_none().then(recorded)
}

/// Stores the zxid at which a cluster begins, for its successors.
pub(crate) async fn record_first_zxid(stores: &[Store], zxid: Zxid) {
    for store in stores {
        if let Err(error) = record_restore(store, zxid).await {
            note(format!(
                "warning: cannot record this restore ({error}): pass --after-zxid {zxid} to the \
                 next one"
            ));
        }
    }
}

/// Returns whether the stores record an earlier restore. [`Source::load`] reports an unreadable record.
pub(crate) async fn were_restored(stores: &[Store]) -> bool {
    for store in stores {
        if last_restore(store)
            .await
            .is_ok_and(|first| first > Zxid::ZERO)
        {
            return true;
        }
    }
    false
}

/// Returns the highest zxid at which a cluster from these stores has begun.
async fn earlier_restores(stores: &[Store]) -> Zxid {
    let mut known = Zxid::ZERO;
    for store in stores {
        match last_restore(store).await {
            Ok(first) => known = known.max(first),
            Err(reason) => note(format!(
                "warning: earlier restores are unknown ({reason}): if there was one, restore with \
                 --after-zxid and its last zxid"
            )),
        }
    }
    known
}

/// Returns a function that adds up bytes, and prints the sum from time to time.
pub(crate) fn progress(verb: &'static str) -> impl Fn(usize) {
    let (sum, noted) = (Cell::new(0), Cell::new(Instant::now()));
    move |bytes| {
        sum.set(sum.get() + bytes);
        if noted.get().elapsed() >= PROGRESS_EVERY {
            noted.set(Instant::now());
            note(format!("{verb} {} MiB", sum.get() >> 20));
        }
    }
}

/// Returns whether a path or URL names a single backup, and not a directory with regular ones.
pub(crate) async fn is_single(location: &Path) -> Result<bool, BackupError> {
    Ok(match Store::local_path(location) {
        Some(path) => !path.is_dir(),
        None if location.extension() == Some("backup".as_ref()) => true,
        None => Store::is_object(location, name(location)).await?,
    })
}

/// Loads a single backup from a file or URL.
pub(crate) async fn load(file: &Path, progress: Progress<'_>) -> Result<State, BackupError> {
    match Store::local_path(file) {
        Some(path) => load_backup(&path, progress),
        None => download_backup(&Store::containing(file)?, name(file), progress).await,
    }
}

/// Returns the last part of a URL.
pub(crate) fn name(url: &Path) -> &str {
    let url = url.to_str().unwrap_or_default();
    url.rsplit('/').next().unwrap_or(url)
}

pub(crate) fn failed(error: impl Into<BackupError>) -> Failure {
    match error.into() {
        error @ (BackupError::NotABackup { .. }
        | BackupError::NoData { .. }
        | BackupError::Start(_)) => Failure::configuration(error),
        error => Code::BackupFailed.because(error),
    }
}
