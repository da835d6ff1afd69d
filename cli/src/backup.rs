//! `folkmoot backup` and `folkmoot restore`.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use chrono::SecondsFormat;
use folkmoot_client::{Zxid, back_up};
use folkmoot_core::state::{State, View as _};
use folkmoot_server::{
    BACKUP_HEADER, BackupError, Place, Restored, ServerConfig, Target, create_data, load_archive,
    load_backup, load_backup_from, publish_backup, read_data, write_backup,
};
use rustix::fs::OFlags;
use serde_json::json;
use tokio::io::AsyncWriteExt as _;

use crate::args::{Backup, Global, Restore};
use crate::connect;
use crate::failure::{Failure, REFUSED};
use crate::init::{self, Plan, ServerSpec};
use crate::output::{Output, note};

/// The time between two notes on the progress.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// The size of each write of a backup to its file.
const WRITE_BYTES: usize = 1024 * 1024;
/// The lowest priority of a thread.
const NICE: i32 = 19;

/// The binary logarithm of the zxids that a restored cluster skips for each second since 1970. No
/// cluster executes a million transactions per second, so that each restore begins beyond all
/// earlier clusters. The result stays below 2⁵³ until 2242, and is thus exact in JSON.
const ZXIDS_PER_SECOND_LOG: u32 = 20;

pub(crate) async fn run(global: &Global, command: Backup, out: Output) -> Result<(), Failure> {
    match command {
        Backup::Create { file } => create(global, &file, out).await,
        Backup::Verify { file } => {
            let restored = load(&file, Target::Latest).await?;
            report("Verified", &file, &restored.state, out)
        }
        Backup::Rescue { config, file } => {
            let config = ServerConfig::from_file(&config).map_err(Failure::configuration)?;
            let mut state = read_data(&config)?;
            write_backup(&mut state, &file)?;
            note(format!(
                "The copy contains everything in the log of server {}. If other servers had later \
                 writes, these are missing. The last writes may never have been acknowledged.",
                config.id
            ));
            report("Wrote", &file, &state, out)
        }
    }
}

/// Loads a backup from a file or URL, or the state as of `target` from a directory with regular
/// backups.
async fn load(from: &Path, target: Target) -> Result<Restored, Failure> {
    let text = from.to_string_lossy();
    let is_file = match Place::is_url(&text) {
        true => from.extension().is_some_and(|of| of == "backup"),
        false => !from.is_dir(),
    };
    if !is_file {
        return Ok(load_archive(&Place::open(&text).map_err(BackupError::from)?, target).await?);
    }
    if target != Target::Latest {
        let text = "a single backup contains one moment: give the directory with regular backups";
        return Err(Failure::configuration(text));
    }
    let state = match remote(&text)? {
        None => load_backup(from)?,
        Some((place, name)) => {
            let bytes = place.read(name).await.map_err(BackupError::from)?;
            load_backup_from(&*bytes, from)?
        }
    };
    Ok(Restored {
        state,
        time: None,
        before_gap: false,
    })
}

/// Splits the URL of a file into its directory and its name. Returns none for a local path.
fn remote(file: &str) -> Result<Option<(Place, &str)>, Failure> {
    let Some((directory, name)) = file.rsplit_once('/').filter(|_| Place::is_url(file)) else {
        return Ok(None);
    };
    let place = Place::open(directory).map_err(BackupError::from)?;
    Ok(Some((place, name)))
}

/// Copies the state of the cluster to a file, which appears once it is complete and verified.
async fn create(global: &Global, file: &Path, out: Output) -> Result<(), Failure> {
    if let Some((place, name)) = remote(&file.to_string_lossy())? {
        let mut bytes = BACKUP_HEADER.to_vec();
        copy(global, &mut bytes).await?;
        yield_processor();
        let state = load_backup_from(&*bytes, file)?;
        let mut writer = place.writer(name);
        let written = async {
            writer.write_all(&bytes).await?;
            writer.shutdown().await
        };
        written.await.map_err(|error| Failure::file(file, &error))?;
        return report("Wrote", file, &state, out);
    }
    let partial = file.with_added_extension("partial");
    let written = write(global, &partial).await;
    yield_processor();
    let loaded = match written {
        Ok(()) => load_backup(&partial).map_err(Failure::from),
        Err(error) => Err(error),
    };
    match loaded {
        Ok(state) => {
            publish_backup(&partial, file)?;
            report("Wrote", file, &state, out)
        }
        Err(error) => {
            let _ = fs::remove_file(&partial);
            Err(error)
        }
    }
}

/// Lowers the priority of this thread. Verifying a backup takes seconds of a processor, and a server
/// may run on the same machine.
fn yield_processor() {
    // The backup is just as good without it.
    let _ = rustix::process::nice(NICE);
}

async fn write(global: &Global, file: &Path) -> Result<(), Failure> {
    let failed = |error: std::io::Error| Failure::file(file, &error);
    // One sync of the whole file would stall the log of a server on the same disk.
    let mut options = File::options();
    options.write(true).create(true).truncate(true);
    options.custom_flags(OFlags::DSYNC.bits().cast_signed());
    let opened = options.open(file).map_err(failed)?;
    let mut backup = BufWriter::with_capacity(WRITE_BYTES, opened);
    backup.write_all(BACKUP_HEADER).map_err(failed)?;
    copy(global, &mut backup).await?;
    let file = backup
        .into_inner()
        .map_err(|error| failed(error.into_error()))?;
    file.sync_all().map_err(failed)
}

/// Copies the state of the cluster, and shows the progress.
async fn copy(global: &Global, to: &mut impl Write) -> Result<(), Failure> {
    let (mut bytes, mut noted) = (0, Instant::now());
    back_up(connect::config(global)?, |chunk| {
        bytes += chunk.len();
        if noted.elapsed() >= PROGRESS_EVERY {
            noted = Instant::now();
            note(format!("{} MiB", bytes >> 20));
        }
        to.write_all(chunk)
    })
    .await?;
    Ok(())
}

fn report(what: &str, file: &Path, state: &State, out: Output) -> Result<(), Failure> {
    let (position, nodes) = (state.position(), state.counters().nodes);
    // Only a file has a size.
    let bytes = fs::metadata(file).ok().filter(fs::Metadata::is_file);
    let bytes = bytes.map(|file| file.len());
    let size = bytes.map_or(String::new(), |bytes| {
        format!(", {} MiB", bytes.div_ceil(1 << 20))
    });
    let text = format!(
        "{what} {}: {nodes} nodes as of zxid {}{size}",
        file.display(),
        position.zxid,
    );
    let document = json!({
        "file": file,
        "zxid": position.zxid,
        "nodes": nodes,
        "bytes": bytes,
        "state_hash": format!("{:016x}", state.state_hash()),
    });
    out.print(&text, &document)
}

/// Creates the files of a new cluster with the state of a backup.
pub(crate) async fn restore(options: &Restore, out: Output) -> Result<(), Failure> {
    let target = match (options.to_zxid, options.to_time) {
        (Some(zxid), _) => Target::Zxid(Zxid(zxid)),
        (None, Some(time)) => Target::Time(time.to_utc()),
        (None, None) => Target::Latest,
    };
    let Restored {
        state,
        time,
        before_gap,
    } = load(&options.file, target).await?;
    if before_gap {
        note("the regular backups lack some later transactions, which are lost");
    }
    let last = state.position().zxid;
    let zxid = next_zxid(&state)?;
    let nodes = state.counters().nodes;
    let plan = Plan {
        servers: &options.new.servers,
        segment_bytes: init::SEGMENT_BYTES,
        limits: state.limits().clone(),
        authority: options.authority.clone(),
    };
    let cluster = init::create(&plan, &options.new.out, |directory| {
        let bootstrap = directory.join("bootstrap.json");
        let bytes = fs::read(&bootstrap).map_err(|error| Failure::file(&bootstrap, &error))?;
        let renewed = state.renewed(bytes.into(), zxid);
        let mut state = renewed.map_err(Failure::configuration)?;
        let config = |server: &ServerSpec| {
            let file = format!("server-{}/server.toml", server.id);
            ServerConfig::from_file(&directory.join(file)).map_err(Failure::configuration)
        };
        let configs: Result<Vec<_>, _> = options.new.servers.iter().map(config).collect();
        note("writing the data of the servers");
        Ok(create_data(&configs?, &mut state)?)
    })?;
    let shown = options.new.out.display();
    let time = time.map(|time| time.to_rfc3339_opts(SecondsFormat::Millis, true));
    let moment = time
        .as_ref()
        .map_or(String::new(), |time| format!(", of {time}"));
    let text = format!(
        "Restored {nodes} nodes as of zxid {last}{moment} to cluster {cluster} in {shown}. Copy each server's directory to its \
         machine, add [backups] to its server.toml again, and start the servers. The sessions of the \
         former cluster expire after their timeouts."
    );
    let document = json!({
        "cluster": cluster,
        "directory": options.new.out,
        "nodes": nodes,
        "restored_zxid": last,
        "restored_time": time,
        "zxid": zxid,
    });
    out.print(&text, &document)
}

/// Returns the zxid at which a cluster with this state begins, beyond those of all earlier
/// clusters: fencing tokens must not repeat.
fn next_zxid(state: &State) -> Result<Zxid, Failure> {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let next = Zxid(since.unwrap_or_default().as_secs() << ZXIDS_PER_SECOND_LOG);
    if next <= state.position().zxid {
        let text = "the clock of this machine is wrong: the backup is from a later time";
        return Err(Failure::configuration(text));
    }
    Ok(next)
}

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Self {
        match &error {
            BackupError::NotABackup { .. } | BackupError::NoData { .. } | BackupError::Start(_) => {
                Self::configuration(error)
            }
            _ => Self::new(REFUSED, "backup-failed", error),
        }
    }
}

impl From<folkmoot_client::BackupError> for Failure {
    fn from(error: folkmoot_client::BackupError) -> Self {
        Self::new(REFUSED, "backup-failed", error)
    }
}
