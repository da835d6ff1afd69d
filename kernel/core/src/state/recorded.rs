//! Single records, as recordings of a mount's calls contain them.
//!
//! They have the keys and values of checkpoints, except for sessions: a recipe can only see whether
//! a session is open, and is refused if the session owns too many nodes.

use folkmoot_proto::codec::{Compact, Input};
use folkmoot_proto::{ConnEpoch, LogTime, RequestId, SecretHash, ServerId, SessionId};

use super::key::Key;
use super::record::{RestoreError, decode_node, decode_value, encode_node, encode_value};
use super::value::{Session, Value};
use super::view::View;

/// The waits of each session in a replay: enough for any number of them to end.
const WAITS: u32 = u32::MAX / 2;

/// Returns the key and the present value of a record, or no value if it does not exist.
pub(crate) fn encode_recorded(view: &impl View, key: &Key) -> (Vec<u8>, Option<Vec<u8>>) {
    let (mut encoded, mut bytes) = (Vec::new(), Vec::new());
    key.encode(&mut encoded);
    let exists = match key {
        Key::Node(path) => {
            let node = view.node(path.as_str());
            node.map(|node| encode_node(&node, &mut bytes)).is_some()
        }
        Key::Session(id) => {
            let session = view.session(*id);
            let owned = session.map(|open| (open.ephemerals, open.ephemeral_bytes));
            owned.map(|owned| owned.encode(&mut bytes)).is_some()
        }
        key => {
            let value = view.value(key);
            value.map(|value| encode_value(value, &mut bytes)).is_some()
        }
    };
    (encoded, exists.then_some(bytes))
}

/// Decodes a record from [`encode_recorded`].
pub(crate) fn decode_recorded(
    key: &[u8],
    value: Option<&[u8]>,
) -> Result<(Key, Option<Value>), RestoreError> {
    let key = Key::decode(key)?;
    let Some(bytes) = value else {
        return Ok((key, None));
    };
    let malformed = |error| RestoreError::Value {
        key: key.clone(),
        error,
    };
    let value = match &key {
        Key::Node(_) => {
            let mut input = Input::new(bytes);
            let (mut record, data) = decode_node(&mut input).map_err(malformed)?;
            input.finish().map_err(malformed)?;
            record.data = bytes::Bytes::copy_from_slice(data);
            Value::Node(Box::new(record))
        }
        Key::Session(id) => {
            let owned = Compact::from_compact(bytes).map_err(malformed)?;
            Value::Session(Box::new(session(*id, owned)))
        }
        key => decode_value(key, bytes)?,
    };
    Ok((key, Some(value)))
}

fn session(id: SessionId, (ephemerals, ephemeral_bytes): (u32, u64)) -> Session {
    Session {
        id,
        secret: SecretHash([0; 32]),
        opened: LogTime::ZERO,
        timeout_ms: 0,
        epoch: ConnEpoch::ZERO,
        server: ServerId::ZERO,
        last_id: RequestId::ZERO,
        acked_up_to: RequestId::ZERO,
        reply_bytes: 0,
        completions: 0,
        completion_bytes: 0,
        ephemerals,
        ephemeral_bytes,
        waits: WAITS,
    }
}
