//! A program that uses the client library of release 6c3d24b. Do not change it.
//!
//! It needs an empty cluster of one server in `FOLKMOOT_CONTEXT`, and takes the directory with the
//! components of the standard plugins as its argument. It panics if a result is wrong.

#[macro_use]
#[path = "../../shapes.rs"]
mod shapes;

mod groups;
mod nodes;
mod operations;
mod recipes;
mod types;

use std::path::PathBuf;
use std::time::Duration;

use folkmoot_client::{Client, ClientConfig, SessionState};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// A time limit that no step reaches.
const LONG: Duration = Duration::from_secs(60);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result {
    let components = std::env::args_os().nth(1).ok_or("no components")?;
    // A task of its own requires that all futures of the library are `Send`.
    tokio::spawn(run(components.into())).await?
}

async fn run(components: PathBuf) -> Result {
    let config = ClientConfig::from_environment()?;
    let config = config.session_timeout(LONG).request_timeout(LONG);
    let client = Client::connect(config.clone()).await?;
    let (one, two) = (client.open_session().await?, client.open_session().await?);
    assert_ne!(one.id(), two.id());
    assert_eq!((one.state(), one.timeout()), (SessionState::Active, LONG));

    nodes::read_and_write(&one).await?;
    nodes::watch(&client, &one).await?;
    println!("nodes work");
    operations::install(&one, &components).await?;
    recipes::grants(&one, &two).await?;
    recipes::calls(&one, &two).await?;
    recipes::queues(&one, &two).await?;
    recipes::others(&one, &two).await?;
    println!("recipes work");
    groups::members(&one, &two).await?;
    groups::partitions(&one, &two).await?;
    println!("groups work");
    operations::plugins(&one).await?;
    operations::cluster(config).await?;
    println!("operations work");

    let mut states = one.state_changes();
    one.close().await?;
    let ended = SessionState::Ended { expired: false };
    assert_eq!(states.wait_for(ended).await, ended);
    client.close().await;
    Ok(())
}
