//! A program that uses what release 52391498 added to the client library. Do not change it.
//!
//! It needs a cluster of one server in `FOLKMOOT_CONTEXT`, without an access
//! document. It panics if a result is wrong.

// The lints of later compilers must not fail the build.
#![allow(warnings)]

#[macro_use]
#[path = "../../../6c3d24b/shapes.rs"]
mod shapes;
#[macro_use]
#[path = "../../shapes.rs"]
mod further_shapes;

mod access;
mod ranges;
mod services;
mod types;

use std::time::Duration;

use folkmoot_client::{Client, ClientConfig, ErrorKind, InvalidValue, MapConfig, name_program};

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
    name_program("released");
    let mut config = ClientConfig::from_environment()?;
    config.connect_timeout = LONG;
    let client = Client::connect(config.session_timeout(SESSION).request_timeout(LONG)).await?;
    let session = client.open_session().await?;

    let kind = session.get("/missing").await.unwrap_err().kind();
    assert_eq!((kind, kind.code()), (ErrorKind::NoNode, "no-node"));
    let mut map = MapConfig::default();
    map.replicas = 0;
    let _: InvalidValue = map.validate().unwrap_err();

    services::cache(&client, &session).await?;
    services::run(&client).await?;
    ranges::split_and_merge(&session).await?;
    access::revocations(&session).await?;
    session.close_without_holders().await?;
    println!("the Rust program works");
    Ok(())
}
