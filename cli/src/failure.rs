//! Prints errors, and the help on exit codes.

pub(crate) use folkmoot_admin::errors::exit::*;
use folkmoot_admin::inspect::sessions::upgrade_needed;
pub(crate) use folkmoot_admin::{Code, Failure};
use folkmoot_client::{CallError, ReadError, ReadRefusal, Refusal};
use folkmoot_core::state::kernel_nodes::BadNode;
use folkmoot_io::escape;
use folkmoot_server::StartError;
use folkmoot_server::tls::CertificateError;

use crate::args::Format;
use crate::ui::{json, log, note};

/// Prints the error to stderr.
pub(crate) fn report(failure: &Failure, format: Format) {
    match format {
        _ if failure.message.is_empty() => {}
        _ if log::is_json() => log::failure_as_json(failure),
        Format::Text => {
            let first = format!("folkmoot: {}", failure.message);
            let texts = std::iter::once(&first).chain(&failure.details);
            texts.flat_map(|text| escape::lines(text)).for_each(note);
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

/// Returns the failure that the leader's refusal for the same node gives.
pub(crate) fn bad_node(bad: BadNode) -> Failure {
    Code::BadArguments.because(bad)
}

pub(crate) fn no_node(path: &str) -> Failure {
    let path = path.to_owned();
    ReadError::Refused(ReadRefusal::NoNode { path }).into()
}

/// Returns the failure of a call to the kernel's own mount, which earlier releases lack.
pub(crate) fn kernel_call_failure(error: CallError) -> Failure {
    match error {
        CallError::Refused(Refusal::UnknownMount { .. }) => upgrade_needed(),
        error => error.into(),
    }
}

/// Converts the error of a start. systemd does not restart a server after [`CONFIGURATION`], so that
/// code is only for causes that cannot pass by themselves.
pub(crate) fn not_started(error: StartError) -> Failure {
    let code = match &error {
        StartError::PortTaken { .. } => Code::PortTaken,
        StartError::DataDirInUse { .. } => Code::DataDirInUse,
        // An address, a mount, or the time may be missing shortly after a boot.
        StartError::Listen { .. }
        | StartError::DataDir { .. }
        | StartError::Mark { .. }
        | StartError::Certificate(CertificateError::NotTrusted { .. }) => {
            return Failure::configuration(error).with_exit(REFUSED);
        }
        StartError::Permission { .. } => Code::Permission,
        StartError::Refused { .. } => Code::Refused,
        StartError::OtherCluster { .. } => Code::OtherCluster,
        StartError::OtherServer { .. } => Code::OtherServer,
        StartError::LaterFormat { .. } => Code::LaterFormat,
        StartError::Damaged { .. } => Code::Damaged,
        StartError::DiskFull { .. } => Code::DiskFull,
        StartError::Thread { .. } | StartError::PluginHost { .. } => Code::NotStarted,
        _ => Code::Configuration,
    };
    code.because(error)
}
