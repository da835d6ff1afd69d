//! `folkmoot backup`.

mod former;
pub(crate) mod restore;

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use chrono::{DateTime, SecondsFormat, Utc};
use folkmoot_admin::backups::{Rescue, Summary};
use folkmoot_client::back_up;
use folkmoot_core::state::{State, View as _};
use folkmoot_proto::calendar::time_text;
use folkmoot_server::{
    Archives, BackupError, BackupFile, BackupWriter, Rescued, Store, load_backup_from,
};

use crate::args::Global;
use crate::backups::{failed, is_single, load, name, progress};
use crate::commands::server::config::ConfigFile;
use crate::connect;
use crate::failure::Failure;
use crate::ui::{Output, note};

/// The lowest priority of a thread.
const NICE: i32 = 19;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Backup {
    /// Copy the state of the running cluster, as of one transaction, and verify the copy.
    Create {
        /// File to write, or a URL such as s3://BUCKET/FILE.
        file: PathBuf,
    },
    /// Check a backup, or every file of the regular backups. Fails on any damage or gap.
    Verify {
        /// File or URL that `backup create` has written, or the directory with the regular backups
        /// of the servers.
        file: PathBuf,
        /// History to check, if the regular backups have several. The error lists their names.
        #[arg(long, value_name = "NAME")]
        history: Option<String>,
    },
    /// Copy the state from the data of a stopped server, which is only read. Only for clusters that
    /// have lost their majority: the latest writes can be missing.
    Rescue {
        #[command(flatten)]
        config: ConfigFile,
        /// File to write.
        file: PathBuf,
    },
}

#[derive(serde::Serialize)]
struct Verified {
    #[serde(flatten)]
    summary: Summary,
    /// The time of the last transaction, in RFC 3339.
    time: String,
    /// Only the log has the time of each transaction. Otherwise, `time` is that of the newest node.
    time_is_exact: bool,
}

pub(crate) async fn run(global: &Global, command: Backup, out: Output) -> Result<(), Failure> {
    let summary = match command {
        Backup::Create { file } => summary(&file, &create(global, &file).await?),
        Backup::Verify { file, history } => {
            return print_verified(&file, history.as_deref(), out).await;
        }
        Backup::Rescue { config, file } => rescue(&config, &file)?,
    };
    out.print(&format!("Wrote {}", describe(&summary)), &summary)
}

fn describe(summary: &Summary) -> String {
    let mebibytes = summary.bytes.map(|bytes| bytes.div_ceil(1 << 20));
    let size = mebibytes.map_or(String::new(), |size| format!(", {size} MiB"));
    let (file, nodes, zxid) = (&summary.file, summary.nodes, summary.zxid);
    format!("{file}: {nodes} nodes as of zxid {zxid}{size}")
}

async fn print_verified(file: &Path, history: Option<&str>, out: Output) -> Result<(), Failure> {
    let (state, logged) = verify(file, history).await.map_err(failed)?;
    let (time, bound) = match logged {
        Some(time) => (time.to_rfc3339_opts(SecondsFormat::Millis, true), ""),
        None => (time_text(state.last_write()), " or later"),
    };
    let summary = summary(file, &state);
    let lines = [
        format!("Verified {}", describe(&summary)),
        format!("Last transaction: {time}{bound}"),
    ];
    let time_is_exact = logged.is_some();
    out.print_lines(
        lines.iter().map(String::as_str),
        &Verified {
            summary,
            time,
            time_is_exact,
        },
    )
}

/// Returns the latest state, and the time of its last transaction if the log has it.
async fn verify(
    location: &Path,
    history: Option<&str>,
) -> Result<(State, Option<DateTime<Utc>>), BackupError> {
    let progress = progress("read");
    if is_single(location).await? {
        return Ok((load(location, &progress).await?, None));
    }
    let mut archives = Archives::open(&Store::open(location)?, &progress).await?;
    archives.choose(history).await?;
    let restored = archives.verify().await?;
    Ok((restored.state, restored.time))
}

fn rescue(config: &ConfigFile, file: &Path) -> Result<Summary, Failure> {
    let config = config.read_used()?;
    let Some(path) = Store::local_path(file) else {
        let text = format!("{} is a URL: rescue to a local file", file.display());
        return Err(Failure::configuration(text));
    };
    let mut backup = BackupFile::create(&path).map_err(failed)?;
    let Rescued { mut state, damage } = folkmoot_server::rescue(&config, &path).map_err(failed)?;
    let written = backup.write_state(&mut state, &progress("wrote"));
    written.and_then(|()| backup.publish()).map_err(failed)?;
    for text in &damage {
        note(format!("warning: {text}"));
    }
    let position = state.position();
    note(format!(
        "The log of server {} ends with term {}, index {}. Use the copy of the server with the \
         highest term, and among those the highest index. Later writes that only other servers had \
         are missing. The last writes may never have been acknowledged.",
        config.id, position.term, position.index
    ));
    let mut summary = summary(file, &state);
    summary.rescue = Some(Rescue {
        last_term: position.term,
        last_index: position.index,
        damage,
    });
    Ok(summary)
}

/// Copies the state of the cluster to a file, which appears once it is complete and verified.
async fn create(global: &Global, file: &Path) -> Result<State, Failure> {
    let Some(path) = Store::local_path(file) else {
        let store = Store::containing(file).map_err(failed)?;
        let mut bytes = Vec::new();
        copy(global, file, &mut bytes).await?;
        yield_processor();
        let state = load_backup_from(&*bytes, file, &progress("verified")).map_err(failed)?;
        let written = store.write(name(file), &bytes, &progress("uploaded")).await;
        written.map_err(failed)?;
        return Ok(state);
    };
    let mut backup = BackupFile::create(&path).map_err(Failure::configuration)?;
    copy(global, file, backup.content()).await?;
    yield_processor();
    let state = backup.load(&progress("verified")).map_err(failed)?;
    backup.publish().map_err(failed)?;
    Ok(state)
}

/// Returns the verified state of the cluster, at the usual priority. `file` is for errors.
pub(crate) async fn in_memory(global: &Global, file: &Path) -> Result<State, Failure> {
    let mut bytes = Vec::new();
    copy(global, file, &mut bytes).await?;
    load_backup_from(&*bytes, file, &progress("verified")).map_err(failed)
}

/// Lowers the priority of this thread. Verifying a backup takes seconds of a processor, and a server
/// may run on the same machine.
fn yield_processor() {
    // The backup is just as good without it.
    let _ = rustix::process::nice(NICE);
}

/// Copies the state of the cluster, and shows the progress. `file` is for errors.
async fn copy(global: &Global, file: &Path, to: &mut impl Write) -> Result<(), Failure> {
    let failed = |error| Failure::file(file, &error);
    let progress = progress("received");
    let mut backup = BackupWriter::begin(to).map_err(failed)?;
    back_up(connect::config(global)?, |chunk| {
        progress(chunk.len());
        backup.write(chunk)
    })
    .await?;
    backup.end().map_err(failed)
}

fn summary(file: &Path, state: &State) -> Summary {
    let metadata = Store::local_path(file).and_then(|path| fs::metadata(path).ok());
    let metadata = metadata.filter(fs::Metadata::is_file);
    Summary {
        file: file.display().to_string(),
        zxid: state.position().zxid,
        nodes: state.counters().nodes,
        bytes: metadata.map(|file| file.len()),
        state_hash: format!("{:016x}", state.state_hash()),
        rescue: None,
    }
}
