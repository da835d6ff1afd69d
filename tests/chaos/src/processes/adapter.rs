//! The adapters of the conformance suite as processes of a run. Its README has their protocol.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use folkmoot_conformance::{Api, Program};
use folkmoot_e2e::{Process, Signal};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A link to the cluster's certificates, whose path is fixed before the cluster exists.
pub(super) const CERTIFICATES: &str = "/run/certificates";

/// The id of a command, and of the object that it has created.
pub(super) type Id = u64;

/// The command that starts an adapter. A run receives it as JSON, because its namespaces have no
/// network for a build.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Launcher {
    /// The name of the language, in lower case.
    pub(super) language: String,
    program: OsString,
    arguments: Vec<OsString>,
    /// The variables to set, or without a value to remove.
    environment: BTreeMap<String, Option<OsString>>,
}

impl Launcher {
    /// Describes a program, which must outlive the runs.
    pub(crate) fn new(api: Api, program: &Program) -> Self {
        let command = program.command(Path::new(CERTIFICATES), "");
        let environment = command.get_envs().map(|(name, value)| {
            let name = name.to_string_lossy().into_owned();
            (name, value.map(OsString::from))
        });
        Self {
            language: format!("{:?}", api.language()).to_lowercase(),
            program: command.get_program().into(),
            arguments: command.get_args().map(OsString::from).collect(),
            environment: environment.collect(),
        }
    }

    pub(crate) fn parse(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }

    /// Starts the adapter on the host of this thread.
    pub(super) fn start(&self, endpoints: &str) -> Adapter {
        let mut command = Command::new(&self.program);
        command.args(&self.arguments).current_dir(CERTIFICATES);
        for (name, value) in &self.environment {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command.env("FOLKMOOT_ENDPOINTS", endpoints);
        // A JVM names a file after its process id, which another namespace can have too. It would
        // report the clash on stdout.
        command.env("JAVA_TOOL_OPTIONS", "-XX:-UsePerfData");
        Adapter {
            process: Process::start_waiting(&mut command),
            commands: 0,
            read_bytes: 0,
        }
    }
}

/// A running adapter, which is killed when this is dropped.
pub(super) struct Adapter {
    process: Process,
    commands: Id,
    read_bytes: usize,
}

impl Adapter {
    /// Sends a command, and does not wait for its reply.
    pub(super) fn send(&mut self, mut command: Value) -> Id {
        self.commands += 1;
        command["id"] = self.commands.into();
        self.process.enter(&command.to_string());
        self.commands
    }

    /// Returns the replies and events since the last call.
    pub(super) fn receive(&mut self) -> Result<Vec<Value>> {
        ensure!(
            !self.process.has_ended(),
            "the adapter has exited:\n{}",
            self.process.stderr()
        );
        let new = self.process.lines_after(self.read_bytes);
        self.read_bytes += new.len();
        let parse = |line| {
            let parsed: Value = serde_json::from_str(line)
                .with_context(|| format!("the adapter has written {line:?}"))?;
            let has_code = parsed["error"]["code"] != "adapter";
            ensure!(has_code, "an error has no code: {line}");
            Ok(parsed)
        };
        new.lines().map(parse).collect()
    }

    pub(super) fn signal(&mut self, signal: Signal) {
        self.process.signal(signal);
    }
}
