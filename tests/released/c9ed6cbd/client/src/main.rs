//! A program that uses what release c9ed6cbd added to the client library. Do not change it.
//!
//! It needs a cluster of one server in `FOLKMOOT_CONTEXT`, with a lock at `/locks` and no access
//! document. It panics if a result is wrong.

#[macro_use]
#[allow(unused_macros)]
#[path = "../../../6c3d24b/shapes.rs"]
mod shapes;

mod access;
mod groups;
mod nodes;
mod sessions;
mod types;

use std::time::Duration;

use folkmoot_client::{Client, ClientConfig, EndpointReport, Transport, cluster_report};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// A time limit that no step reaches.
const LONG: Duration = Duration::from_secs(60);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result {
    // A task of its own requires that all futures of the library are `Send`.
    tokio::spawn(run()).await?
}

async fn run() -> Result {
    let config = ClientConfig::from_environment()?;
    let config = config.session_timeout(LONG).request_timeout(LONG);
    let client = Client::connect(config.clone()).await?;
    let session = client.open_session().await?;
    let transport: Option<Transport> = client.transport();
    assert!(transport.is_some_and(|transport| !transport.to_string().is_empty()));

    let reports: Vec<EndpointReport> = cluster_report(config.clone()).await?;
    let health = reports[0].health.as_ref().ok_or("no health")?;
    assert!(health.feature_level >= 2 && health.state_bytes < health.state_bytes_max);
    let status = reports[0].endpoint.status.clone()?;
    assert_eq!(status.consensus_role().to_string(), "leader");

    nodes::times_to_live(&session).await?;
    sessions::revocations(&client, &session).await?;
    sessions::ends(&client, &session).await?;
    groups::retention(&session).await?;
    groups::names(&session).await?;
    access::rights(&config, &session).await?;
    session.close().await?;
    println!("the Rust program works");
    Ok(())
}
