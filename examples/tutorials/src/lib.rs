//! The plugins of `docs/extend`. The code of these pages is an excerpt of these files, so that it
//! is compiled and tested.

pub mod detector;
pub mod large_mount;
pub mod rebalancer;
pub mod semaphore;
