//! Answers the commands with four letters: gathers the facts that the gateway does not have.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use std::{fs, io};

use bytes::BytesMut;
use folkmoot_proto::access::Team;
use folkmoot_zookeeper::words::{Details, Facts, Word};
use rustix::process::{Resource, getrlimit};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{Mutex, oneshot};
use tokio::time::{Instant, sleep_until, timeout};

use super::sockets::BACKLOG;
use super::{CLOSE_TIMEOUT, HELLO_TIMEOUT, Shared};
use crate::clock;
use crate::services::ToExecution;
use crate::services::state_access::StateRequest;
use crate::shares::TeamSemaphores;

/// ZooKeeper's default.
const TRACE_MASK: i64 = 306;
/// The longest pause after a listing.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The state of the commands.
#[derive(Debug)]
pub(super) struct Words {
    /// Tools can set and read it. It has no effect.
    trace_mask: AtomicI64,
    /// Held while directories are measured, so that many commands need only one thread.
    measuring: Mutex<()>,
    addresses: TeamSemaphores,
    /// The time from which the next listing may begin.
    free_at: Mutex<Instant>,
}

impl Words {
    /// Runs a listing in the turn of its address. Listings need no identity, so they get only a quarter
    /// of the time.
    async fn pace<T>(&self, from: SocketAddr, listing: impl Future<Output = T>) -> T {
        let _turn = self.addresses.turn(Some(&Team::at(from.ip()))).await;
        let mut free_at = self.free_at.lock().await;
        sleep_until(*free_at).await;
        let (began, answer) = (Instant::now(), listing.await);
        *free_at = Instant::now() + PAUSE_MAX.min(3 * began.elapsed());
        answer
    }
}

impl Default for Words {
    fn default() -> Self {
        Self {
            trace_mask: AtomicI64::new(TRACE_MASK),
            measuring: Mutex::default(),
            addresses: TeamSemaphores::new(1),
            free_at: Mutex::new(Instant::now()),
        }
    }
}

/// Answers the command with which `received` begins, and ends the connection.
pub(super) async fn serve(
    shared: &Shared,
    (word, from): (Word, SocketAddr),
    mut received: BytesMut,
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
) {
    if word == Word::Stmk {
        let reading = read_mask(&mut received, &mut stream);
        if let Ok(Some(mask)) = timeout(CLOSE_TIMEOUT, reading).await {
            shared.words.trace_mask.store(mask, Ordering::Relaxed);
        }
    }
    let answering = async {
        use Word::{Cons, Crst, Dump, Mntr, Stat, Wchc, Wchp, Wchs};
        let answer = answer(shared, word);
        let answer = match word {
            Cons | Crst | Dump | Mntr | Stat | Wchc | Wchp | Wchs => {
                shared.words.pace(from, answer).await
            }
            _ => answer.await,
        };
        stream.write_all(answer.as_bytes()).await?;
        stream.shutdown().await
    };
    if let Ok(Ok(())) = timeout(HELLO_TIMEOUT, answering).await {
        // Closing with unread bytes, such as a late end of line, would discard the answer.
        let (mut rest, mut sink) = (stream.take(1024), tokio::io::sink());
        let _ = timeout(CLOSE_TIMEOUT, tokio::io::copy(&mut rest, &mut sink)).await;
    }
}

/// Reads the number that follows `stmk`.
async fn read_mask(received: &mut BytesMut, stream: &mut (impl AsyncRead + Unpin)) -> Option<i64> {
    loop {
        if let Some(mask) = received.get(4..)?.first_chunk() {
            return Some(i64::from_be_bytes(*mask));
        }
        if stream.read_buf(received).await.ok()? == 0 {
            return None;
        }
    }
}

async fn answer(shared: &Shared, word: Word) -> String {
    let Shared {
        config, services, ..
    } = shared;
    let mut details = Details::default();
    match word {
        Word::Mntr => {
            let files = fs::read_dir("/proc/self/fd").ok();
            // The listing itself has a descriptor.
            details.open_files = files.map(|files| files.skip(1).count() as u64);
            details.open_files_max = getrlimit(Resource::Nofile).current;
        }
        Word::Conf => {
            details.directories = directories(shared).await;
            details.settings = settings(shared);
        }
        Word::Dirs => details.directories = directories(shared).await,
        Word::Envi => details.settings = environment(),
        Word::Gtmk | Word::Stmk => {
            details.trace_mask = shared.words.trace_mask.load(Ordering::Relaxed);
        }
        Word::Srst => services.ensemble.reset_proposals(),
        Word::Dump if config.dump => {
            let (answer, answered) = oneshot::channel();
            let request = ToExecution::State(StateRequest::Ephemerals(answer));
            services.queue.send(vec![request]);
            details.sessions = answered.await.unwrap_or_default();
        }
        _ => {}
    }
    let facts = Facts {
        now: clock::now(),
        server: services.server,
        execution: services.view.status(),
        ensemble: services.ensemble.get(),
        reveals_nodes: config.dump,
        details,
    };
    shared.state().gateway.answer(word, &facts)
}

/// Returns the settings of the listener, with ZooKeeper's names.
fn settings(shared: &Shared) -> Vec<(&'static str, String)> {
    let port = |address: Option<SocketAddr>| address.map_or(-1, |at| i32::from(at.port()));
    let secure = shared.config.tls.as_ref().map(|tls| tls.listen);
    let per_address_max = shared.state().slots.per_address_max;
    vec![
        ("clientPort", port(shared.config.listen).to_string()),
        ("secureClientPort", port(secure).to_string()),
        ("maxClientCnxns", per_address_max.to_string()),
        ("clientPortListenBacklog", BACKLOG.to_string()),
    ]
}

fn environment() -> Vec<(&'static str, String)> {
    let mut environment = vec![
        ("folkmoot.version", env!("CARGO_PKG_VERSION").to_owned()),
        ("os.arch", std::env::consts::ARCH.to_owned()),
    ];
    for (key, file) in [
        ("os.name", "ostype"),
        ("os.version", "osrelease"),
        ("host.name", "hostname"),
    ] {
        let value = fs::read_to_string(Path::new("/proc/sys/kernel").join(file));
        environment.extend(value.map(|value| (key, value.trim().to_owned())));
    }
    environment
}

/// Measures the directories on another thread, because clients must not wait for a disk.
async fn directories(shared: &Shared) -> Option<[(PathBuf, u64); 2]> {
    let _turn = shared.words.measuring.lock().await;
    let directories = shared.services.directories.clone();
    let measure = move || {
        let measure = |path: &PathBuf| Some((std::path::absolute(path).ok()?, size(path).ok()?));
        let [checkpoint, log] = &*directories;
        Some([measure(checkpoint)?, measure(log)?])
    };
    tokio::task::spawn_blocking(measure).await.ok()?
}

/// Returns the size of all files below a directory, without those that are deleted meanwhile.
fn size(directory: &Path) -> io::Result<u64> {
    let entry_bytes = |entry: fs::DirEntry| match entry.metadata()? {
        metadata if metadata.is_dir() => size(&entry.path()),
        metadata => Ok(metadata.len()),
    };
    let entries = fs::read_dir(directory)?;
    Ok(entries.flatten().flat_map(entry_bytes).sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn r55_addresses_take_turns_at_listings_and_leave_time_for_requests() {
        let (words, cost) = (Words::default(), Duration::from_millis(5));
        let list = |host| {
            words.pace(([10, 0, 0, host], 1).into(), async move {
                tokio::time::sleep(cost).await;
                Instant::now()
            })
        };
        let (_, second, third, other) = tokio::join!(biased; list(1), list(1), list(1), list(2));
        assert!(other < second && second + 4 * cost <= third);
    }
}
