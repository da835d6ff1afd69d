//! A program that uses `folkmoot-admin` of release 52391498. Do not change it.
//!
//! It needs a cluster of one server in `FOLKMOOT_CONTEXT`, with a lock at `/locks`. Its arguments
//! are the directory with `ca.key`, and unused addresses as `HOST:PEER/CLIENT`. It replaces the
//! access document, writes to the current directory, and panics if a result is wrong.

// The lints of later compilers must not fail the build.
#![allow(warnings)]

#[macro_use]
#[path = "../../../6c3d24b/shapes.rs"]
mod shapes;
#[macro_use]
#[path = "../../shapes.rs"]
mod further_shapes;

mod access;
mod cluster;
mod inspect;
mod types;

use std::path::Path;
use std::time::Duration;

use folkmoot_admin::addresses::Addresses;
use folkmoot_admin::{Admin, Failure};
use folkmoot_client::{Client, ClientConfig};

type Result<T = ()> = std::result::Result<T, Failure>;

/// A time limit that no step reaches.
const LONG: Duration = Duration::from_secs(300);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result {
    let arguments: Vec<String> = std::env::args().collect();
    let authority = Path::new(&arguments[1]);
    let unused = Addresses::parse(&arguments[2]).unwrap();
    let mut config = ClientConfig::from_environment()?;
    config.connect_timeout = LONG;
    let admin = Admin {
        config: config.session_timeout(LONG).request_timeout(LONG),
        context: None,
        note: &|line: String| eprintln!("{line}"),
    };
    let client = Client::connect(admin.config.clone()).await?;
    let session = client.open_session().await?;

    inspect::nodes(&session).await?;
    inspect::holders(&session).await?;
    inspect::partitions(&session).await?;
    access::issue_and_revoke(&admin, &session, authority).await?;
    session.close().await?;
    cluster::files(&admin, &unused)?;
    cluster::operate(&admin, authority, &unused).await?;
    println!("the admin program works");
    Ok(())
}
