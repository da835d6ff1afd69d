//! Builds and starts the programs of each language.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use folkmoot_e2e::proxy::Transport;
use folkmoot_e2e::{Process, program};
use folkmoot_test_needs::{Need, available};
use tempfile::TempDir;
use xtask::libraries;

/// The time limit for a build, which can include Go's standard library.
const BUILD: Duration = Duration::from_secs(600);

/// The options with which a short-lived JVM takes the least processor time.
const QUICK_JVM: [&str; 2] = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    Rust,
    Python,
    Go,
    Java,
    TypeScript,
}

impl Language {
    pub const ALL: [Self; 5] = [
        Self::Rust,
        Self::Python,
        Self::Go,
        Self::Java,
        Self::TypeScript,
    ];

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
            Self::Java => available(Need::Java),
            Self::TypeScript => available(Need::Node),
        }
    }

    /// Builds the worker of `examples/three-languages`.
    #[must_use]
    pub fn worker(self) -> Program {
        match self {
            Self::Rust => Program::of([program("three-languages").into()], None),
            Self::Python => Program::python("examples/three-languages/worker.py"),
            Self::Go => Program::go("examples/three-languages/go", None),
            Self::Java => Program::java("examples/three-languages/java", "Worker"),
            Self::TypeScript => {
                Program::typescript("examples/three-languages/typescript", "worker.ts")
            }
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
    Java,
    #[value(name = "typescript")]
    TypeScript,
}

impl Api {
    pub const ALL: [Self; 6] = [
        Self::Rust,
        Self::Asyncio,
        Self::Blocking,
        Self::Go,
        Self::Java,
        Self::TypeScript,
    ];

    #[must_use]
    pub fn language(self) -> Language {
        match self {
            Self::Rust => Language::Rust,
            Self::Asyncio | Self::Blocking => Language::Python,
            Self::Go => Language::Go,
            Self::Java => Language::Java,
            Self::TypeScript => Language::TypeScript,
        }
    }

    #[must_use]
    pub fn transports(self) -> [Transport; 2] {
        match self {
            Self::Go | Self::Java | Self::TypeScript => [Transport::Direct, Transport::Balanced],
            _ => [Transport::Direct, Transport::Tcp],
        }
    }

    /// Builds the adapter.
    #[must_use]
    pub fn adapter(self) -> Program {
        match self {
            Self::Rust => Program::of([program("conformance").into(), "adapter".into()], None),
            Self::Asyncio => Program::python("tests/conformance/adapters/python/adapter.py"),
            Self::Blocking => Program::python("tests/conformance/adapters/python/blocking.py"),
            Self::Go => Program::go(GO_ADAPTER, None),
            Self::Java => Program::java("tests/conformance/adapters/java", "Adapter"),
            Self::TypeScript => {
                Program::typescript("tests/conformance/adapters/typescript", "adapter.ts")
            }
        }
    }
}

pub(crate) const GO_ADAPTER: &str = "tests/conformance/adapters/go";

/// Returns the absolute path of a file of the repository.
pub(crate) fn source(path: impl AsRef<Path>) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2);
    root.expect("the root of the repository").join(path)
}

/// Returns the files of a directory that have this extension.
fn files_in(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("a directory of sources");
    let files = entries.map(|entry| entry.expect("a source file").path());
    Vec::from_iter(files.filter(|file| file.extension().is_some_and(|it| it == extension)))
}

/// Runs a compiler, and returns its output if it fails.
fn compile(compiler: &mut Command) -> Result<(), String> {
    let ran = Process::start(compiler).end_within(BUILD);
    match ran.code == Some(0) {
        true => Ok(()),
        false => Err(ran.stdout + &ran.stderr),
    }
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

    /// Wraps a program that somebody else has built.
    #[must_use]
    pub fn given(file: &Path) -> Self {
        let file = std::path::absolute(file).expect("the path of the program");
        Self::of([file.into()], None)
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
        let _ = fs::remove_file(&native);
        symlink(program("lib_native.so"), native).expect("a link");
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

    /// Compiles the Java files of a directory against the client's jar.
    #[must_use]
    pub fn java(directory: impl AsRef<Path>, main_class: &str) -> Self {
        Self::try_java(directory, main_class).unwrap_or_else(|errors| panic!("{errors}"))
    }

    /// Does the same, and returns the compiler's output if that fails.
    pub fn try_java(directory: impl AsRef<Path>, main_class: &str) -> Result<Self, String> {
        let library = libraries::java().expect("the Java client");
        let built = tempfile::tempdir().expect("a temporary directory");
        let classes = format!("{}:{}/*", built.path().display(), library.lib.display());
        let mut javac = Command::new("javac");
        javac.args(QUICK_JVM.map(|option| format!("-J{option}")));
        javac.args([
            "--release",
            "25",
            "-Xlint:all",
            "-Werror",
            "-classpath",
            &classes,
        ]);
        javac.arg("-d").arg(built.path());
        compile(javac.args(files_in(&source(directory), "java")))?;
        let words = ["java"].into_iter().chain(QUICK_JVM);
        let words = words.chain(["-classpath", &classes, main_class]);
        Ok(Self::of(
            Vec::from_iter(words.map(OsString::from)),
            Some(built),
        ))
    }

    /// Compiles the TypeScript files of a directory against the client's package.
    #[must_use]
    pub fn typescript(directory: impl AsRef<Path>, main_file: &str) -> Self {
        Self::try_typescript(directory, main_file).unwrap_or_else(|errors| panic!("{errors}"))
    }

    /// Does the same, and returns the compiler's output if that fails.
    pub fn try_typescript(directory: impl AsRef<Path>, main_file: &str) -> Result<Self, String> {
        let library = libraries::typescript()
            .expect("the TypeScript client")
            .directory;
        let built = tempfile::tempdir().expect("a temporary directory");
        let modules = built.path().join("node_modules");
        fs::create_dir_all(modules.join("@folkmoot")).expect("a directory");
        symlink(&library, modules.join("@folkmoot/client")).expect("a link");
        symlink(library.join("node_modules/@types"), modules.join("@types")).expect("a link");
        fs::write(built.path().join("package.json"), r#"{"type": "module"}"#).expect("a file");

        let mut tsc = Command::new(library.join("node_modules/.bin/tsc"));
        tsc.args(["--strict", "--skipLibCheck", "--types", "node"]);
        tsc.args(["--target", "esnext", "--module", "nodenext"]);
        tsc.args(["--lib", "esnext"]);
        for file in files_in(&source(directory), "ts") {
            let name = file.file_name().expect("the name of a file");
            fs::copy(&file, built.path().join(name)).expect("a copy");
            tsc.arg(name);
        }
        compile(tsc.current_dir(built.path()))?;
        let script = built.path().join(main_file).with_extension("js");
        Ok(Self::of(["node".into(), script.into()], Some(built)))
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
