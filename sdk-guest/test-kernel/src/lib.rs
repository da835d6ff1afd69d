//! The kernel in memory, for the unit tests of recipes.
//!
//! [`Mount`] runs a recipe natively, on the kernel's own execution of transactions, sessions, waits,
//! timers and events. So a recipe that passes its tests here behaves the same in a cluster, except
//! for the limits of fuel, time and memory, which apply only to WebAssembly:
//!
//! ```
//! use folkmoot_sdk::prelude::*;
//! use folkmoot_test_kernel::Mount;
//! use serde_json::json;
//!
//! /// A counter: `add` replies with the new total.
//! #[derive(Default)]
//! struct Counter;
//!
//! impl Recipe for Counter {
//!     fn describe() -> Description {
//!         Description::new("counter", "0.1.0").operation("add", "Adds `amount`.")
//!     }
//!
//!     fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
//!         let total = cx.tree().read_u64("total")? + operation.argument::<u64>("amount")?;
//!         cx.tree_mut().write_u64("total", total)?;
//!         Outcome::reply(&total)
//!     }
//! }
//!
//! let mut mount = Mount::of::<Counter>();
//! let session = mount.open_session();
//! assert_eq!(mount.call(session, "add", json!({"amount": 2})), json!(2));
//! assert_eq!(mount.call(session, "add", json!({"amount": 3})), json!(5));
//! ```
//!
//! [`Server`] is the server below a mount. With another [`PluginHost`], it runs components instead
//! of native code. [`Server::for_policies`] runs partition maps and the expiry of sessions with the
//! caller's policy.
//!
//! [`TestCluster`] is a partition map for the tests of rebalancers. It checks their plans as the
//! kernel does.

#![warn(missing_docs)]
// A released exhaustive type can never get another field or variant.
#![deny(clippy::exhaustive_enums, clippy::exhaustive_structs)]

mod cluster;
mod mount;
pub mod native;
mod plan;
mod renamed;
mod server;
pub mod tables;
#[doc(hidden)]
pub mod transcript;
mod view;

pub use cluster::TestCluster;
pub use folkmoot_proto::ErrorKind;
pub use folkmoot_proto::released::Refusal;
pub use mount::{Answer, Completion, Mount};
pub use plan::{check_invariants, violations};
pub use server::{Client, Heartbeat, PluginHost, Server};
