//! Groups, their members and their failure detectors.

pub(crate) mod detectors;
pub(crate) mod group;
