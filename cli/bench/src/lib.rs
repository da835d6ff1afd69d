//! The benchmark harness. `folkmoot bench` runs it on an operator's cluster, and `cargo xtask compare`
//! on clusters of Folkmoot, ZooKeeper and etcd.
//!
//! Each [`Workload`] is written once, for a [`connection::Connection`] to any of these systems, and
//! runs in a [`ClosedLoop`]. Errors are only counted and shown, so they have no types.

mod closed_loop;
pub mod connection;
mod folkmoot;
pub mod machine;
mod workload;

pub use closed_loop::{ClosedLoop, Latency, Measured};
pub use folkmoot::{Folkmoot, Mounts};
pub use workload::{Clients, Workload};

/// Runs a benchmark with all of its clients and their connections on this thread, so that no request
/// waits for another thread to wake up.
pub fn block_on<T>(benchmark: impl Future<Output = T>) -> std::io::Result<T> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build()?;
    Ok(tokio::task::LocalSet::new().block_on(&runtime, benchmark))
}
