//! The keeper: the parent of the command, and of every orphan of the job.
//!
//! It has its own session, so that no signal for a process group or from a terminal reaches it.
//! It ends the job when the wrapper orders that, dies, or lets the lease run out.

use std::io::{self, BufReader, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, ExitStatus};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use libc::{SIGCHLD, SIGCONT, SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use rustix::fs::{Mode, OFlags};
use rustix::process::{
    Pid, Signal, getpid, set_child_subreaper, set_parent_process_death_signal, setpgid, setsid,
};

use super::messages::{self, Deadlines, Order, Report, Start};
use super::sentry::Sentry;
use super::system::{self, Received, SignalRecord, SignalSet, Tripwire, now};
use super::tree::{self, Process, Tree};
use super::{KILLED, PAUSING, cannot_start, exit_code};
use crate::failure::Failure;

/// The longest time between two readings of the clock: timers stop while the machine is suspended.
const SLEEP_MAX: Duration = Duration::from_millis(250);
/// The time for a program to restore the terminal after Ctrl-Z, before it gets SIGSTOP.
const PAUSE_WITHIN: Duration = Duration::from_millis(500);
/// The time after which a note names the processes that delay the end of the job.
const NOTE_AFTER: Duration = Duration::from_secs(2);
/// The number of processes that a note names.
const NAMED_MAX: usize = 5;
/// The number of events between two looks at the job and the clock.
const EVENTS_MAX: usize = 16;

enum Event {
    Order(Order),
    Signal(Received),
}

/// Starts the command, and returns when all processes of the job have ended.
pub(super) fn run(wrapper: &UnixStream, mut sentry: Sentry, tripwire: &Tripwire) -> io::Result<()> {
    let mut orders = BufReader::new(wrapper.try_clone()?);
    let Some(start) = messages::read::<Start>(&mut orders) else {
        return Ok(());
    };
    set_child_subreaper(Some(getpid()))?;
    let tree = Tree::below_this_process()?;
    // Only the foreground group can use a terminal, and the rest of a pipeline needs it too.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let has_terminal = rustix::fs::open("/dev/tty", flags, Mode::empty()).is_ok();
    let wrappers_group = tree::group_of(getpid());
    let (mut gate, mut opener) = io::pipe()?;
    let Some(command) = system::fork()? else {
        drop(opener);
        set_parent_process_death_signal(Some(Signal::KILL))?;
        if !has_terminal {
            setpgid(None, None)?;
            tripwire.aim_at_own_group();
        }
        // The command must not run before the keeper is safe from a kill of the wrapper's group.
        if gate.read_exact(&mut [0]).is_ok() {
            execute(&start).send(wrapper);
        }
        return Ok(());
    };
    setsid()?;
    if has_terminal {
        sentry.forget_signals();
    }
    let events = listen(orders)?;
    // The wrapper may have been paused since it sent the deadlines.
    let is_late = now() >= start.deadlines.kill;
    if !is_late {
        opener.write_all(&[0])?;
    }
    drop((gate, opener));
    let keeper = Keeper {
        wrapper,
        sentry: has_terminal.then_some(sentry),
        tree,
        command,
        group: if has_terminal {
            wrappers_group
        } else {
            Some(command)
        },
        grace: start.grace,
        ends_with_command: start.ends_with_command,
        deadlines: start.deadlines,
        code: None,
        interrupt: None,
        has_sent_term: false,
        was_stopped: is_late,
        is_paused: false,
        freeze_at: None,
        kill_at: None,
        killing_since: None,
        note_at: None,
    };
    keeper.watch(&events).send(wrapper);
    Ok(())
}

/// Replaces this process with the command. Returns only if that fails.
fn execute(start: &Start) -> Report {
    let mut words = start.command.iter();
    let program = words.next().cloned().unwrap_or_default();
    let mut command = Command::new(&program);
    command.args(words).envs(start.variables.iter().cloned());
    start.inherited.restore_for(&mut command);
    let Failure { exit, message, .. } = cannot_start(&program, &command.exec());
    Report::Failed { exit, message }
}

/// Starts the threads that wait for orders and signals.
fn listen(mut orders: BufReader<UnixStream>) -> io::Result<Receiver<Event>> {
    let mut signals = system::signal_file(SignalSet::catchable(), 0)?;
    let (sender, events) = sync_channel(EVENTS_MAX);
    let of_signals = sender.clone();
    std::thread::Builder::new().spawn(move || {
        let mut record = SignalRecord::default();
        while signals.read_exact(record.as_flattened_mut()).is_ok() {
            let _ = of_signals.send(Event::Signal(record.into()));
        }
    })?;
    std::thread::Builder::new().spawn(move || {
        while let Some(order) = messages::read(&mut orders) {
            let _ = sender.send(Event::Order(order));
        }
        // The wrapper has died, so nothing renews the lease.
        let _ = sender.send(Event::Order(Order::Kill));
    })?;
    Ok(events)
}

/// The state of a job. Times are those of [`now`].
struct Keeper<'a> {
    wrapper: &'a UnixStream,
    /// Present if the command shares the process group of the wrapper.
    sentry: Option<Sentry>,
    tree: Tree,
    command: Pid,
    /// The process group in which the command was started.
    group: Option<Pid>,
    grace: Duration,
    ends_with_command: bool,
    deadlines: Deadlines,
    /// The exit code of the command, once it has ended.
    code: Option<u8>,
    /// The last SIGINT or SIGQUIT, and the group of the command at that time.
    interrupt: Option<(i32, Option<Pid>)>,
    has_sent_term: bool,
    /// Whether the job is being ended because of its claim.
    was_stopped: bool,
    is_paused: bool,
    freeze_at: Option<Duration>,
    /// The end of the grace period.
    kill_at: Option<Duration>,
    killing_since: Option<Duration>,
    note_at: Option<Duration>,
}

impl Keeper<'_> {
    fn watch(mut self, events: &Receiver<Event>) -> Report {
        let mut sleep = Duration::ZERO;
        loop {
            // All waiting events come first, because the last one can renew the lease.
            let first = events.recv_timeout(sleep).into_iter();
            for event in first.chain(events.try_iter().take(EVENTS_MAX)) {
                match event {
                    Event::Order(order) => self.obey(order),
                    Event::Signal(received) => self.receive(received),
                }
            }
            if !self.reap() {
                break;
            }
            sleep = self.follow_clock();
        }
        Report::Ended {
            code: self.code.unwrap_or(KILLED),
            was_stopped: self.was_stopped,
        }
    }

    /// Collects the processes that have ended, and returns whether the job has others.
    fn reap(&mut self) -> bool {
        let mut ended = None;
        let has_others = tree::reap(|child, status| {
            if child == self.command && self.code.is_none() {
                ended = ended.or(Some(exit_code(ExitStatus::from_raw(status.as_raw()))));
            }
        });
        self.code = self.code.or(ended);
        if let Some(code) = ended.filter(|_| has_others && self.killing_since.is_none()) {
            self.note_at = Some(now() + NOTE_AFTER);
            if self.ends_with_command {
                self.begin_grace();
            } else if code != 0 {
                self.end_uninterrupted();
            }
        }
        has_others
    }

    /// Does what is due, and returns the time until the next look at the clock.
    fn follow_clock(&mut self) -> Duration {
        let time = now();
        let is_due = |at: &mut Duration| *at <= time;
        if self.deadlines.kill <= time {
            self.obey(Order::Kill);
        } else if self.deadlines.stop <= time && !self.is_paused {
            self.obey(Order::Stop);
        }
        if self.kill_at.take_if(is_due).is_some() {
            self.begin_killing();
        }
        if self.freeze_at.take_if(is_due).is_some() {
            self.tree.freeze(|_| true);
        }
        if self.note_at.take_if(is_due).is_some() {
            self.name_processes();
        }
        if let Some(since) = self.killing_since {
            self.tree.send(libc::SIGKILL, |_| true);
            return tree::kill_pause(time.saturating_sub(since));
        }
        let Deadlines { stop, kill } = self.deadlines;
        let times = [Some(stop), Some(kill), self.kill_at, self.freeze_at];
        let ahead = times.into_iter().flatten().filter(|at| *at > time);
        ahead
            .map(|at| at.saturating_sub(now()))
            .fold(SLEEP_MAX, Duration::min)
    }

    fn obey(&mut self, order: Order) {
        match order {
            Order::Lease(deadlines) => self.deadlines = deadlines,
            Order::Signal(signal) => {
                let has_reached_group = self.has_reached_group(signal);
                self.pass_on(signal, has_reached_group);
            }
            Order::Pause(signal) => {
                let delay = match self.has_reached_group(signal) {
                    true => PAUSE_WITHIN,
                    false => Duration::ZERO,
                };
                (self.is_paused, self.freeze_at) = (true, Some(now() + delay));
            }
            Order::Resume => self.resume(),
            Order::Stop => {
                self.was_stopped = true;
                self.begin_grace();
                self.resume();
            }
            Order::Kill => {
                self.was_stopped = true;
                self.begin_killing();
            }
        }
    }

    /// Passes on what the command sends to its parent, which it takes for the wrapper.
    fn receive(&mut self, Received { signal, sender }: Received) {
        let command = u32::try_from(self.command.as_raw_nonzero().get()).ok();
        if sender == command && signal != SIGCHLD && !PAUSING.contains(&signal) {
            self.pass_on(signal, false);
        }
    }

    fn has_reached_group(&mut self, signal: i32) -> bool {
        let sentry = self.sentry.as_mut();
        sentry.is_some_and(|sentry| sentry.has_received(signal))
    }

    /// Sends a signal to the processes that it is meant for, unless they already have it.
    fn pass_on(&mut self, signal: i32, has_reached_group: bool) {
        let (command, group, has_ended) = (self.command, self.group, self.code.is_some());
        // A command such as `timeout` moves to a group of its own.
        let moved_to = if has_ended {
            group
        } else {
            tree::group_of(command)
        };
        let has_it = |process: &Process| has_reached_group && process.group == group;
        let is_target = |process: &Process| {
            let is_meant = match signal {
                SIGTERM => true,
                SIGINT | SIGQUIT => [group, moved_to].contains(&process.group),
                _ if has_ended => true,
                SIGHUP | SIGCONT => [group, moved_to].contains(&process.group),
                _ => process.id == command,
            };
            is_meant && !has_it(process)
        };
        if super::ENDING.contains(&signal) {
            self.tree.signal(signal, is_target);
            // A paused process does not react to the signal that it already has.
            self.tree
                .send(SIGCONT, |process| has_it(process) && process.is_paused);
        } else {
            self.tree.send(signal, is_target);
        }
        self.has_sent_term |= signal == SIGTERM;
        if let SIGINT | SIGQUIT = signal {
            self.interrupt = Some((signal, moved_to));
            if has_ended {
                self.end_uninterrupted();
            }
        }
    }

    /// Sends SIGTERM to the processes that an interrupt did not reach. A shell starts background
    /// commands with SIGINT and SIGQUIT ignored, so Ctrl-C could not end the wait for them.
    fn end_uninterrupted(&mut self) {
        if let Some((signal, moved_to)) = self.interrupt.take() {
            self.tree.signal(SIGTERM, |process| {
                process.ignored.contains(signal) || ![self.group, moved_to].contains(&process.group)
            });
        }
    }

    fn resume(&mut self) {
        self.freeze_at = None;
        if std::mem::take(&mut self.is_paused) {
            let mut paused = Vec::new();
            self.tree.visit(|process| paused.push(process.id));
            // Children continue first, so that no parent reacts to their pause.
            for process in paused.into_iter().rev() {
                system::send(process, SIGCONT);
            }
        }
    }

    /// Asks all processes to end, and limits the time for that.
    fn begin_grace(&mut self) {
        if self.kill_at.is_some() || self.killing_since.is_some() {
            return;
        }
        self.kill_at = Some(now() + self.grace);
        // Many programs abandon their orderly shutdown at a second signal.
        if !std::mem::replace(&mut self.has_sent_term, true) {
            self.tree.signal(SIGTERM, |_| true);
        }
    }

    fn begin_killing(&mut self) {
        if self.killing_since.is_none() {
            self.killing_since = Some(now());
            self.note_at = Some(now() + NOTE_AFTER);
        }
    }

    fn name_processes(&self) {
        let mut names = Vec::new();
        self.tree.visit(|Process { id, name, .. }| {
            names.push(format!("{} ({})", id.as_raw_nonzero(), name.escape_debug()));
        });
        if names.len() > NAMED_MAX {
            let others = names.drain(NAMED_MAX..).count();
            names.push(format!("and {others} more"));
        }
        let reason = match self.killing_since {
            None => "the command has exited: waiting for the processes that it started",
            Some(_) => "these processes of the job cannot be killed: end them yourself",
        };
        if !names.is_empty() {
            Report::Note(format!("{reason}: {}", names.join(", "))).send(self.wrapper);
        }
    }
}
