//! A plugin that uses what release 52391498 added to the SDK, with its tests. Do not change it.

// The lints of later compilers must not fail the build.
#![allow(warnings)]

#[macro_use]
#[path = "../../../6c3d24b/shapes.rs"]
mod shapes;
#[macro_use]
#[path = "../../shapes.rs"]
mod further_shapes;

pub mod rebalancer;
mod types;
