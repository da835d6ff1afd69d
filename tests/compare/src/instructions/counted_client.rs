//! `counted-client DIRECTORY LEADER FOLLOWER OPERATION`: repeats one operation, for `--only instructions`. The
//! directory has the certificates of `folkmoot init`. Only watchers use the follower's endpoint.
//!
//! Each line of input has a number of repetitions. After them, this prints `done`, that number, and the number
//! of operations. It is also built with the library of the last release, so it uses nothing newer.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use folkmoot_client::{Client, ClientConfig, Lock, NodeKind, Session, Watch, WatchOptions};
use tokio::task::spawn_blocking;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const VALUE: [u8; 128] = [b'x'; 128];
/// The watchers at each server. Each has its own connection. With this many, the write is a small part of an event's cost.
const WATCHERS: usize = 48;
/// Heartbeats are rare with this timeout, and a pause of valgrind ends no session.
const SESSION_TIMEOUT: Duration = Duration::from_secs(120);

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [directory, leader, follower, operation] = &arguments[..] else {
        return Err("usage: counted-client DIRECTORY LEADER FOLLOWER OPERATION".into());
    };
    let read = |name| std::fs::read(Path::new(directory).join(name));
    let config = |endpoint: &String| -> Result<ClientConfig> {
        let (certificate, key) = (read("client.pem")?, read("client.key")?);
        let mut config = ClientConfig::new([endpoint], read("ca.pem")?, certificate, key)
            .session_timeout(SESSION_TIMEOUT);
        config.learn_servers = false;
        Ok(config)
    };
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build()?;
    runtime.block_on(serve(&config(leader)?, &config(follower)?, operation))
}

async fn open(config: &ClientConfig) -> Result<Session> {
    let client = Client::connect(config.clone()).await?;
    Ok(client.open_session().await?)
}

async fn serve(leader: &ClientConfig, follower: &ClientConfig, operation: &str) -> Result<()> {
    let (session, path) = (open(leader).await?, format!("/{operation}"));
    session.create(&path, VALUE, NodeKind::PERSISTENT).await?;
    let (mut sessions, mut watches) = (Vec::new(), Vec::new());
    if operation == "event" {
        for server in [leader, follower].repeat(WATCHERS) {
            let watcher = open(server).await?;
            watches.push(watcher.watch(WatchOptions::node(&path)).await?);
            sessions.push(watcher);
        }
    }
    // The runtime must continue while this waits for input, or the session would miss its heartbeats.
    while let Some(line) = spawn_blocking(|| std::io::stdin().lines().next()).await? {
        let repetitions: usize = line?.parse()?;
        for _ in 0..repetitions {
            perform(operation, &session, &path, &mut watches).await?;
        }
        println!("done {repetitions} {}", repetitions * watches.len().max(1));
    }
    // If an election has spoilt the count, another client creates this node again.
    session.delete(&path, None).await?;
    for open in sessions.iter().chain([&session]) {
        open.close().await?;
    }
    Ok(())
}

async fn perform(
    operation: &str,
    session: &Session,
    path: &str,
    watches: &mut [Watch],
) -> Result<()> {
    match operation {
        "write" | "event" => _ = session.set(path, VALUE, None).await?,
        "local-read" => _ = session.get(path).await?,
        "read" => _ = session.linearizable().get(path).await?,
        "lock" => {
            let grant = Lock::new(session, "/locks", "counted").acquire().await?;
            grant.release().await?;
        }
        unknown => return Err(format!("there is no operation {unknown}").into()),
    }
    for watch in watches {
        watch.next().await.ok_or("a watch has ended")??;
    }
    Ok(())
}
