//! `folkmoot plugin record`: writes the live calls of a mount to a file, for `plugin replay`.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use folkmoot_client::{Recording, Session};
use tokio::time::{Instant, sleep};

use super::Done;
use crate::args::duration;
use crate::connect::interrupt;
use crate::failure::Failure;
use crate::ui::{Output, note};

/// The pause after a read that returned nothing.
const PAUSE: Duration = Duration::from_millis(50);
/// The time between two notes about the progress.
const NOTE_EVERY: Duration = Duration::from_secs(5);
/// Only the owner can read the file, because it contains the data of users.
const PRIVATE: u32 = 0o600;

#[derive(Debug, Args)]
pub(crate) struct Record {
    /// Path of the mount.
    mount: String,
    /// File to create. [default: the last name in MOUNT, with the extension `recording`]
    #[arg(long)]
    file: Option<PathBuf>,
    /// Duration in seconds. Ctrl-C ends the recording earlier.
    #[arg(long, default_value = "10", value_parser = duration)]
    seconds: Duration,
}

pub(crate) async fn run(session: &Session, options: &Record, out: Output) -> Result<(), Failure> {
    let name = options.mount.rsplit('/').next().unwrap_or_default();
    let path = options.file.clone();
    let path = path.unwrap_or_else(|| PathBuf::from(format!("{name}.recording")));
    let mut recording = session.record(&options.mount);
    // This fails if the mount cannot be recorded, and then no file is created.
    let begin = recording.read().await?;
    let mut open = OpenOptions::new();
    open.write(true).create_new(true).mode(PRIVATE);
    let failed = |error| Failure::file(&path, &error);
    let mut file = open.open(&path).map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => Failure::configuration(format!(
            "{} exists already: remove it, or name another file with --file",
            path.display()
        )),
        _ => failed(error),
    })?;
    file.write_all(&begin).map_err(failed)?;
    note(format!(
        "recording the calls of {} to {}: the file contains the data of users, so protect it \
         accordingly",
        options.mount,
        path.display()
    ));
    let mut ended = tokio::select! {
        ended = copy(&mut recording, &path, &mut file) => ended,
        () = sleep(options.seconds) => Ok(()),
        () = interrupt() => Ok(()),
    };
    if ended.is_ok() {
        ended = copy_rest(&mut recording, &path, &mut file).await;
    }
    let calls = recording.calls();
    let file = path.display();
    if let Err(failure) = ended {
        // The last ones were perhaps not read.
        note(format!(
            "recorded up to {calls} calls in {file}, until an error"
        ));
        return Err(failure);
    }
    let text = format!("recorded {calls} calls in {file}");
    out.print(&text, &Done::Recorded { file: &path, calls })
}

/// Appends the recording to the file until there is an error.
async fn copy(recording: &mut Recording, path: &Path, file: &mut File) -> Result<(), Failure> {
    let mut noted = Instant::now();
    loop {
        if copy_part(recording, path, file).await? == 0 {
            sleep(PAUSE).await;
        }
        if noted.elapsed() >= NOTE_EVERY {
            noted = Instant::now();
            note(format!("{} calls so far", recording.calls()));
        }
    }
}

/// Appends everything that the leader has recorded until now.
async fn copy_rest(recording: &mut Recording, path: &Path, file: &mut File) -> Result<(), Failure> {
    copy_part(recording, path, file).await?;
    while recording.has_more() {
        copy_part(recording, path, file).await?;
    }
    Ok(())
}

/// Appends the next part of the recording to the file, and returns its size.
async fn copy_part(
    recording: &mut Recording,
    path: &Path,
    file: &mut File,
) -> Result<usize, Failure> {
    let part = recording.read().await?;
    let written = file.write_all(&part);
    written.map_err(|error| Failure::file(path, &error))?;
    Ok(part.len())
}
