//! The command line of `folkmoot partition`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use folkmoot_admin::inspect::ranges::KeyHash;
use folkmoot_proto::limits::{MAP_DELAY_MS_MAX, PREPARE_MS_MIN};

use super::choice::{Choice, one, several};
use crate::args::{cluster_duration, plugin_text};

#[derive(Debug, Subcommand)]
pub(crate) enum Partition {
    /// Create the partition map of a group, and the group if it does not exist.
    #[command(after_help = "Example: folkmoot partition create shards --ranges 96 --replicas 2")]
    Create(Create),
    /// Add partitions to a map of names, while its members run.
    #[command(after_help = "Example: folkmoot partition add tenants acme globex --label eu")]
    Add(Add),
    /// Remove named partitions from a map, once their owners have released them.
    ///
    /// An owner that does not answer loses its partition after the map's revoke timeout and the end
    /// of its lease. A drop cannot be cancelled. When the command returns, no member acts as the
    /// owner, and the names can be added again.
    #[command(after_help = "Example: folkmoot partition drop tenants acme globex")]
    Drop(DropNames),
    /// List the groups that have a partition map.
    #[command(after_help = "Example: folkmoot partition list")]
    List,
    /// Show a map: members by zone, their partitions, and moves in progress.
    #[command(after_help = "Example: folkmoot partition map shards --watch --svg shards.svg")]
    Map(Map),
    /// Show the moves, splits and merges that a policy would make, with reasons and cost, without making them.
    #[command(after_help = "Example: folkmoot partition plan shards --policy sticky-balanced")]
    Plan {
        /// Name of the group.
        group: String,
        #[command(flatten)]
        policy: Policy,
    },
    /// Explain why a partition is where it is, and which members can own it.
    #[command(after_help = "Example: folkmoot partition explain shards 17")]
    Explain {
        /// Name of the group.
        group: String,
        /// Id or name of the partition. Write name=7 for a name that is also an id.
        #[arg(value_parser = one)]
        partition: Choice,
    },
    /// Move a partition to the given members; the first one becomes the owner.
    ///
    /// With fewer members than the map has replicas, present replicas keep the other places: name one
    /// follower to change only the owner. The command returns when the move has begun. Such a move does
    /// not count against the budget of the map.
    #[command(after_help = "Example: folkmoot partition move shards 17 w4 w5")]
    Move {
        /// Name of the group.
        group: String,
        /// Id or name of the partition. Write name=7 for a name that is also an id.
        #[arg(value_parser = one)]
        partition: Choice,
        /// Ids of the members, the new owner first.
        #[arg(required = true)]
        members: Vec<String>,
    },
    /// Cancel a move. Possible until the owner is asked to release the partition.
    #[command(after_help = "Example: folkmoot partition cancel shards 17")]
    Cancel {
        #[command(flatten)]
        chosen: OnePartition,
        /// Fail unless the map, which is read just before cancelling, shows a move with this id.
        /// The id changes when the partition gets a new owner.
        #[arg(long = "move", value_name = "ID")]
        move_id: Option<u64>,
    },
    /// Give up the newest data of partitions that wait for it, so that they get an owner again.
    ///
    /// The least outdated replica becomes the owner, or else an empty one, so acknowledged writes can
    /// be lost. If you can, start the awaited member instead: `partition map` names it.
    #[command(after_help = "Example: folkmoot partition accept-loss shards --member w1")]
    AcceptLoss(AcceptLoss),
    /// Stop rebalancing a map, or keep only the given partitions where they are.
    #[command(after_help = "Example: folkmoot partition freeze shards")]
    Freeze(MapOrPartitions),
    /// Undo `freeze` for a map, or for the given partitions.
    #[command(after_help = "Example: folkmoot partition unfreeze shards 0-7")]
    Unfreeze(MapOrPartitions),
    /// Approve the plan that waits for approval, or resume a policy that was stopped.
    #[command(after_help = "Example: folkmoot partition approve shards")]
    Approve {
        /// Name of the group.
        group: String,
    },
    /// Split a range in half, or at given hashes. The owner keeps the parts, with new tokens.
    #[command(after_help = "Example: folkmoot partition split shards 17")]
    Split(Split),
    /// Merge two neighbouring ranges into a new one.
    ///
    /// The first range moves to the members of the second one. The command waits until the merge is
    /// done, and fails if it is abandoned.
    #[command(after_help = "Example: folkmoot partition merge shards 17 18")]
    Merge(Merge),
    /// Pin partitions to a member, the only one that can own them, or unpin them.
    #[command(after_help = "Example: folkmoot partition pin shards 0-3 --to w1")]
    Pin {
        /// Name of the group.
        group: String,
        /// Partitions, as N, N-M or NAME.
        #[arg(required = true, value_name = "PARTITIONS", value_parser = several)]
        partitions: Vec<Choice>,
        /// Id of the member; without it, the partitions are unpinned.
        #[arg(long, value_name = "MEMBER")]
        to: Option<String>,
    },
    /// Set properties of partitions: weights, move cost, label, and the members that can hold them.
    #[command(
        after_help = "Example: folkmoot partition set shards 0-3 --weight 4,100 --label acme/eu"
    )]
    Set(Set),
    /// Change the configuration of a map. Options that are not given keep their values.
    ///
    /// The new values also apply to moves that wait. With a new policy, the command reports whether
    /// its first plan waits for approval.
    #[command(after_help = "Example: folkmoot partition configure shards --policy rendezvous")]
    Configure {
        /// Name of the group.
        group: String,
        #[command(flatten)]
        options: Options,
    },
    /// Return a map to its previous policy and that policy's configuration. Other settings stay.
    #[command(after_help = "Example: folkmoot partition rollback shards")]
    Rollback {
        /// Name of the group.
        group: String,
    },
    /// Remove a whole partition map. All members of the group must be gone.
    #[command(after_help = "Example: folkmoot partition remove shards")]
    Remove {
        /// Name of the group.
        group: String,
    },
    /// Show which member owns the partition of each key.
    #[command(after_help = "Example: folkmoot partition route shards user:17 user:18")]
    Route {
        /// Name of the group.
        group: String,
        /// Keys to look up.
        #[arg(required = true)]
        keys: Vec<String>,
    },
    /// Compare rebalancers offline, without a cluster.
    ///
    /// Each policy gets the same churn. The table compares its moves with the fewest possible, and
    /// shows how even the load is afterwards. If the kernel would refuse a plan of your own
    /// component, the reason is below the table.
    #[command(
        after_help = "Example: folkmoot partition simulate --churn zone-loss --policy mine.wasm"
    )]
    Simulate(Simulate),
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Name of the group.
    pub(crate) group: String,
    /// Divide the hashes of keys into this many ranges, one for each partition.
    #[arg(long, value_name = "COUNT", required_unless_present = "name")]
    pub(crate) ranges: Option<u32>,
    /// Create a partition with this name, instead of ranges. Can be repeated.
    #[arg(long, value_name = "NAME", conflicts_with = "ranges")]
    pub(crate) name: Vec<String>,
    #[command(flatten)]
    pub(crate) options: Options,
}

#[derive(Debug, Args)]
pub(crate) struct Add {
    /// Name of the group.
    pub(crate) group: String,
    /// Names of the new partitions; at most 4096.
    #[arg(required = true)]
    pub(crate) names: Vec<String>,
    /// Label of the new partitions, for policies and operators.
    #[arg(long)]
    pub(crate) label: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct DropNames {
    /// Name of the group.
    pub(crate) group: String,
    /// Names of the partitions, never their ids; at most 4096.
    #[arg(required = true)]
    pub(crate) names: Vec<String>,
    /// Return when the drop has begun, while owners may still serve the partitions.
    #[arg(long)]
    pub(crate) no_wait: bool,
}

#[derive(Debug, Default, Args)]
pub(crate) struct Options {
    /// Replicas of each partition, including the owner; 1 to 7. [new maps: 1]
    #[arg(long, value_name = "COUNT")]
    pub(crate) replicas: Option<u32>,
    /// Whether the members hold the only copies of the data. `true` selects `--on-loss wait`, and 300
    /// seconds as the offline delay and the prepare timeout. `false` selects no offline delay: a
    /// partition never waits for a member, and no loss is reported. [new maps: not set]
    #[arg(long, value_name = "BOOL")]
    pub(crate) holds_data: Option<bool>,
    /// Ready replicas that a write needs, including the owner; 1 to --replicas. If followers hang,
    /// the owner can continue without them only while this many ready replicas remain. [new maps:
    /// 2, or 1 with one replica]
    #[arg(long, value_name = "COUNT")]
    pub(crate) min_replicas: Option<u32>,
    #[command(flatten)]
    pub(crate) policy: Policy,
    /// Promote a replica only after its member has reported it ready. With `false`, every replica
    /// counts as ready, for members that send no reports. [new maps: true]
    #[arg(long, value_name = "BOOL")]
    pub(crate) readiness: Option<bool>,
    /// Seconds for which the partitions of an absent member wait for its return, unless the map holds no
    /// data; 0 to 86400.
    /// [new maps: 30, or as --holds-data selects]
    #[arg(long, value_name = "SECONDS", value_parser = cluster_duration::<0, MAP_DELAY_MS_MAX>)]
    pub(crate) offline_delay: Option<Duration>,
    /// What happens if the member with a partition's newest data does not return in time.
    /// [new maps: continue, or as --holds-data selects]
    #[arg(long, value_name = "ACTION")]
    pub(crate) on_loss: Option<LossAction>,
    /// Seconds for a new replica to catch up; 0.1 to 86400.
    /// [new maps: 60, or as --holds-data selects]
    #[arg(long, value_name = "SECONDS", value_parser = cluster_duration::<PREPARE_MS_MIN, MAP_DELAY_MS_MAX>)]
    pub(crate) prepare_timeout: Option<Duration>,
    /// Seconds for an owner to release a partition before it is taken by force; 0 to 86400.
    /// [new maps: 10]
    #[arg(long, value_name = "SECONDS", value_parser = cluster_duration::<0, MAP_DELAY_MS_MAX>)]
    pub(crate) revoke_timeout: Option<Duration>,
    /// Seconds that a partition stays with its owner before it can move for balance; 0 to 86400.
    /// [new maps: 0]
    #[arg(long, value_name = "SECONDS", value_parser = cluster_duration::<0, MAP_DELAY_MS_MAX>, alias = "residence")]
    pub(crate) min_residence: Option<Duration>,
    /// Maximum number of moves in progress in the map; 1 to 4096. [new maps: 256]
    #[arg(long, value_name = "COUNT", alias = "moves")]
    pub(crate) max_moves: Option<u32>,
    /// Maximum number of moves in progress to or from one member; 1 to 4096. [new maps: 32]
    #[arg(long, value_name = "COUNT", alias = "member-moves")]
    pub(crate) max_moves_per_member: Option<u32>,
    /// Moves for balance that can begin per minute; 0 to 1000000. [new maps: 1000]
    #[arg(long, value_name = "COUNT")]
    pub(crate) balance_per_minute: Option<u32>,
    /// Moves of partitions without an owner that can begin per minute; 1 to 1000000.
    /// [new maps: 100000]
    #[arg(long, value_name = "COUNT")]
    pub(crate) recovery_per_minute: Option<u32>,
    /// Percentage of the partitions that the first plan of a new policy can move without approval;
    /// 0 to 100. [new maps: 30]
    #[arg(long, value_name = "PERCENT")]
    pub(crate) approval_percent: Option<u32>,
    /// Let the policy merge ranges, down to this many partitions. [new maps: fixed ranges]
    #[arg(long, value_name = "COUNT")]
    pub(crate) min_partitions: Option<u32>,
    /// Let the policy split ranges, up to this many partitions. [new maps: fixed ranges]
    #[arg(long, value_name = "COUNT")]
    pub(crate) max_partitions: Option<u32>,
    /// Remove --min-partitions and --max-partitions, so that the policy neither splits nor merges.
    #[arg(long, conflicts_with_all = ["min_partitions", "max_partitions"])]
    pub(crate) fixed_ranges: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum LossAction {
    /// Promote the least outdated replica, or else an empty one.
    Continue,
    /// Leave the partition without an owner, until the member returns or you run `accept-loss`.
    Wait,
}

#[derive(Debug, Args)]
pub(crate) struct AcceptLoss {
    /// Name of the group.
    pub(crate) group: String,
    /// Partitions, as N, N-M or NAME. [default: all that wait for an absent member, unless --use
    /// has chosen their copy]
    #[arg(value_name = "PARTITIONS", value_parser = several)]
    pub(crate) partitions: Vec<Choice>,
    /// Give up only the data of this member, even if it is alive.
    #[arg(long, value_name = "ID")]
    pub(crate) member: Option<String>,
    /// Also give up the outdated copies of absent members, so that partitions can continue from a worse
    /// copy, or start empty.
    #[arg(long)]
    pub(crate) outdated_too: bool,
    /// Let only the outdated copies of this member take over, and wait for it without a time limit. Name
    /// the partitions, or pass --member to select those in which its copy is the best. A later `accept-loss`
    /// that names the partitions ends that choice.
    #[arg(long = "use", value_name = "MEMBER", conflicts_with = "outdated_too")]
    pub(crate) successor: Option<String>,
    /// Show which copies would take over, and change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Split {
    #[command(flatten)]
    pub(crate) chosen: OnePartition,
    /// First hash of a new part, in 16 hexadecimal digits. Up to 15, separated by commas.
    #[arg(long, value_name = "HASH", value_delimiter = ',')]
    pub(crate) at: Vec<KeyHash>,
}

#[derive(Debug, Args)]
pub(crate) struct Merge {
    /// Name of the group.
    pub(crate) group: String,
    /// Id of the range that moves.
    pub(crate) partition: u32,
    /// Id of its neighbour, whose members get the merged range.
    pub(crate) into: u32,
    /// Return when the merge has begun.
    #[arg(long)]
    pub(crate) no_wait: bool,
}

#[derive(Debug, Default, Args)]
pub(crate) struct Policy {
    /// Standard or installed rebalancer: NAME, NAME@VERSION, or the first digits of its digest. With
    /// `none`, the kernel replaces missing owners and replicas and completes drains, but does not
    /// balance.
    #[arg(long)]
    pub(crate) policy: Option<String>,
    /// Configuration of the policy.
    #[arg(long = "config", alias = "policy-config", value_name = "JSON", value_parser = plugin_text)]
    pub(crate) policy_config: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Map {
    /// Name of the group.
    pub(crate) group: String,
    /// Also write the map to this file, as a picture.
    #[arg(long, value_name = "FILE")]
    pub(crate) svg: Option<PathBuf>,
    /// Show the map again after each change, until interrupted.
    #[arg(long)]
    pub(crate) watch: bool,
    /// With --watch, exit after this many changes.
    #[arg(long, value_name = "CHANGES", requires = "watch")]
    pub(crate) count: Option<u64>,
}

#[derive(Debug, Args)]
pub(crate) struct OnePartition {
    /// Name of the group.
    pub(crate) group: String,
    /// Id or name of the partition. Write name=7 for a name that is also an id.
    #[arg(value_parser = one)]
    pub(crate) partition: Choice,
}

#[derive(Debug, Args)]
pub(crate) struct MapOrPartitions {
    /// Name of the group.
    pub(crate) group: String,
    /// Partitions, as N, N-M or NAME. [default: the whole map]
    #[arg(value_name = "PARTITIONS", value_parser = several)]
    pub(crate) partitions: Vec<Choice>,
}

#[derive(Debug, Args)]
#[group(skip)]
#[command(group = clap::ArgGroup::new("what").required(true).multiple(true))]
pub(crate) struct Set {
    /// Name of the group.
    pub(crate) group: String,
    /// Partitions, as N, N-M or NAME.
    #[arg(required = true, value_name = "PARTITIONS", value_parser = several)]
    pub(crate) partitions: Vec<Choice>,
    /// Weight of each replica: up to four dimensions, separated by commas.
    #[arg(long, value_delimiter = ',', group = "what")]
    pub(crate) weight: Vec<u64>,
    /// Cost of moving a replica, in a unit of your choice.
    #[arg(long, value_name = "COST", group = "what")]
    pub(crate) move_cost: Option<u64>,
    /// Label for policies and operators, such as a tenant and a region. An empty one removes it.
    #[arg(long, group = "what")]
    pub(crate) label: Option<String>,
    /// Allow only these members to hold the partitions; separated by commas.
    #[arg(long, value_delimiter = ',', value_name = "MEMBERS", group = "what")]
    pub(crate) allow: Vec<String>,
    /// Allow all members to hold the partitions.
    #[arg(long, conflicts_with = "allow", group = "what")]
    pub(crate) allow_all: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Simulate {
    /// Number of members at the beginning.
    #[arg(long, default_value_t = 12, value_parser = number::<2_000>)]
    pub(crate) members: usize,
    /// Number of partitions.
    #[arg(long, default_value_t = 240, value_parser = number::<200_000>)]
    pub(crate) partitions: usize,
    /// Trace of joins, failures and other changes: its name, or `all`.
    #[arg(long, value_name = "TRACE", default_value = "all")]
    pub(crate) churn: String,
    /// Trace of a skewed load, under which policies can split and merge: its name, or `all`.
    #[arg(long, value_name = "TRACE", conflicts_with = "churn")]
    pub(crate) load: Option<String>,
    /// Policy: a standard one, the model of one from another system, the file of your own component,
    /// or `all`. Can be repeated. A file alone is compared with all others. [default: all]
    #[arg(long, value_name = "POLICY")]
    pub(crate) policy: Vec<String>,
    /// Configuration of your own component.
    #[arg(long, value_name = "JSON", value_parser = plugin_text, requires = "policy")]
    pub(crate) config: Option<String>,
    /// Seed of the random numbers.
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    /// Directory for a picture of each trace, with the load of the members and the moves over time.
    #[arg(long, value_name = "DIR")]
    pub(crate) svg: Option<PathBuf>,
}

fn number<const MOST: usize>(text: &str) -> Result<usize, String> {
    let number = text.parse().ok();
    let number = number.filter(|number| (1..=MOST).contains(number));
    number.ok_or_else(|| format!("{text:?} is not a number between 1 and {MOST}"))
}
