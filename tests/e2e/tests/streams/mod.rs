//! Commands that run until they are stopped: `watch`, `member watch`, `consume` and their like.

mod consumers;
mod handlers;
mod watches;

use std::fs;

use folkmoot_e2e::{Cli, Cluster, Process, Signal, wait_until};
use serde_json::Value;

use crate::support::{stat, words};

/// The size of the history of [`with_short_history`].
const HISTORY_BYTES: usize = 64 * 1024;

fn with_short_history() -> Cluster {
    let cluster = Cluster::init(1);
    let file = cluster.server_folder(1).join("bootstrap.json");
    let mut bootstrap: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    bootstrap["limits"]["watch_history_bytes_max"] = HISTORY_BYTES.into();
    fs::write(file, bootstrap.to_string()).unwrap();
    cluster.start_all()
}

/// Displaces all earlier events from a short history.
fn fill_history(cli: &Cli) {
    for _ in 0..3 {
        cli.run_ok(&["put", "/filler", &"x".repeat(HISTORY_BYTES / 2)]);
    }
}

/// Pauses a command, and ends its session as a long pause would.
fn pause_and_expire(cli: &Cli, process: &mut Process) {
    let id = process.id();
    process.signal(Signal::STOP);
    let is_paused = || stat(id, 0).filter(|state| state == "T");
    wait_until("the pause", is_paused, || process.stderr());
    let sessions = cli.ask(&words("session list"));
    let mut all = sessions.as_array().unwrap().iter();
    let own = all.find(|session| session["pid"] == id);
    let session = own.unwrap_or_else(|| panic!("{id} in {sessions}"))["id"].to_string();
    cli.run_ok(&["session", "expire", &session, "--now"]);
}

/// Returns the lines of JSON in an output.
fn documents(output: &str) -> Vec<Value> {
    let parse = |line| serde_json::from_str(line).unwrap_or_else(|_| panic!("{output}"));
    output.lines().map(parse).collect()
}

/// Creates a file in the directory of the user's commands, for which a script waits.
fn touch(cli: &Cli, name: &str) {
    let command = cli.command(&[]);
    fs::write(command.get_current_dir().unwrap().join(name), "").unwrap();
}

/// The part of a script that waits for the file `go`, or ends after some minutes.
const UNTIL_GO: &str = "i=0; until [ -e go ] || [ $((i += 1)) -gt 3000 ]; do sleep 0.05; done";
