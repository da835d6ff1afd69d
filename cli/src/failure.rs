//! Prints errors, and the help on exit codes.

pub(crate) use folkmoot_admin::errors::exit::*;
pub(crate) use folkmoot_admin::{Code, Failure};
use folkmoot_io::escape;

use crate::args::Format;
use crate::ui::{json, log, note};

/// Prints the error to stderr.
pub(crate) fn report(failure: &Failure, format: Format) {
    match format {
        _ if failure.message.is_empty() => {}
        _ if log::is_json() => log::failure_as_json(failure),
        Format::Text => {
            note(format!("folkmoot: {}", failure.message));
            failure.details.iter().for_each(note);
        }
        Format::Json => report_json(failure),
    }
}

/// Prints an error as one line of JSON to stderr.
pub(crate) fn report_json(error: &impl serde::Serialize) {
    note(escape::json(&json(error)));
}

/// Returns the end of the program's help.
pub(crate) fn help() -> String {
    let line =
        |(exit, text): &(u8, &str)| format!("  {exit:<5}{}\n", text.replace("; ", ";\n       "));
    let [all, jobs] =
        [MEANINGS, JOB_MEANINGS].map(|rows| rows.iter().map(line).collect::<String>());
    format!(
        "Exit codes:\n{all}\n{JOBS}\n{jobs}\n\
         SECONDS can also be a duration such as 500ms or 2m, and BYTES a size such as 64MiB.\n\
         Results go to stdout, errors and notes to stderr.\n\
         With --output json, an error is one line of JSON."
    )
}
