//! `idle-clients DIRECTORY ENDPOINT COUNT`: starts clients of one server at once, each with a connection
//! and a session. The directory has the certificates of `folkmoot init`.
//!
//! It prints the lines that `generators.rs` reads. It is also built with the library of the last
//! release, so it uses nothing newer.

use std::error::Error;
use std::fmt::Debug;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc;
use std::time::{Duration, SystemTime};

use folkmoot_client::{Client, ClientConfig, Session, SessionState};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::field::Field;
use tracing::{Event, Metadata, span};

const REPORT_EVERY: Duration = Duration::from_millis(200);
/// The pause before a client starts again that could not open its session.
const RESTART_AFTER: Duration = Duration::from_secs(1);

static CONNECTIONS: AtomicU64 = AtomicU64::new(0);
static CONNECTED_AT_MS: AtomicU64 = AtomicU64::new(0);

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [directory, endpoint, count] = &arguments[..] else {
        return Err("usage: idle-clients DIRECTORY ENDPOINT COUNT".into());
    };
    let read = |name| std::fs::read(Path::new(directory).join(name));
    let (certificate, key) = (read("client.pem")?, read("client.key")?);
    let config = ClientConfig::new([endpoint], read("ca.pem")?, certificate, key);
    tracing::subscriber::set_global_default(Connections)?;
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build()?;
    let (opened, sessions) = mpsc::channel();
    for _ in 0..count.parse::<u32>()? {
        runtime.spawn(start(config.clone(), opened.clone()));
    }
    Ok(runtime.block_on(runtime.spawn(report(sessions)))?)
}

async fn open(config: ClientConfig) -> Option<Session> {
    Client::connect(config)
        .await
        .ok()?
        .open_session()
        .await
        .ok()
}

async fn start(config: ClientConfig, opened: mpsc::Sender<Session>) {
    loop {
        match open(config.clone()).await {
            Some(session) => return drop(opened.send(session)),
            None => sleep(RESTART_AFTER).await,
        }
    }
}

async fn report(opened: mpsc::Receiver<Session>) {
    let mut sessions = Vec::new();
    loop {
        let due = Instant::now() + REPORT_EVERY;
        sleep_until(due).await;
        sessions.extend(opened.try_iter());
        let (mut active, mut lost) = (0, 0);
        for state in sessions.iter().map(Session::state) {
            active += u64::from(state == SessionState::Active);
            lost += u64::from(matches!(state, SessionState::Ended { .. }));
        }
        let (connections, at_ms) = (CONNECTIONS.load(Relaxed), CONNECTED_AT_MS.load(Relaxed));
        let (opened, lag_ms) = (sessions.len(), due.elapsed().as_millis());
        println!("{opened} {active} {lost} {connections} {at_ms} {lag_ms}");
    }
}

/// Counts the connections in the library's log, because no function of it reports them. The slow
/// return to a client's first server has another message.
struct Connections;

impl tracing::Subscriber for Connections {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().ends_with("transport::connector")
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut |field: &Field, value: &dyn Debug| {
            if field.name() == "message" && format!("{value:?}").starts_with("connected over") {
                let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
                CONNECTED_AT_MS.store(now.as_millis() as u64, Relaxed);
                CONNECTIONS.fetch_add(1, Relaxed);
            }
        });
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}
