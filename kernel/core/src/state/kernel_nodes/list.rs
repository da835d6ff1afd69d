//! The list of the kernel's nodes. A row has the name, the type of the value, the path, the feature
//! level, and the repair of a bad value (rule R76).

use core::fmt::Display;
use std::collections::BTreeMap;

use folkmoot_proto::capability::MountCapabilities;
use folkmoot_proto::cluster::ClusterRecord;
use folkmoot_proto::group::{GroupConfig, MemberRecord, MemberSpec};
use folkmoot_proto::import::{Record, Transfer};
use folkmoot_proto::limits::Limits;
use folkmoot_proto::partition::{
    Declined, HotKey, Merging, OnLoss, Origin, PolicyConfig, RangeLimits, Waiting,
};
use folkmoot_proto::plugin_history::Installations;
use folkmoot_proto::servers::FIRST_FEATURE_LEVEL;
use folkmoot_proto::session::Revocations;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::node::Repair::{Delete, Derived, Needless, Replace};
use super::node::{KernelNode, Kind};
use crate::state::checkpoint::{
    LEVEL_OF_CAPABILITIES, LEVEL_OF_CLUSTER_RECORD, LEVEL_OF_FAILURES, LEVEL_OF_GROUP_CHANGES,
    LEVEL_OF_IMPORT_RECORDS, LEVEL_OF_PLUGIN_HISTORY, LEVEL_OF_RANGES, LEVEL_OF_REPLICA_STATES,
    LEVEL_OF_REVOCATIONS, LEVEL_OF_SUSPENSIONS, LEVEL_OF_TRANSFERS, LEVEL_OF_UNMOUNTED,
};

/// The zxid and the time at which a subtree was closed. The time tells clusters apart.
pub type Closing = (u64, u64);
/// The tops of the subtrees that have another closing than their parents. An open one has none.
pub type Sides = BTreeMap<String, Option<Closing>>;

/// The recipe that has written the nodes which a removed mount leaves behind.
#[derive(Debug, Serialize, Deserialize)]
pub struct RemovedRecipe {
    pub name: String,
    pub state_version: u64,
}

/// Declares a function for each row, which returns its [`KernelNode`], and [`KINDS`].
macro_rules! kernel_nodes {
    ($(
        $(#[$doc:meta])*
        $name:ident($($part:ident),*): $type:ty = $pattern:literal, $level:expr, $repair:expr;
    )*) => {
        /// All kinds of nodes that have a value.
        pub const KINDS: &[Kind] = &[$(kernel_nodes!(@kind $name, $type, $pattern, $level, $repair)),*];
        $(
            $(#[$doc])*
            #[must_use]
            pub fn $name($($part: impl Display),*) -> KernelNode<$type> {
                let path = format_args!($pattern $(, $part = $part)*).to_string();
                KernelNode::new(kernel_nodes!(@kind $name, $type, $pattern, $level, $repair), path)
            }
        )*
    };
    (@kind $name:ident, $type:ty, $pattern:literal, $level:expr, $repair:expr) => {
        Kind {
            name: stringify!($name),
            pattern: $pattern,
            level: $level,
            repair: $repair,
            decodes: |value| serde_json::from_slice::<$type>(value).is_ok(),
        }
    };
}

// A row with `IgnoredAny` gets its type where it is used, from `KernelNode::holding`.
kernel_nodes! {
    cluster(): ClusterRecord = "/folkmoot/cluster", LEVEL_OF_CLUSTER_RECORD, Delete;
    /// The node exists from the beginning. Only its change needs the level.
    limits(): Limits = "/folkmoot/limits", LEVEL_OF_CLUSTER_RECORD,
        Replace("raise each limit again with `folkmoot cluster raise-limit`");
    server(id): IgnoredAny = "/folkmoot/servers/{id}", FIRST_FEATURE_LEVEL, Needless;
    /// The same as [`server`], only in clusters that the first release has created.
    first_server(id): IgnoredAny = "/folkmoot/members/{id}", FIRST_FEATURE_LEVEL, Needless;
    suspension(name): IgnoredAny = "/folkmoot/suspended/{name}", LEVEL_OF_SUSPENSIONS, Needless;
    revocations(session): Revocations = "/folkmoot/revocations/{session}", LEVEL_OF_REVOCATIONS,
        Replace("wait for the session to expire, which ends all its grants");

    mount(id): IgnoredAny = "/folkmoot/mounts/{id}", FIRST_FEATURE_LEVEL, Derived;
    capabilities(id): MountCapabilities = "/folkmoot/capabilities/{id}", LEVEL_OF_CAPABILITIES, Delete;
    component(digest): IgnoredAny = "/folkmoot/plugins/{digest}", FIRST_FEATURE_LEVEL, Derived;
    installations(digest): Installations = "/folkmoot/plugins/{digest}/installations",
        LEVEL_OF_PLUGIN_HISTORY, Delete;
    /// The only value that is not JSON: see `PreviousPlugin::encode`. Any bytes can be decoded.
    previous_plugin(user): IgnoredAny = "/folkmoot/previous/{user}", LEVEL_OF_PLUGIN_HISTORY, Needless;
    unmounted(hash): RemovedRecipe = "/folkmoot/unmounted/{hash}", LEVEL_OF_UNMOUNTED, Delete;
    detector(name): PolicyConfig = "/folkmoot/detectors/{name}", FIRST_FEATURE_LEVEL,
        Replace("run `folkmoot detector unset GROUP`, and then set the detector again");

    /// The value is empty until the group is configured: see [`super::group_config`].
    group(group): GroupConfig = "/folkmoot/groups/{group}", LEVEL_OF_GROUP_CHANGES,
        Replace("set the retention again with `folkmoot member retention`");
    /// The leader stores more than clients decode: see `StoredMember`.
    member(group, id): MemberRecord = "/folkmoot/groups/{group}/members/{id}", FIRST_FEATURE_LEVEL, Delete;
    live_member(group, id): MemberSpec = "/folkmoot/groups/{group}/live/{id}", FIRST_FEATURE_LEVEL,
        Replace("restart the member");
    /// It cannot be deleted, because a map without the node gives up data.
    on_loss(group): OnLoss = "/folkmoot/groups/{group}/on-loss", LEVEL_OF_REPLICA_STATES,
        Replace("set it again with `folkmoot partition configure GROUP --on-loss ACTION`");
    declined(group): Vec<Declined> = "/folkmoot/groups/{group}/declined", LEVEL_OF_FAILURES, Delete;
    waiting(group): Vec<Waiting> = "/folkmoot/groups/{group}/waiting", LEVEL_OF_FAILURES, Needless;
    range_limits(group): RangeLimits = "/folkmoot/groups/{group}/range-limits", LEVEL_OF_RANGES, Delete;
    merging(group): Vec<Merging> = "/folkmoot/groups/{group}/merging", LEVEL_OF_RANGES, Delete;
    abandoned_merges(group): Vec<(Merging, String)> = "/folkmoot/groups/{group}/abandoned-merges",
        LEVEL_OF_REPLICA_STATES, Needless;
    hot_keys(group): Vec<HotKey> = "/folkmoot/groups/{group}/hot-keys", LEVEL_OF_RANGES, Needless;
    origins(group): () = "/folkmoot/groups/{group}/origins", LEVEL_OF_RANGES, Needless;
    origin(group, id): Origin = "/folkmoot/groups/{group}/origins/{id}", LEVEL_OF_RANGES, Needless;

    import(number): Record = "/folkmoot/imports/{number}", LEVEL_OF_IMPORT_RECORDS, Delete;
    import_marks(number): Vec<u64> = "/folkmoot/imports/{number}/marks", LEVEL_OF_IMPORT_RECORDS, Delete;
    /// The node exists only while a subtree is closed, because each write below `/zk` decodes it.
    sides(): Sides = "/folkmoot/imports/sides", LEVEL_OF_TRANSFERS, Delete;
    /// The last import of a top, by the hash of its path.
    original(hash): Transfer = "/folkmoot/imports/originals/{hash}", LEVEL_OF_TRANSFERS, Delete;
}
