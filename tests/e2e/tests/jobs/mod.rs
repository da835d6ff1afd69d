//! `lock`, `hold` and `member join` supervise a whole job: its processes, signals and terminal.
//!
//! The tests need `bash`, `env` of GNU coreutils, and `flock`, `script` and `setsid` of util-linux.
//! Every job ends by itself after some minutes, in case a test fails.

mod environment;
mod processes;
mod reboots;
mod signals;
mod terminal;

use std::path::PathBuf;
use std::process::Command;

use folkmoot_e2e::{Cli, Cluster, Process, Signal, program, wait_until};
use folkmoot_test_needs::{Need, available};
use rustix::process::{Pid, kill_process, kill_process_group};

use crate::support::{cluster_with, stat};

/// The beginning of a job whose processes all inherit a lock on the file `alive`. The kernel frees
/// it when the last one has ended, whatever their ids are.
const MARK: &str = "exec 9>>alive; flock --shared 9";
/// A command that succeeds only if no marked process is left.
const NONE_LEFT: &str = "flock --nonblock alive true";
/// The end of a job that handles signals until it gets one that it does not handle.
const IDLE: &str = "i=0; while [ $((i += 1)) -lt 3000 ]; do sleep 0.1 & wait $!; done";

/// A cluster of one server with the plugin `lock`, and its user.
struct Site {
    cluster: Cluster,
    cli: Cli,
}

impl Site {
    fn start() -> Self {
        let cluster = cluster_with(&[("lock", "/locks")]);
        let cli = cluster.cli();
        Self { cluster, cli }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.cli.command(&[]).get_current_dir().unwrap().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.file(name), text).unwrap();
    }

    /// Creates a command of the user that leads a session without a terminal. It ignores no signal,
    /// however the tests were started.
    fn command(&self, words: &[&str]) -> Command {
        let user = self.cli.command(&[]);
        let mut command = Command::new("setsid");
        command.args(["env", "--default-signal"]).args(words);
        for (name, value) in user.get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        let (programs, path) = (program("folkmoot"), std::env::var("PATH").unwrap());
        let path = format!("{}:{path}", programs.parent().unwrap().display());
        command.env("PATH", path).current_dir(self.file(""));
        command
    }

    /// Starts a line of `sh`.
    fn sh(&self, line: &str) -> Process {
        Process::start(&mut self.command(&["sh", "-c", line]))
    }

    /// Starts `folkmoot ARGUMENTS -- sh -c SCRIPT`.
    fn wrap(&self, arguments: &str, script: &str) -> Process {
        let mut words = vec!["folkmoot", "--output", "json"];
        words.extend(arguments.split_whitespace());
        words.extend(["--", "sh", "-c", script]);
        Process::start(&mut self.command(&words))
    }

    /// Like [`Site::wrap`], and waits until the script prints `ready`.
    fn ready(&self, arguments: &str, script: &str) -> Process {
        let wrapper = self.wrap(arguments, script);
        sees(&wrapper, "ready");
        wrapper
    }

    /// Starts the next holder of a lock, which fails if a marked process is left when it runs.
    fn successor(&self, lock: &str) -> Process {
        let next = self.wrap(&format!("lock {lock} --session-timeout 60"), NONE_LEFT);
        next.note("a call that waits", |line| line.contains("the call waits"));
        next
    }

    fn is_free(&self, lock: &str) -> bool {
        let ran = self.wrap(&format!("lock {lock} --wait 0"), "true").end();
        assert!(matches!(ran.code, Some(0 | 75)), "{ran}");
        ran.code == Some(0)
    }

    fn none_left(&self) -> bool {
        self.sh(NONE_LEFT).end().code == Some(0)
    }

    fn wait_until_none_left(&self) {
        let ended = || self.none_left().then_some(());
        wait_until("the end of the job's processes", ended, String::new);
    }
}

/// Waits for a line of output that ends with `text`. A terminal can put a prompt before it.
fn sees(process: &Process, text: &str) {
    process.line(text, |line| line.trim_end().ends_with(text));
}

/// Waits for the output `NAME=ID`, and returns the id.
fn id_of(process: &Process, name: &str) -> u32 {
    let id = |line: &str| line.split_once(&format!("{name}="))?.1.trim().parse().ok();
    id(&process.line(name, |line| id(line).is_some())).unwrap()
}

fn parent_of(process: u32) -> u32 {
    stat(process, 1).unwrap().parse().unwrap()
}

fn wait_until_paused(process: u32, is_paused: bool) {
    let is_so = || ((stat(process, 0).unwrap() == "T") == is_paused).then_some(());
    let describe = || format!("{process} is in the state {:?}", stat(process, 0));
    wait_until("a pause or its end", is_so, describe);
}

fn pid(process: u32) -> Pid {
    assert!(process > 1);
    Pid::from_raw(process.try_into().unwrap()).unwrap()
}

fn send(process: u32, signal: Signal) {
    kill_process(pid(process), signal).unwrap();
}

fn send_to_group(leader: u32, signal: Signal) {
    kill_process_group(pid(leader), signal).unwrap();
}
