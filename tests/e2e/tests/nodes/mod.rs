//! The commands for nodes, subtrees and their files.

mod conditions;
mod files;
mod library;
mod reads;
mod replacing;
mod subtrees;
mod writes;

use std::fs;
use std::path::PathBuf;

use folkmoot_e2e::{Cli, Cluster, Process, Ran};
use serde_json::{Value, json};

use crate::support::words;

fn run(cli: &Cli, line: &str) -> Ran {
    cli.run(&words(line))
}

fn ask(cli: &Cli, line: &str) -> Value {
    cli.ask(&words(line))
}

fn text(cli: &Cli, line: &str) -> String {
    cli.text(&words(line))
}

/// Starts a server that offers only the protocol of release 0.1.2. It lacks the read of several nodes. Unlike
/// that release, it executes puts and comparisons, which arrive as calls.
fn earlier_protocol() -> Cluster {
    let cluster = Cluster::init(1);
    cluster.configure(1, |config| drop(config.insert("protocol".into(), 5.into())));
    cluster.start_all()
}

/// Returns the path of a file in the directory of the commands.
fn file(cluster: &Cluster, name: &str) -> PathBuf {
    cluster.folder().with_file_name(name)
}

/// Runs a command with this text on its stdin.
fn piped(cli: &Cli, line: &str, input: &str) -> Ran {
    let mut process = Process::start_waiting(cli.command(&words(line)).args(["-o", "json"]));
    process.type_in(input);
    process.end()
}

/// Writes the file of a tree whose nodes are numbered, in directories of 100.
fn write_numbered(cluster: &Cluster, top: &str, count: usize, data: &str) {
    let node = |n: usize| json!({"path": format!("{top}/{}/{n}", n / 100), "data": data});
    let tree = json!({"path": top, "nodes": (0..count).map(node).collect::<Vec<_>>()});
    fs::write(file(cluster, "numbered.json"), tree.to_string()).unwrap();
}
