//! A skewed load. Each of several clients has keys of its own, so it can check every value that it reads.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::value_parser;
use folkmoot_client::Session;
use serde::Serialize;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use crate::client::KvClient;
use crate::wire::Versioned;

/// The number of keys of each client.
const KEYS: u64 = 127;
/// One of this many requests is a write. It is prime, so that hot and cold keys get their shares.
const WRITE_EVERY: u64 = 23;
const REPORT_EVERY_SECONDS: u64 = 5;

/// The options of a load.
#[derive(Clone, Copy, clap::Args)]
pub(crate) struct LoadOptions {
    /// Duration of the load.
    #[arg(long, default_value_t = 600)]
    seconds: u32,
    /// Requests per second.
    #[arg(long, default_value_t = 1200, value_parser = value_parser!(u32).range(1..=1_000_000))]
    rate: u32,
    /// Number of keys that together get three of five requests.
    #[arg(long, default_value_t = 8, value_parser = value_parser!(u32).range(1..=64))]
    hot_keys: u32,
    /// Seconds after which other keys become hot.
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u64).range(1..))]
    move_every: u64,
}

/// A line of the output.
#[derive(Serialize)]
struct Report {
    seconds: u64,
    /// The answers of each worker since the last report.
    answers: BTreeMap<String, u64>,
}

/// Sends the load, and prints reports. Fails if a read does not return the last acknowledged value.
pub(crate) async fn run(session: &Session, group: &str, options: LoadOptions) -> Result<()> {
    let began = Instant::now();
    let (answered, mut workers) = unbounded_channel();
    let mut clients = JoinSet::new();
    for client in 0..options.hot_keys {
        let kv = KvClient::new(session, group).await?;
        clients.spawn(send(kv, client, options, began, answered.clone()));
    }
    let (mut seconds, mut writes) = (REPORT_EVERY_SECONDS, 0);
    let mut answers = BTreeMap::<String, u64>::new();
    while !clients.is_empty() {
        tokio::select! {
            biased;
            () = sleep_until(began + Duration::from_secs(seconds)) => {
                let answers = std::mem::take(&mut answers);
                println!("{}", serde_json::to_string(&Report { seconds, answers })?);
                seconds += REPORT_EVERY_SECONDS;
            }
            Some(ended) = clients.join_next() => writes += ended??,
            Some(worker) = workers.recv() => *answers.entry(worker).or_default() += 1,
        }
    }
    println!("{writes} writes acknowledged, none lost");
    Ok(())
}

/// Runs one client, which has one hot key at a time. Returns the number of its writes.
async fn send(
    mut kv: KvClient,
    client: u32,
    options: LoadOptions,
    began: Instant,
    answered: UnboundedSender<String>,
) -> Result<u64> {
    let mut pace = interval(Duration::from_secs(1) * options.hot_keys / options.rate);
    pace.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut acknowledged = BTreeMap::<String, Versioned>::new();
    let mut writes = 0;
    for request in 0_u64.. {
        pace.tick().await;
        let seconds = began.elapsed().as_secs();
        if seconds >= u64::from(options.seconds) {
            break;
        }
        let is_hot = request % 5 < 3;
        let number = if is_hot {
            seconds / options.move_every
        } else {
            request
        };
        let key = format!("key-{client}-{}", number % KEYS);
        match acknowledged.get(&key) {
            Some(last) if !request.is_multiple_of(WRITE_EVERY) => {
                check(&mut kv, &key, last).await?
            }
            last => {
                let expected = match last {
                    Some(last) => Some(last.version),
                    // An earlier run may have written the key.
                    None => kv.get(&key).await?.map(|read| read.version),
                };
                let value = request.to_string();
                let version = kv.put(&key, &value, expected).await?;
                acknowledged.insert(key, Versioned { value, version });
                writes += 1;
            }
        }
        answered.send(kv.answered_by.clone())?;
    }
    for (key, last) in &acknowledged {
        check(&mut kv, key, last).await?;
    }
    Ok(writes)
}

async fn check(kv: &mut KvClient, key: &str, last: &Versioned) -> Result<()> {
    let read = kv.get(key).await?;
    ensure!(
        read.as_ref() == Some(last),
        "{key} was set to {last:?}, but {read:?} was read"
    );
    Ok(())
}
