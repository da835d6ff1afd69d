//! A program that uses what release 88c3e5c3 added to the client library. Do not change it.
//!
//! It needs a cluster of one server in `FOLKMOOT_CONTEXT`, with the standard recipes at `/locks`,
//! `/elections` and `/queues`. It panics if a result is wrong.

// The lints of later compilers must not fail the build.
#![allow(warnings)]

#[macro_use]
#[path = "../../../6c3d24b/shapes.rs"]
mod shapes;
#[macro_use]
#[path = "../../../52391498/shapes.rs"]
mod further_shapes;

mod plugins;
mod services;
mod stores;
mod types;

use std::time::Duration;

use folkmoot_client::{Client, ClientConfig};

type Result<T = ()> = std::result::Result<T, folkmoot_client::ServiceError>;

/// A time limit that no step reaches.
const LONG: Duration = Duration::from_secs(300);
/// A new owner waits for the next heartbeat, for up to a fifth of this time.
const SESSION: Duration = Duration::from_secs(60);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result {
    // A task of its own requires that all futures of the library are `Send`.
    tokio::spawn(run()).await?
}

async fn run() -> Result {
    let mut config = ClientConfig::from_environment()?;
    config.connect_timeout = LONG;
    let client = Client::connect(config.session_timeout(SESSION).request_timeout(LONG)).await?;
    client.follow_restores();
    client.cluster_id().await?;
    let session = client.session().await?;
    assert_eq!(client.session().await?.id(), session.id());

    services::grants(&session).await?;
    services::lead(&client, &session).await?;
    services::consume(&client, &session).await?;
    plugins::replace(&session).await?;
    stores::copy_and_lose(&client, &session).await?;
    println!("the Rust program works");
    Ok(())
}
