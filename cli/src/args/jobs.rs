//! The arguments of the commands that supervise a job: `hold`, `lock` and `member join`.

use clap::Args;

use super::seconds;
use crate::commands::job::revoke::Revoke;

pub(super) const GRANT_HELP: &str = "\
The grant:
  It is released when COMMAND and all processes that it started have ended.
  The job gets FOLKMOOT_FENCING_TOKEN, the plugin's reply in FOLKMOOT_REPLY, and FOLKMOOT_GUARD in
  the form PATH=TOKEN, which `folkmoot set --guard` accepts.
  When the grant is about to end, every process of the job gets SIGTERM. SIGKILL follows after the
  grace period, or as soon as another session can have the grant. The exit code is then 75.";

pub(super) const JOB_HELP: &str = "\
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
    /// Take the lock away from its holders, instead of running a command.
    ///
    /// They are asked to stop. The next holder gets the lock after their release, or once their
    /// leases have certainly ended. This is the same as `folkmoot revoke`.
    #[arg(long, conflicts_with_all = ["command", "shared", "grace", "keep_on_signal"])]
    revoke: bool,
    /// With --revoke: do not wait for the holders. The next holder then starts while they may still
    /// work, and only guarded writes are safe.
    #[arg(long, requires = "revoke", conflicts_with = "command")]
    now: bool,
    #[command(flatten)]
    pub(crate) run: WhileHeld,
}

impl Lock {
    /// Returns the arguments of `folkmoot revoke`, if this command is its other form.
    pub(crate) fn as_revoke(&self) -> Option<Revoke> {
        self.revoke.then(|| Revoke {
            path: self.lock.clone(),
            token: None,
            now: self.now,
            wait: self.run.wait,
        })
    }
}

/// The command to run, and its limits.
#[derive(Debug, Args)]
pub(crate) struct WhileHeld {
    /// Seconds to wait; 0 fails immediately if nothing can be granted. [default: no limit]
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    wait: Option<f64>,
    /// Seconds between SIGTERM and SIGKILL when the grant is about to end.
    #[arg(long, value_name = "SECONDS", default_value_t = 5.0, value_parser = seconds)]
    pub(crate) grace: f64,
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

impl WhileHeld {
    pub(crate) fn wait(&self) -> Option<std::time::Duration> {
        self.wait.map(std::time::Duration::from_secs_f64)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Join {
    /// Name of the group. It is created if it does not exist.
    pub(crate) group: String,
    /// Id of the member, unique in the group.
    #[arg(long)]
    pub(crate) id: String,
    /// Address at which others reach the member.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) address: String,
    /// Location of the member, from the largest unit to the smallest, such as zone/rack.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) zone: String,
    /// Total weight of the partitions that the member can hold: up to four dimensions, separated by
    /// commas. [default: no limit]
    #[arg(long, value_delimiter = ',')]
    pub(crate) capacity: Vec<u64>,
    /// Metadata by which others can find the member. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = metadata)]
    pub(crate) meta: Vec<(String, String)>,
    /// Seconds for which the member's partitions wait for its return after COMMAND has exited, so
    /// that a restart moves nothing; at most 86400. [default: the offline delay of the map]
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub(crate) restart_delay: Option<f64>,
    /// Seconds between SIGTERM and SIGKILL when COMMAND has exited or the lease has expired.
    #[arg(long, value_name = "SECONDS", default_value_t = 5.0, value_parser = seconds)]
    pub(crate) grace: f64,
    /// The command and its arguments.
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<std::ffi::OsString>,
}

fn metadata(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    if key.is_empty() {
        return Err("the key is empty".to_owned());
    }
    Ok((key.to_owned(), value.to_owned()))
}
