//! Deterministic simulation of whole clusters. The kernel's own code runs under virtual time, with
//! simulated disks, networks, clocks and clients, and one seed decides everything.
//!
//! A world first goes through faults, while every invariant is checked at every step. Then all
//! faults end, and the cluster must make progress. The same seed gives the same
//! [`Report::trace_hash`], so that a failure is reproduced by its seed alone.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "the simulator panics on its own bugs, as tests do"
)]

mod ambushes;
mod bugs;
mod carriage;
mod client;
mod clock;
mod ctx;
mod dice;
mod disk;
mod faults;
mod hashes;
mod history;
mod http;
mod invariants;
mod links;
mod network;
mod oracle;
mod policies;
mod reach;
mod run;
mod runtime;
pub mod scenarios;
mod seen;
mod server;
mod store;
mod time;
mod trace;
mod violation;
mod visitor;
mod wires;
mod world;
mod yard;

pub use client::has_followers;
pub use dice::Dice;
pub use history::{Act, History, Operation};
pub use http::{has_http_clients, has_sync_clients};
pub use reach::{EXCLUDED, Excluded, Reached};
pub use run::{Report, run_seed, run_seeds};
pub use seen::{Event, Seen};
pub use time::Moment;
pub use violation::Violation;
pub use world::slowness::{Outcome, run_slow_disks, run_slow_links};

/// The parts of a server that run the kernel's real code; small models replace the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layers {
    /// Consensus alone.
    Consensus,
    /// Consensus, and the log on a simulated disk.
    Log,
    /// The whole server.
    Whole,
}

/// The settings of a world.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Simulated seconds; the last quarter has no faults.
    pub seconds: u64,
    pub layers: Layers,
    /// Whether to print every event.
    pub verbose: bool,
    /// A runtime that runs the standard plugins as components. It must have the component of each
    /// of [`standard_plugins`] under the digest given there. Each call is compared with the native
    /// code.
    pub guests: Option<MakeGuests>,
}

/// Creates the plugin runtime of one server process.
pub type MakeGuests = fn() -> Box<dyn folkmoot_core::plugin::PluginRuntime>;

/// Returns the standard plugins that every world uses: their names, and the digests that stand for
/// their components.
#[must_use]
pub fn standard_plugins() -> Vec<(&'static str, folkmoot_proto::Digest)> {
    use runtime::Known;
    vec![
        ("lock", Known::Lock.digest()),
        ("counter", Known::Counter.digest()),
        ("semaphore", Known::Semaphore.digest()),
        ("election", Known::Election.digest()),
        ("queue", Known::Queue.digest()),
        ("barrier", Known::Barrier.digest()),
        ("latch", Known::Latch.digest()),
        ("rate-limit", Known::RateLimit.digest()),
    ]
}
