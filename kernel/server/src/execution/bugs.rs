//! Reports the bugs that execution has survived (rule R62).

use folkmoot_core::execution::Bug;

use crate::problems::{ProblemKind, Problems};

/// Logs a bug, and counts it in the status. Every team can read the status, so only the log has the
/// details.
pub(super) fn report(problems: &Problems, bug: &Bug) {
    let what = match bug {
        Bug::Miscount(miscount) if miscount.is_repairable() => {
            "a sum or an index differed from the state, and this server has corrected it"
        }
        Bug::Miscount(_) => "a record of the state has a wrong sum",
    };
    tracing::error!("{what}: {bug}");
    let message = format!("{what}: report this bug, with the server's log");
    problems.begin(ProblemKind::InternalError, "", message);
    problems.end(ProblemKind::InternalError, "");
}
