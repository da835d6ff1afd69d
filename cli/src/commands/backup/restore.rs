//! `folkmoot restore`: creates the files of a new cluster with the state of a backup.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use chrono::SecondsFormat;
use folkmoot_admin::backups::{self, Found};
use folkmoot_admin::init::{Plan, SEGMENT_BYTES};
use folkmoot_client::Zxid;
use folkmoot_core::state::{State, View as _};
use folkmoot_server::{BackupFile, first_zxid, restored_path};

use crate::args::{Moment, size};
use crate::backups::{Source, earlier_restores, failed, progress, record_first_zxid};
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

pub(crate) async fn run(options: &Restore, out: Output) -> Result<(), Failure> {
    let source = &options.source;
    let reading = source.to_time.and_then(Moment::reading);
    reading.into_iter().for_each(note);
    let (loaded, stores) = source.load().await?;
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
        after_zxid: after_zxid.max(earlier_restores(&stores).await),
    };
    let restored = restore.run(
        |known| first_zxid(known, SystemTime::now()),
        |directory, zxid| write_state(options, directory, state, zxid),
        &note,
    )?;
    let (cluster, zxid, found) = (restored.cluster, restored.zxid, &restored.found);
    record_first_zxid(&stores, zxid).await;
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
