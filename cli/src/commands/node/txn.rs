//! `folkmoot txn`: executes the JSON of a transaction.

use std::path::Path;

use folkmoot_admin::multi::Multi;
use folkmoot_admin::nodes::written_path;
use folkmoot_client::{Guard, Refusal, Session, TreeOutcome, WriteError, Zxid};
use folkmoot_proto::client::{Operation, TreeOperation, WriteMode};
use folkmoot_proto::reply::Outcome;
use serde::Serialize;

use super::args::Guards;
use super::input;
use crate::args::{Format, Global};
use crate::connect::{Interrupts, with_session};
use crate::failure::{self, Code, Failure};
use crate::input::Bound;
use crate::ui::{At, Changed, Output};

const EXAMPLE: &str = r#"{"operations": [{"op": "set", "path": "/a", "data": "1"}]}"#;

/// Room for the largest request, even if each byte is escaped and the file is in UTF-16.
const DOCUMENT_BYTES_MAX: u64 = 64 * 1024 * 1024;

#[derive(Serialize)]
struct Done<'a> {
    results: Vec<Changed<'a>>,
}

/// The error for a refused operation, with the keys of the HTTP API.
#[derive(Serialize)]
struct Refused<'a> {
    #[serde(flatten)]
    failure: &'a Failure,
    index: u32,
    cause: &'a str,
}

pub(super) async fn run(
    global: &Global,
    file: &Path,
    more_guards: &Guards,
    out: Output,
) -> Result<(), Failure> {
    let multi: Multi = input::document(file, Bound::Bytes(DOCUMENT_BYTES_MAX), EXAMPLE)?;
    let mut guards: Vec<Guard> = multi.guards.into();
    guards.extend_from_slice(&more_guards.guards);
    let mut operations = Vec::new();
    for (index, step) in multi.operations.into_iter().enumerate() {
        let invalid = |mistake| input::invalid(file, format!("operations[{index}]: {mistake}"));
        let operation = step.operation().map_err(invalid)?;
        if matches!(&operation, TreeOperation::Create { kind, .. } if kind.ephemeral) {
            return Err(invalid(
                "an ephemeral node would end with this command: use `ttl_ms`, or `folkmoot create \
                 --ephemeral`",
            ));
        }
        operations.push(operation);
    }
    let body = async |session: &Session| match execute(session, &operations, guards).await {
        Ok((zxid, outcomes)) => print(zxid, &operations, &outcomes, out),
        Err(error) => Err(explain(error, &operations, out.format)),
    };
    with_session(global, Interrupts::End, body).await
}

/// Executes the operations in one transaction, with exactly these guards.
pub(super) async fn execute(
    session: &Session,
    operations: &[TreeOperation],
    guards: Vec<Guard>,
) -> Result<(Zxid, Vec<TreeOutcome>), WriteError> {
    let multi = Operation::Multi(operations.to_vec());
    match session.request_with(multi, guards).await? {
        (zxid, Outcome::Multi(outcomes)) => Ok((zxid, outcomes)),
        (_, other) => {
            let reply = format!("{other:?}");
            Err(folkmoot_client::NoResponse::UnexpectedReply { reply }.into())
        }
    }
}

fn print(
    zxid: Zxid,
    operations: &[TreeOperation],
    outcomes: &[TreeOutcome],
    out: Output,
) -> Result<(), Failure> {
    let paths = operations.iter().zip(outcomes);
    let paths: Vec<_> = paths.map(|(of, done)| written_path(of, done)).collect();
    let done = || paths.iter().zip(outcomes);
    let lines = done().map(|(path, outcome)| match outcome {
        TreeOutcome::Checked => format!("checked {path}"),
        TreeOutcome::Created { .. } => format!("created {path}"),
        TreeOutcome::Set { version } => format!("set {path}, version {version}"),
        TreeOutcome::Deleted => format!("deleted {path}"),
    });
    let results = done().map(|(path, of)| Changed::new(path, of)).collect();
    let facts = Done { results };
    out.print_lines(lines, &At { zxid, facts })
}

fn explain(error: WriteError, operations: &[TreeOperation], format: Format) -> Failure {
    let WriteError::Refused(Refusal::MultiRefused {
        index,
        reason,
        code,
    }) = &error
    else {
        return error.into();
    };
    let Some(operation) = operations.get(*index as usize) else {
        return error.into();
    };
    let failure = Code::MultiRefused.because(format!(
        "nothing was changed, because operations[{index}] ({} {}) was refused: {reason}",
        name(operation),
        operation.path()
    ));
    let refused = Refused {
        failure: &failure,
        index: *index,
        cause: code,
    };
    match format {
        Format::Text => failure,
        Format::Json => {
            failure::report_json(&refused);
            Code::MultiRefused.because("")
        }
    }
}

fn name(operation: &TreeOperation) -> &'static str {
    match operation {
        TreeOperation::Check { .. } => "check",
        TreeOperation::Set { .. } => "set",
        TreeOperation::Write(write) if matches!(write.mode, WriteMode::Set { .. }) => "set",
        TreeOperation::Create { .. } | TreeOperation::Write(_) => "create",
        TreeOperation::Delete { .. } => "delete",
    }
}
