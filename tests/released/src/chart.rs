//! Values of the Helm chart, with the objects that the chart of a release rendered for them.
//!
//! `NAME.yaml` has the values, and `NAME.jsonl` one object in each line. There, `VERSION` stands for
//! the version of the program, `HASH` for the hash in the name of the checking job, and null
//! for any value.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};
use folkmoot_e2e::Process;
use serde_json::Value;

/// A template that converts YAML to JSON, so that this crate needs no parser for YAML.
const TO_JSON: &str = r#"{{- range splitList "\n---\n" .Values.yaml }}
#json {{ fromYaml . | toJson }}
{{- end }}
kind: None
"#;

/// Renders the chart with each file of values in `directory`. Fails if the result lacks or changes
/// anything that the release has rendered.
pub fn check(directory: &Path, chart: &Path) -> Result<()> {
    for values in files_of_values(directory)? {
        let rendered = render(chart, &values)?;
        for line in fs::read_to_string(values.with_extension("jsonl"))?.lines() {
            let recorded: Value = line.parse()?;
            let name = name_of(&recorded);
            let at = format!("{}: {name}", values.display());
            let actual = rendered.iter().find(|object| name_of(object) == name);
            let actual = actual.with_context(|| format!("{at} is missing"))?;
            compare(&recorded, actual, &at)?;
        }
    }
    Ok(())
}

/// Renders the chart with each file of values in `directory`, and writes the objects beside it.
pub fn record(directory: &Path, chart: &Path) -> Result<()> {
    for values in files_of_values(directory)? {
        let objects = render(chart, &values)?.into_iter().map(lasting);
        let lines: String = objects.map(|object| format!("{object}\n")).collect();
        fs::write(values.with_extension("jsonl"), lines)?;
    }
    Ok(())
}

fn files_of_values(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        files.push(entry?.path());
    }
    files.retain(|file| file.extension().is_some_and(|of| of == "yaml"));
    ensure!(!files.is_empty(), "{} has no values", directory.display());
    Ok(files)
}

fn name_of(object: &Value) -> String {
    let text = |pointer| object.pointer(pointer).and_then(Value::as_str);
    let [kind, name] = ["/kind", "/metadata/name"].map(text);
    format!("{} {}", kind.unwrap_or("?"), name.unwrap_or("?"))
}

fn render(chart: &Path, values: &Path) -> Result<Vec<Value>> {
    let template = |chart: &Path, option: &str, value: &str| {
        let mut helm = Command::new("helm");
        helm.args(["template", "locks"]).arg(chart);
        helm.args(["--namespace=infra", "--kube-version=1.27.0", option, value]);
        Process::start(&mut helm).end().succeeded().stdout
    };
    let about = fs::read_to_string(chart.join("Chart.yaml"))?;
    let mut lines = about.lines();
    let version = lines.find_map(|line| line.strip_prefix("appVersion: "));
    let yaml = template(chart, "--values", &values.to_string_lossy());
    let yaml = yaml.replace(version.context("the chart has no version")?, "VERSION");

    let converter = tempfile::tempdir()?;
    let file = |name: &str| converter.path().join(name);
    fs::create_dir(file("templates"))?;
    fs::write(file("templates/json.yaml"), TO_JSON)?;
    fs::write(
        file("Chart.yaml"),
        "{apiVersion: v2, name: json, version: 1.0.0}",
    )?;
    fs::write(file("rendered"), yaml)?;
    let input = format!("yaml={}", file("rendered").display());
    let json = template(converter.path(), "--set-file", &input);
    let lines = json.lines().filter_map(|line| line.strip_prefix("#json "));
    let mut objects = lines.map(str::parse).collect::<Result<Vec<Value>, _>>()?;
    objects.retain(|object| object.get("kind").is_some());
    ensure!(!objects.is_empty(), "the chart renders nothing: {json}");
    for object in &mut objects {
        // The hash covers the chart's version.
        if let Some(Value::String(name)) = object.pointer_mut("/metadata/name")
            && let Some((release, _)) = name.split_once("-check-")
        {
            *name = format!("{release}-check-HASH");
        }
    }
    Ok(objects)
}

/// Replaces by null the values that are random, or that any release can change.
fn lasting(mut object: Value) -> Value {
    for pointer in [
        "/data/ca.crt",
        "/data/tls.crt",
        "/data/tls.key",
        "/data/folkmoot.json",
        "/spec/groups",
        "/spec/template/metadata/annotations/checksum~1config",
    ] {
        if let Some(value) = object.pointer_mut(pointer) {
            *value = Value::Null;
        }
    }
    object
}

/// Checks that `actual` contains all of `recorded`. Objects can have further keys. Lists can have
/// further elements and texts further lines, but they keep their order.
fn compare(recorded: &Value, actual: &Value, at: &str) -> Result<()> {
    match (recorded, actual) {
        (Value::Null, _) => {}
        (Value::Object(recorded), Value::Object(actual)) => {
            for (key, recorded) in recorded {
                let at = format!("{at}.{key}");
                let actual = actual.get(key).with_context(|| format!("{at} is missing"));
                compare(recorded, actual?, &at)?;
            }
        }
        (Value::Array(recorded), Value::Array(actual)) => {
            let mut rest = actual.iter();
            for element in recorded {
                let next = rest.clone().next().unwrap_or(&Value::Null);
                if !rest.any(|actual| compare(element, actual, at).is_ok()) {
                    // The difference from the element in its place is the most likely reason.
                    compare(element, next, &format!("{at}[]"))?;
                    bail!("{at} lacks {element}");
                }
            }
        }
        (Value::String(recorded), Value::String(actual)) if recorded.contains('\n') => {
            let mut rest = actual.lines();
            for line in recorded.lines().filter(|line| !line.starts_with('#')) {
                ensure!(rest.any(|of| of == line), "{at} lacks the line {line:?}");
            }
        }
        _ => ensure!(recorded == actual, "{at} was {recorded}, and is {actual}"),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_additions_pass() {
        let recorded = json!({"args": ["a", "b"], "text": "# why\nx\ny\n", "key": null});
        let passes = |args, text, key: &str| {
            compare(&recorded, &json!({"args": args, "text": text, key: 1}), "").is_ok()
        };
        assert!(passes(json!(["a", "new", "b"]), "x\nnew\ny\n", "key"));
        assert!(!passes(json!(["a"]), "x\ny\n", "key"));
        assert!(!passes(json!(["b", "a"]), "x\ny\n", "key"));
        assert!(!passes(json!(["a", "b"]), "x\nz\n", "key"));
        assert!(!passes(json!(["a", "b"]), "x\ny\n", "other"));
    }
}
