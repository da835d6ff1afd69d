//! The arguments of `folkmoot member`.

use std::time::Duration;

use clap::{Args, Subcommand};
use folkmoot_proto::limits::{PERMIT_MS_MAX, RESTART_DELAY_MS_MAX};

use crate::args::{cluster_duration, duration};
use crate::commands::job::args::JOB_HELP;

const PARTITIONS_HELP: &str = "\
With --partitions:
  COMMAND reads lines of the form EVENT PARTITION TOKEN KEY GUARD from file descriptor 3, and
  writes its replies to file descriptor 4:
    prepare         Catch up, and reply `ready PARTITION TOKEN`.
    cancelled       Stop catching up.
    assigned        Work on the partition, and pass GUARD to --guard for its writes.
                    If the work fails with its data intact, write `unserved PARTITION TOKEN`.
    revoked, lost   Stop that work, and then reply `released PARTITION TOKEN`.
    follow          Keep the replica up to date: another member owns the partition.
    dropped         Free the replica's data.
    split, merged   Use the replica for the partitions in the last word.
  At any time, COMMAND can write `failed PARTITION`, `give-back PARTITION`, `unready PARTITION`,
  `key COST KEY`, `load PARTITION LOAD` or `member-load LOAD`.
  A release can take about half of --session-timeout. If it takes longer, or the lease is not
  renewed, the job ends before another member owns the partition.

With --data-events, these events come too, and need no reply:
    held            At the start: keep the data of KEY.
    started         After the last `held`: delete all other data before you read on.
    data            Before `prepare`: the last word is `empty`, `behind` or `current`.
    source          Before `prepare`: the owner's token, id and address, or `0 - -`.

With --follower-events too, COMMAND can replicate its writes:
    ticket          Before `prepare`: send the last word to the owner with each request for a copy.
    follower        After `assigned` and each change: a replica that each write must reach.
    followers       The end of that list: the last word is the least number of ready replicas.
    withdrawn       The result of the line `withdraw PARTITION TOKEN INCARNATION NUMBER`.";

#[derive(Debug, Subcommand)]
pub(crate) enum Member {
    /// Run a command as a member of a group.
    ///
    /// The member joins before COMMAND starts, and stays in the group while this command's session
    /// lives. The environment of COMMAND contains FOLKMOOT_GROUP, FOLKMOOT_MEMBER,
    /// FOLKMOOT_INCARNATION, and FOLKMOOT_GUARD in the form PATH=TOKEN, a guard that holds while
    /// this incarnation of the member lives.
    ///
    /// When COMMAND exits, the processes that it left get SIGTERM, and SIGKILL after the grace
    /// period. The session is closed when all have ended. When the lease of the session expires,
    /// other members may take over the work: the whole job is then stopped in the same way.
    ///
    /// After a clean stop, the member's partitions move immediately. A stop is clean after SIGTERM,
    /// SIGINT, SIGHUP or SIGQUIT, or if COMMAND exits with 0 or 143. After any other end, they wait
    /// for a restart with the same id, for the offline delay of their map. A map with `--holds-data false`
    /// never waits.
    #[command(after_long_help = format!("{PARTITIONS_HELP}\n\n{JOB_HELP}"))]
    Join(Join),
    /// List the members of a group.
    List {
        /// Name of the group.
        group: String,
        /// Omit members that are gone.
        #[arg(long)]
        live: bool,
    },
    /// Print the members of a group, and then their changes, until interrupted.
    ///
    /// The command outlasts pauses and outages, and prints each change once. If no server has the
    /// missed changes any more, it fails with `compacted`. But if its session has survived, it prints
    /// a warning and the members that differ, and continues.
    Watch(Watch),
    /// Drain a member: move its partitions away, and assign no new ones, even after a restart.
    ///
    /// The command returns when the drain has begun, and says what it waits for. The member keeps each
    /// replica until another one is ready. If no member can take it, add one, lower the map's
    /// --replicas, or stop the member.
    Drain(OneMember),
    /// Undo `drain`: allow partitions on the member again.
    Undrain(OneMember),
    /// Cordon a member: it keeps its partitions, and gets no new ones, even after a restart.
    Cordon(OneMember),
    /// Undo `cordon`: allow new partitions on the member again.
    Uncordon(OneMember),
    /// Remove the record of a member that is gone.
    #[command(alias = "forget")]
    Remove(OneMember),
    /// Show or set how long a group keeps the records of members that are gone.
    ///
    /// The time begins at the end of a member's offline delay. A member stays while it holds
    /// partitions, while partitions are pinned or restricted to it, or if an operator has drained it.
    #[command(after_help = "Example: folkmoot member retention workers 10m")]
    Retention(super::retention::Retention),
    /// Check whether members can be stopped together, and if so, get a permit to stop them.
    ///
    /// They can if each of their partitions keeps a ready replica on another member. If not, the
    /// reasons are printed, and the exit code is 1. While the permit is valid, later checks count
    /// these members as stopped.
    #[command(after_help = "Example: folkmoot member safe-to-stop shards w1 w2 --for 120")]
    SafeToStop {
        /// Name of the group, which must have a partition map.
        group: String,
        /// Ids of the members.
        #[arg(required = true)]
        ids: Vec<String>,
        /// Seconds for which the permit is valid; at most 3600.
        #[arg(long = "for", value_name = "SECONDS", default_value = "60", value_parser = cluster_duration::<0, PERMIT_MS_MAX>)]
        ttl: Duration,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Watch {
    /// Name of the group.
    pub(crate) group: String,
    /// Exit after this many changes.
    #[arg(long, value_name = "CHANGES")]
    pub(crate) count: Option<u64>,
    /// If the servers have discarded the missed changes, always print the members that differ, and continue.
    #[arg(long)]
    pub(crate) resync: bool,
    /// If the servers have discarded the missed changes, always fail.
    #[arg(long, conflicts_with = "resync")]
    pub(crate) no_resync: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct OneMember {
    /// Name of the group.
    pub(crate) group: String,
    /// Id of the member.
    pub(crate) id: String,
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
    /// Let COMMAND own partitions: it reads events from file descriptor 3, and replies on file
    /// descriptor 4.
    #[arg(long)]
    pub(crate) partitions: bool,
    /// With --partitions: also send the events `held`, `started`, `data` and `source`, for a COMMAND
    /// that stores data.
    #[arg(long, requires = "partitions")]
    pub(crate) data_events: bool,
    /// With --data-events: also send the events `ticket`, `follower`, `followers` and `withdrawn`, for
    /// a COMMAND that replicates its writes.
    #[arg(long, requires = "data_events")]
    pub(crate) follower_events: bool,
    /// With --partitions: seconds for which COMMAND can leave events unread before it is stopped.
    #[arg(long, value_name = "SECONDS", default_value = "60", value_parser = duration, requires = "partitions")]
    pub(crate) read_timeout: Duration,
    /// Seconds to wait if another session still has the id, as after a crash, or if a restored
    /// cluster grants nothing yet; 0 fails immediately. [default: three timeouts of the other
    /// session, counted again after a leader change; no limit after a restore]
    #[arg(long, value_name = "SECONDS", value_parser = duration)]
    pub(crate) wait: Option<Duration>,
    /// Seconds for which the member's partitions wait for its return after COMMAND has exited, so
    /// that a restart moves nothing; at most 86400. A map that holds no data never waits.
    /// [default: 0 after a clean stop, and otherwise the offline delay of the map]
    #[arg(long, value_name = "SECONDS", value_parser = cluster_duration::<0, RESTART_DELAY_MS_MAX>)]
    pub(crate) restart_delay: Option<Duration>,
    /// Seconds between SIGTERM and SIGKILL when COMMAND has exited or must be stopped.
    #[arg(long, value_name = "SECONDS", default_value = "5", value_parser = duration)]
    pub(crate) grace: Duration,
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
