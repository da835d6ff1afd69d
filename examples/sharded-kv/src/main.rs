//! A small sharded key-value store. Each key belongs to a partition of a group's map, and each
//! partition has one owner. The owner answers reads from memory and makes guarded writes. Clients
//! find the owner of a key with a router.
//!
//! ```text
//! folkmoot dev --standard                                      # in one terminal
//! folkmoot partition create shards --ranges 12 --policy sticky-balanced
//! cargo run --bin sharded-kv -- worker --id w1                 # in others, several at once
//! cargo run --bin sharded-kv -- put colour blue
//! cargo run --bin sharded-kv -- get colour
//! ```
//!
//! The store stays correct while partitions move, split and merge:
//!
//! - A write is one transaction with the owner's guard. A late write of a former owner is refused.
//!   Values are stored in nodes of the cluster, and the memory of a worker is only a cache.
//! - A read is answered from memory only if the worker still owns the partition *after* it has
//!   looked up the value, by the same promotion for which the value was cached.
//! - A write names the version that it replaces, so that a repeated write takes effect only once.
//!
//! With `worker --data DIR`, the values are on the workers' own disks instead: see [`store`].

mod client;
mod load;
mod store;
mod wire;
mod worker;

use std::time::Duration;

use anyhow::{Result, bail};
use clap::{Parser, Subcommand};
use folkmoot_client::{Client, ClientConfig, Session};
use tokio::io::AsyncReadExt as _;

use client::KvClient;
use worker::WorkerOptions;

/// A small sharded store on Folkmoot's partition maps.
#[derive(Parser)]
struct Arguments {
    /// Name of the group, which must have a partition map with ranges.
    #[arg(long, default_value = "shards", global = true)]
    group: String,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Own partitions and serve them, until interrupted.
    Worker(WorkerOptions),
    #[command(flatten)]
    Client(ClientCommand),
}

#[derive(Subcommand)]
enum ClientCommand {
    /// Print the value of a key.
    Get {
        /// The key.
        key: String,
    },
    /// Set the value of a key.
    Put {
        /// The key.
        key: String,
        /// The value.
        value: String,
    },
    /// Write increasing numbers to all keys and read them back, until standard input is closed.
    Count {
        /// Number of keys.
        #[arg(long, default_value_t = 24)]
        keys: u32,
    },
    /// Send a skewed load whose hot keys change, and check each answer.
    Load(load::LoadOptions),
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let arguments = Arguments::parse();
    // Read the location of the cluster from the environment, or from the file that `folkmoot dev`
    // wrote.
    let mut config = ClientConfig::from_environment()?;
    if let Command::Worker(options) = &arguments.command {
        config = config.session_timeout(Duration::from_secs(options.session_timeout));
    }
    let client = Client::connect(config).await?;
    let group = &arguments.group;
    match arguments.command {
        Command::Worker(options) => worker::run(&client, group, &options).await?,
        Command::Client(command) => {
            let session = client.open_session().await?;
            let outcome = ask(&session, group, command).await;
            outcome.and(session.close().await.map_err(Into::into))?;
        }
    }
    client.close().await;
    Ok(())
}

async fn ask(session: &Session, group: &str, command: ClientCommand) -> Result<()> {
    match command {
        ClientCommand::Get { key } => {
            let read = KvClient::new(session, group).await?.get(&key).await?;
            match read {
                Some(read) => println!("{}", read.value),
                None => bail!("the key {key} does not exist"),
            }
        }
        ClientCommand::Put { key, value } => {
            let mut kv = KvClient::new(session, group).await?;
            let read = kv.get(&key).await?;
            let version = kv.put(&key, &value, read.map(|read| read.version)).await?;
            println!("version {version}");
        }
        ClientCommand::Count { keys } => count(KvClient::new(session, group).await?, keys).await?,
        ClientCommand::Load(options) => load::run(session, group, options).await?,
    }
    Ok(())
}

/// Writes increasing numbers to all keys, and reads each one back. An acknowledged number that
/// cannot be read is an error, whichever worker owned the key in the meantime.
async fn count(mut kv: KvClient, keys: u32) -> Result<()> {
    let stdin_closed = stdin_closed();
    tokio::pin!(stdin_closed);
    let mut counted = 0_u64;
    let mut versions = vec![None; keys as usize];
    for number in 0_u64.. {
        for (key, version) in versions.iter_mut().enumerate() {
            let key = format!("counter-{key}");
            let one = async {
                let value = number.to_string();
                *version = Some(kv.put(&key, &value, *version).await?);
                let read = kv.get(&key).await?;
                if read.as_ref().is_none_or(|read| read.value != value) {
                    bail!("{key} was set to {value}, but {read:?} was read");
                }
                Ok(())
            };
            tokio::select! {
                done = one => done?,
                () = &mut stdin_closed => {
                    println!("done: {counted} writes acknowledged and read back");
                    return Ok(());
                }
            }
            counted += 1;
            println!("counted {counted}");
        }
    }
    Ok(())
}

/// Returns when standard input is closed.
async fn stdin_closed() {
    let mut input = tokio::io::stdin();
    let mut buffer = [0; 64];
    while matches!(input.read(&mut buffer).await, Ok(read) if read > 0) {}
}
