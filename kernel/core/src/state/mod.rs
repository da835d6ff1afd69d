//! The replicated state, the leader's overlay on it, and the application of effects.
//!
//! - [`State`] is the committed state. [`Speculative`] adds an overlay with the transactions that
//!   the leader has executed and not yet applied.
//! - [`View`] reads either of them. Everything that a transaction depends on is read through it.
//! - [`ApplyError`]: the same code applies effects to both (rule R5), and it is strict (rule R6).

mod applied;
mod apply;
mod checkpoint;
pub mod chronicle;
mod committed;
mod delta;
mod description;
mod ended;
mod entry;
mod first_release;
pub mod founding;
pub mod kernel_nodes;
mod key;
mod loan;
mod map_copy;
pub mod progress;
mod record;
mod recorded;
mod recount;
mod replies;
mod size;
mod slots;
mod span;
mod speculative;
mod store;
pub mod team_sums;
mod tree;
pub mod usage;
mod value;
mod view;
mod views;

pub use applied::{AppliedTxn, ChangedAcls, NodeChange, Notice, SharedAcl};
pub use apply::{ApplyError, NodeProblem, Stamp, ephemeral_bytes};
pub use checkpoint::LEVEL_OF_CLUSTER_RECORD;
pub(crate) use checkpoint::{
    LEVEL_OF_ACCESS, LEVEL_OF_AUDITED_RIGHTS, LEVEL_OF_CAPABILITIES, LEVEL_OF_CATCH_UPS,
    LEVEL_OF_CEILINGS, LEVEL_OF_FAILURES, LEVEL_OF_GATEWAY_NAMES, LEVEL_OF_GROUP_CHANGES,
    LEVEL_OF_HIDDEN_MAPS, LEVEL_OF_IMPORT_RECORDS, LEVEL_OF_IMPORTS, LEVEL_OF_LARGE_WRITES,
    LEVEL_OF_MOVE_REASONS, LEVEL_OF_NODE_WRITES, LEVEL_OF_PLUGIN_HISTORY, LEVEL_OF_PLUGIN_LOGS,
    LEVEL_OF_RANGES, LEVEL_OF_REMOVALS, LEVEL_OF_REPLICA_STATES, LEVEL_OF_REVOCATIONS,
    LEVEL_OF_SAMPLES, LEVEL_OF_SEEN, LEVEL_OF_SHARING, LEVEL_OF_SUSPENSIONS, LEVEL_OF_SYNC,
    LEVEL_OF_TRANSFERS, LEVEL_OF_UNMOUNTED,
};
pub use committed::{Position, State};
pub use delta::{Delta, UnsortedDelta};
pub use description::NodeLayout;
pub use folkmoot_proto::servers::FEATURE_LEVEL;
pub(crate) use key::common_prefix;
pub use key::{BadKey, Due, Key, PathKey, compare_paths, is_within};
pub(crate) use loan::{Lender, Loan};
pub use record::RestoreError;
pub(crate) use recorded::{decode_recorded, encode_recorded};
pub use recount::Miscount;
pub(crate) use recount::Recount;
pub use size::copied_bytes;
pub(crate) use size::{ITEM_BYTES, PARTITION_BYTES, PARTITION_RECORD_BYTES, record_bytes};
pub use span::Span;
pub(crate) use speculative::Records;
pub use speculative::{Savepoint, Speculative};
pub(crate) use store::is_scheduled_catch_up;
pub use value::{
    Component, Counters, Directory, EventQueue, Mount, Node, NodeFixed, NodeRecord, SealedUpload,
    Session, Space, StoredCompletion, StoredReply, Timer, Upload, Value, Wait, ZooKeeperCounters,
    event_bytes, reply_bytes,
};
pub use view::View;
pub use views::{NodeVisitor, TooManyViews, ViewId, ViewRecords};
