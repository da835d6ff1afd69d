//! Plugins that use what release c9ed6cbd added to the SDK, with their tests. Do not change them.

#[macro_use]
#[allow(unused_macros)]
#[path = "../../../6c3d24b/shapes.rs"]
mod shapes;

pub mod host;
pub mod rebalancer;
pub mod recipe;
