//! Compare-and-set by `mzxid`, for `set`, `put` and `delete`.

use folkmoot_admin::nodes::Found;
use folkmoot_client::{Compare, Session, Step, StepOutcome, TreeOutcome, Txn, Zxid};
use serde::Serialize;

use super::subtree::operation_failure;
use crate::args::Format;
use crate::failure::{self, Code, Failure, no_node};

/// The error for a node that has changed, with which a script can try again without a read.
#[derive(Serialize)]
struct Outdated<'a> {
    #[serde(flatten)]
    failure: &'a Failure,
    node: Found<'a>,
}

/// Executes a step on the node at `path`, if that has this `mzxid`.
pub(super) async fn write(
    session: &Session,
    path: &str,
    mzxid: Zxid,
    step: Step,
    format: Format,
) -> Result<(Zxid, TreeOutcome), Failure> {
    let txn = Txn::new()
        .when(Compare::mzxid(path, mzxid))
        .then(step)
        .otherwise(Step::get(path));
    let done = session.txn(txn).await.map_err(operation_failure)?;
    if let [StepOutcome::Tree(outcome)] = done.outcomes.as_slice() {
        return Ok((done.zxid, outcome.clone()));
    }
    let node = done.node(path).ok_or_else(|| no_node(path))?;
    let failure = Code::BadVersion.because(format!(
        "{path} has the mzxid {}, not {mzxid}: read it again",
        node.stat.mzxid
    ));
    if format == Format::Text {
        return Err(failure);
    }
    failure::report_json(&Outdated {
        failure: &failure,
        node: Found::new(node, true),
    });
    Err(Code::BadVersion.because(""))
}
