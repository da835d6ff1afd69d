//! Runs `folkmoot` as a user would.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use serde_json::Value;

use crate::{LOADING, PATIENCE, Process, Ran, program, wait_within};

/// A user with a home directory and environment variables.
#[derive(Clone, Debug)]
pub struct Cli {
    home: PathBuf,
    settings: Vec<(&'static str, PathBuf)>,
}

impl Cli {
    /// A user with this home directory and no environment variables for `folkmoot`.
    #[must_use]
    pub fn at_home(home: &Path) -> Self {
        Self {
            home: home.to_path_buf(),
            settings: Vec::new(),
        }
    }

    /// Waits until the server with this data directory has compiled all installed plugins.
    pub fn await_compiled(&self, data: &Path, server: &Process) {
        let plugins = self.ask(&["plugin", "list", "--timeout", "50"]);
        let started = Instant::now();
        for plugin in plugins.as_array().expect("a list") {
            let digest = plugin["digest"].as_str().expect("a digest");
            // The server writes the checksum last.
            let is_checksum = |file: &fs::DirEntry| {
                let name = file.file_name().to_string_lossy().into_owned();
                name.starts_with(digest)
                    && name.ends_with(".sum")
                    && file.metadata().is_ok_and(|file| file.len() > 0)
            };
            let find = || {
                fs::read_dir(data.join("compiled"))
                    .ok()?
                    .flatten()
                    .find(is_checksum)
            };
            let left = LOADING.saturating_sub(started.elapsed());
            wait_within(left, "the code of a plugin", find, || server.stderr());
        }
    }

    /// Sets an environment variable.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: impl Into<PathBuf>) -> Self {
        self.settings.retain(|(set, _)| *set != name);
        self.settings.push((name, value.into()));
        self
    }

    /// Creates the command `folkmoot ARGUMENTS`, in the home directory.
    #[must_use]
    pub fn command(&self, arguments: &[&str]) -> Command {
        self.command_of("folkmoot", arguments)
    }

    /// Like [`Cli::command`], for another program of the project.
    #[must_use]
    pub fn command_of(&self, name: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(program(name));
        for (name, _) in std::env::vars_os() {
            // The settings of a real object store must not replace those of a test.
            let text = name.to_string_lossy();
            if text.starts_with("FOLKMOOT_") || text.starts_with("AWS_") {
                command.env_remove(&name);
            }
        }
        command
            .args(arguments)
            .current_dir(&self.home)
            .env("HOME", &self.home)
            .env_remove("XDG_CONFIG_HOME")
            .envs(self.settings.iter().map(|(name, value)| (name, value)));
        command
    }

    /// Starts `folkmoot --output json ARGUMENTS`.
    #[must_use]
    pub fn start(&self, arguments: &[&str]) -> Process {
        let all = [&["--output", "json"], arguments].concat();
        Process::start(&mut self.command(&all))
    }

    /// Runs `folkmoot --output json ARGUMENTS` until it exits. A command that calls a plugin has the
    /// time limit [`LOADING`], unless it sets its own.
    #[must_use]
    pub fn run(&self, arguments: &[&str]) -> Ran {
        match arguments {
            ["call" | "mount", ..] if !arguments.contains(&"--timeout") => {
                let limit = LOADING.as_secs().to_string();
                let process = self.start(&[&["--timeout", &limit], arguments].concat());
                process.end_within(LOADING + PATIENCE)
            }
            ["lock" | "hold", ..] => self.start(arguments).end_within(LOADING),
            _ => self.start(arguments).end(),
        }
    }

    /// Runs `folkmoot ARGUMENTS`, which must succeed, and returns its output for people.
    #[must_use]
    pub fn text(&self, arguments: &[&str]) -> String {
        let process = Process::start(&mut self.command(arguments));
        process.end().succeeded().stdout
    }

    /// Runs a command that must succeed, and returns its JSON output.
    #[must_use]
    pub fn ask(&self, arguments: &[&str]) -> Value {
        self.run(arguments).succeeded().json()
    }

    /// Runs a command that must succeed.
    pub fn run_ok(&self, arguments: &[&str]) {
        let _ = self.run(arguments).succeeded();
    }

    /// Reads the value of a node.
    #[must_use]
    pub fn value(&self, path: &str) -> String {
        let node = self.ask(&["get", "--linearizable", path]);
        node["data"].as_str().unwrap_or_default().to_owned()
    }

    /// Lists the children of a node.
    #[must_use]
    pub fn children(&self, path: &str) -> Vec<String> {
        let listed = self.ask(&["ls", "--linearizable", path]);
        serde_json::from_value(listed["children"].clone()).unwrap_or_default()
    }

    /// Installs and mounts the standard plugins.
    pub fn install_standard_plugins(&self) {
        for (name, mount) in [("lock", "/locks"), ("counter", "/counter")] {
            self.install(name);
            self.run_ok(&["mount", "add", mount, name]);
        }
    }

    /// Installs the component of a guest.
    pub fn install(&self, guest: &str) {
        let component = crate::guest(guest);
        self.run_ok(&["plugin", "install", &component.to_string_lossy()]);
    }
}
