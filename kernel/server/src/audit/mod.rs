//! The files of the audit log (rule R57). [`folkmoot_core::audit`] makes their lines.
//!
//! - `files`: their format. `chain`: writes them, and continues them after a crash.
//! - `keeper`: the thread that passes the committed entries to the chain.
//! - `copy`: reads and checks the files of one server. `reader`: merges those of all servers.

mod chain;
mod copy;
mod files;
mod keeper;
mod reader;
#[cfg(test)]
mod tests;
mod verdict;

pub(crate) use keeper::AuditKeeper;
pub use reader::AuditReader;
pub use verdict::{AuditFlaw, AuditVerdict, FlawKind, ProvedLog, ZxidRange};
