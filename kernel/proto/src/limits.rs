//! All limits, with their reasons; `docs/reference/limits.md` lists them for users. Those in [`Limits`] are
//! set when a cluster is created, and can be raised later. The others are part of the protocol.

/// The node with the present [`Limits`], as JSON.
pub const LIMITS: &str = "/folkmoot/limits";

/// Bytes in a path, so that it fits into a key of a checkpoint, and into a chunk of a listing.
pub const PATH_BYTES_MAX: usize = 32 * 1024;
/// Bytes in a component of a path. Only the length of the path limits it.
pub const NAME_BYTES_MAX: usize = PATH_BYTES_MAX - 1;
/// Components in a path. Only the length of the path limits them.
pub const PATH_DEPTH_MAX: usize = PATH_BYTES_MAX / 2;
/// Bytes in a [short path](crate::NodePath::is_short).
pub const SHORT_PATH_BYTES_MAX: usize = 1024;
/// Bytes in a component of a short path, and in the name of a timer or a component.
pub const SHORT_NAME_BYTES_MAX: usize = 255;
/// Components in a short path.
pub const SHORT_PATH_DEPTH_MAX: usize = 32;
/// Entries in an access control list: more than a request of 1 MiB can have.
pub const ACL_ENTRIES_MAX: usize = 64 * 1024;
/// Operations in a `multi`: more than ZooKeeper's protocol can put into 1 MiB.
pub const MULTI_OPERATIONS_MAX: usize = 64 * 1024;
/// Bytes in a value that a ZooKeeper client writes, unless [`Limits::value_bytes_max`] is higher, or
/// below its default. The gateway's limit for requests usually applies first.
pub const ZOOKEEPER_VALUE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Ephemeral nodes of a ZooKeeper client's session, unless [`Limits::session_ephemerals_max`] is
/// below its default.
pub const ZOOKEEPER_EPHEMERALS_MAX: usize = 1_000_000;
/// The longest time to live of a node, in milliseconds: almost 35 years, as in ZooKeeper.
pub const TTL_MS_MAX: u64 = (1 << 40) - 1;
/// Paths that one read names. A server sorts and checks them within a few milliseconds.
pub const READ_PATHS_MAX: usize = 16 * 1024;
/// Bytes in these paths together.
pub const READ_PATH_BYTES_MAX: usize = 1024 * 1024;
/// Guards in a request.
pub const GUARDS_MAX: usize = 16;
/// Bytes of payload after which a batch is closed. A larger transaction gets a batch of its own.
pub const BATCH_BYTES_TARGET: usize = 256 * 1024;
/// Transactions in a batch.
pub const BATCH_TXNS_MAX: usize = 4096;
/// Bytes in a frame: a transaction of the maximum size, and its envelope.
pub const FRAME_BYTES_MAX: usize = 5 * 1024 * 1024;
/// Bytes of a frame that are reserved for everything besides the transaction or request in it.
pub const FRAME_ENVELOPE_BYTES: usize = 256 * 1024;
/// Bytes in a request, as [`request_bytes`](crate::client::request_bytes) counts them.
pub const REQUEST_BYTES_MAX: usize = FRAME_BYTES_MAX - FRAME_ENVELOPE_BYTES;
/// Bytes in a chunk of a listing, a snapshot or an upload.
pub const CHUNK_BYTES_MAX: usize = 64 * 1024;
/// Bytes in the name of a plugin's operation.
pub const OPERATION_NAME_BYTES_MAX: usize = 128;
/// Effects in a transaction, except that of a ZooKeeper client. The end of a native session always
/// fits (rule R32).
pub const TXN_EFFECTS_MAX: usize = 32 * 1024;

/// The minimum size of a log segment. An entry must fit into one segment, and the largest
/// transaction has 4.75 MiB.
pub const SEGMENT_BYTES_MIN: u64 = 8 * 1024 * 1024;
/// The maximum size of a log segment. Filling a larger one with zeros takes seconds on a slow disk.
pub const SEGMENT_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// Bytes of log that a leader keeps for a server that is catching up, although a checkpoint covers
/// them. A checkpoint is taken every 64 MiB. A snapshot can therefore take as long as ten
/// checkpoints, and the server can still continue from the log. Beyond the limit, the server needs
/// another snapshot.
pub const LOG_KEPT_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// Installed components. Every server keeps the machine code of each one in memory.
pub const COMPONENTS_MAX: usize = 4096;
/// Uploads of a session that are not installed yet: operators install a few plugins at a time.
pub const SESSION_UPLOADS_MAX: usize = 8;
/// Uploads of all sessions that are not installed yet.
pub const UPLOADS_MAX: usize = 64;
/// The minimum number of bytes in a chunk of an upload, except the last one. The memory that an
/// upload takes is thus close to its size.
pub const UPLOAD_CHUNK_BYTES_MIN: usize = 4096;
/// Milliseconds on the log clock for which an upload is kept after its last chunk. A chunk takes
/// one round trip, and a disconnected client returns within its session's timeout.
pub const UPLOAD_IDLE_MS_MAX: u64 = 60_000;
/// The longest comparison of a plugin with a candidate, in milliseconds.
pub const SHADOW_MS_MAX: u64 = 600_000;

/// Groups in the cluster.
pub const GROUPS_MAX: usize = 1024;
/// Members in a group, including those that have left and are not forgotten.
pub const GROUP_MEMBERS_MAX: usize = 10_000;
/// The longest time for which a group can keep a member that is gone, in milliseconds: a week.
pub const RETENTION_MS_MAX: u64 = 7 * 24 * 60 * 60 * 1000;
/// Bytes in the name of a group, and in the id of a member.
pub const GROUP_NAME_BYTES_MAX: usize = 128;
/// Groups that one session can join. The records that its end changes then fit into one transaction
/// (rule R32).
pub const SESSION_MEMBERSHIPS_MAX: usize = 16;
/// Bytes in the address of a member, in its zone, and in the label of a partition.
pub const MEMBER_TEXT_BYTES_MAX: usize = 128;
/// Dimensions of a member's capacity and of a partition's weight.
pub const MEMBER_CAPACITIES_MAX: usize = 4;
/// Entries in a member's metadata.
pub const MEMBER_META_MAX: usize = 64;
/// Bytes in a member's metadata, keys and values together.
pub const MEMBER_META_BYTES_MAX: usize = 16 * 1024;
/// The maximum number of bytes that the end of a session writes for a member, besides the path of
/// its record.
pub const MEMBER_RECORD_BYTES_MAX: usize = 1024;
/// The longest time for which a member can ask its partitions to wait during a restart, in
/// milliseconds: one day.
pub const RESTART_DELAY_MS_MAX: u64 = 24 * 60 * 60 * 1000;

/// The minimum for [`Limits::txn_bytes_max`]. One transaction must hold the permits of a partition
/// map, some 150 KB, together with the steps of its partitions (rules R37, R42).
pub const TXN_BYTES_MIN: u32 = 1024 * 1024;
/// Bytes that the end of a session writes for each mount that gets an event (rule R32).
pub const SESSION_END_MOUNT_BYTES: u32 = 96;

/// Bytes of queued events of a mount. Beyond this, one `resync` replaces the events, as with
/// [`Limits::mount_events_max`] (rule R12). This is enough for four events that each fill a
/// transaction.
pub const MOUNT_EVENT_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Partitions in a map: a policy can plan for this many within a second.
pub const MAP_PARTITIONS_MAX: usize = 128 * 1024;
/// Partitions in all maps together. Each one takes about 750 bytes of memory on every server, and
/// all of them about 400 MB.
pub const PARTITIONS_MAX: usize = 512 * 1024;
pub const MAP_REPLICAS_MAX: usize = 7;
/// The longest delay or timeout of a map, in milliseconds.
pub const MAP_DELAY_MS_MAX: u64 = RESTART_DELAY_MS_MAX;
/// The shortest time for a new replica to catch up, in milliseconds.
pub const PREPARE_MS_MIN: u64 = 100;
/// Moves in progress in the cluster.
pub const MOVES_IN_FLIGHT_MAX: u32 = 4096;
/// Bytes in the configuration of a policy.
pub const POLICY_CONFIG_BYTES_MAX: usize = 16 * 1024;
/// Configured failure detectors, including the default.
pub const DETECTORS_MAX: usize = 64;
/// Permits of a map that are valid at the same time.
pub const MAP_PERMITS_MAX: usize = 64;
/// Members in a permit.
pub const PERMIT_MEMBERS_MAX: usize = 1024;
/// The longest validity of a permit, in milliseconds: one hour.
pub const PERMIT_MS_MAX: u64 = 60 * 60 * 1000;
/// Partitions in one request of an operator, one report of a member, or one frame of loads.
pub const MAP_NAMED_MAX: usize = 4096;
/// The maximum number of partitions that a member declines in one request, and that a map remembers.
pub const MAP_DECLINED_MAX: usize = 256;
/// Members in the list of those that are allowed to have a partition.
pub const PARTITION_ALLOWED_MAX: usize = 64;
/// Subscriptions to partition maps on one stream.
pub const STREAM_MAPS_MAX: usize = 16;

/// The limits that each cluster can set in its bootstrap file.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    serde::Serialize,
    serde::Deserialize,
)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// Bytes in a node's value. The default is that of ZooKeeper (`jute.maxbuffer`).
    pub value_bytes_max: u32,
    /// Bytes in a transaction.
    pub txn_bytes_max: u32,
    /// Unacknowledged replies of a session (rule R10).
    pub session_replies_max: u32,
    /// Bytes of unacknowledged replies of a session (rule R10).
    pub session_reply_bytes_max: u32,
    /// Ephemeral nodes of a session (rule R32).
    pub session_ephemerals_max: u32,
    /// Waits of a session.
    pub session_waits_max: u32,
    /// Watches of a session.
    pub session_watches_max: u32,
    /// Sessions in the cluster.
    pub sessions_max: u32,
    /// The shortest session timeout, in milliseconds. The default is 20 touch rounds.
    pub session_timeout_min_ms: u32,
    /// The longest session timeout, in milliseconds.
    pub session_timeout_max_ms: u32,
    /// Views that are open at the same time on one server, for long listings and the snapshots of
    /// watches.
    pub views_max: u32,
    /// Bytes of events that can wait for the client of one watch, before the server ends the watch.
    pub watcher_bytes_max: u32,
    /// Bytes of recent changes that each server keeps in memory for watches that resume.
    pub watch_history_bytes_max: u32,
    /// Bytes in a component.
    pub component_bytes_max: u32,
    /// Bytes in all components together.
    pub components_bytes_max: u64,
    /// Mounts in the cluster.
    pub mounts_max: u32,
    /// Queued events of a mount. Beyond this, one `resync` replaces the events (rule R12).
    pub mount_events_max: u32,
    /// Timers of a mount.
    pub mount_timers_max: u32,
}

/// The error for a limit that the protocol does not support, or with which a cluster would not
/// work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the limit {name} is {actual}, but must be between {min} and {max}")]
pub struct BadLimit {
    pub name: &'static str,
    pub actual: u64,
    pub min: u64,
    pub max: u64,
}

/// The reason why a limit is not raised.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RaiseError {
    #[error("there is no limit {name:?}: `folkmoot get {LIMITS}` lists them")]
    Unknown { name: String },
    #[error("the limit {name} is {present}, and cannot be lowered, because data can depend on it")]
    Lower { name: String, present: u64 },
    #[error("the minimum {name} is {present}, and can only fall, because clients can depend on it")]
    Higher { name: String, present: u64 },
    #[error("the limit {name} cannot be as high as {value}: choose a lower value")]
    TooHigh { name: String, value: u64 },
    #[error(transparent)]
    Bad(#[from] BadLimit),
}

impl Limits {
    /// Returns these limits with a new value for one of them (rule R74).
    ///
    /// # Errors
    ///
    /// The name is unknown, a maximum would fall, a minimum would rise, or the result fails
    /// [`Limits::check`].
    pub fn raised(&self, name: &str, value: u64) -> Result<Self, RaiseError> {
        // A refusal with the name is logged, so it must be short.
        let name = format!("{name:.64}");
        let mut fields = serde_json::to_value(self).unwrap_or_default();
        let Some(field) = fields.get_mut(name.as_str()) else {
            return Err(RaiseError::Unknown { name });
        };
        let present = field.as_u64().unwrap_or_default();
        let is_minimum = name.contains("_min");
        if value > present && is_minimum {
            return Err(RaiseError::Higher { name, present });
        }
        if value < present && !is_minimum {
            return Err(RaiseError::Lower { name, present });
        }
        *field = value.into();
        let raised = serde_json::from_value::<Self>(fields);
        let raised = raised.map_err(|_| RaiseError::TooHigh { name, value })?;
        raised.check()?;
        Ok(raised)
    }

    /// Checks that a cluster can work with these limits.
    ///
    /// A transaction must fit into a frame, together with the envelope. A value must fit into a
    /// transaction, and a component into the total of all components. No limit can be 0.
    ///
    /// The end of a session must fit into a transaction (rule R32). Of the transaction's bytes,
    /// half are for ephemeral nodes, three eighths for waits and one eighth for mounts; of its
    /// effects, a half, a quarter and an eighth.
    ///
    /// # Errors
    ///
    /// A limit is out of bounds. The error names the first one.
    pub fn check(&self) -> Result<(), BadLimit> {
        let txn_max = REQUEST_BYTES_MAX as u64;
        let txn = self.txn_bytes_max;
        let timeout_max = self.session_timeout_max_ms;
        let changes = TXN_EFFECTS_MAX as u64;
        let mounts_max = (changes / 16).min(u64::from(txn / 8 / SESSION_END_MOUNT_BYTES));
        let bounded = |name, actual: u32, min, max| (name, u64::from(actual), min, max);
        let some = |name, actual: u32| bounded(name, actual, 1, u64::from(u32::MAX));
        let known = [
            bounded("txn_bytes_max", txn, u64::from(TXN_BYTES_MIN), txn_max),
            bounded("value_bytes_max", self.value_bytes_max, 1, u64::from(txn)),
            some("session_timeout_max_ms", timeout_max),
            bounded(
                "session_timeout_min_ms",
                self.session_timeout_min_ms,
                1,
                u64::from(timeout_max),
            ),
            some("session_replies_max", self.session_replies_max),
            some("session_reply_bytes_max", self.session_reply_bytes_max),
            bounded(
                "session_ephemerals_max",
                self.session_ephemerals_max,
                1,
                changes / 2,
            ),
            bounded("session_waits_max", self.session_waits_max, 1, changes / 8),
            some("session_watches_max", self.session_watches_max),
            some("sessions_max", self.sessions_max),
            some("views_max", self.views_max),
            some("watcher_bytes_max", self.watcher_bytes_max),
            some("watch_history_bytes_max", self.watch_history_bytes_max),
            bounded(
                "component_bytes_max",
                self.component_bytes_max,
                1,
                self.components_bytes_max,
            ),
            bounded("mounts_max", self.mounts_max, 1, mounts_max),
            some("mount_events_max", self.mount_events_max),
            some("mount_timers_max", self.mount_timers_max),
        ];
        for (name, actual, min, max) in known {
            if actual < min || actual > max {
                return Err(BadLimit {
                    name,
                    actual,
                    min,
                    max,
                });
            }
        }
        Ok(())
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            value_bytes_max: 1024 * 1024,
            txn_bytes_max: 4 * 1024 * 1024,
            session_replies_max: 4096,
            session_reply_bytes_max: 8 * 1024 * 1024,
            session_ephemerals_max: 10_000,
            session_waits_max: 1024,
            session_watches_max: 1024,
            sessions_max: 100_000,
            session_timeout_min_ms: 1000,
            session_timeout_max_ms: 300_000,
            views_max: 64,
            watcher_bytes_max: 4 * 1024 * 1024,
            watch_history_bytes_max: 16 * 1024 * 1024,
            component_bytes_max: 32 * 1024 * 1024,
            components_bytes_max: 256 * 1024 * 1024,
            mounts_max: 1024,
            mount_events_max: 10_000,
            mount_timers_max: 10_000,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_valid() {
        assert_eq!(Limits::default().check(), Ok(()));
    }

    #[test]
    fn a_maximum_can_only_rise_and_a_minimum_only_fall() {
        let limits = Limits::default();
        let fields = serde_json::to_value(&limits).unwrap();
        for (name, present) in fields.as_object().unwrap() {
            let present = present.as_u64().unwrap();
            let with = |value: u64| limits.raised(name, value);
            let mut expected = fields.clone();
            let (wider, narrower) = match name.contains("_max") {
                true => (present + 1, present - 1),
                false => (present - 1, present + 1),
            };
            expected[name] = wider.into();
            assert_eq!(
                serde_json::to_value(with(wider).unwrap()).unwrap(),
                expected
            );
            assert_eq!(with(present).unwrap(), limits);
            assert!(with(narrower).is_err(), "{name}");
            assert_eq!(with(1 << 32).is_ok(), name == "components_bytes_max");
        }
    }

    #[test]
    fn a_limit_of_zero_is_refused() {
        let limits = serde_json::to_value(Limits::default()).expect("plain numbers");
        let names = limits.as_object().expect("an object").keys();
        for name in names {
            let mut limits = limits.clone();
            limits[name] = 0.into();
            let limits: Limits = serde_json::from_value(limits).expect("plain numbers");
            let refused = limits.check().expect_err(name);
            // If `components_bytes_max` is 0, the error names `component_bytes_max`.
            assert_eq!(
                refused.name.replace("component_", "components_"),
                name.replace("component_", "components_")
            );
        }
    }

    #[test]
    fn limits_that_contradict_each_other_are_refused() {
        let refused = |limits: Limits| limits.check().map_err(|refused| refused.name);
        let limits = Limits {
            session_timeout_min_ms: 300_001,
            ..Limits::default()
        };
        assert_eq!(refused(limits), Err("session_timeout_min_ms"));
        let limits = Limits {
            components_bytes_max: 1024,
            ..Limits::default()
        };
        assert_eq!(refused(limits), Err("component_bytes_max"));
        let limits = |txn_bytes_max| Limits {
            txn_bytes_max,
            ..Limits::default()
        };
        assert_eq!(refused(limits(TXN_BYTES_MIN)), Ok(()));
        assert_eq!(refused(limits(TXN_BYTES_MIN - 1)), Err("txn_bytes_max"));
        let limits = |mounts_max| Limits {
            mounts_max,
            ..Limits::default()
        };
        assert_eq!(refused(limits(2048)), Ok(()));
        assert_eq!(refused(limits(2049)), Err("mounts_max"));
        let limits = Limits {
            value_bytes_max: 4 * 1024 * 1024 + 1,
            ..Limits::default()
        };
        assert_eq!(refused(limits), Err("value_bytes_max"));
    }
}
