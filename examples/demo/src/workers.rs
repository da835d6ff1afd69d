//! The worker processes, which report events as JSON lines on standard output.

use std::io::Write as _;
use std::time::Duration;

use folkmoot_e2e::{Cluster, Process, Signal};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::AsyncReadExt as _;

use crate::now;

/// The worker processes of a demo, which are killed when this is dropped.
#[derive(Default)]
pub(crate) struct Workers(Vec<Worker>);

struct Worker {
    name: String,
    process: Process,
    /// The bytes of its output that were parsed.
    parsed: usize,
}

/// An event, and the time at which the worker reported it.
pub(crate) struct Report<E> {
    pub(crate) worker: String,
    pub(crate) at: Duration,
    pub(crate) event: E,
}

impl Workers {
    /// Starts a worker that first connects to the server `server`.
    pub(crate) fn start(&mut self, cluster: &Cluster, name: &str, server: u64, arguments: &[&str]) {
        let arguments = [arguments, &["--name", name]].concat();
        let mut command = cluster.cli_of(server).command_of("demo", &arguments);
        self.0.push(Worker {
            name: name.to_owned(),
            process: Process::start_waiting(&mut command),
            parsed: 0,
        });
    }

    /// Returns the new reports of all workers.
    pub(crate) fn reports<E: DeserializeOwned>(&mut self) -> Vec<Report<E>> {
        let mut reports = Vec::new();
        for worker in &mut self.0 {
            let lines = worker.process.lines_after(worker.parsed);
            worker.parsed += lines.len();
            reports.extend(parse(&worker.name, &lines));
        }
        reports
    }

    /// Sends a signal to a worker, which must be running.
    pub(crate) fn signal(&mut self, name: &str, signal: Signal) {
        let worker = self.0.iter_mut().find(|worker| worker.name == name);
        worker.expect("a worker").process.signal(signal);
    }

    /// Closes the standard input of the workers, which asks them to finish, and waits until they
    /// have exited. Returns their last reports.
    pub(crate) fn finish<E: DeserializeOwned>(self) -> Vec<Report<E>> {
        let mut reports = Vec::new();
        for mut worker in self.0 {
            worker.process.type_in("");
            let ran = worker.process.end();
            // A worker that the demo has killed has no exit code.
            assert!(matches!(ran.code, None | Some(0)), "{ran}");
            reports.extend(parse(&worker.name, &ran.stdout[worker.parsed..]));
        }
        reports
    }
}

fn parse<E: DeserializeOwned>(worker: &str, lines: &str) -> Vec<Report<E>> {
    let parsed = lines.lines().map(|line| {
        let Ok((at, event)) = serde_json::from_str(line) else {
            panic!("{worker} printed {line}");
        };
        let worker = worker.to_owned();
        Report { worker, at, event }
    });
    parsed.collect()
}

/// Reports an event of this worker process.
pub(crate) fn report(event: &impl Serialize) {
    let line = serde_json::to_string(&(now(), event));
    // If the demo has exited, the worker finishes as soon as its standard input is closed.
    let _ = writeln!(std::io::stdout(), "{}", line.expect("an event"));
}

/// Returns when the demo asks this worker process to finish.
pub(crate) async fn asked_to_finish() {
    let mut input = tokio::io::stdin();
    let mut buffer = [0; 64];
    while matches!(input.read(&mut buffer).await, Ok(read) if read > 0) {}
}
