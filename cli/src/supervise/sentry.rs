//! The sentry: the parent of the keeper, in the process group of the wrapper.
//!
//! It adopts and kills the job if the keeper dies. It also tells the keeper which signals were sent
//! to the whole process group, because a signal itself does not show that.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitCode};
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, WaitOptions, getpid, set_child_subreaper, waitpid};

use super::messages::Report;
use super::system::{self, SignalSet, Tripwire};
use super::tree::Tree;
use super::{cannot_supervise, keeper};
use crate::failure::CONFIGURATION;
use crate::ui::note;

/// The name of the sentry and the keeper. It lacks the word "folkmoot", so that they survive a kill
/// of the wrapper by name.
const NAME: &std::ffi::CStr = c"job-keeper";

/// The time after which the keeper assumes that the sentry is paused, and stops asking it.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// Starts the sentry, with one end of the wrapper's connection to the keeper. The job inherits
/// `input` and `descriptors` from it.
pub(super) fn spawn(
    wrapper: UnixStream,
    input: Option<File>,
    descriptors: Option<[OwnedFd; 2]>,
) -> io::Result<Child> {
    let mut command = Command::new(crate::own_program::path());
    command.arg0(&*NAME.to_string_lossy());
    command.arg(wrapper.as_raw_fd().to_string());
    system::prepare_helper(&mut command, wrapper);
    if let Some(file) = input {
        command.stdin(file);
    }
    if let Some(files) = descriptors {
        system::pass_as_3_and_4(&mut command, files);
    }
    command.spawn()
}

/// Returns whether a wrapper has started this process as its sentry.
pub(crate) fn is_helper() -> bool {
    let name = std::env::args_os().next().unwrap_or_default();
    name.as_encoded_bytes() == NAME.to_bytes()
}

/// Runs the sentry, and the keeper in a child process.
pub(crate) fn run_helper() -> ExitCode {
    let descriptor = std::env::args_os().nth(1);
    let descriptor = descriptor.and_then(|text| text.to_str()?.parse().ok());
    let Some(wrapper) = descriptor.and_then(system::inherited_socket) else {
        note("job-keeper is a part of `folkmoot lock`, and cannot run alone");
        return ExitCode::from(CONFIGURATION);
    };
    if let Err(error) = run(&wrapper) {
        let failure = cannot_supervise(error);
        let (exit, message) = (failure.exit, failure.message);
        Report::Failed { exit, message }.send(&wrapper);
        return ExitCode::from(exit);
    }
    ExitCode::SUCCESS
}

fn run(wrapper: &UnixStream) -> io::Result<()> {
    rustix::thread::set_name(NAME)?;
    set_child_subreaper(Some(getpid()))?;
    let tree = Tree::below_this_process()?;
    let tripwire = Tripwire::new()?;
    let (questions, answers) = UnixStream::pair()?;
    let Some(keeper) = system::fork()? else {
        drop(answers);
        return keeper::run(wrapper, Sentry(Some(questions)), &tripwire);
    };
    drop(questions);
    let answering = std::thread::Builder::new().spawn(move || answer(answers));
    if answering.is_ok() {
        outlive(keeper);
    }
    tree.kill_all();
    answering.map(drop)
}

/// Waits until the keeper has exited, and does not let it pause.
fn outlive(keeper: Pid) {
    loop {
        match waitpid(Some(keeper), WaitOptions::UNTRACED) {
            Ok(Some((_, status))) if status.stopped() => {
                system::send(keeper, libc::SIGCONT);
            }
            Err(Errno::INTR) => {}
            _ => return,
        }
    }
}

/// Answers each number of a signal with whether this process has received that signal.
fn answer(mut keeper: UnixStream) -> io::Result<()> {
    let mut signal = [0];
    loop {
        keeper.read_exact(&mut signal)?;
        keeper.write_all(&[system::take_pending(signal[0].into()).into()])?;
    }
}

/// The keeper's connection to the sentry, for as long as that answers.
pub(super) struct Sentry(Option<UnixStream>);

impl Sentry {
    /// Discards the signals that arrived before the command's process existed.
    pub(super) fn forget_signals(&mut self) {
        for signal in SignalSet::catchable().iter() {
            self.has_received(signal);
        }
        if let Some(sentry) = &self.0 {
            let _ = sentry.set_read_timeout(Some(ANSWER_WITHIN));
        }
    }

    /// Returns whether a signal of the wrapper has reached its whole process group. Linux signals
    /// the youngest member of a group first, so the sentry has it before the wrapper.
    pub(super) fn has_received(&mut self, signal: i32) -> bool {
        let ask = |mut sentry: &UnixStream| {
            let mut byte = [u8::try_from(signal).ok()?];
            sentry.write_all(&byte).ok()?;
            sentry.read_exact(&mut byte).ok()?;
            Some(byte == [1])
        };
        let answer = self.0.as_ref().and_then(ask);
        if answer.is_none() {
            self.0 = None;
        }
        answer == Some(true)
    }
}
