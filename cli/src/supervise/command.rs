//! The input of a command, and the ways in which it can end.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;

use rustix::fs::{MemfdFlags, memfd_create};

use crate::failure::{Code, Failure, KILLED};

/// Returns a file in memory with one line, as the standard input of a command. Unlike a pipe, it takes
/// any size, even if the command does not read it.
pub(crate) fn input_file(line: &str) -> io::Result<File> {
    let mut file = File::from(memfd_create("input", MemfdFlags::CLOEXEC)?);
    writeln!(file, "{line}")?;
    file.rewind()?;
    Ok(file)
}

/// Returns the failure for a program that cannot be executed, with the exit code of shells.
pub(crate) fn cannot_start(program: &OsStr, error: &io::Error) -> Failure {
    let failure = Code::Command.because(format!("{}: {error}", program.display()));
    failure.with_exit(match error.kind() {
        io::ErrorKind::NotFound => 127,
        _ => 126,
    })
}

/// Returns the exit code as shells do: that of the command, or 128 plus the number of the signal.
pub(crate) fn exit_code(status: ExitStatus) -> u8 {
    let by_signal = || status.signal().map(|signal| 128 + signal);
    let code = status.code().or_else(by_signal);
    code.and_then(|code| u8::try_from(code).ok())
        .unwrap_or(KILLED)
}
