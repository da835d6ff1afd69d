//! Plugins that use the SDK of release 6c3d24b, with their tests. Do not change them.

#[macro_use]
#[path = "../../shapes.rs"]
mod shapes;

pub mod detector;
pub mod host;
pub mod rebalancer;
pub mod recipe;
mod types;
