//! The requests of members and operators about partition maps.

pub(crate) mod creation;
mod data_settings;
pub(crate) mod declines;
pub(crate) mod ensure;
pub(crate) mod loss;
pub(crate) mod names;
pub(super) mod operations;
pub(super) mod permits;
pub(super) mod settings;
pub(crate) mod withdrawals;
