//! Runs a job while this process has a grant, a membership or an item of a queue
//! (`docs/internals/design-interfaces.md`).
//!
//! A job is a command and all its descendants. Three processes stand above it:
//!
//! ```text
//! wrapper          this process: has the session, and receives the user's signals
//! └ sentry         in the wrapper's process group: kills the job if the keeper dies
//!   └ keeper       in a session of its own: signals the job, and enforces the lease
//!     └ command
//! ```

mod command;
mod keeper;
mod limit;
mod messages;
mod sentry;
mod system;
mod tree;

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::pin::pin;
use std::process::Child;
use std::time::Duration;

use folkmoot_client::{
    Client, ClientConfig, GrantGuard, Session, SessionState, StateChanges, Stop,
};
use libc::{SIGCONT, SIGHUP, SIGINT, SIGQUIT, SIGSTOP, SIGTERM, SIGTSTP, SIGTTIN, SIGTTOU};
use rustix::process::{Pid, getpid, set_child_subreaper};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf, pipe};

use crate::args::Global;
use crate::connect;
use crate::failure::{Code, Failure, KILLED, NO_LOCK};
use crate::ui::note;
use messages::{Deadlines, Order, Report, Start};
use system::{Inherited, Received, SignalRecord, SignalSet};
use tree::Tree;

pub(crate) use command::{cannot_start, exit_code, input_file};
pub(crate) use limit::Limit;
pub(crate) use sentry::{is_helper, run_helper};
pub(crate) use system::now;

/// The signals that ask a process to end.
const ENDING: [i32; 4] = [SIGTERM, SIGINT, SIGHUP, SIGQUIT];
/// The signals that pause a process, and that it can handle.
const PAUSING: [i32; 3] = [SIGTSTP, SIGTTIN, SIGTTOU];
/// The signals that a process ignores by default.
const HARMLESS: [i32; 3] = [SIGCONT, libc::SIGWINCH, libc::SIGURG];

/// Blocks the signals that this process passes on, so that they wait for [`with_supervisor`].
pub(crate) fn block_signals() {
    passed_on().block();
    // The system discards the exit codes of children while this signal is ignored.
    system::set_ignored(libc::SIGCHLD, false);
}

fn passed_on() -> SignalSet {
    let ignored = Inherited::get().ignored;
    let is_passed_on = |signal: &i32| *signal != libc::SIGCHLD && !ignored.contains(*signal);
    SignalSet::catchable().iter().filter(is_passed_on).collect()
}

/// Runs `body` with a new session, and closes the session afterwards, unless it is to stay open. The
/// session has the name of the job's `program`.
pub(crate) async fn with_supervisor(
    global: &Global,
    program: Option<std::ffi::OsString>,
    body: impl AsyncFnOnce(&mut Supervisor) -> Result<u8, Failure>,
) -> Result<u8, Failure> {
    // Operators look for the job. Its arguments can be secrets.
    if let Some(name) = program
        .as_ref()
        .and_then(|path| std::path::Path::new(path).file_name())
    {
        folkmoot_client::name_program(format!("{} (folkmoot)", name.display()));
    }
    let config = connect::config(global)?;
    let cluster = connect::variables(global)?;
    let tree = Tree::below_this_process().map_err(cannot_supervise)?;
    let mut signals = Signals::open().map_err(cannot_supervise)?;
    let (client, session) = tokio::select! {
        opened = connect::open(global, config.clone()) => opened?,
        failure = signals.interruption() => return Err(failure),
    };
    let mut supervisor = Supervisor {
        client,
        session,
        config,
        timeout: connect::timeout(global),
        cluster,
        tree,
        signals,
        input: None,
        descriptors: None,
        lets_jobs_finish: false,
        leaves_session_open: false,
    };
    let result = body(&mut supervisor).await;
    let result = result.map_err(|failure| failure.in_session(&supervisor.session));
    if !supervisor.leaves_session_open {
        connect::close(&supervisor.session).await;
    }
    supervisor.client.close().await;
    result
}

/// A command, and the terms on which it runs.
pub(crate) struct Job<'a> {
    pub(crate) command: &'a [OsString],
    /// Additional environment variables.
    pub(crate) variables: &'a [(&'static str, String)],
    /// The time between SIGTERM and SIGKILL.
    pub(crate) grace: Duration,
}

/// The reason that a job may run.
#[derive(Clone, Copy)]
pub(crate) enum Claim<'a> {
    /// The job must have ended before another session can have the grant.
    Grant(&'a GrantGuard),
    /// The job is stopped when the lease has expired, or when its command has exited.
    Membership,
    /// The job must have ended before the lease of the session has, and before the limit. It is
    /// stopped when its command has exited.
    Partitions(&'a Limit),
    /// The job must have ended before the lease of the session has. It is killed at the stop request,
    /// because another worker can then have its item.
    Item(&'a Stop),
}

impl Claim<'_> {
    fn is_safe(self, session: &Session) -> bool {
        match self {
            Self::Grant(guard) => guard.is_safe(),
            Self::Membership => session.state() < SessionState::LeaseExpired,
            Self::Partitions(_) | Self::Item(_) => session.state() == SessionState::Active,
        }
    }

    /// Waits until the job must be asked to stop, and returns the reason.
    async fn jeopardy(self, session: &Session) -> &'static str {
        match self {
            Self::Grant(guard) => {
                guard.jeopardy().await;
                match session.state() {
                    SessionState::Active => "the grant was revoked, is about to end, or has ended",
                    _ => "the grant is in jeopardy, because the session was not renewed in time",
                }
            }
            Self::Membership => {
                let mut changes = session.state_changes();
                changes.wait_for(SessionState::LeaseExpired).await;
                "the lease of the session has expired"
            }
            Self::Partitions(limit) => {
                let mut changes = session.state_changes();
                tokio::select! {
                    biased;
                    _ = changes.wait_for(SessionState::Jeopardy) => {
                        "the session has ended, or was not renewed in time"
                    }
                    () = limit.stopped() => "the member cannot keep its partitions",
                }
            }
            Self::Item(_) => {
                let mut changes = session.state_changes();
                changes.wait_for(SessionState::Jeopardy).await;
                "the session has ended, or was not renewed in time"
            }
        }
    }

    /// Waits until the job must be killed, whatever is left of the grace period.
    async fn lost(self, session: &Session) {
        match self {
            Self::Grant(guard) => guard.lost().await,
            Self::Membership => std::future::pending().await,
            Self::Partitions(_) => {
                let mut changes = session.state_changes();
                changes.wait_for(SessionState::LeaseExpired).await;
            }
            Self::Item(stop) => stop.requested().await,
        }
    }

    /// Returns the times at which the keeper ends the job if this process stops renewing the lease.
    fn deadlines(self, session: &Session, grace: Duration) -> Deadlines {
        // The clock is read first, so that a pause between these lines makes no deadline later.
        let now = system::now();
        let at = |state| match self {
            Self::Grant(guard) => now + guard.time_until(state),
            _ => now + session.state_changes().time_until(state),
        };
        let expiry = at(SessionState::LeaseExpired);
        match self {
            Self::Grant(_) | Self::Item(_) => {
                let stop = at(SessionState::Jeopardy);
                // Killing takes time too. A short grant still leaves the job time to stop.
                let margin = (session.timeout() / 50).min(expiry.saturating_sub(stop) / 4);
                let kill = expiry.saturating_sub(margin);
                Deadlines { stop, kill }
            }
            Self::Membership => Deadlines {
                stop: expiry,
                kill: expiry + grace,
            },
            Self::Partitions(limit) => limit.deadlines(expiry),
        }
    }
}

/// The session and the signals of a command that runs a job.
pub(crate) struct Supervisor {
    client: Client,
    session: Session,
    pub(crate) config: ClientConfig,
    timeout: Duration,
    /// The variables that select the cluster of the session.
    cluster: Vec<(&'static str, OsString)>,
    tree: Tree,
    signals: Signals,
    /// The standard input of the next job, unless it inherits that.
    input: Option<File>,
    /// The descriptors 3 and 4 of the next job.
    descriptors: Option<[OwnedFd; 2]>,
    lets_jobs_finish: bool,
    leaves_session_open: bool,
}

impl Supervisor {
    pub(crate) fn session(&self) -> &Session {
        &self.session
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Runs the next jobs under the lease of another session. The caller closes the former one.
    pub(crate) fn replace_session(&mut self, session: Session) {
        self.session = session;
    }

    /// Returns the value of `--timeout`.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Gives the next job these files as its descriptors 3 and 4.
    pub(crate) fn pass_descriptors(&mut self, files: [OwnedFd; 2]) {
        self.descriptors = Some(files);
    }

    /// Gives the next job this file as its standard input.
    pub(crate) fn pass_input(&mut self, file: File) {
        self.input = Some(file);
    }

    /// Keeps the first SIGTERM from the job, which can then finish its work.
    pub(crate) fn let_jobs_finish(&mut self) {
        self.lets_jobs_finish = true;
    }

    /// Lets the session expire after this process has exited, instead of closing it.
    pub(crate) fn leave_session_open(&mut self) {
        self.leaves_session_open = true;
    }

    pub(crate) fn leaves_session_open(&self) -> bool {
        self.leaves_session_open
    }

    /// Returns whether this process has received a signal that asks it to end.
    pub(crate) fn was_told_to_stop(&mut self) -> bool {
        // A signal for the whole process group can end the job before this process has read it.
        self.signals.take_endings();
        self.signals.told_to_stop
    }

    /// Returns whether this process has received more than one such signal, or another one than SIGTERM.
    pub(crate) fn was_interrupted(&mut self) -> bool {
        self.signals.take_endings();
        self.signals.was_interrupted
    }

    /// Waits between jobs for a signal that ends a process. Cancel safe.
    pub(crate) async fn interruption(&mut self) -> Failure {
        self.signals.interruption().await
    }

    /// Waits for a step before the job. Fails after a signal that ends a process, or if the cluster
    /// stays silent for `--timeout` after the end of the lease.
    pub(crate) async fn wait<T>(&mut self, step: impl Future<Output = T>) -> Result<T, Failure> {
        tokio::select! {
            biased;
            failure = self.signals.interruption() => Err(failure),
            result = step => Ok(result),
            () = unreachable(self.session.state_changes(), self.timeout) => Err(no_answer()),
        }
    }

    /// Runs a job until all its processes have ended. Returns the exit code of its command, or none
    /// if the job was stopped because of its claim.
    pub(crate) async fn run(
        &mut self,
        job: Job<'_>,
        claim: Claim<'_>,
    ) -> Result<Option<u8>, Failure> {
        // After an outage or a pause, the reply can arrive before the lease is renewed.
        let mut changes = self.session.state_changes();
        self.wait(renewed(&mut changes)).await?;
        if !claim.is_safe(&self.session) {
            let text = "the grant ended at once, and the command did not run";
            return Err(match self.session.state() {
                SessionState::Ended { .. } => session_ended(),
                SessionState::Active => Code::GrantLost.because(text),
                _ => no_answer(),
            });
        }
        // A process with other children would adopt their orphans too, and take them for the job.
        let adopts = self.tree.is_empty() && set_child_subreaper(Some(getpid())).is_ok();
        let start = self.start(&job, claim);
        let opened = Channel::open(self.input.take(), self.descriptors.take());
        let (mut channel, mut sentry) = opened.map_err(cannot_supervise)?;
        channel.send(&start).await;
        let ended = self.watch(&mut channel, claim, job.grace).await;
        // The sentry may have been paused together with this process.
        system::send(Pid::from_child(&sentry), SIGCONT);
        let has_cleaned_up = sentry.wait().is_ok_and(|status| status.success());
        if let Some(ended) = ended {
            return ended;
        }
        if adopts {
            self.tree.kill_all();
        }
        self.leaves_session_open = !adopts && !has_cleaned_up;
        let text = match self.leaves_session_open {
            false => "a `job-keeper` process was killed, so the job was killed too",
            true => "both `job-keeper` processes were killed: check whether the job has ended",
        };
        Err(Code::KeeperKilled.because(text))
    }

    fn start(&self, job: &Job<'_>, claim: Claim<'_>) -> Start {
        let own = job.variables.iter();
        let own = own.map(|(name, value)| (*name, OsString::from(value)));
        let variables = self.cluster.iter().cloned().chain(own);
        Start {
            command: job.command.to_vec(),
            variables: variables
                .map(|(name, value)| (name.to_owned(), value))
                .collect(),
            inherited: match self.input {
                Some(_) => Inherited::get().with_input(),
                None => Inherited::get(),
            },
            grace: job.grace,
            ends_with_command: !matches!(claim, Claim::Grant(_) | Claim::Item(_)),
            deadlines: claim.deadlines(&self.session, job.grace),
        }
    }

    /// Passes signals and the state of the claim to the keeper. Returns the result of
    /// [`Supervisor::run`], or none if the keeper has died.
    async fn watch(
        &mut self,
        channel: &mut Channel,
        claim: Claim<'_>,
        grace: Duration,
    ) -> Option<Result<Option<u8>, Failure>> {
        let session = &self.session;
        // A new receiver has seen no renewal yet, so none is missed since the start.
        let mut lease = session.state_changes();
        let (mut jeopardy, mut lost) = (pin!(claim.jeopardy(session)), pin!(claim.lost(session)));
        let (mut is_stopping, mut is_killing) = (false, false);
        let mut failure = None;
        let renewal = || Order::Lease(claim.deadlines(session, grace));
        let limit_changed = async || match claim {
            Claim::Partitions(limit) => (limit, limit.changed().await),
            _ => std::future::pending().await,
        };
        loop {
            tokio::select! {
                biased;
                report = channel.receive() => match report {
                    Some(Report::Note(text)) => note_in_background(text),
                    Some(Report::Failed { exit, message }) => {
                        failure = Some(Code::Command.because(message).with_exit(exit));
                    }
                    Some(Report::Ended { code, was_stopped }) => {
                        let code = (!was_stopped && !is_stopping).then_some(code);
                        return Some(failure.map_or(Ok(code), Err));
                    }
                    None => return failure.map(Err),
                },
                () = &mut lost, if !is_killing => {
                    (is_stopping, is_killing) = (true, true);
                    channel.send(&Order::Kill).await;
                }
                reason = &mut jeopardy, if !is_stopping => {
                    is_stopping = true;
                    channel.send(&Order::Stop).await;
                    note_in_background(format!("{reason}: stopping the command"));
                }
                () = lease.lease_changed() => channel.send(&renewal()).await,
                received = self.signals.next() => {
                    let is_first_term = received.signal == SIGTERM && !self.signals.was_interrupted;
                    if is_first_term && self.lets_jobs_finish {
                        let text = "waiting for the command: a second SIGTERM is passed on to it";
                        note_in_background(text.to_owned());
                        continue;
                    }
                    if !PAUSING.contains(&received.signal) {
                        channel.send(&Order::Signal(received.signal)).await;
                        continue;
                    }
                    channel.send(&Order::Pause(received.signal)).await;
                    pause(received);
                    is_stopping |= !claim.is_safe(session);
                    channel.send(&renewal()).await;
                    channel.send(if is_stopping { &Order::Stop } else { &Order::Resume }).await;
                }
                (limit, end) = limit_changed() => {
                    channel.send(&renewal()).await;
                    limit.was_sent(end);
                }
            }
        }
    }
}

/// Returns the failure of a command whose session ended before its job could start.
pub(crate) fn session_ended() -> Failure {
    let text = "the session ended during the wait, and the command did not run";
    Code::SessionEnded.because(text).with_exit(NO_LOCK)
}

/// Returns the failure of a command that lost the cluster before its job could start.
pub(crate) fn no_answer() -> Failure {
    let text = "the cluster did not answer in time, and the command did not run: see `folkmoot cluster status`";
    Code::NoAnswer.because(text).with_exit(NO_LOCK)
}

pub(crate) fn cannot_supervise(error: io::Error) -> Failure {
    let text = format!("cannot supervise the command: {error}");
    Code::Command.because(text)
}

/// Writes a note on another thread: stderr can be a full pipe, and the keeper needs its orders.
pub(crate) fn note_in_background(text: String) {
    tokio::task::spawn_blocking(|| note(text));
}

/// Waits until the session is active, or has ended.
async fn renewed(changes: &mut StateChanges) {
    while let Some(SessionState::Jeopardy | SessionState::LeaseExpired) = changes.next().await {}
}

/// Waits until the session has had no valid lease for `timeout`.
async fn unreachable(mut changes: StateChanges, timeout: Duration) {
    loop {
        changes.wait_for(SessionState::LeaseExpired).await;
        match tokio::time::timeout(timeout, changes.next()).await {
            Ok(Some(_)) => {}
            // The session has ended, so that the step fails with a better reason.
            Ok(None) => std::future::pending().await,
            Err(_) => return,
        }
    }
}

/// Pauses this process, and returns when it continues.
fn pause(received: Received) {
    // The system discards a terminal's signal if there is no shell that could continue the process.
    system::raise(match received.sender {
        None => received.signal,
        Some(_) => SIGSTOP,
    });
}

/// The connection to the keeper.
struct Channel {
    reports: Lines<BufReader<OwnedReadHalf>>,
    orders: OwnedWriteHalf,
}

impl Channel {
    /// Starts the sentry, which starts the keeper.
    fn open(input: Option<File>, descriptors: Option<[OwnedFd; 2]>) -> io::Result<(Self, Child)> {
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let (reports, orders) = tokio::net::UnixStream::from_std(ours)?.into_split();
        let reports = BufReader::new(reports).lines();
        Ok((
            Self { reports, orders },
            sentry::spawn(theirs, input, descriptors)?,
        ))
    }

    async fn send(&mut self, message: &impl serde::Serialize) {
        // An error means that the keeper has exited, which `receive` reports.
        let _ = self.orders.write_all(&messages::encode(message)).await;
    }

    /// Returns none when the keeper and the sentry have exited. Cancel safe.
    async fn receive(&mut self) -> Option<Report> {
        serde_json::from_str(&self.reports.next_line().await.ok()??).ok()
    }
}

/// The signals that this process receives in place of their default actions.
struct Signals {
    file: pipe::Receiver,
    told_to_stop: bool,
    was_interrupted: bool,
}

impl Signals {
    fn open() -> io::Result<Self> {
        let file = system::signal_file(passed_on(), libc::SFD_NONBLOCK)?;
        Ok(Self {
            file: pipe::Receiver::from_file_unchecked(file)?,
            told_to_stop: false,
            was_interrupted: false,
        })
    }

    fn record(&mut self, signal: i32) {
        if ENDING.contains(&signal) {
            self.was_interrupted |= self.told_to_stop || signal != SIGTERM;
            self.told_to_stop = true;
        }
    }

    /// Records the signals that ask this process to end, and that it has not read yet.
    fn take_endings(&mut self) {
        for signal in ENDING {
            if system::take_pending(signal) {
                self.record(signal);
            }
        }
    }

    /// Waits for the next signal. Cancel safe.
    async fn next(&mut self) -> Received {
        loop {
            let mut record = SignalRecord::default();
            if self
                .file
                .read_exact(record.as_flattened_mut())
                .await
                .is_err()
            {
                return std::future::pending().await;
            }
            let received = Received::from(record);
            // A failed write of this process raises SIGPIPE or SIGXFSZ, which is not for the job.
            if received.sender != Some(std::process::id()) {
                self.record(received.signal);
                return received;
            }
        }
    }

    /// Follows the default actions of signals, and returns when one of them ends a process.
    async fn interruption(&mut self) -> Failure {
        loop {
            let received = self.next().await;
            match received.signal {
                SIGINT | SIGTERM => return Failure::interrupted(),
                signal if PAUSING.contains(&signal) => system::raise(signal),
                signal if HARMLESS.contains(&signal) => {}
                signal => {
                    let exit = u8::try_from(128 + signal).unwrap_or(KILLED);
                    return Code::Interrupted.because("").with_exit(exit);
                }
            }
        }
    }
}
