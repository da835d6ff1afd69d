//! The cases that every client must pass, on real servers. The README describes the adapters.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "failures panic"
)]

pub mod adapter;
mod cases;
mod clients;
mod driver;
pub mod matrix;
mod runner;
mod stage;
mod starts;
mod verdict;
pub mod wrong;

pub use cases::{CASES, Case};
pub use clients::{Api, Language, Program};
pub use folkmoot_e2e::proxy::Transport;
pub use runner::check;
pub use stage::start_cluster;
