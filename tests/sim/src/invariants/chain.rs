//! Batches are chained. Each one was executed on exactly the state that the previous one left (rule
//! R3), in the term in which it is appended, and the log clock never goes back (rule R9).

use folkmoot_proto::Zxid;
use folkmoot_proto::batch::Batch;
use folkmoot_proto::client::{KernelOperation, Operation, Request};
use folkmoot_proto::entry::Entry;

use crate::oracle::Oracle;
use crate::violation::{Checked, violation};

/// The longest step of the log clock from one batch to the next, in milliseconds. A leader adds
/// only the time that its own clock has measured, and no fault of a world lasts longer. A commit over a slow link can:
/// see [`Oracle::slow_commit_ms`].
const LOG_CLOCK_STEP_MS_MAX: u64 = 60_000;

/// Returns the zxid beyond which a request asks the cluster to jump.
pub(crate) fn floor_of(request: &Request) -> Option<Zxid> {
    match &request.operation {
        Operation::Kernel(operation) => match **operation {
            KernelOperation::ImportAdvance(floor) => Some(floor),
            _ => None,
        },
        _ => None,
    }
}

/// Checks `batch`, the payload of `entry`, against the oracle's state. Its first transaction has
/// accepted a jump beyond `floor`, if there is one.
pub(crate) fn check(oracle: &Oracle, entry: &Entry, batch: &Batch, floor: Option<Zxid>) -> Checked {
    let wrong = |facts: String| Err(violation!("chain", "entry {}: {facts}", entry.index));
    if batch.term != entry.term {
        return wrong(format!(
            "executed in term {}, but appended in term {}",
            batch.term, entry.term
        ));
    }
    let before = batch.base_zxid.max(floor.unwrap_or_default());
    if batch.base_zxid != oracle.zxid || batch.first_zxid != before.next() {
        return wrong(format!(
            "is based on zxid {} and begins with {}, but the state is at {}",
            batch.base_zxid, batch.first_zxid, oracle.zxid
        ));
    }
    let last = before.0 + batch.txns.len() as u64;
    if batch.txns.is_empty() || last != entry.last_zxid.0 {
        return wrong(format!(
            "its {} transactions cannot end at zxid {}",
            batch.txns.len(),
            entry.last_zxid
        ));
    }
    if batch.log_time < oracle.log_time {
        return wrong(format!(
            "log time {} goes back from {}",
            batch.log_time, oracle.log_time
        ));
    }
    if batch.log_time.0 > oracle.log_time.0 + LOG_CLOCK_STEP_MS_MAX + oracle.slow_commit_ms {
        return wrong(format!(
            "log time {} jumps ahead from {}",
            batch.log_time, oracle.log_time
        ));
    }
    Ok(())
}
