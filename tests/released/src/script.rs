//! Scripts of command lines, with the JSON output that a release printed for them.
//!
//! | line | meaning |
//! |---|---|
//! | `# TEXT` | a comment |
//! | `$ COMMAND` | a command for `sh`, in which `folkmoot` prints JSON |
//! | `$ COMMAND &` | a command that runs until the script ends, when its input is closed |
//! | `~ KEY…` | keys that can have any value of their type, or null; at the top, in all commands |
//! | `! CODE` | the exit code, unless it is 0 |
//! | any other | a line of standard output, or a JSON error from standard error |

use std::fs;
use std::mem::discriminant;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};
use folkmoot_e2e::{Cli, LOADING, Process};
use serde_json::{Value, json};

/// A part of a command, and a first line that 0.1.2 itself prints for it only in some runs: `held` lists
/// a new replica if the plan comes before the member's first look at the map.
const RACING_LINE: (&str, &str) = ("--id a --partitions --data-events", "held 0 only");

/// A part of a command that removes a map's policy and then prints the map. The recording has the former
/// policy's note in `waiting`, which the leader removes a second after the first of these steps.
const RACING_NOTE: &str = "partition rollback $part-planned;";

/// A command, and what it printed.
#[derive(Debug, Default)]
struct Step<'a> {
    command: &'a str,
    varying: Vec<&'a str>,
    output: Vec<&'a str>,
}

/// Runs a script. Fails at the first command whose output lacks or changes a recorded value.
pub fn check(file: &Path, cli: &Cli) -> Result<()> {
    let text = fs::read_to_string(file)?;
    let mut background = Vec::new();
    for step in parse(&text) {
        let printed = run(step.command, cli, &mut background)?;
        let output = without_racing_line(step.command, &printed);
        let (mut recorded, actual) = (documents(&step.output), documents(output));
        drop_removed_notes(step.command, &mut recorded, &actual);
        compare(&recorded, &actual, &step.varying, "lines").with_context(|| {
            let (command, output) = (step.command, output.join("\n"));
            format!("`{command}` in {} printed:\n{output}", file.display())
        })?;
    }
    Ok(())
}

/// Runs a script, and replaces the output in its file.
pub fn record(file: &Path, cli: &Cli) -> Result<()> {
    let text = fs::read_to_string(file)?;
    let mut background = Vec::new();
    let mut lines = Vec::new();
    for line in text.lines().filter(|line| !is_output(line)) {
        lines.push(line.to_owned());
        if let Some(command) = line.strip_prefix("$ ") {
            lines.extend(run(command, cli, &mut background)?);
        }
    }
    Ok(fs::write(file, lines.join("\n") + "\n")?)
}

/// Runs one command of a script, which must succeed.
pub fn run_ok(command: &str, cli: &Cli) -> Result<()> {
    let output = run(command, cli, &mut Vec::new())?;
    let failed = output.last().is_some_and(|line| line.starts_with("! "));
    ensure!(!failed, "`{command}` failed: {output:?}");
    Ok(())
}

fn without_racing_line<'a>(command: &str, printed: &'a [String]) -> &'a [String] {
    let (racing_command, racing_line) = RACING_LINE;
    match printed {
        [first, rest @ ..] if command.contains(racing_command) && first == racing_line => rest,
        _ => printed,
    }
}

/// Expects no note in the maps of [`RACING_NOTE`] that have none. Any other note must be the recorded one.
fn drop_removed_notes(command: &str, recorded: &mut Value, actual: &Value) {
    if !command.contains(RACING_NOTE) {
        return;
    }
    for (index, map) in recorded.as_array_mut().into_iter().flatten().enumerate() {
        if actual[index]["waiting"] == json!([]) {
            map["waiting"] = json!([]);
        }
    }
}

fn is_output(line: &str) -> bool {
    !line.is_empty() && !line.starts_with(['#', '$', '~'])
}

fn parse(text: &str) -> Vec<Step<'_>> {
    let mut always = Vec::new();
    let mut steps: Vec<Step> = Vec::new();
    for line in text.lines() {
        if let Some(command) = line.strip_prefix("$ ") {
            steps.push(Step {
                command,
                varying: always.clone(),
                output: Vec::new(),
            });
        } else if let Some(keys) = line.strip_prefix("~ ") {
            let varying = steps.last_mut().map(|step| &mut step.varying);
            varying.unwrap_or(&mut always).extend(keys.split(' '));
        } else if let Some(step) = steps.last_mut().filter(|_| is_output(line)) {
            step.output.push(line);
        }
    }
    steps
}

/// Runs a command, and returns the lines that a script contains for it.
fn run(line: &str, cli: &Cli, background: &mut Vec<Process>) -> Result<Vec<String>> {
    // A new cluster has no compiled plugins.
    let program = format!(
        "\"$PROGRAM\" --output json --timeout {} ",
        LOADING.as_secs()
    );
    let line = line.replace("folkmoot ", &program);
    let folkmoot = cli.command(&[]);
    let mut shell = Command::new("sh");
    shell.current_dir(folkmoot.get_current_dir().context("no directory")?);
    for (name, value) in folkmoot.get_envs() {
        match value {
            Some(value) => shell.env(name, value),
            None => shell.env_remove(name),
        };
    }
    shell.env("PROGRAM", folkmoot.get_program()).arg("-c");
    if let Some(line) = line.strip_suffix(" &") {
        background.push(Process::start_waiting(shell.arg(format!("exec {line}"))));
        return Ok(Vec::new());
    }
    let ran = Process::start(shell.arg(line)).end_within(LOADING);
    let errors = ran.stderr.lines().filter(|line| line.starts_with('{'));
    let printed = ran.stdout.lines().chain(errors).map(str::to_owned);
    let code = ran.code.with_context(|| ran.to_string())?;
    let code = (code != 0).then(|| format!("! {code}"));
    Ok(printed.chain(code).collect())
}

fn documents(lines: &[impl AsRef<str>]) -> Value {
    let parse = |line: &str| serde_json::from_str(line).unwrap_or_else(|_| Value::from(line));
    lines.iter().map(|line| parse(line.as_ref())).collect()
}

/// Checks that `actual` contains all of `recorded`. An object can have further keys.
fn compare(recorded: &Value, actual: &Value, varying: &[&str], at: &str) -> Result<()> {
    match (recorded, actual) {
        (Value::Object(recorded), Value::Object(actual)) => {
            for (key, recorded) in recorded {
                let at = format!("{at}.{key}");
                let Some(actual) = actual.get(key) else {
                    bail!("{at} is missing");
                };
                if !varying.contains(&key.as_str()) {
                    compare(recorded, actual, varying, &at)?;
                }
                let same_type = discriminant(recorded) == discriminant(actual);
                let fits = same_type || recorded.is_null() || actual.is_null();
                ensure!(fits, "{at} was {recorded}, and is {actual}");
            }
        }
        (Value::Array(recorded), Value::Array(actual)) => {
            let (before, now) = (recorded.len(), actual.len());
            ensure!(before == now, "{at} had {before} elements, and has {now}");
            for (index, (recorded, actual)) in recorded.iter().zip(actual).enumerate() {
                compare(recorded, actual, varying, &format!("{at}[{index}]"))?;
            }
        }
        _ => ensure!(recorded == actual, "{at} was {recorded}, and is {actual}"),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_added_keys_and_varying_values_pass() {
        let recorded = json!([{"path": "/a", "zxid": 1, "stat": {"version": 2}}]);
        let passes = |actual| compare(&recorded, &actual, &["zxid"], "").is_ok();
        let stat = json!({"version": 2, "new": 1});
        assert!(passes(json!([{"path": "/a", "zxid": 9, "stat": stat}])));
        for changed in [
            json!([{"path": "/b", "zxid": 1, "stat": stat}]),
            json!([{"path": "/a", "zxid": "1", "stat": stat}]),
            json!([{"path": "/a", "stat": stat}]),
            json!([{"path": "/a", "zxid": 1, "stat": {}}]),
            json!([{"path": "/a", "zxid": 1, "stat": stat}, {}]),
            json!([]),
        ] {
            assert!(!passes(changed.clone()), "{changed}");
        }
    }

    #[test]
    fn only_the_racing_note_can_be_gone_and_it_cannot_change() {
        let passes = |command: &str, waiting: Value| {
            let mut recorded = json!([{"zxid": 1}, {"waiting": ["unplaced"]}]);
            let actual = json!([{"zxid": 1}, {"waiting": waiting}]);
            drop_removed_notes(command, &mut recorded, &actual);
            compare(&recorded, &actual, &[], "").is_ok()
        };
        assert!(passes(RACING_NOTE, json!(["unplaced"])));
        assert!(passes(RACING_NOTE, json!([])));
        assert!(!passes(RACING_NOTE, json!(["another"])));
        assert!(!passes("partition rollback $part-previous;", json!([])));
    }

    #[test]
    fn varying_keys_belong_to_one_command_or_to_all() {
        let steps = parse("~ a\n$ one\n{}\n! 1\n~ b c\n\n# Two\n$ two\n");
        assert_eq!(steps[0].varying, ["a", "b", "c"]);
        assert_eq!(steps[0].output, ["{}", "! 1"]);
        assert_eq!(steps[1].varying, ["a"]);
        assert!(steps[1].command == "two" && steps[1].output.is_empty());
    }
}
