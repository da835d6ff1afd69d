//! Builds and starts the programs of each language.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use folkmoot_e2e::proxy::Transport;
use folkmoot_e2e::{Process, program};
use folkmoot_test_needs::{Need, available};
use tempfile::TempDir;

/// The time limit for a build, which can include Go's standard library.
const BUILD: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    Rust,
    Python,
    Go,
}

impl Language {
    pub const ALL: [Self; 3] = [Self::Rust, Self::Python, Self::Go];

    /// Returns the languages whose tools are installed. Only CI must have all of them.
    #[must_use]
    pub fn installed() -> Vec<Self> {
        Self::ALL
            .into_iter()
            .filter(|language| language.is_installed())
            .collect()
    }

    /// Returns whether the tools are installed. If not, records a skip, or panics in CI.
    #[must_use]
    pub fn is_installed(self) -> bool {
        match self {
            Self::Rust => true,
            Self::Python => available(Need::Python),
            Self::Go => available(Need::Go),
        }
    }

    /// Builds the worker of `examples/three-languages`.
    #[must_use]
    pub fn worker(self) -> Program {
        match self {
            Self::Rust => Program::of([program("three-languages").into()], None),
            Self::Python => Program::python("examples/three-languages/worker.py"),
            Self::Go => Program::go("examples/three-languages/go", None),
        }
    }
}

/// A client that has an adapter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Api {
    Rust,
    /// Python with asyncio.
    #[value(alias = "python")]
    Asyncio,
    /// Python with threads.
    Blocking,
    Go,
}

impl Api {
    pub const ALL: [Self; 4] = [Self::Rust, Self::Asyncio, Self::Blocking, Self::Go];

    #[must_use]
    pub fn language(self) -> Language {
        match self {
            Self::Rust => Language::Rust,
            Self::Asyncio | Self::Blocking => Language::Python,
            Self::Go => Language::Go,
        }
    }

    #[must_use]
    pub fn transports(self) -> [Transport; 2] {
        match self {
            Self::Go => [Transport::Direct, Transport::Balanced],
            _ => [Transport::Direct, Transport::Tcp],
        }
    }

    /// Builds the adapter.
    pub(crate) fn adapter(self) -> Program {
        match self {
            Self::Rust => Program::of([program("conformance").into(), "adapter".into()], None),
            Self::Asyncio => Program::python("tests/conformance/adapters/python/adapter.py"),
            Self::Blocking => Program::python("tests/conformance/adapters/python/blocking.py"),
            Self::Go => Program::go(GO_ADAPTER, None),
        }
    }
}

pub(crate) const GO_ADAPTER: &str = "tests/conformance/adapters/go";

/// Returns the absolute path of a file of the repository.
pub(crate) fn source(path: &str) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2);
    root.expect("the root of the repository").join(path)
}

/// A program that is ready to run.
#[derive(Debug)]
pub struct Program {
    words: Vec<OsString>,
    /// The results of its build, which are deleted with it.
    built: Option<TempDir>,
}

impl Program {
    fn of(words: impl Into<Vec<OsString>>, built: Option<TempDir>) -> Self {
        Self {
            words: words.into(),
            built,
        }
    }

    /// Prepares a script of the repository, with the Python client of the working tree.
    #[must_use]
    pub fn python(script: &str) -> Self {
        let built = tempfile::tempdir().expect("a temporary directory");
        let package = built.path().join("folkmoot");
        let mut copy = Command::new("cp");
        copy.arg("-R").arg(source("client/python/python/folkmoot"));
        let _ = Process::start(copy.arg(&package)).end().succeeded();
        // The package can have a module of an earlier build.
        let native = package.join("_native.abi3.so");
        let _ = std::fs::remove_file(&native);
        std::os::unix::fs::symlink(program("lib_native.so"), native).expect("a link");
        Self::of(["python3".into(), source(script).into()], Some(built))
    }

    /// Builds a module. `overlay` is the file that replaces sources, as `go help build` describes.
    #[must_use]
    pub fn go(module: &str, overlay: Option<&Path>) -> Self {
        let built = tempfile::tempdir().expect("a temporary directory");
        let file = built.path().join("program");
        let mut go = Command::new("go");
        go.current_dir(source(module));
        go.envs([("GOPROXY", "off"), ("GOTOOLCHAIN", "local")]);
        go.args(["build", "-buildvcs=false", "-ldflags=-s -w", "-o"])
            .arg(&file);
        if let Some(overlay) = overlay {
            go.arg("-overlay").arg(overlay);
        }
        let _ = Process::start(&mut go).end_within(BUILD).succeeded();
        Self::of([file.into()], Some(built))
    }

    /// Returns a command for the cluster whose certificates are in `folder`.
    #[must_use]
    pub fn command(&self, folder: &Path, endpoints: &str) -> Command {
        let mut command = Command::new(&self.words[0]);
        command.args(&self.words[1..]).current_dir(folder);
        // The developer's own cluster must stay out of reach.
        command
            .env_remove("FOLKMOOT_CONTEXT")
            .env_remove("FOLKMOOT_TOKEN");
        command.env("XDG_CONFIG_HOME", folder);
        command.env("FOLKMOOT_ENDPOINTS", endpoints);
        command.env("FOLKMOOT_CA", folder.join("ca.pem"));
        command.env("FOLKMOOT_CERTIFICATE", folder.join("client.pem"));
        command.env("FOLKMOOT_KEY", folder.join("client.key"));
        if let Some(built) = &self.built {
            command.env("PYTHONPATH", built.path());
        }
        command
    }
}
