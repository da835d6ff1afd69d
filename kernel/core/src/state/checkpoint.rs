//! The state as records: its hash, and restoring (rule R26).

use bytes::Bytes;
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::servers::FEATURE_LEVEL;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::committed::{Position, State};
use super::key::{Key, NODE_TAG};
use super::record::RestoreError;
use crate::mutation::{self, Mutation};

/// The level that adds revocations, the processes of sessions, the causes of their expiries, and the
/// event about changed nodes.
pub(crate) const LEVEL_OF_REVOCATIONS: u32 = 2;
/// The level that adds long paths, the limits for ZooKeeper's clients, and sessions that end in
/// steps.
pub(crate) const LEVEL_OF_LARGE_WRITES: u32 = 2;
/// The level that adds jumps of the zxid, and copies of a stat.
pub(crate) const LEVEL_OF_IMPORTS: u32 = 2;
/// The level that adds times to live for native clients, and jumps of a sequence number.
pub(crate) const LEVEL_OF_NODE_WRITES: u32 = 2;
/// The level from which sessions have identities, and the cluster can have an access document.
pub(crate) const LEVEL_OF_ACCESS: u32 = 2;
/// The level from which maps gain and lose partitions, a configuration applies to moves in
/// progress, and members that are gone are removed.
pub(crate) const LEVEL_OF_GROUP_CHANGES: u32 = 2;
/// The level that adds the nodes of suspended work.
pub(crate) const LEVEL_OF_SUSPENSIONS: u32 = 3;
/// The level from which the log has the reasons that policies give for their moves.
pub(crate) const LEVEL_OF_MOVE_REASONS: u32 = 3;
/// The feature level from which the audit log has changes of rights, and refused control requests.
pub(crate) const LEVEL_OF_AUDITED_RIGHTS: u32 = 3;
/// The feature level from which the record of a member has its failures.
pub(crate) const LEVEL_OF_FAILURES: u32 = 3;
/// The feature level from which servers share the attachment of a session. An earlier one would keep its
/// stream, and miss the replies to writes through the others.
pub(crate) const LEVEL_OF_SHARING: u32 = 3;
/// The feature level from which the leader receives samples of keys, and reads of loads.
pub(crate) const LEVEL_OF_SAMPLES: u32 = 3;
/// The feature level from which certificates and SASL users have their own identities at the gateway. An
/// earlier server would give them the roles of `zookeeper:*`.
pub(crate) const LEVEL_OF_GATEWAY_NAMES: u32 = 3;
/// The feature level from which groups are removed, and components are abandoned.
pub(crate) const LEVEL_OF_REMOVALS: u32 = 3;
/// The level that adds merges of ranges, splits at points, and the notes on both.
pub(crate) const LEVEL_OF_RANGES: u32 = 3;
/// The level from which large maps are created and deleted in steps.
pub(crate) const LEVEL_OF_HIDDEN_MAPS: u32 = 3;
/// The level from which imports leave records, and can put their own zxid into a stat.
pub(crate) const LEVEL_OF_IMPORT_RECORDS: u32 = 3;
/// The level from which the cluster records which side owns a subtree of ZooKeeper.
pub(crate) const LEVEL_OF_TRANSFERS: u32 = 4;
/// The level that adds the states of replicas, vacancies, and the record of lost data.
pub(crate) const LEVEL_OF_REPLICA_STATES: u32 = 4;
/// The level that adds the nodes of previous plugins, and of later installations.
pub(crate) const LEVEL_OF_PLUGIN_HISTORY: u32 = 4;
/// The level from which servers forward reads of the logs of plugins.
pub(crate) const LEVEL_OF_PLUGIN_LOGS: u32 = 4;
/// The level from which a deposed leader passes the silence of sessions on.
pub(crate) const LEVEL_OF_CEILINGS: u32 = 4;
/// The feature level from which the recipe of a removed mount is recorded.
pub(crate) const LEVEL_OF_UNMOUNTED: u32 = 4;
/// The feature level that adds the cluster's record.
pub const LEVEL_OF_CLUSTER_RECORD: u32 = 4;
/// The feature level from which heartbeats over HTTP can say what their client has seen (rule R58).
pub(crate) const LEVEL_OF_SEEN: u32 = 4;
/// The feature level that adds the capabilities of mounts, and the event about changes outside.
pub(crate) const LEVEL_OF_CAPABILITIES: u32 = 5;
/// The feature level at which all servers have the HTTP route `sync`.
pub(crate) const LEVEL_OF_SYNC: u32 = 5;
/// The level from which replicas have ages, catch-ups wait for their turn, and owners withdraw followers.
pub(crate) const LEVEL_OF_CATCH_UPS: u32 = 5;

impl State {
    /// Returns the state's position and hash.
    #[must_use]
    pub fn meta(&self) -> StateMeta {
        let Position {
            index,
            term,
            zxid,
            log_time,
        } = self.position();
        StateMeta {
            cluster: self.bootstrap.cluster,
            index,
            term,
            zxid,
            log_time,
            state_hash: self.state_hash(),
            feature_level: self.feature_level,
            bootstrap: self.bootstrap_bytes().clone(),
            members: self.servers_bytes().clone(),
        }
    }

    /// Returns the hash of the whole state (rule R27), which is equal on all servers at the same
    /// zxid. Every change updates it, and the order of the changes does not matter.
    #[must_use]
    pub fn state_hash(&self) -> u64 {
        let position = self.position();
        let mut meta = [0; 28];
        let (numbers, level) = meta.split_at_mut(24);
        let values = [position.zxid.0, position.log_time.0, self.bootstrap_hash()];
        for (bytes, value) in numbers.as_chunks_mut().0.iter_mut().zip(values) {
            *bytes = value.to_be_bytes();
        }
        level.copy_from_slice(&self.feature_level.to_be_bytes());
        let servers = match self.servers_bytes() {
            unchanged if unchanged.is_empty() => 0,
            bytes => xxh3_64(bytes),
        };
        xxh3_64_with_seed(&meta, self.records_hash().wrapping_add(servers))
    }

    /// Restores a state from its records, which must be in ascending order of their keys.
    ///
    /// # Errors
    ///
    /// If they are not exactly the records of the state that `meta` describes.
    pub fn from_records(
        meta: &StateMeta,
        records: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> Result<Self, RestoreError> {
        let bootstrap = Bootstrap::from_bytes(&meta.bootstrap)?;
        if bootstrap.cluster != meta.cluster {
            return Err(RestoreError::OtherCluster);
        }
        if meta.feature_level > FEATURE_LEVEL {
            return Err(RestoreError::FeatureLevel {
                has: meta.feature_level,
                knows: FEATURE_LEVEL,
            });
        }
        let mut state = Self::empty(bootstrap, meta.bootstrap.clone(), meta.feature_level);
        if !meta.members.is_empty() {
            state.set_servers(&meta.members)?;
        }
        let mut last = Bytes::new();
        let mut former_queues = Vec::new();
        let mut restore = |state: &mut Self, (key, value): (Bytes, Bytes)| {
            if last >= key {
                let key = Key::decode(&key)?;
                return Err(RestoreError::OutOfOrder { key });
            }
            // Only a record that the present format rejects can be of the first release.
            if let Err(error) = state.restore(&key, &value) {
                former_queues.push(state.restore_former_queue(&key, &value).ok_or(error)?);
            }
            last = key;
            Ok(())
        };
        let mut records = records.into_iter().peekable();
        while let Some(node) = records.next_if(|(key, _)| key.first() == Some(&NODE_TAG)) {
            restore(&mut state, node)?;
        }
        state.tree.index_restored();
        records.try_for_each(|record| restore(&mut state, record))?;
        if let Some(id) = state.tree.miscounted() {
            let path = state.tree.path(id);
            return Err(RestoreError::BrokenTree { path });
        }
        state.dirty.clear();
        state.replies.take_unwritten();
        state.dirty_bytes = 0;
        state.move_to(Position {
            index: meta.index,
            term: meta.term,
            zxid: meta.zxid,
            log_time: meta.log_time,
        });
        let actual = state.state_hash();
        if actual != meta.state_hash {
            return Err(RestoreError::Hash {
                expected: meta.state_hash,
                actual,
            });
        }
        if !mutation::is_on(Mutation::CheckpointForgetsLimits) {
            state.load_limits();
        }
        state.convert_queues(former_queues);
        state.add_missing_servers();
        super::usage::count_anew(&mut state, None);
        Ok(state)
    }
}
