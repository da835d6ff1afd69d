//! `folkmoot restore`: creates the files of a new cluster with the state of a backup.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use chrono::SecondsFormat;
use folkmoot_admin::backups::{self, Found};
use folkmoot_admin::init::Plan;
use folkmoot_admin::init::SEGMENT_BYTES;
use folkmoot_client::Zxid;
use folkmoot_core::state::{State, View as _};
use folkmoot_server::{
    Archives, BackupFile, Place, Restored, Target, first_zxid, last_restore, record_restore,
    restored_path,
};

use crate::args::{Moment, size};
use crate::commands::backup::{self, failed, progress};
use crate::commands::cluster::args::NewCluster;
use crate::failure::Failure;
use crate::ui::{Output, note};

#[derive(Debug, clap::Args)]
pub(crate) struct Restore {
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    new: NewCluster,
    /// Directory that `folkmoot init` created for the former cluster: its clients keep their
    /// certificates. [default: new certificates]
    #[arg(long, value_name = "DIR")]
    authority: Option<PathBuf>,
    /// Size of a log segment, in bytes or such as 64MiB.
    #[arg(long, value_name = "BYTES", default_value_t = SEGMENT_BYTES, value_parser = size::<u64>)]
    segment_bytes: u64,
}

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
    to_time: Option<Moment>,
    /// Restore an earlier state if the regular backups are damaged, or end before the requested
    /// moment.
    #[arg(long)]
    #[serde(default)]
    pub(crate) accept_loss: bool,
    /// Begin beyond this zxid or fencing token of an earlier cluster.
    #[arg(long, value_name = "ZXID")]
    pub(crate) after_zxid: Option<u64>,
}

pub(crate) async fn run(options: &Restore, out: Output) -> Result<(), Failure> {
    let source = &options.source;
    let reading = source.to_time.and_then(Moment::reading);
    reading.into_iter().for_each(note);
    let (loaded, places) = source.load().await?;
    let (state, time) = (loaded.state, loaded.time);
    let has_document = state.access().is_some();
    let after_zxid = Zxid(source.after_zxid.unwrap_or_default()).max(loaded.known_zxid);
    let restore = backups::Restore {
        plan: Plan {
            limits: state.limits().clone(),
            authority: options.authority.clone(),
            audit: options.new.audit.clone(),
            ..Plan::new(&options.new.servers, options.segment_bytes)
        },
        directory: options.new.out.clone(),
        found: Found {
            nodes: state.counters().nodes,
            restored_zxid: state.position().zxid,
            restored_time: time.map(|time| time.to_rfc3339_opts(SecondsFormat::Millis, true)),
            loss: loaded.loss,
        },
        accept_loss: source.accept_loss,
        after_zxid: after_zxid.max(earlier_restores(&places).await),
    };
    let restored = restore.run(
        |known| first_zxid(known, SystemTime::now()),
        |directory, zxid| write_state(options, directory, state, zxid),
        &note,
    )?;
    let (cluster, zxid, found) = (restored.cluster, restored.zxid, &restored.found);
    record_first_zxid(&places, zxid).await;
    let (nodes, last, shown) = (found.nodes, found.restored_zxid, options.new.out.display());
    let time = found.restored_time.as_ref();
    let moment = time.map_or(String::new(), |time| format!(", of {time}"));
    let text = format!(
        "Restored {nodes} nodes as of zxid {last}{moment} to cluster {cluster} in {shown}. Copy each \
         server's directory to its machine, add [backups] to its server.toml again, and start the \
         servers."
    );
    let warning = "Clients of the former cluster can still hold locks that are free in this one. \
                   Stop all former servers, and wait for the longest session timeout before you \
                   rely on locks.";
    if has_document {
        note(
            "warning: the access document is that of the backup, so keys and tokens that were \
             revoked later are valid again: apply a recent `folkmoot auth export`, or revoke them \
             again. With new certificates, use `folkmoot auth --authority`",
        );
    }
    out.print_lines([&text, warning], &restored)
}

impl Source {
    /// Checks what the parser of the command line would.
    pub(crate) fn check(&self) -> Result<(), String> {
        match self.to_zxid.is_some() && self.to_time.is_some() {
            true => Err("auto.restore has both to_zxid and to_time: remove one".to_owned()),
            false => Ok(()),
        }
    }

    /// Loads the requested state. Also returns the directories with the backups.
    pub(crate) async fn load(&self) -> Result<(Restored, Vec<Place>), Failure> {
        let target = match (self.to_zxid, self.to_time) {
            (Some(zxid), _) => Target::Zxid(Zxid(zxid)),
            (None, Some(time)) => Target::Time(time.to_utc()),
            (None, None) => Target::Latest,
        };
        let (from, progress) = (&self.from, progress("read"));
        if !backup::is_single(from) {
            let place = Place::open(from).map_err(failed)?;
            let mut archives = Archives::open(&place, &progress).await.map_err(failed)?;
            let restored = archives.restore(target).await;
            for flaw in archives.flaws() {
                note(format!("warning: {flaw}"));
            }
            return Ok((restored.map_err(failed)?, archives.places()));
        }
        let state = backup::load(from, &progress).await.map_err(failed)?;
        if target != Target::Latest {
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
        let file = match Place::local_path(from) {
            Some(path) => path.canonicalize().ok().filter(|path| path.is_file()),
            None => Some(from.clone()),
        };
        let place = file.as_deref().map(Place::of_file).transpose();
        Ok((restored, Vec::from_iter(place.map_err(failed)?)))
    }
}

/// Stores the zxid at which a cluster begins, for its successors.
pub(crate) async fn record_first_zxid(places: &[Place], zxid: Zxid) {
    for place in places {
        if let Err(error) = record_restore(place, zxid).await {
            note(format!(
                "warning: cannot record this restore ({error}): pass --after-zxid {zxid} to the \
                 next one"
            ));
        }
    }
}

/// Returns the highest zxid at which a cluster from these places has begun.
pub(crate) async fn earlier_restores(places: &[Place]) -> Zxid {
    let mut known = Zxid::ZERO;
    for place in places {
        match last_restore(place).await {
            Ok(first) => known = known.max(first),
            Err(reason) => note(format!(
                "warning: earlier restores are unknown ({reason}): if there was one, restore with \
                 --after-zxid and its last zxid"
            )),
        }
    }
    known
}

/// Writes the state at which the cluster begins to the directory of each server.
fn write_state(
    options: &Restore,
    directory: &Path,
    state: State,
    zxid: Zxid,
) -> Result<(), Failure> {
    let bootstrap = directory.join("bootstrap.json");
    let bytes = fs::read(&bootstrap).map_err(|error| Failure::file(&bootstrap, &error))?;
    let renewed = state.renewed(bytes.into(), zxid);
    let mut state = renewed.map_err(Failure::configuration)?;
    let progress = progress("wrote");
    for server in &options.new.servers {
        let bootstrap = directory.join(format!("server-{}/bootstrap.json", server.id));
        let mut file = BackupFile::create(&restored_path(&bootstrap)).map_err(failed)?;
        file.write_state(&mut state, &progress).map_err(failed)?;
        file.publish().map_err(failed)?;
    }
    Ok(())
}
