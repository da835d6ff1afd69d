//! Loads a backup from a store.

use std::io::{self, Read};
use std::path::Path;

use bytes::{Buf as _, Bytes};
use folkmoot_core::state::State;
use tokio::sync::mpsc;

use crate::backups::file::{BackupError, load_backup_from};
use crate::store::{Download, Progress, Store};

/// Maximum number of pieces that wait for the thread that loads a backup.
const PIECES_MAX: usize = 16;

/// Loads a backup while it is read, and verifies it.
///
/// # Errors
///
/// The file cannot be read, or is not a complete backup.
pub async fn download_backup(
    store: &Store,
    file: &str,
    progress: Progress<'_>,
) -> Result<State, BackupError> {
    let failed = store.failed(file);
    let mut download = Download::open(store, file).await.map_err(&failed)?;
    let (sender, receiver) = mpsc::channel(PIECES_MAX);
    let name = store.name_of(file);
    let loading = tokio::task::spawn_blocking(move || {
        let current = Bytes::new();
        load_backup_from(Pieces { receiver, current }, Path::new(&name), &|_| {})
    });
    while let Some(bytes) = download.next().await.map_err(&failed)? {
        progress(bytes.len());
        if sender.send(bytes).await.is_err() {
            break;
        }
    }
    drop(sender);
    loading.await.map_err(|error| failed(error.into()))?
}

/// The bytes of a download, for a thread that blocks.
struct Pieces {
    receiver: mpsc::Receiver<Bytes>,
    current: Bytes,
}

impl Read for Pieces {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            match self.receiver.blocking_recv() {
                Some(bytes) => self.current = bytes,
                None => return Ok(0),
            }
        }
        (&mut self.current).reader().read(buffer)
    }
}
