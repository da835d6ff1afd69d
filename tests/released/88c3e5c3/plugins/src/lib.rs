//! Plugins that use what release 88c3e5c3 added to the SDK, with their tests. Do not change them.

// The lints of later compilers must not fail the build.
#![allow(warnings)]

#[macro_use]
#[path = "../../../6c3d24b/shapes.rs"]
mod shapes;
#[macro_use]
#[path = "../../../52391498/shapes.rs"]
mod further_shapes;

pub mod rebalancer;
pub mod recipe;
mod types;
