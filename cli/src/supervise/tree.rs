//! The descendants of this process, as `/proc` lists them.
//!
//! A child subreaper adopts the orphans among its descendants, so no process can leave its tree.

use std::collections::HashSet;

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use procfs::FromRead as _;
use procfs::process::{Stat, all_processes};
use rustix::io::Errno;
use rustix::process::{Pid, WaitOptions, WaitStatus, getpid, wait};

use super::system::{self, SignalSet};

/// The time limit for pausing processes, and the time between two looks at them.
const FREEZE_WITHIN: Duration = Duration::from_millis(250);
const FREEZE_PAUSE: Duration = Duration::from_millis(1);
/// The longest time between two rounds of SIGKILL.
const KILL_PAUSE_MAX: Duration = Duration::from_millis(250);

/// A process, as `/proc/ID/stat` describes it.
pub(super) struct Process {
    pub(super) id: Pid,
    pub(super) name: String,
    /// None if the group belongs to an outer PID namespace.
    pub(super) group: Option<Pid>,
    pub(super) is_paused: bool,
    pub(super) ignored: SignalSet,
    parent: Option<Pid>,
    is_running: bool,
}

impl Process {
    fn read(id: Pid) -> Option<Self> {
        let stat = Stat::from_file(format!("/proc/{}/stat", id.as_raw_nonzero()));
        Some(Self::new(id, stat.ok()?))
    }

    fn new(id: Pid, stat: Stat) -> Self {
        Self {
            id,
            name: stat.comm,
            is_running: stat.state == 'R',
            is_paused: stat.state == 'T',
            parent: single(stat.ppid),
            group: single(stat.pgrp),
            ignored: SignalSet(stat.sigignore),
        }
    }

    /// Describes a child that the mount option `hidepid` hides, because it has changed its user.
    fn hidden(id: Pid, parent: Pid) -> Self {
        Self {
            id,
            name: "?".to_owned(),
            group: None,
            ignored: SignalSet::default(),
            parent: Some(parent),
            is_running: false,
            is_paused: false,
        }
    }
}

/// Returns [`Process::group`]. The wrappers of `getpgid` in rustix cannot represent an outer group.
pub(super) fn group_of(process: Pid) -> Option<Pid> {
    Process::read(process)?.group
}

/// Refuses the numbers that stand for several processes when a signal is sent.
fn single(id: i32) -> Option<Pid> {
    Pid::from_raw(id.max(0))
}

#[derive(Clone, Copy)]
pub(super) struct Tree {
    root: Pid,
    /// Whether the kernel lists the children of a thread. That is an option of its build.
    lists_children: bool,
}

impl Tree {
    pub(super) fn below_this_process() -> io::Result<Self> {
        let root = getpid();
        // In the `/proc` of another namespace, the ids would be those of unrelated processes.
        let this = procfs::process::Process::myself().ok();
        if this.and_then(|this| single(this.pid)) != Some(root) {
            let text = "/proc does not show this process: mount it for this PID namespace";
            return Err(io::Error::other(text));
        }
        Ok(Self {
            root,
            lists_children: Path::new("/proc/thread-self/children").exists(),
        })
    }

    pub(super) fn is_empty(self) -> bool {
        self.children(self.root).is_empty()
    }

    fn children(self, parent: Pid) -> Vec<Pid> {
        if !self.lists_children {
            let all = all_processes().into_iter().flatten().flatten();
            let all = all.filter_map(|process| Process::read(single(process.pid)?));
            let children = all.filter(|process| process.parent == Some(parent));
            return children.map(|child| child.id).collect();
        }
        let parent = procfs::process::Process::new(parent.as_raw_nonzero().get());
        let threads = parent.and_then(|parent| parent.tasks());
        let threads = threads.into_iter().flatten().flatten();
        let ids = threads.flat_map(|thread| thread.children().unwrap_or_default());
        ids.filter_map(|id| single(id.cast_signed())).collect()
    }

    /// Visits each process before its children, and the youngest child first: it may be about to
    /// fork and exit. A process that forks or is adopted in the meantime can be missed.
    pub(super) fn visit(self, mut visit: impl FnMut(&Process)) {
        let below = |parent| {
            self.children(parent)
                .into_iter()
                .map(move |id| (parent, id))
        };
        let mut ahead: Vec<_> = below(self.root).collect();
        while let Some((parent, id)) = ahead.pop() {
            // The id of an own child stays reserved. Any other id can have been used again.
            let hidden = || (parent == self.root).then(|| Process::hidden(id, parent));
            let is_ours = |it: &Process| [Some(parent), Some(self.root)].contains(&it.parent);
            if let Some(process) = Process::read(id).or_else(hidden).filter(is_ours) {
                visit(&process);
                ahead.extend(below(id));
            }
        }
    }

    /// Pauses the chosen processes, and returns them, parents first.
    pub(super) fn freeze(self, is_chosen: impl Fn(&Process) -> bool) -> Vec<Pid> {
        let until = Instant::now() + FREEZE_WITHIN;
        let (mut frozen, mut known) = (Vec::new(), HashSet::new());
        loop {
            let mut is_settled = true;
            self.visit(|process| {
                if is_chosen(process) && system::send(process.id, libc::SIGSTOP) {
                    let is_new = known.insert(process.id);
                    frozen.extend(is_new.then_some(process.id));
                    // A process that still runs can be in the middle of a fork.
                    is_settled &= !is_new && !process.is_running;
                }
            });
            if is_settled || Instant::now() > until {
                return frozen;
            }
            std::thread::sleep(FREEZE_PAUSE);
        }
    }

    /// Sends a signal to the chosen processes as if at one instant, and continues paused ones.
    ///
    /// Without the pause, a new child could miss the signal. A second round is no remedy: it would
    /// also hit the commands with which a script cleans up.
    pub(super) fn signal(self, signal: i32, is_chosen: impl Fn(&Process) -> bool) {
        let frozen = self.freeze(is_chosen);
        for process in &frozen {
            system::send(*process, signal);
        }
        // Children continue first, so that no parent reacts to their pause.
        for process in frozen.iter().rev() {
            system::send(*process, libc::SIGCONT);
        }
    }

    /// Sends a signal to the chosen processes that one visit finds.
    pub(super) fn send(self, signal: i32, is_chosen: impl Fn(&Process) -> bool) {
        self.visit(|process| {
            if is_chosen(process) {
                system::send(process.id, signal);
            }
        });
    }

    /// Kills all processes, and waits until they have ended.
    pub(super) fn kill_all(self) {
        let began = Instant::now();
        while reap(|_, _| {}) {
            self.send(libc::SIGKILL, |_| true);
            std::thread::sleep(kill_pause(began.elapsed()));
        }
    }
}

/// Returns the time until the next round of SIGKILL. It grows, because a process of another user or
/// in a hanging system call can survive for long.
pub(super) fn kill_pause(since_first: Duration) -> Duration {
    (since_first / 20).clamp(Duration::from_micros(200), KILL_PAUSE_MAX)
}

/// Collects the children that have ended, and returns whether others are left. Only the kernel can
/// tell that reliably: a list in `/proc` is no snapshot.
pub(super) fn reap(mut ended: impl FnMut(Pid, WaitStatus)) -> bool {
    loop {
        match wait(WaitOptions::NOHANG) {
            Ok(Some((child, status))) => ended(child, status),
            Err(Errno::CHILD) => return false,
            Ok(None) | Err(_) => return true,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_name_cannot_pose_as_the_fields_after_it() {
        let fields = format!(" R 5 6 {}4096{}", "0 ".repeat(27), " 0".repeat(19));
        let stat = [b"7 (a) S 1 1 (\xff\n)", fields.as_bytes()].concat();
        let process = Process::new(getpid(), Stat::from_read(&stat[..]).unwrap());
        assert_eq!(process.name, "a) S 1 1 (\u{fffd}\n");
        assert_eq!(process.parent, Pid::from_raw(5));
        assert_eq!(process.group, Pid::from_raw(6));
        assert_eq!(process.ignored.iter().collect::<Vec<_>>(), [libc::SIGPIPE]);
        assert!(process.is_running);
    }

    #[test]
    fn only_single_processes_have_ids() {
        assert_eq!([0, -1, -7].map(single), [None; 3]);
    }

    #[test]
    fn children_are_found_on_a_kernel_that_does_not_list_them() {
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let tree = Tree {
            root: getpid(),
            lists_children: false,
        };
        let mut found = Vec::new();
        tree.visit(|process| found.push(process.id));
        child.wait().unwrap();
        assert!(found.contains(&Pid::from_child(&child)));
        assert!(!found.contains(&getpid()));
    }
}
