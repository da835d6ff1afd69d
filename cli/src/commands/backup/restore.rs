//! `folkmoot restore`: creates the files of a new cluster with the state of a backup.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use chrono::{DateTime, SecondsFormat, Utc};
use folkmoot_admin::backups::{self, Found};
use folkmoot_admin::init::{Plan, SEGMENT_BYTES};
use folkmoot_core::state::founding::{self, FormerClients};
use folkmoot_core::state::{State, View as _};
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_server::{BackupFile, first_zxid, restored_path};

use super::former::{Former, Successor};
use crate::args::{Global, Moment, duration, size};
use crate::backups::{
    Source, assumed_timeout_ms, failed, progress, record_first_zxid, were_restored,
};
use crate::commands::cluster::args::NewCluster;
use crate::failure::Failure;
use crate::hold;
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
    /// Make the new cluster grant nothing until the leases of the former one have ended. With
    /// --authority, it always waits.
    #[arg(long)]
    wait_for_leases: bool,
    /// Longest session timeout of the former clients, for which the new cluster waits. With too short a
    /// time, a lock can have two holders. [default: the longest that the former cluster accepted]
    #[arg(long, value_name = "SECONDS", value_parser = duration)]
    former_session_timeout: Option<Duration>,
    /// Restore although the former cluster still has a leader. If clients reach both clusters, a lock
    /// can have two holders.
    #[arg(long)]
    beside_running_cluster: bool,
    /// Size of a log segment, in bytes or such as 64MiB.
    #[arg(long, value_name = "BYTES", default_value_t = SEGMENT_BYTES, value_parser = size::<u64>)]
    segment_bytes: u64,
}

impl Restore {
    fn successor(&self) -> Successor {
        let servers = self.new.servers.iter();
        let addresses =
            servers.flat_map(|server| [server.addresses.peer(), server.addresses.client()]);
        Successor {
            addresses: addresses.collect(),
            may_run_beside: self.beside_running_cluster,
        }
    }
}

#[derive(serde::Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    restored: &'a backups::Restored,
    /// The time for which leases can run after the former servers have stopped.
    former_leases_seconds: u64,
    /// Their end in RFC 3339, if those servers have stopped by now.
    former_leases_end: String,
    waits_for_leases: bool,
    /// The longest timeout that the backups record. None if the operator has stated one.
    assumed_session_timeout_ms: Option<u32>,
}

impl Report<'_> {
    fn describe_leases(&self) -> String {
        let (seconds, end) = (self.former_leases_seconds, &self.former_leases_end);
        match self.waits_for_leases {
            true => format!(
                "Stop all former servers first. Their clients can still hold leases, so the new cluster \
                 grants no locks for its first {seconds} s. If all those clients have stopped, run \
                 `folkmoot cluster end-wait`."
            ),
            false => format!(
                "Clients of the former cluster can still hold locks that are free in this one. Their \
                 leases end {seconds} s after the former servers stop: by {end}, if those are stopped \
                 now. To make the cluster wait for that, restore with --wait-for-leases."
            ),
        }
    }
}

pub(crate) async fn run(global: &Global, options: &Restore, out: Output) -> Result<(), Failure> {
    let source = &options.source;
    let reading = source.to_time.and_then(Moment::reading);
    reading.into_iter().for_each(note);
    let further_timeout_ms = source
        .later_timeout_ms(options.former_session_timeout)
        .await;
    let (loaded, stores) = source.load().await?;
    let (state, time) = (loaded.state, loaded.time);
    let mut former = Former::ask(global, options.authority.as_deref(), &state).await;
    former.was_restored = were_restored(&stores).await;
    let warning = former.judge(&options.successor())?;
    warning.into_iter().for_each(note);
    let has_document = state.access().is_some();
    let clients = FormerClients {
        are_awaited: options.wait_for_leases
            || options.authority.is_some()
            || options.former_session_timeout.is_some(),
        stated_timeout: options.former_session_timeout,
        further_timeout_ms,
    };
    let assumed_session_timeout_ms = assumed_timeout_ms(&state, clients);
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
        after_zxid: loaded.known_zxid,
    };
    let mut leases = Duration::ZERO;
    let restored = restore.run(
        |known| first_zxid(known, SystemTime::now()),
        |directory, _| {
            leases = write_state(options, directory, state, clients)?;
            Ok(())
        },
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
    // Both times are rounded up.
    let end = DateTime::<Utc>::from(SystemTime::now() + leases + Duration::from_secs(1));
    let report = Report {
        restored: &restored,
        former_leases_seconds: leases.as_millis().div_ceil(1000) as u64,
        former_leases_end: end.to_rfc3339_opts(SecondsFormat::Secs, true),
        waits_for_leases: clients.are_awaited,
        assumed_session_timeout_ms,
    };
    if has_document {
        note(
            "warning: the access document is that of the backup, so keys and tokens that were \
             revoked later are valid again: apply a recent `folkmoot auth export`, or revoke them \
             again. With new certificates, use `folkmoot auth --authority`",
        );
    }
    let mut lines = vec![text, report.describe_leases()];
    // If a bad value hides the backup's limit, the longest possible timeout is assumed (rule R76).
    if assumed_session_timeout_ms == Some(u32::MAX) {
        lines.push(
            "The backup does not limit session timeouts, for example because /folkmoot/limits or \
             /folkmoot/cluster has a bad value. To wait less, restore again with --former-session-timeout."
                .to_owned(),
        );
    } else if let Some(seconds) = assumed_session_timeout_ms.map(|millis| millis.div_ceil(1000)) {
        lines.push(format!(
            "This assumes session timeouts of at most {seconds} s, the limit in the backups. If it \
             was raised after their end, restore again with --former-session-timeout before you \
             start the servers, or a lock can have two holders."
        ));
    }
    out.print_lines(lines, &report)
}

/// Founds the cluster, and writes its first state and its final bootstrap file to the directory of each
/// server. Returns for how long former leases can run.
fn write_state(
    options: &Restore,
    directory: &Path,
    state: State,
    clients: FormerClients,
) -> Result<Duration, Failure> {
    let bootstrap = directory.join("bootstrap.json");
    let bytes =
        folkmoot_io::input::read(&bootstrap).map_err(|error| Failure::file(&bootstrap, &error))?;
    let mut file = Bootstrap::from_bytes(&bytes).map_err(Failure::configuration)?;
    file.feature_level = Some(hold::first_level(Some(&state))?);
    let (mut state, leases) =
        founding::found(state, file, clients).map_err(Failure::configuration)?;
    let bytes = state.bootstrap_bytes().to_vec();
    let replace = |path: &Path| {
        let written = fs::write(path, &bytes).and_then(|()| fs::File::open(path)?.sync_all());
        written.map_err(|error| Failure::file(path, &error))
    };
    replace(&bootstrap)?;
    let progress = progress("wrote");
    for server in &options.new.servers {
        let bootstrap = directory.join(format!("server-{}/bootstrap.json", server.id));
        replace(&bootstrap)?;
        let mut file = BackupFile::create(&restored_path(&bootstrap)).map_err(failed)?;
        file.write_state(&mut state, &progress).map_err(failed)?;
        file.publish().map_err(failed)?;
    }
    Ok(leases)
}
