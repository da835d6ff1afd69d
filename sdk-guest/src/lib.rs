//! The SDK for writing Folkmoot plugins.
//!
//! A plugin is a struct that implements a trait, and one line that exports it. The same source runs
//! natively, in unit tests and in the simulator, and as a WebAssembly component in the cluster:
//!
//! ```
//! use folkmoot_sdk::prelude::*;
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
//! folkmoot_sdk::export!(Counter);
//! ```
//!
//! The crate `folkmoot-test-kernel` runs recipes in unit tests, and checks the plans of policies.
//!
//! There are three kinds of plugins, each with its own trait:
//!
//! - A [`Recipe`](recipe::Recipe) implements a coordination primitive, such as a lock.
//! - A [`Rebalancer`](rebalancer::Rebalancer) decides which members hold which partitions.
//! - A [`FailureDetector`](detector::FailureDetector) decides which sessions are suspected.
//!
//! A recipe keeps its state in the tree below its mount, which it accesses through the
//! [`Context`](context::Context). The struct holds only the configuration: the kernel can discard
//! an instance at any time, and it undoes a rejected call in the tree, but not in memory.
//!
//! The interface to the kernel is the WIT packages `folkmoot:plugin`, `folkmoot:access` and
//! `folkmoot:host`, in `wit/`.

#![warn(missing_docs)]
// A released exhaustive type can never get another field or variant.
#![deny(clippy::exhaustive_enums, clippy::exhaustive_structs)]

pub mod budget;
pub mod callers;
pub mod capabilities;
pub mod context;
pub mod description;
pub mod detector;
pub mod event;
pub mod fair_queue;
pub mod host;
pub mod ids;
pub mod instance;
pub mod operation;
pub mod policy;
pub mod rebalancer;
pub mod recipe;
pub mod rejection;
mod renamed;
#[cfg(feature = "schemas")]
mod schemas;
pub mod table;
#[cfg(target_arch = "wasm32")]
#[doc(hidden)]
pub mod wasm;
#[cfg(target_arch = "wasm32")]
#[doc(hidden)]
pub mod wasm_detector;
#[cfg(target_arch = "wasm32")]
#[doc(hidden)]
pub mod wasm_rebalancer;

#[cfg(feature = "schemas")]
pub use crate::schemas::schema;

/// Everything that a recipe needs in scope.
pub mod prelude {
    pub use crate::context::Context;
    pub use crate::description::Description;
    pub use crate::event::{Event, WaitEndCause};
    pub use crate::fair_queue::{FairQueue, Grant, MaxWait, QueueName};
    pub use crate::host::{Node, Stat, TreeError};
    pub use crate::ids::{LogTime, SessionId, Ticket, Zxid};
    pub use crate::operation::{Operation, Outcome};
    pub use crate::recipe::Recipe;
    pub use crate::rejection::Rejection;
    #[cfg(feature = "schemas")]
    pub use crate::schemas::schema;
}

/// Adds the custom section that makes servers check configurations against their schema.
#[doc(hidden)]
#[macro_export]
macro_rules! mark_component {
    () => {
        #[unsafe(link_section = "folkmoot:checks-configuration")]
        static _MARK: [u8; 1] = [1];
    };
}

/// Exports a [`Recipe`](recipe::Recipe) from the component. Expands to nothing on native targets.
///
/// A crate exports one plugin, and is built as a `cdylib` for `wasm32-unknown-unknown`.
#[macro_export]
macro_rules! export {
    ($recipe:ty) => {
        #[cfg(target_arch = "wasm32")]
        const _: () = {
            $crate::mark_component!();
            type Component = $crate::wasm::Component<$recipe>;
    $crate::wasm::export_component!(Component with_types_in $crate::wasm::bindings);
        };
    };
}

/// Exports a [`Rebalancer`](rebalancer::Rebalancer) from the component. Expands to nothing on
/// native targets.
///
/// A crate exports one plugin, and is built as a `cdylib` for `wasm32-unknown-unknown`.
#[macro_export]
macro_rules! export_rebalancer {
    ($policy:ty) => {
        #[cfg(target_arch = "wasm32")]
        const _: () = {
            $crate::mark_component!();
            type Component = $crate::wasm_rebalancer::Component<$policy>;
            $crate::wasm_rebalancer::export_rebalancer_component!(
                Component with_types_in $crate::wasm_rebalancer::bindings
            );
        };
    };
}

/// Exports a [`FailureDetector`](detector::FailureDetector) from the component. Expands to nothing
/// on native targets.
///
/// A crate exports one plugin, and is built as a `cdylib` for `wasm32-unknown-unknown`.
#[macro_export]
macro_rules! export_failure_detector {
    ($policy:ty) => {
        #[cfg(target_arch = "wasm32")]
        const _: () = {
            $crate::mark_component!();
            type Component = $crate::wasm_detector::Component<$policy>;
            $crate::wasm_detector::export_detector_component!(
                Component with_types_in $crate::wasm_detector::bindings
            );
        };
    };
}
