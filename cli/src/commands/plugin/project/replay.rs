//! `folkmoot plugin replay`: makes recorded calls with another component, without a cluster.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use folkmoot_core::inspection::replay;
use folkmoot_host::WasmRuntime;
use folkmoot_proto::Digest;
use serde_json::Value;

use super::component::Component;
use crate::commands::plugin::{self, shadow};
use crate::failure::{Code, Failure};
use crate::ui::{Output, note};

#[derive(Debug, Args)]
pub(crate) struct Replay {
    /// File of the component, or name of a standard recipe.
    file: PathBuf,
    /// File from `folkmoot plugin record`.
    recording: PathBuf,
}

pub(super) fn run(options: &Replay, out: Output) -> Result<(), Failure> {
    let (file, path) = (&options.file, &options.recording);
    let recording = std::fs::read(path).map_err(|error| Failure::file(path, &error))?;
    let component = Component {
        name: plugin::stem(file),
        file: file.clone(),
        bytes: plugin::read(file)?,
    };
    let digest = Digest::of(&component.bytes);
    let examined = component.examine()?;
    examined.check_recipe()?;
    // Without a clock, only fuel limits the calls, so that each run has the same result.
    let mut runtime = WasmRuntime::without_clock(Arc::clone(&examined.components));
    // An inconsistent recording causes a panic, which `replay` returns as an error.
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let report = replay(&recording, digest, &mut runtime);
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
    if number(&report, "/compared") == 0 {
        let text = format!(
            "{} contains no complete call: record while clients call the mount",
            path.display()
        );
        return Err(Code::NothingCompared.because(text));
    }
    out.print_lines(text(&report, options), &report)?;
    match number(&report, "/different") {
        0 => Ok(()),
        // The report has the details.
        _ => Err(Code::DecisionsDiffer.because("")),
    }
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
        let each = number(report, fuel) / compared.max(1);
        lines.push(format!("  {name:<9}  {each} fuel per call"));
    }
    lines.extend(shadow::differences(report));
    lines
}
