//! Groups, their members and their failure detectors.

mod config;
pub(crate) mod detectors;
pub(crate) mod group;
