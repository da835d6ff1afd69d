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
/// The clients that start before the others get a turn. Without one, this process would take seconds to
/// read the first answer.
const START_TOGETHER: u32 = 16;
/// The mean pause before a client starts again that could not open its session. The pauses differ, for
/// the same reason.
const RESTART_AFTER_MS: u64 = 1000;

/// The sessions that have left servers 1, 2 and 3.
static LEFT: [AtomicU64; 3] = [const { AtomicU64::new(0) }; 3];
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
    let count: u32 = count.parse()?;
    runtime.spawn(async move {
        for number in 1..=count {
            tokio::spawn(start(number, config.clone(), opened.clone()));
            if number % START_TOGETHER == 0 {
                tokio::task::yield_now().await;
            }
        }
    });
    Ok(runtime.block_on(runtime.spawn(report(sessions)))?)
}

fn now_ms() -> u64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    now.as_millis() as u64
}

async fn open(config: ClientConfig) -> Option<Session> {
    Client::connect(config)
        .await
        .ok()?
        .open_session()
        .await
        .ok()
}

async fn start(number: u32, config: ClientConfig, opened: mpsc::Sender<Session>) {
    let pause_ms = RESTART_AFTER_MS / 2 + u64::from(number) * 617 % RESTART_AFTER_MS;
    loop {
        match open(config.clone()).await {
            Some(session) => return drop(opened.send(session)),
            None => sleep(Duration::from_millis(pause_ms)).await,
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
        let left = LEFT.each_ref().map(|count| count.load(Relaxed).to_string());
        let (left, at_ms) = (left.join(" "), CONNECTED_AT_MS.load(Relaxed));
        let (opened, lag_ms) = (sessions.len(), due.elapsed().as_millis());
        println!(
            "{} {opened} {active} {lost} {at_ms} {lag_ms} {left}",
            now_ms()
        );
    }
}

/// Follows the connections in the library's log, because no function of it reports them. The slow
/// return to a client's first server does not count as the last connection.
struct Connections;

impl tracing::Subscriber for Connections {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("folkmoot_client")
    }

    fn event(&self, event: &Event<'_>) {
        let (mut message, mut server) = (String::new(), None);
        event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
            "message" => message = format!("{value:?}"),
            "server" => server = format!("{value:?}").parse::<usize>().ok(),
            _ => {}
        });
        if message.starts_with("connected over") {
            CONNECTED_AT_MS.store(now_ms(), Relaxed);
        } else if message == "detached"
            && let Some(left) = server.and_then(|id| LEFT.get(id.checked_sub(1)?))
        {
            left.fetch_add(1, Relaxed);
        }
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}
