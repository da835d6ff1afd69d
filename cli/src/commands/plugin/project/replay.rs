//! `folkmoot plugin replay`: makes recorded calls with another component, without a cluster.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use folkmoot_core::inspection::{Compiled, replay};
use folkmoot_host::WasmRuntime;
use serde_json::Value;

use super::component::{Component, Examined};
use crate::commands::plugin::shadow::recipes;
use crate::failure::{Code, Failure};
use crate::input::Bound;
use crate::ui::{Output, note};

#[derive(Debug, Args)]
pub(crate) struct Replay {
    /// File of the component, or name of a standard recipe.
    file: PathBuf,
    /// File from `folkmoot plugin record`.
    recording: PathBuf,
    /// File or standard name of the recipe that was recorded. Pass it if the candidate has an
    /// earlier state version, so that the nodes can be converted back. Also pass it if the
    /// recording names no state version.
    #[arg(long, value_name = "FILE")]
    recorded: Option<PathBuf>,
}

pub(super) fn run(options: &Replay, out: Output) -> Result<(), Failure> {
    let (file, path) = (&options.file, &options.recording);
    let recording = Bound::RecordedCalls.read(path)?;
    let examined = Component::read(file)?.examine()?;
    let candidate = examined.recipe()?;
    let recorded = options.recorded.as_ref();
    let recorded = recorded.map(|file| beside(&examined, file)).transpose()?;
    // Without a clock, only fuel limits the calls, so that each run has the same result.
    let mut runtime = WasmRuntime::without_clock(Arc::clone(&examined.components));
    // An inconsistent recording causes a panic, which `replay` returns as an error.
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let report = replay(&recording, candidate, recorded, &mut runtime);
    std::panic::set_hook(hook);
    let report = report.map_err(|error| {
        let text = format!("{}: {error}", path.display());
        Code::BadRecording.because(text)
    })?;
    let ignored = number(&report, "/ignored_bytes");
    if ignored > 0 {
        note(format!(
            "the recording was interrupted: its last {ignored} bytes are incomplete and were ignored"
        ));
    }
    if number(&report, "/compared") + number(&report, "/migration/failed") == 0 {
        let text = format!(
            "{} contains no complete call: record while clients call the mount",
            path.display()
        );
        return Err(Code::NothingCompared.because(text));
    }
    let state_version = candidate.layout.state_version;
    if report.get("recorded_state_version") == Some(&Value::Null) && state_version > 1 {
        note(format!(
            "the nodes were not migrated, because the recording lacks their state version: if it \
             is not {state_version}, name the recorded recipe with --recorded"
        ));
    }
    out.print_lines(text(&report, options), &report)?;
    recipes::check_migration(&report)?;
    match number(&report, "/different") {
        0 => Ok(()),
        // The report has the details.
        _ => Err(Code::DecisionsDiffer.because("")),
    }
}

/// Compiles a second recipe for the runtime of the first one.
fn beside(first: &Examined, file: &Path) -> Result<Compiled, Failure> {
    let components = Arc::clone(&first.components);
    Component::read(file)?.examine_in(components)?.recipe()
}

fn number(report: &Value, path: &str) -> u64 {
    let number = report.pointer(path).and_then(Value::as_u64);
    number.unwrap_or_default()
}

fn text(report: &Value, options: &Replay) -> Vec<String> {
    let compared = number(report, "/compared");
    let mut lines = vec![format!(
        "{} on the calls of {}: {compared} compared, {} different",
        options.file.display(),
        options.recording.display(),
        number(report, "/different"),
    )];
    for (name, fuel) in [
        ("recorded", "/active/fuel"),
        ("candidate", "/candidate/fuel"),
    ] {
        let each = number(report, fuel).checked_div(compared);
        lines.extend(each.map(|each| format!("  {name:<9}  {each} fuel per call")));
    }
    lines.extend(recipes::differences(report));
    lines
}
