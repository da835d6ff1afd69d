//! The plugin host: runs components of the WIT package `folkmoot:plugin` within limits. The only
//! crate that uses wasmtime.
//!
//! - [`world`]: the three kinds of plugins.
//! - [`runtime`]: calls recipes, and keeps warm instances (rule R14).
//! - [`policies`]: calls policies.
//! - [`limits`]: the resources that one call may use.
//! - [`imports`]: the functions that a guest can call.
//! - [`fault`]: the faults of guests that trap or exceed a limit.
//! - [`examine`]: checks components before they are installed.
//! - [`schemas`]: checks JSON against the schemas of a description.
//! - [`components`]: the compiled components, in memory and on disk.
//! - [`compile`]: compiles components in a child process.
//! - [`service`]: examines and compiles components on a thread of its own.
//!
//! A guest must be called on a thread with a stack of at least [`STACK_BYTES_MIN`]: Wasm uses up to
//! 256 KiB of it, in addition to the host's own frames. With a smaller stack, the process aborts.

pub mod compile;
pub mod components;
pub mod engine;
pub mod examine;
pub mod fault;
pub mod imports;
pub mod limits;
pub mod policies;
pub mod runtime;
pub mod schemas;
pub mod service;
pub mod world;

mod budget;
mod capabilities;
mod contents;
mod first_release;
mod generated;
mod log_share;
mod meter;
mod state;
mod text;
mod uses;

pub use compile::Compiler;
pub use components::Components;
pub use engine::Sandbox;
pub use examine::{ExamineError, Manifest};
pub use limits::{CallLimits, PolicyLimits};
pub use log_share::may_log;
pub use policies::Policies;
pub use runtime::WasmRuntime;
pub use service::{Completion, Failures, PluginService, Retries};
pub use world::World;

/// The minimum stack of a thread that calls guests.
pub const STACK_BYTES_MIN: usize = 1024 * 1024;
