//! The size of the state, as the sum of the sizes of its records.
//!
//! A size depends only on the record, so that all servers have the same sum, and the sum over a
//! subtree or a mount is the size of that part. It approximates the memory that the record takes.

use folkmoot_proto::import::CopiedNode;
use folkmoot_proto::partition::{HiddenMap, PartitionKey, PartitionRecord};
use folkmoot_proto::zookeeper::AclEntry;

use super::key::{Due, Key};
use super::value::{Value, event_bytes, reply_bytes};
use crate::mutation::{self, Mutation};

/// Counted for each node, record and index entry, for its fixed fields and its place in the state.
const RECORD_BYTES: u64 = 160;
/// Counted for each unacknowledged reply, and for each item of a list of texts.
pub(crate) const ITEM_BYTES: u64 = 64;
/// The size of a partition without its name, label and indexes. Quotas count no indexes.
pub(crate) const PARTITION_RECORD_BYTES: u64 = 2 * RECORD_BYTES;
/// The size of a partition with its indexes, before it has replicas.
pub(crate) const PARTITION_BYTES: u64 = PARTITION_RECORD_BYTES + RECORD_BYTES;

/// Returns the size of a node.
pub(crate) fn node_bytes(path: &str, data: &[u8]) -> u64 {
    RECORD_BYTES + (path.len() + data.len()) as u64
}

/// Returns the size that an imported node has at least, with its attributes.
#[must_use]
pub fn copied_bytes(node: &CopiedNode) -> u64 {
    let attributes = match node.acl.is_empty() && node.data.is_some() {
        true => 0,
        false => node_bytes(&node.path, &[]) + node.acl.iter().map(acl_entry_bytes).sum::<u64>(),
    };
    node_bytes(&node.path, node.data.as_deref().unwrap_or_default()) + attributes
}

/// Returns the size of a record or an index entry. A session includes its unacknowledged replies.
pub(crate) fn record_bytes(key: &Key, value: &Value) -> u64 {
    let of_key = match key {
        // Servers of earlier releases lack these indexes, and must have the same sum.
        Key::Handover(..) | Key::Named(..) => return 0,
        Key::Node(path)
        | Key::Attributes(path)
        | Key::EphemeralOf(_, path)
        | Key::MountAt(path) => path.as_str().len(),
        Key::Timer(_, name) | Key::Due(_, Due::Timer(_, name)) | Key::MapOf(name) => name.len(),
        _ => 0,
    };
    RECORD_BYTES + of_key as u64 + value_bytes(value)
}

fn value_bytes(value: &Value) -> u64 {
    let bytes = |length: usize| length as u64;
    match value {
        Value::Node(node) => bytes(node.data.len()),
        Value::Session(session) => {
            // A damaged checkpoint is counted before it is refused, and can have any numbers.
            let replies = session.last_id.0.saturating_sub(session.acked_up_to.0);
            let items = replies.saturating_mul(ITEM_BYTES);
            session
                .reply_bytes
                .saturating_add(items)
                .min(u32::MAX.into())
        }
        Value::Completion(completion) => reply_bytes(&completion.reply),
        Value::Wait(wait) => bytes(wait.memo.len()),
        Value::Timer(timer) => bytes(timer.payload.len()),
        Value::Mount(mount) => bytes(mount.path.len() + mount.config.len()),
        Value::Event(event) => event_bytes(event),
        Value::Component(component) => {
            bytes(component.names().map(str::len).sum::<usize>() + component.description.len())
        }
        Value::Chunk(chunk) => bytes(chunk.len()),
        Value::Map(map) => {
            let policy = map.config.policy.iter();
            let configuration = policy.map(|policy| policy.configuration.len()).sum();
            bytes(configuration) + bytes(map.members.len()) * ITEM_BYTES
        }
        Value::HiddenMap(hidden) => reserved_bytes(hidden, PARTITION_BYTES),
        Value::Ledger(ledger) => {
            let permits = ledger.permits.iter();
            bytes(permits.map(|permit| size_of_val(&*permit.members)).sum())
        }
        Value::Partition(partition) => RECORD_BYTES + partition_bytes(partition),
        Value::Attributes(attributes) => attributes.acl.iter().map(acl_entry_bytes).sum(),
        Value::Opener(_) => RECORD_BYTES,
        Value::Credential(credential) => bytes(credential.identity.len()),
        Value::Access(access) => bytes(access.bytes()),
        Value::Reply(_)
        | Value::EventQueue(_)
        | Value::Upload(_)
        | Value::Ending(_)
        | Value::Present
        | Value::SessionId(_)
        | Value::MountId(_)
        | Value::MapId(_)
        | Value::Space(_)
        | Value::Count(_) => 0,
    }
}

/// Returns the size of the partitions that a hidden map still gets, if one without a name has `each`.
pub(super) fn reserved_bytes(hidden: &HiddenMap, each: u64) -> u64 {
    if mutation::is_on(Mutation::HiddenMapUnreserved) {
        return 0;
    }
    u64::from(hidden.reserved) * each + u64::from(hidden.reserved_name_bytes)
}

/// The fixed size includes the assignment and its vacancy. Otherwise, the failure of an owner could
/// fill a quota, which would then refuse its return.
fn partition_bytes(partition: &PartitionRecord) -> u64 {
    let name = match &partition.key {
        PartitionKey::Name(name) => name.len(),
        PartitionKey::Range { .. } => 0,
    };
    let spec = &partition.spec;
    (name + spec.label.len() + size_of_val(&*spec.allowed)) as u64
}

fn acl_entry_bytes(entry: &AclEntry) -> u64 {
    ITEM_BYTES + (entry.identity.scheme.len() + entry.identity.id.len()) as u64
}
