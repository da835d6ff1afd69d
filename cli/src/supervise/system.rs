//! The system calls for signals and processes that neither `std` nor `rustix` offers.
//!
//! Masks and dispositions use the kernel's interface directly. The C library hides two signals that
//! it reserves, and a job must inherit their state too.

#![expect(unsafe_code, reason = "these calls have no safe wrappers")]

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::ptr::{from_mut, from_ref, null, null_mut};
use std::sync::OnceLock;
use std::time::Duration;

use rustix::io::{FdFlags, fcntl_setfd};
use rustix::process::Pid;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

/// The size of the kernel's set of signals.
const SET_BYTES: usize = size_of::<u64>();

/// The kernel's `struct sigaction`: the handler, followed by fields that are zero here.
type Action = [usize; 5];

/// Returns the time on the clock of leases, which continues while the machine is suspended.
pub(crate) fn now() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}

/// A set of the signals 1 to 64.
#[derive(Clone, Copy, Default, Deserialize, Serialize)]
pub(super) struct SignalSet(pub(super) u64);

impl SignalSet {
    const ALL: Self = Self(u64::MAX);

    /// Returns the signals that a program can handle.
    pub(super) fn catchable() -> Self {
        let standard = (1..32).filter(|signal| ![libc::SIGKILL, libc::SIGSTOP].contains(signal));
        standard.chain(libc::SIGRTMIN()..=64).collect()
    }

    pub(super) fn contains(self, signal: i32) -> bool {
        self.0 & (1 << (signal - 1)) != 0
    }

    pub(super) fn iter(self) -> impl Iterator<Item = i32> {
        (1..=64).filter(move |signal| self.contains(*signal))
    }

    /// Blocks these signals in this thread, and in the threads and processes that it starts.
    pub(super) fn block(self) {
        self.change_mask(libc::SIG_BLOCK);
    }

    /// Returns the previous mask.
    fn change_mask(self, how: i32) -> Self {
        let mut before = 0_u64;
        let (new, old) = (from_ref(&self.0), from_mut(&mut before));
        // SAFETY: both pointers refer to sets of the given size.
        unsafe { libc::syscall(libc::SYS_rt_sigprocmask, how, new, old, SET_BYTES) };
        Self(before)
    }
}

impl FromIterator<i32> for SignalSet {
    fn from_iter<I: IntoIterator<Item = i32>>(signals: I) -> Self {
        let bits = signals.into_iter().map(|signal| 1 << (signal - 1));
        Self(bits.fold(0, |set, bit| set | bit))
    }
}

fn is_ignored(signal: i32) -> bool {
    let mut action = Action::default();
    let (new, old) = (null::<Action>(), from_mut(&mut action));
    // SAFETY: the buffer is at least as large as the kernel's structure.
    unsafe { libc::syscall(libc::SYS_rt_sigaction, signal, new, old, SET_BYTES) };
    action[0] == libc::SIG_IGN
}

/// Ignores a signal, or restores its default action.
pub(super) fn set_ignored(signal: i32, ignored: bool) {
    let mut action = Action::default();
    action[0] = if ignored {
        libc::SIG_IGN
    } else {
        libc::SIG_DFL
    };
    let (new, old) = (from_ref(&action), null_mut::<Action>());
    // SAFETY: the buffer is at least as large as the kernel's structure, and names no function.
    unsafe { libc::syscall(libc::SYS_rt_sigaction, signal, new, old, SET_BYTES) };
}

/// Removes a blocked signal from those that wait for this process, and returns whether it waited.
pub(super) fn take_pending(signal: i32) -> bool {
    let set = SignalSet::from_iter([signal]);
    // A `timespec` of zero.
    let no_time = [0_i64; 2];
    let (set, info, limit) = (from_ref(&set.0), null_mut::<u8>(), from_ref(&no_time));
    // SAFETY: the pointers refer to a set of the given size and to a time; `info` may be null.
    unsafe { libc::syscall(libc::SYS_rt_sigtimedwait, set, info, limit, SET_BYTES) > 0 }
}

/// Sends a signal to exactly one process. Returns false if it has ended, or may not be signalled.
pub(super) fn send(process: Pid, signal: i32) -> bool {
    let id = process.as_raw_nonzero().get();
    // SAFETY: the call has no pointers. Lower ids would address init, a group or all processes.
    id > 1 && unsafe { libc::kill(id, signal) } == 0
}

/// Lets a signal take its action in this process, even if it is blocked.
pub(super) fn raise(signal: i32) {
    // SAFETY: the call has no pointers.
    unsafe { libc::raise(signal) };
    let before = SignalSet::from_iter([signal]).change_mask(libc::SIG_UNBLOCK);
    before.change_mask(libc::SIG_SETMASK);
}

/// A signal that this process has received.
#[derive(Clone, Copy)]
pub(super) struct Received {
    pub(super) signal: i32,
    /// The id of the sending process; none if the signal comes from the kernel, as for a terminal.
    pub(super) sender: Option<u32>,
}

/// The `signalfd_siginfo` of one signal, in fields of 32 bits.
pub(super) type SignalRecord = [[u8; 4]; size_of::<libc::signalfd_siginfo>() / 4];

impl From<SignalRecord> for Received {
    fn from([signal, _error, origin, sender, ..]: SignalRecord) -> Self {
        let from_kernel = i32::from_ne_bytes(origin) == libc::SI_KERNEL;
        Self {
            signal: i32::from_ne_bytes(signal),
            sender: (!from_kernel).then_some(u32::from_ne_bytes(sender)),
        }
    }
}

/// Opens a file from which each read takes the record of one blocked signal: see signalfd(2).
pub(super) fn signal_file(signals: SignalSet, flags: i32) -> io::Result<File> {
    let (set, flags) = (from_ref(&signals.0), flags | libc::SFD_CLOEXEC);
    // SAFETY: the pointer refers to a set of the given size.
    let opened = unsafe { libc::syscall(libc::SYS_signalfd4, -1, set, SET_BYTES, flags) };
    match RawFd::try_from(opened) {
        // SAFETY: the descriptor is new, so it has no other owner.
        Ok(descriptor @ 0..) => Ok(unsafe { File::from_raw_fd(descriptor) }),
        _ => Err(io::Error::last_os_error()),
    }
}

/// The state with which this program was started, as far as the program changes it.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(super) struct Inherited {
    pub(super) ignored: SignalSet,
    blocked: SignalSet,
    /// Whether stdin, stdout and stderr were closed.
    closed: [bool; 3],
}

/// Records the state before `main`, where Rust ignores SIGPIPE and reopens closed standard streams.
/// The number puts it before the allocator, whose thread makes the C library install a handler.
#[used]
#[unsafe(link_section = ".init_array.00101")]
static RECORD_INHERITED: extern "C" fn() = {
    extern "C" fn record() {
        Inherited::get();
    }
    record
};

impl Inherited {
    pub(super) fn get() -> Self {
        static INHERITED: OnceLock<Inherited> = OnceLock::new();
        *INHERITED.get_or_init(|| Self {
            ignored: SignalSet::ALL
                .iter()
                .filter(|signal| is_ignored(*signal))
                .collect(),
            blocked: SignalSet::default().change_mask(libc::SIG_BLOCK),
            // SAFETY: the call only reads the flags of a descriptor.
            closed: [0, 1, 2].map(|stream| unsafe { libc::fcntl(stream, libc::F_GETFD) } < 0),
        })
    }

    /// Returns the state for a command that gets another standard input.
    pub(super) fn with_input(mut self) -> Self {
        self.closed[0] = false;
        self
    }

    /// Lets a command start in this state.
    pub(super) fn restore_for(self, command: &mut Command) {
        let restore = move || {
            for signal in SignalSet::ALL.iter() {
                set_ignored(signal, self.ignored.contains(signal));
            }
            for (stream, _) in (0..).zip(self.closed).filter(|(_, closed)| *closed) {
                // SAFETY: the process does not use its standard streams any more.
                unsafe { libc::close(stream) };
            }
            self.blocked.change_mask(libc::SIG_SETMASK);
            Ok(())
        };
        // SAFETY: the closure only makes system calls, and neither allocates nor takes a lock.
        unsafe { command.pre_exec(restore) };
    }
}

/// Lets a command inherit a socket, and start with all signals blocked.
pub(super) fn prepare_helper(command: &mut Command, socket: UnixStream) {
    let signals = SignalSet::catchable();
    let prepare = move || {
        signals.block();
        Ok(fcntl_setfd(&socket, FdFlags::empty())?)
    };
    // SAFETY: the closure only makes system calls, and neither allocates nor takes a lock.
    unsafe { command.pre_exec(prepare) };
}

/// Lets a command inherit two files as its descriptors 3 and 4. The runtime or inherited files have
/// those numbers in this process, so that no file that the command needs is replaced.
pub(super) fn pass_as_3_and_4(command: &mut Command, files: [OwnedFd; 2]) {
    let pass = move || {
        for (number, file) in (3..).zip(&files) {
            // SAFETY: the process does not use the replaced descriptor before it executes.
            if unsafe { libc::dup2(file.as_raw_fd(), number) } < 0 {
                return Err(io::Error::last_os_error());
            }
        }
        Ok(())
    };
    // SAFETY: the closure only makes system calls, and neither allocates nor takes a lock.
    unsafe { command.pre_exec(pass) };
}

/// Takes the socket of [`prepare_helper`], and hides it from the job. Call this only once.
pub(super) fn inherited_socket(descriptor: RawFd) -> Option<UnixStream> {
    // SAFETY: the call only sets the flags of a descriptor.
    let is_open =
        descriptor > 2 && unsafe { libc::fcntl(descriptor, libc::F_SETFD, libc::FD_CLOEXEC) } == 0;
    // SAFETY: the descriptor is open, and this process has not opened a file yet.
    is_open.then(|| unsafe { UnixStream::from_raw_fd(descriptor) })
}

/// Returns the child in the parent, and none in the child. Call this before starting any thread.
pub(super) fn fork() -> io::Result<Option<Pid>> {
    // SAFETY: only the allocator has another thread, and it releases its locks around a fork.
    match unsafe { libc::fork() } {
        ..0 => Err(io::Error::last_os_error()),
        id => Ok(Pid::from_raw(id)),
    }
}

/// A pipe that makes the kernel kill a process group when the last process that has the pipe exits.
/// The kernel closes one end first, and signals that to the owner of the other end.
pub(super) struct Tripwire(io::PipeReader, io::PipeWriter);

impl Tripwire {
    pub(super) fn new() -> io::Result<Self> {
        io::pipe().map(|(reader, writer)| Self(reader, writer))
    }

    /// Aims at the process group that this process leads. The kernel refers to the group itself, so
    /// a later group with the same id is safe.
    pub(super) fn aim_at_own_group(&self) {
        const F_SETSIG: i32 = 10;
        let group = rustix::process::getpid().as_raw_nonzero().get();
        for end in [self.0.as_raw_fd(), self.1.as_raw_fd()] {
            // SAFETY: the descriptor is open, and the calls have no pointers.
            unsafe {
                libc::fcntl(end, libc::F_SETOWN, -group);
                libc::fcntl(end, F_SETSIG, libc::SIGKILL);
                libc::fcntl(end, libc::F_SETFL, libc::O_ASYNC);
            }
        }
    }
}
