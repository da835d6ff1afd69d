//! `folkmoot txn`: executes the JSON of a transaction.

use std::path::Path;

use folkmoot_admin::multi::{Document, Place, StepResult, execute, places};
use folkmoot_client::{Refusal, Session, StepOutcome, TreeOutcome, WriteError};
use serde::Serialize;

use super::args::Guards;
use super::input;
use super::read::path_and_value;
use crate::args::{Format, Global};
use crate::connect::{Interrupts, with_session};
use crate::failure::{self, Code, DIFFERENT, Failure};
use crate::input::Bound;
use crate::ui::{At, Output, note};

const EXAMPLE: &str = r#"{"operations": [{"op": "set", "path": "/a", "data": "1"}]}"#;

/// Room for the largest request, even if each byte is escaped and the file is in UTF-16.
const DOCUMENT_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The error for a refused operation, with the keys of the HTTP API.
#[derive(Serialize)]
struct Refused<'a> {
    #[serde(flatten)]
    failure: &'a Failure,
    index: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    branch: Option<&'static str>,
    cause: &'a str,
}

pub(super) async fn run(
    global: &Global,
    file: &Path,
    more_guards: &Guards,
    out: Output,
) -> Result<(), Failure> {
    let document: Document = input::document(file, Bound::Bytes(DOCUMENT_BYTES_MAX), EXAMPLE)?;
    let request = document.into_request();
    let (operation, mut guards) = request.map_err(|mistake| input::invalid(file, mistake))?;
    guards.extend_from_slice(&more_guards.guards);
    let places = places(&operation);
    if let Some(place) = places.iter().find(|place| place.is_ephemeral) {
        let mistake = format!(
            "{place}: an ephemeral node would end with this command: use `ttl_ms`, or `folkmoot \
             create --ephemeral`"
        );
        return Err(input::invalid(file, mistake));
    }
    let body = async |session: &Session| {
        let executed = execute(session, &operation, guards).await;
        let (zxid, facts) = executed.map_err(|error| explain(error, &places, out.format))?;
        let done = At { zxid, facts };
        out.print_lines(done.facts.results.iter().map(line), &done)?;
        Ok(done.facts.succeeded)
    };
    if with_session(global, Interrupts::End, body).await? {
        return Ok(());
    }
    // This is a result and no error, because `else` can have written.
    if out.format == Format::Text {
        note("a comparison has failed, so the transaction has taken the branch `else`");
    }
    Err(Code::BadVersion.because("").with_exit(DIFFERENT))
}

fn line(result: &StepResult) -> String {
    let path = &result.path;
    match &result.outcome {
        StepOutcome::Tree(TreeOutcome::Checked) => format!("checked {path}"),
        StepOutcome::Tree(TreeOutcome::Created { .. }) => format!("created {path}"),
        StepOutcome::Tree(TreeOutcome::Set { version }) => format!("set {path}, version {version}"),
        StepOutcome::Tree(TreeOutcome::Deleted) => format!("deleted {path}"),
        StepOutcome::Read(Some(node)) => format!("read {}", path_and_value(node)),
        StepOutcome::Read(None) => format!("no node at {path}"),
        _ => path.clone(),
    }
}

fn explain(error: WriteError, places: &[Place], format: Format) -> Failure {
    let WriteError::Refused(Refusal::MultiRefused {
        index,
        reason,
        code,
    }) = &error
    else {
        return error.into();
    };
    let Some(place) = places.get(*index as usize) else {
        return error.into();
    };
    let failure = Code::MultiRefused.because(format!(
        "nothing was changed, because {place} ({} {}) was refused: {reason}",
        place.op, place.path
    ));
    let refused = Refused {
        failure: &failure,
        index: place.index,
        branch: place.is_in_else.then_some("else"),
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
