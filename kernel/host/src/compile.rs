//! Compiles components in a child process with low priority and limits. A large component takes
//! half a minute and hundreds of megabytes, and a bug in the compiler must not stop the server.

mod test_cache;

use std::ffi::OsString;
use std::fmt::Display;
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit};

use crate::engine::{PARENT_UNDER_VALGRIND, compiling_engine};
use crate::examine::world_of;

/// The maximum CPU time of a child process: four times what the largest known component took (30 s
/// for one written in JavaScript).
const CHILD_CPU_SECONDS_MAX: u64 = 120;
/// The maximum running time of a child process, which is for one that hangs. On a busy machine, a
/// process of low priority gets only a part of a core.
const CHILD_TIME_MAX: Duration = Duration::from_secs(600);
/// The maximum address space of a child process: ten times what the largest known component took
/// (430 MB).
const CHILD_ADDRESS_BYTES_MAX: u64 = 4 * 1024 * 1024 * 1024;
/// The niceness of a child process, relative to its parent.
const CHILD_NICE: i32 = 10;
/// The pause between two checks of a child process.
const POLL: Duration = Duration::from_millis(10);
/// The maximum length of the error output that is read from a child process.
const COMPLAINT_BYTES_MAX: u64 = 4096;

/// The way in which components are compiled.
#[derive(Clone, Debug)]
pub enum Compiler {
    /// In a child process. The component's file and the output file are appended to the arguments.
    /// The program must call [`compile_main`].
    Child {
        /// Usually `std::env::current_exe()`.
        program: PathBuf,
        /// The arguments that make the program call [`compile_main`], such as a hidden subcommand.
        arguments: Vec<OsString>,
    },
    /// In this process and on the calling thread. For simulators and tests.
    Here,
}

/// Why a component was not compiled.
#[derive(Debug, thiserror::Error)]
pub enum CompileError {
    /// The component is invalid, or requires something that this host does not support.
    #[error("it cannot be compiled: {reason}")]
    Refused { reason: String },
    /// It took too long, or the service was stopped.
    #[error("its compilation was stopped after {seconds} s")]
    Stopped { seconds: u64 },
    /// The child process could not be started or read, or a signal ended it, for example because it
    /// ran out of memory.
    #[error("the compiler process failed: {reason}")]
    Child { reason: String },
    #[error("{what} {path} failed: {source}", path = path.display())]
    File {
        /// Either "reading" or "writing".
        what: &'static str,
        path: PathBuf,
        source: io::Error,
    },
}

impl CompileError {
    /// Returns whether this machine is at fault and not the component, so that another attempt can
    /// succeed.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Refused { .. } => false,
            Self::Stopped { .. } | Self::Child { .. } | Self::File { .. } => true,
        }
    }
}

pub(crate) fn refused(reason: impl Display) -> CompileError {
    let reason = format!("{reason:#}");
    CompileError::Refused { reason }
}

pub(crate) fn child_failed(reason: impl Display) -> CompileError {
    let reason = reason.to_string();
    CompileError::Child { reason }
}

pub(crate) fn file_failed(what: &'static str, path: &Path, source: io::Error) -> CompileError {
    let path = path.to_path_buf();
    CompileError::File { what, path, source }
}

pub(crate) fn compile(component: &[u8]) -> Result<Vec<u8>, CompileError> {
    // The world determines the engine.
    let world = world_of(component).map_err(refused)?;
    let engine = compiling_engine(world).map_err(refused)?;
    match test_cache::directory() {
        Some(directory) => test_cache::code(&directory, &engine, component),
        None => engine.precompile_component(component).map_err(refused),
    }
}

/// The main function of the child process. It compiles the component in the file `input` into the
/// file `output`, within limits that it sets for itself. Errors are written to stderr.
pub fn compile_main(input: &Path, output: &Path) -> ExitCode {
    limit_this_process();
    let compiled = read(input)
        .and_then(|component| compile(&component))
        .and_then(|code| write(output, &code));
    match compiled {
        Ok(()) => ExitCode::SUCCESS,
        Err(CompileError::Refused { reason }) => {
            eprintln!("{reason}");
            ExitCode::from(REFUSED)
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

/// The exit status for an invalid component.
const REFUSED: u8 = 3;

fn limit_this_process() {
    // Limits that cannot be set are skipped. The parent still limits the time.
    // Many tests wait for the process that fills their cache, so that one keeps its priority.
    if test_cache::directory().is_none() {
        let _ = rustix::process::nice(CHILD_NICE);
    }
    // Without memory, the system then ends this process and not the server.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let limit = |value| Rlimit {
        current: Some(value),
        maximum: Some(value),
    };
    let _ = rustix::process::setrlimit(Resource::As, limit(CHILD_ADDRESS_BYTES_MAX));
    let _ = rustix::process::setrlimit(Resource::Cpu, limit(CHILD_CPU_SECONDS_MAX));
    let _ = rustix::process::setrlimit(Resource::Core, limit(0));
}

/// Compiles `input` into `output` in a child process. Kills the process if it takes too long, or if
/// `stop` returns true.
pub(crate) fn compile_in_child(
    program: &Path,
    arguments: &[OsString],
    input: &Path,
    output: &Path,
    stop: &dyn Fn() -> bool,
) -> Result<(), CompileError> {
    let mut child = Command::new(program)
        .args(arguments)
        .arg(input)
        .arg(output)
        .envs(folkmoot_io::valgrind::is_running().then_some((PARENT_UNDER_VALGRIND, "1")))
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| {
            child_failed(format!("{} cannot be started: {error}", program.display()))
        })?;
    let ended = watch(&mut child, stop);
    let complaint = complaint_of(&mut child);
    match ended? {
        Some(0) => Ok(()),
        Some(code) if code == i32::from(REFUSED) => Err(refused(complaint)),
        Some(code) => Err(child_failed(format!(
            "it exited with status {code}: {complaint}"
        ))),
        None => Err(child_failed(
            "a signal ended it, possibly because it ran out of memory or time",
        )),
    }
}

/// Waits for the child process. Returns its exit code, or `None` if a signal ended it.
fn watch(child: &mut Child, stop: &dyn Fn() -> bool) -> Result<Option<i32>, CompileError> {
    let begun = Instant::now();
    loop {
        if let Some(status) = child.try_wait().map_err(child_failed)? {
            return Ok(status.code());
        }
        if begun.elapsed() > CHILD_TIME_MAX || stop() {
            // Both calls fail only if the process has already ended.
            let _ = child.kill();
            let _ = child.wait();
            return Err(CompileError::Stopped {
                seconds: begun.elapsed().as_secs(),
            });
        }
        thread::sleep(POLL);
    }
}

/// Returns what the child process has written to stderr. A process that fills the pipe would block
/// until it is stopped; the compiler writes much less.
fn complaint_of(child: &mut Child) -> String {
    let mut complaint = Vec::new();
    if let Some(stderr) = child.stderr.take() {
        let _ = stderr.take(COMPLAINT_BYTES_MAX).read_to_end(&mut complaint);
    }
    String::from_utf8_lossy(&complaint).trim_end().to_owned()
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, CompileError> {
    std::fs::read(path).map_err(|error| file_failed("reading", path, error))
}

pub(crate) fn write(path: &Path, bytes: &[u8]) -> Result<(), CompileError> {
    let written = std::fs::File::create(path).and_then(|mut file| {
        file.write_all(bytes)?;
        file.sync_all()
    });
    written.map_err(|error| file_failed("writing", path, error))
}
