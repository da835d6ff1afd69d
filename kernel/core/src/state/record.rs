//! The encoding of records in checkpoints and snapshots, which the state hash also covers.
//!
//! See [`super::key`] for the keys. A value is the compact encoding of its fields in the order
//! listed here. The times and zxids of a node are stored as differences from those of its creation.

use std::sync::Arc;

use folkmoot_proto::bootstrap::BootstrapError;
use folkmoot_proto::codec::{Compact, DecodeError, Input, put_byte_string, put_number};
use folkmoot_proto::reply::Reply;
use folkmoot_proto::{WallTime, Zxid};
use xxhash_rust::xxh3::xxh3_64;

use super::key::{BadKey, Key};
use super::value::{
    Component, Directory, EventQueue, Mount, Node, NodeFixed, NodeRecord, SealedUpload, Session,
    StoredCompletion, StoredReply, Timer, Upload, Value, Wait,
};

/// The reason why a state could not be restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("invalid servers: {0}")]
    Servers(#[from] serde_json::Error),
    #[error("invalid bootstrap entry: {0}")]
    Bootstrap(#[from] BootstrapError),
    #[error("the state and its bootstrap entry belong to different clusters")]
    OtherCluster,
    /// A later version wrote the state.
    #[error(
        "the state has feature level {has}, but this version supports levels up to {knows}: start \
         the later release"
    )]
    FeatureLevel { has: u32, knows: u32 },
    #[error(transparent)]
    Key(#[from] BadKey),
    #[error("invalid value of {key:?}: {error}")]
    Value { key: Key, error: DecodeError },
    /// The keys of the records are not in ascending order.
    #[error("the records are out of order at {key:?}")]
    OutOfOrder { key: Key },
    /// A node has no parent, or its number of children differs from its record.
    #[error("the tree is inconsistent at {path}")]
    BrokenTree { path: String },
    /// The records are not the ones that were written.
    #[error("the hash of the state is {actual:016x}, expected {expected:016x}")]
    Hash { expected: u64, actual: u64 },
}

/// Appends the encoded value of a record. Appends nothing for an index, which is not a record.
pub(super) fn encode_value(value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::Node(node) => encode_node(&node.as_node(), out),
        Value::Session(session) => session.encode(out),
        Value::Reply(reply) => reply.encode(out),
        Value::Completion(completion) => completion.encode(out),
        Value::Wait(wait) => wait.encode(out),
        Value::Timer(timer) => timer.encode(out),
        Value::Mount(mount) => mount.encode(out),
        Value::EventQueue(queue) => queue.encode(out),
        Value::Event(event) => event.encode(out),
        Value::Upload(upload) => upload.encode(out),
        Value::Component(component) => component.encode(out),
        Value::Chunk(bytes) => out.extend_from_slice(bytes),
        Value::Map(map) => map.encode(out),
        Value::HiddenMap(hidden) => hidden.encode(out),
        Value::Ledger(ledger) => ledger.encode(out),
        Value::Partition(partition) => partition.encode(out),
        Value::Attributes(attributes) => attributes.encode(out),
        Value::Opener(opener) => opener.encode(out),
        Value::Ending(end) => end.encode(out),
        Value::Credential(credential) => credential.encode(out),
        Value::Access(access) => access.encode(out),
        Value::Present
        | Value::SessionId(_)
        | Value::MountId(_)
        | Value::MapId(_)
        | Value::Space(_)
        | Value::Count(_) => {}
    }
}

/// Decodes the value of a record of any table except nodes.
pub(super) fn decode_value(key: &Key, bytes: &[u8]) -> Result<Value, RestoreError> {
    let value = match key {
        Key::Session(_) => boxed(bytes).map(Value::Session),
        Key::Reply(..) => StoredReply::from_compact(bytes).map(Value::Reply),
        Key::Completion(..) => boxed(bytes).map(Value::Completion),
        Key::Wait(_) => boxed(bytes).map(Value::Wait),
        Key::Timer(..) => Timer::from_compact(bytes).map(Value::Timer),
        Key::Mount(_) => boxed(bytes).map(Value::Mount),
        Key::EventQueue(_) => EventQueue::from_compact(bytes).map(Value::EventQueue),
        Key::Event(..) => boxed(bytes).map(Value::Event),
        Key::Upload(_) => boxed(bytes).map(Value::Upload),
        Key::Component(_) => boxed(bytes).map(Value::Component),
        Key::Chunk(..) => Ok(Value::Chunk(bytes::Bytes::copy_from_slice(bytes))),
        Key::Map(_) => boxed(bytes).map(Value::Map),
        Key::HiddenMap(_) => boxed(bytes).map(Value::HiddenMap),
        Key::Ledger(_) => boxed(bytes).map(Value::Ledger),
        Key::Partition(..) => boxed(bytes).map(Value::Partition),
        Key::Attributes(_) => Compact::from_compact(bytes)
            .map(Arc::new)
            .map(Value::Attributes),
        Key::Ending(_) => Compact::from_compact(bytes).map(Value::Ending),
        Key::Credential(_) => boxed(bytes).map(Value::Credential),
        Key::Access => Compact::from_compact(bytes).map(Value::Access),
        Key::Opener(_) => boxed(bytes).map(Value::Opener),
        Key::Follow(..) if bytes.is_empty() => Ok(Value::Present),
        _ => Err(DecodeError::Trailing { bytes: bytes.len() }),
    };
    value.map_err(|error| RestoreError::Value {
        key: key.clone(),
        error,
    })
}

fn boxed<T: Compact>(bytes: &[u8]) -> Result<Box<T>, DecodeError> {
    T::from_compact(bytes).map(Box::new)
}

/// Returns the hash of one record, or 0 for an index. The state hash is the wrapping sum of these
/// (rule R27). Overwrites `buffer` with the record.
pub(super) fn hash_record(key: &Key, value: &Value, buffer: &mut Vec<u8>) -> u64 {
    buffer.clear();
    if !key.encode(buffer) {
        return 0;
    }
    let key_bytes = buffer.len();
    encode_value(value, buffer);
    hash_buffer(key_bytes, buffer)
}

/// Returns the hash of the record in `buffer`: its key, followed by its value.
pub(super) fn hash_buffer(key_bytes: usize, buffer: &mut Vec<u8>) -> u64 {
    // The length of the key is hashed too, so that no two records hash the same bytes.
    put_number(buffer, key_bytes as u64);
    xxh3_64(buffer)
}

pub(super) fn encode_node(node: &Node<'_>, out: &mut Vec<u8>) {
    let stat = &node.stat;
    let since_creation = |zxid: Zxid| zxid.0.wrapping_sub(stat.czxid.0);
    put_number(out, stat.czxid.0);
    put_number(out, since_creation(stat.mzxid));
    put_number(out, since_creation(stat.pzxid));
    put_number(out, stat.ctime.0);
    put_number(out, stat.mtime.0.wrapping_sub(stat.ctime.0));
    put_number(out, stat.version);
    put_number(out, stat.cversion);
    put_number(out, stat.num_children);
    put_number(out, node.sequence);
    stat.ephemeral_owner.encode(out);
    put_byte_string(out, node.data);
}

/// Decodes a node's record. Its value is returned separately and is still empty in the record.
pub(super) fn decode_node<'a>(
    input: &mut Input<'a>,
) -> Result<(NodeRecord, &'a [u8]), DecodeError> {
    let czxid = Zxid::decode(input)?;
    let since_creation = |number: u64| Zxid(czxid.0.wrapping_add(number));
    let mzxid = since_creation(input.number()?);
    let pzxid = since_creation(input.number()?);
    let ctime = WallTime::decode(input)?;
    let mtime = WallTime(ctime.0.wrapping_add(input.number()?));
    let version = input.number()?;
    let directory = Directory {
        pzxid,
        cversion: input.number()?,
        children: input.number()?,
        sequence: input.number()?,
    };
    let fixed = NodeFixed {
        czxid,
        ctime,
        owner: Compact::decode(input)?,
    };
    let record = NodeRecord {
        data: bytes::Bytes::new(),
        fixed,
        mzxid,
        mtime,
        version,
        directory,
    };
    Ok((record, input.byte_string()?))
}

impl Compact for StoredReply {
    fn encode(&self, out: &mut Vec<u8>) {
        self.zxid.encode(out);
        out.extend_from_slice(&self.encoded);
    }

    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        Ok(Self::new(Zxid::decode(input)?, &Reply::decode(input)?))
    }
}

folkmoot_proto::compact_struct!(Session {
    id,
    secret,
    timeout_ms,
    epoch,
    server,
    last_id,
    acked_up_to,
    reply_bytes,
    completions,
    completion_bytes,
    ephemerals,
    ephemeral_bytes,
    waits,
    opened,
});
folkmoot_proto::compact_struct!(StoredCompletion {
    request,
    zxid,
    reply,
});
folkmoot_proto::compact_struct!(Wait {
    ticket,
    session,
    request,
    mount,
    deadline,
    memo,
});
folkmoot_proto::compact_struct!(Timer { due, payload });
folkmoot_proto::compact_struct!(Mount {
    id,
    path,
    digest,
    config,
    version,
});
folkmoot_proto::compact_struct!(EventQueue { first, next, bytes });
folkmoot_proto::compact_struct!(Upload {
    session,
    size,
    received,
    touched,
    sealed,
});
folkmoot_proto::compact_struct!(SealedUpload { name, ticket });
/// The aliases end the record. Without any, it has the bytes and the hash of feature level 1.
impl Compact for Component {
    fn encode(&self, out: &mut Vec<u8>) {
        self.name.encode(out);
        self.size.encode(out);
        self.description.encode(out);
        self.installed.encode(out);
        for alias in &self.aliases {
            alias.encode(out);
        }
    }

    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let mut component = Self {
            name: Compact::decode(input)?,
            size: Compact::decode(input)?,
            description: Compact::decode(input)?,
            installed: Compact::decode(input)?,
            aliases: Vec::new(),
        };
        while !input.is_empty() {
            component.aliases.push(Compact::decode(input)?);
        }
        Ok(component)
    }
}
