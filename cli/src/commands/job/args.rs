//! The arguments of `hold`, `lock`, `revoke` and `consume`.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::revoke::Revoke;
use crate::args::{duration, whole_seconds};

const GRANT_HELP: &str = "\
The grant:
  It is released when COMMAND and all processes that it started have ended.
  The job gets FOLKMOOT_FENCING_TOKEN, the plugin's reply in FOLKMOOT_REPLY, and FOLKMOOT_GUARD in
  the form PATH=TOKEN, which `folkmoot set --guard` accepts.
  When the grant is about to end, every process of the job gets SIGTERM. SIGKILL follows after the
  grace period, or as soon as another session can have the grant. The exit code is then 75.";

pub(crate) const JOB_HELP: &str = "\
The job:
  It consists of COMMAND and all its descendants, including daemons. Its FOLKMOOT_* variables select
  the same cluster as this command.
  SIGTERM is passed on to the whole job. SIGINT, SIGHUP and SIGQUIT go to the process group of
  COMMAND, and other signals to COMMAND. Ignored signals stay ignored. Ctrl-Z pauses the whole job,
  but not the lease of the session.
  If this process is killed, the job is killed. If it is paused, the lease still ends the job.

Not covered:
  - Work that another service starts for the job, as with ssh, docker, systemd-run or at.
  - Processes that you may not signal, such as those of sudo. This command waits for them.
  - A SIGKILL for this process and its two `job-keeper` processes at once. It kills the process
    group of COMMAND, or only COMMAND at a terminal.
  - A pause of the whole machine. Guard important writes with FOLKMOOT_GUARD.";

const ITEM_HELP: &str = "\
The item:
  COMMAND gets it as JSON on its standard input, with FOLKMOOT_ATTEMPT, FOLKMOOT_FENCING_TOKEN and
  FOLKMOOT_GUARD. It stays reserved until COMMAND and all processes that it started have ended.
  After exit code 0, it is acknowledged. Otherwise, it returns to the queue after a growing delay.
  When the lease is about to end, the job gets SIGTERM, and SIGKILL before another worker can have
  the item. The worker continues after any outage.

Signals:
  SIGTERM lets the present job finish, and the worker then exits with 0. A second SIGTERM, or SIGINT,
  SIGHUP or SIGQUIT, is passed on to the job, and its item returns to the queue.

Example:
  folkmoot consume /queues/mail -- ./send.sh";

#[derive(Debug, Subcommand)]
pub(crate) enum Grants {
    /// Run a command while holding what a plugin grants, such as a lock or permits.
    ///
    /// OPERATION must reply with a token and a guard, as `acquire` of the standard recipes does,
    /// and the plugin must have an operation `release`, which takes that reply. For the items of a
    /// queue, use `folkmoot consume`.
    #[command(after_long_help = format!("{GRANT_HELP}\n\n{JOB_HELP}"))]
    Hold(Hold),
    /// Run a command while holding a lock.
    ///
    /// This is the short form of `folkmoot hold MOUNT acquire '{"name": NAME}'`. Inside a job that
    /// holds the same lock, it fails instead of waiting for itself. `folkmoot mount show MOUNT/NAME`
    /// prints who holds the lock.
    #[command(after_long_help = format!("{GRANT_HELP}\n\n{JOB_HELP}"))]
    Lock(Lock),
    /// Take a lock, a leadership or permits away from their holders.
    ///
    /// The holder is asked to stop. The next one gets the grant after its release, or once the
    /// holder's lease has certainly ended, which takes at most about two of its session timeouts. A
    /// holder that has not released by then loses its whole session.
    #[command(
        after_help = "Examples:\n  folkmoot revoke /locks/nightly\n  folkmoot revoke /semaphores/database --token 57"
    )]
    Revoke(Revoke),
    /// Run a command for each item of a queue.
    #[command(after_long_help = ITEM_HELP)]
    Consume(Consume),
}

impl Grants {
    pub(crate) fn has_job(&self) -> bool {
        matches!(
            self,
            Self::Hold(_) | Self::Consume(_) | Self::Lock(Lock { revoke: false, .. })
        )
    }
}

#[derive(Debug, Args)]
pub(crate) struct Hold {
    /// Path at which the plugin is mounted.
    pub(crate) mount: String,
    /// Name of the operation, usually `acquire`.
    pub(crate) operation: String,
    /// Arguments of the operation, usually JSON.
    #[arg(default_value = "{}")]
    pub(crate) payload: String,
    #[command(flatten)]
    pub(crate) run: WhileHeld,
}

#[derive(Debug, Args)]
pub(crate) struct Lock {
    /// The lock: the path at which the lock plugin is mounted, a slash, and a name, which can
    /// contain further slashes.
    #[arg(value_name = "MOUNT/NAME")]
    pub(crate) lock: String,
    /// Share the lock with others that also use this option.
    #[arg(long)]
    pub(crate) shared: bool,
    /// Deprecated: use `folkmoot revoke`.
    #[arg(long, hide = true, conflicts_with_all = ["command", "shared", "grace", "keep_on_signal"])]
    pub(crate) revoke: bool,
    /// Deprecated: use `folkmoot revoke --now`.
    #[arg(long, hide = true, requires = "revoke", conflicts_with = "command")]
    pub(crate) now: bool,
    #[command(flatten)]
    pub(crate) run: WhileHeld,
}

#[derive(Debug, Args)]
pub(crate) struct Consume {
    /// The queue: the path at which the queue plugin is mounted, a slash, and a name.
    #[arg(value_name = "MOUNT/NAME")]
    pub(crate) queue: String,
    /// Exit after this many runs of COMMAND, with the exit code of the last one.
    #[arg(long, value_name = "RUNS")]
    pub(crate) count: Option<u64>,
    /// Seconds after which the queue takes back an item that this worker has stopped extending.
    /// At least 1.5 times --session-timeout. [default: three times --session-timeout]
    #[arg(long, value_name = "SECONDS", value_parser = whole_seconds::<86_400>)]
    pub(crate) ack_timeout: Option<u64>,
    /// Seconds between SIGTERM and SIGKILL when the lease is about to end.
    #[arg(long, value_name = "SECONDS", default_value = "5", value_parser = duration)]
    pub(crate) grace: Duration,
    /// The command and its arguments.
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<std::ffi::OsString>,
}

/// The command to run, and its limits.
#[derive(Debug, Args)]
pub(crate) struct WhileHeld {
    /// Seconds to wait; 0 fails immediately if nothing can be granted. [default: no limit]
    #[arg(long, value_name = "SECONDS", value_parser = duration)]
    pub(crate) wait: Option<Duration>,
    /// Seconds between SIGTERM and SIGKILL when the grant is about to end.
    #[arg(long, value_name = "SECONDS", default_value = "5", value_parser = duration)]
    pub(crate) grace: Duration,
    /// Keep the grant if this process is stopped with SIGTERM, SIGINT, SIGHUP or SIGQUIT.
    ///
    /// The job gets the signal as usual, but the grant is not released, and the session is not
    /// closed. The session expires after --session-timeout. The standard recipes end the grant
    /// then; others can keep it for longer, for example until the machine has rebooted.
    /// The same applies if SIGTERM ends COMMAND, because a shutdown can signal it first.
    #[arg(long)]
    pub(crate) keep_on_signal: bool,
    /// The command and its arguments.
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<std::ffi::OsString>,
}
