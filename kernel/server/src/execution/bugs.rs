//! Reports the bugs that execution has survived (rules R62, R63). Every team can read the status, so
//! only the log has the details.

use folkmoot_core::execution::Bug;
use folkmoot_core::state::kernel_nodes::SUSPENDED;

use crate::problems::{ProblemKind, Problems};

/// Logs a bug. Except for a bad value, it also counts the bug in the status.
pub(super) fn report(problems: &Problems, bug: &Bug) {
    let what = match bug {
        Bug::Miscount(miscount) if miscount.is_repairable() => {
            "a sum or an index differed from the state, and this server corrected it"
        }
        Bug::Miscount(_) => "a record of the state had a wrong sum",
        Bug::Panic { .. } => "the leader panicked, and undid its unfinished work",
        Bug::BadValue { .. } => {
            "a node of the kernel has a bad value, so the leader suspended work"
        }
        Bug::PanicInRead { .. } => "this server panicked, and refused a read",
    };
    tracing::error!("{what}: {bug}");
    // A bad value is a problem of its own until its repair. As an internal error, it would keep the cluster
    // unhealthy for ten minutes after that.
    if matches!(bug, Bug::BadValue { .. }) {
        return;
    }
    let message = format!("{what}: report this bug, with the server's log");
    problems.begin(ProblemKind::InternalError, "", message);
    problems.end(ProblemKind::InternalError, "");
}

/// Reports a new number of suspended pieces of work.
pub(super) fn report_suspended(problems: &Problems, count: u64) {
    if count == 0 {
        problems.end(ProblemKind::Suspended, "");
        return;
    }
    let pieces = if count == 1 { "piece" } else { "pieces" };
    let message = format!(
        "the leader leaves {count} {pieces} of work undone because of a bug: see `folkmoot get \
         --recursive {SUSPENDED}`, and delete a node there to try its work again"
    );
    tracing::error!("{message}");
    problems.begin(ProblemKind::Suspended, "", message);
}
