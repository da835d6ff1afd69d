//! `folkmoot plugin new`, `build`, `test`, `dev` and `replay`: the projects of plugin authors.

mod bindings;
mod component;
mod dev;
mod drafts;
mod inspect;
mod node;
mod packed;
mod python;
mod raw;
mod replay;
mod scenarios;
mod sources;
mod support;
mod template;
mod test;
mod unit_tests;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use clap::{Args, Subcommand, ValueEnum};
use serde::Serialize;

use super::Done;
use crate::args::Global;
use crate::failure::{Code, Failure};
use crate::ui::Output;

#[derive(Debug, Subcommand)]
pub(crate) enum Project {
    /// Create a project for a new plugin.
    ///
    /// It is complete: it builds, has a test, and its README.md describes the next steps.
    New(New),
    /// Build the component of a project.
    Build(Directory),
    /// Show what a component is and needs, without a cluster.
    Inspect {
        /// File of the component, or name of a standard plugin.
        file: PathBuf,
    },
    /// Run the tests of a project.
    ///
    /// First come those of the language: `cargo test`, `npm test`, pytest or unittest. Then the
    /// files in the directory `scenarios` run the component on the kernel in memory.
    /// docs/extend/plugins.md describes them. Configurations, arguments and replies must match the
    /// schemas that the plugin declares.
    ///
    /// For a recipe, the command prints the highest share of each limit that each operation has
    /// used. It also checks that each operation which declares `grants` does what clients expect.
    Test(test::Test),
    /// Build a plugin and run it in a local cluster, again after every change.
    ///
    /// The mount keeps its nodes and its configuration, unless --config changes it. A policy takes
    /// the place of its former version wherever that is in use. The command removes only its own
    /// earlier builds.
    ///
    /// Uses the cluster of `folkmoot dev`. If none runs, this command starts a server, and also prints
    /// what the plugin logs, and its faults. Any other cluster needs --context or --endpoints on the
    /// command line.
    Dev(dev::Dev),
    /// Make recorded calls with a component, without a cluster, and report different decisions.
    ///
    /// Each call is made alone, on the state that the recorded plugin had left. The result is the
    /// same on each run and machine. The nodes are first migrated if the component has another state
    /// version. The exit code is 5 if something differs, and 1 if the recording contains no calls or
    /// a migration fails.
    Replay(replay::Replay),
    /// Print a typed client for a recipe, from the schemas that the recipe declares.
    ///
    /// A misspelt operation or argument then fails in mypy or in the compiler. For Java, give the file
    /// the name of the class: that of the recipe, followed by `Client`. Callers in Rust use the recipe's
    /// own types instead.
    Bindings(bindings::Bindings),
    /// Print the interfaces of plugins as one WIT file, for tools that create components.
    Wit,
}

#[derive(Debug, Args, Serialize)]
pub(crate) struct New {
    /// Name of the plugin, and of the directory to create.
    #[arg(value_parser = template::name)]
    pub(crate) name: String,
    /// Kind of plugin.
    #[arg(long, value_enum, default_value_t = Kind::Recipe)]
    pub(crate) kind: Kind,
    /// Programming language.
    #[arg(long, value_enum, default_value_t = Language::Rust)]
    pub(crate) language: Language,
}

#[derive(Debug, Args)]
pub(crate) struct Directory {
    /// Directory of the project.
    #[arg(value_name = "DIR", default_value = ".")]
    pub(crate) directory: PathBuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    /// Operations that clients call, such as those of a lock.
    Recipe,
    /// A policy that decides which members hold which partitions.
    Rebalancer,
    /// A policy that decides which silent members are suspect.
    FailureDetector,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Language {
    Rust,
    Python,
    Javascript,
    Typescript,
}

impl Language {
    /// Returns the language of the project in a directory.
    fn detect(directory: &Path) -> Result<Self, Failure> {
        let sources = [
            ("Cargo.toml", Self::Rust),
            ("plugin.py", Self::Python),
            ("plugin.js", Self::Javascript),
            // It comes last, because an author's own tools can compile it to `plugin.js`.
            ("plugin.ts", Self::Typescript),
        ];
        let mut present = sources.into_iter();
        let present = present.find(|(file, _)| directory.join(file).is_file());
        present.map(|(_, language)| language).ok_or_else(|| {
            Failure::configuration(format!(
                "{} is not the directory of a plugin: it has no Cargo.toml, plugin.py, \
                 plugin.ts or plugin.js. Create a project with `folkmoot plugin new NAME`",
                directory.display()
            ))
        })
    }
}

pub(crate) async fn run(global: &Global, command: &Project, out: Output) -> Result<(), Failure> {
    match command {
        Project::New(arguments) => template::create(arguments, out),
        Project::Build(Directory { directory }) => {
            let component = component::build(directory)?;
            component.examine()?.print(out)
        }
        Project::Inspect { file } => inspect::run(file, out),
        Project::Test(options) => test::run(options, out),
        Project::Dev(arguments) => dev::run(global, arguments).await,
        Project::Replay(options) => replay::run(options, out),
        Project::Bindings(options) => bindings::run(global, options, out).await,
        Project::Wit => {
            let wit = &packed::interfaces();
            out.print_lines(wit.trim_end().lines(), &Done::Interfaces { wit })
        }
    }
}

/// Runs a tool that must succeed, with its output on stderr.
fn execute(command: &mut Command) -> Result<(), Failure> {
    let ran = command.stdout(std::io::stderr()).status();
    let status = ran.map_err(|error| not_started(command, &error))?;
    succeeded(command, status)
}

/// Returns the output of a tool that must succeed.
fn output_of(command: &mut Command) -> Result<Vec<u8>, Failure> {
    let ran = command.stderr(Stdio::inherit()).output();
    let output = ran.map_err(|error| not_started(command, &error))?;
    succeeded(command, output.status)?;
    Ok(output.stdout)
}

fn succeeded(command: &Command, status: ExitStatus) -> Result<(), Failure> {
    if status.success() {
        return Ok(());
    }
    // The first argument is the subcommand. The tool has already printed the reason.
    let subcommand = command.get_args().next().unwrap_or_default();
    let (program, subcommand) = (command.get_program().display(), subcommand.display());
    let text = format!("`{program} {subcommand}` failed ({status})");
    Err(Code::ToolFailed.because(text))
}

fn not_started(command: &Command, error: &std::io::Error) -> Failure {
    let program = command.get_program().to_string_lossy();
    let advice = match &*program {
        "cargo" | "rustc" | "rustup" => "install Rust from https://rustup.rs",
        "python3" => "install Python 3.15 or later from https://www.python.org",
        "node" | "npm" => "install Node.js from https://nodejs.org",
        _ => "install it",
    };
    let text = format!("{program} cannot be started ({error}): {advice}");
    Code::MissingTool.because(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_component_for_a_raised_limit_can_be_examined() {
        let mut lock = component::Component::read(Path::new("lock")).unwrap();
        // A custom section of 32 MiB, with an empty name.
        lock.bytes.extend([0_u8, 0x80, 0x80, 0x80, 0x10]);
        lock.bytes.append(&mut vec![0; 32 << 20]);
        assert_eq!(lock.examine().map(drop), Ok(()));
    }
}
