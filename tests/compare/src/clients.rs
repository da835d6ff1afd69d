//! Opens and closes the connections of many clients.

use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use folkmoot_bench::connection::{Connection, Consistency, NUMBER, SESSION_TIMEOUT};
use folkmoot_bench::{Folkmoot, Mounts};
use folkmoot_client::{Client, ContextChoice};
use futures_util::future::{join_all, try_join_all};
use tokio::time::{sleep, timeout};

/// The time limit for a connection.
const CONNECTING: Duration = Duration::from_secs(30);
/// The number of connections that are opened at the same time.
pub(crate) const AT_ONCE: usize = 16;

thread_local! {
    static CONTEXT: RefCell<PathBuf> = RefCell::default();
}

/// Sets the context file with which Folkmoot's clients connect. Returns the former one.
pub(crate) fn use_context(file: PathBuf) -> PathBuf {
    CONTEXT.replace(file)
}

pub(crate) fn context() -> PathBuf {
    CONTEXT.with_borrow(PathBuf::clone)
}

/// A connection to one server that the comparison has started.
pub(crate) trait Dial: Connection {
    async fn connect(endpoint: &str) -> Result<Self>;
    /// Opens another session, on the same connection if the protocol permits that.
    async fn another_session(&self, endpoint: &str) -> Result<Self> {
        Self::connect(endpoint).await
    }
    async fn close(&self);
}

impl Dial for Folkmoot {
    async fn connect(endpoint: &str) -> Result<Self> {
        let choice = ContextChoice {
            endpoints: vec![endpoint.to_owned()],
            context: Some(context()),
            ..ContextChoice::default()
        };
        let mut config = choice.resolve()?.session_timeout(SESSION_TIMEOUT);
        config.learn_servers = false;
        let client = Client::connect(config).await?;
        Ok(Self {
            session: client.open_session().await?,
            client,
            mounts: Rc::new(Mounts {
                locks: "/locks".to_owned(),
                counter: "/counter".to_owned(),
                queues: "/queues".to_owned(),
            }),
        })
    }

    async fn another_session(&self, _endpoint: &str) -> Result<Self> {
        Ok(Self {
            session: self.client.open_session().await?,
            ..self.clone()
        })
    }

    async fn close(&self) {
        // An error means that the session has ended already.
        let _ = self.session.close().await;
        self.client.close().await;
    }
}

/// Opens connections, in turn to each endpoint.
pub(crate) async fn connect<C: Dial>(endpoints: &[String], count: usize) -> Result<Vec<C>> {
    let endpoints: Vec<_> = endpoints.iter().cycle().take(count).collect();
    let mut connections = Vec::with_capacity(count);
    for some in endpoints.chunks(AT_ONCE) {
        let connecting = try_join_all(some.iter().map(|endpoint| C::connect(endpoint)));
        let connected = timeout(CONNECTING, connecting).await;
        connections.extend(connected.context("no connection in time")??);
    }
    Ok(connections)
}

/// Opens sessions, which share `connections` connections if the protocol permits that.
pub(crate) async fn open_sessions<C: Dial>(
    endpoints: &[String],
    count: u32,
    connections: u32,
) -> Result<Vec<C>> {
    let own = count.min(connections) as usize;
    let mut sessions = connect::<C>(endpoints, own).await?;
    while sessions.len() < count as usize {
        let next = (sessions.len()..count as usize).take(AT_ONCE);
        let open = |at: usize| sessions[at % own].another_session(&endpoints[at % endpoints.len()]);
        let opened = try_join_all(next.map(open)).await?;
        sessions.extend(opened);
    }
    Ok(sessions)
}

/// Closes connections. Sessions that are not closed in time expire.
pub(crate) async fn close<C: Dial>(connections: &[C]) {
    let closing = join_all(connections.iter().map(C::close));
    let _ = timeout(Duration::from_secs(5), closing).await;
}

/// Returns a path that no measurement has used.
pub(crate) fn new_path() -> String {
    static PATHS: AtomicU64 = AtomicU64::new(0);
    format!("/compare/{}", PATHS.fetch_add(1, Ordering::Relaxed))
}

/// Creates a node with a number that all clients can read, and returns its path.
pub(crate) async fn new_node<C: Dial>(connections: &[C]) -> Result<String> {
    let path = new_path();
    connections[0].prepare("/compare").await?;
    connections[0].create(&path, NUMBER).await?;
    replicated(&path, connections).await?;
    Ok(path)
}

/// Waits until the servers of all connections have a node that one of them has created. Otherwise, a
/// local read could fail.
pub(crate) async fn replicated<C: Dial>(path: &str, connections: &[C]) -> Result<()> {
    let arrived = async |one: &C| {
        let began = Instant::now();
        loop {
            match one.get(path, Consistency::Linearizable).await {
                // ZooKeeper does not guarantee that a read after `sync` is current.
                Err(_) if began.elapsed() < CONNECTING => sleep(Duration::from_millis(10)).await,
                read => return read.with_context(|| format!("{path} has not reached a server")),
            }
        }
    };
    for some in connections.chunks(AT_ONCE) {
        try_join_all(some.iter().map(arrived)).await?;
    }
    Ok(())
}
