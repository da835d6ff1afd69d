//! `folkmoot mount`.

pub(crate) mod show;
pub(crate) mod upgrade;
