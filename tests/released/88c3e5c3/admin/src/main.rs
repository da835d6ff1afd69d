//! A program that uses what release 88c3e5c3 added to `folkmoot-admin`. Do not change it.
//!
//! It needs a cluster of one server in `FOLKMOOT_CONTEXT`, and panics if a result is wrong.

// The lints of later compilers must not fail the build.
#![allow(warnings)]

#[macro_use]
#[path = "../../../6c3d24b/shapes.rs"]
mod shapes;
#[macro_use]
#[path = "../../../52391498/shapes.rs"]
mod further_shapes;

mod types;

use std::time::Duration;

use folkmoot_admin::status::SETTLE;
use folkmoot_admin::{Admin, Code, Failure};
use folkmoot_client::{ClientConfig, ErrorKind, LogIndex};

/// A time limit that no step reaches.
const LONG: Duration = Duration::from_secs(300);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let mut config = ClientConfig::from_environment()?;
    config.connect_timeout = LONG;
    let admin = Admin {
        config: config.session_timeout(LONG).request_timeout(LONG),
        context: None,
        note: &|line: String| eprintln!("{line}"),
    };
    let observed = admin.observe(SETTLE).await?;
    assert!(observed.assess().failure.is_none());
    assert!(!observed.has_declined(&admin.config.endpoints[0]));
    assert!(observed.status.serving().is_ok());
    assert!(observed.status.assess(LogIndex(0)).failure.is_none());
    assert_eq!(observed.status.failures_survived(LogIndex(0)), Some(0));

    assert_eq!(Code::from(ErrorKind::NoNode), Code::NoNode);
    assert_eq!(Code::from(ErrorKind::MountInUse).name(), "mount-in-use");
    assert_eq!(Code::from(ErrorKind::MountChanged).name(), "mount-changed");
    println!("the admin program works");
    Ok(())
}
