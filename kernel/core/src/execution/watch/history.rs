//! The changes of recent transactions, for watches that resume.
//!
//! They are encoded into large blocks. With allocations of its own for each path and value, a small
//! change would take more memory than it counts for.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use folkmoot_proto::Zxid;
use folkmoot_proto::client::ChangeKind;
use folkmoot_proto::codec::{Compact as _, DecodeError, Input};

use crate::mutation::{self, Mutation};
use crate::state::{AppliedTxn, NodeChange};

/// Counted for each transaction and change, in addition to its texts and values.
const FIXED_BYTES: usize = 64;
/// The size of a block. A larger transaction gets a block of its own size.
const BLOCK_BYTES: usize = 64 * 1024;
/// The history is divided by this number for the distance that an idle watch's client may fall behind.
const IDLE_LAG_DIVISOR: usize = 8;

/// A queue of recent transactions that changed nodes, limited in bytes.
#[derive(Debug)]
pub(super) struct History {
    txns: VecDeque<Recent>,
    bytes: usize,
    /// The host's limit.
    allowed_bytes: usize,
    /// The cluster's limit.
    configured_bytes: usize,
    floor: Zxid,
    /// The bytes that were added since [`History::take_advance`] returned true.
    advance_bytes: usize,
    /// The unused rest of the newest block. A block is freed with its last transaction.
    block: BytesMut,
    /// The encoding of the last transaction, kept for its memory.
    buffer: Vec<u8>,
}

#[derive(Debug)]
struct Recent {
    zxid: Zxid,
    changes: Bytes,
    bytes: usize,
}

impl History {
    /// Creates an empty history that begins after `floor`.
    pub(super) fn new(floor: Zxid, bytes_max: usize) -> Self {
        Self {
            txns: VecDeque::new(),
            bytes: 0,
            allowed_bytes: usize::MAX,
            configured_bytes: bytes_max,
            floor,
            advance_bytes: 0,
            block: BytesMut::new(),
            buffer: Vec::new(),
        }
    }

    /// Sets a further limit, which applies from the next transaction on.
    pub(super) fn limit(&mut self, bytes: usize) {
        self.allowed_bytes = bytes;
    }

    /// Sets the cluster's limit.
    pub(super) fn configure(&mut self, bytes: usize) {
        self.configured_bytes = bytes;
    }

    fn bytes_max(&self) -> usize {
        self.configured_bytes.min(self.allowed_bytes)
    }

    /// Returns the oldest zxid after which the history is complete.
    pub(super) fn floor(&self) -> Zxid {
        self.floor
    }

    /// Returns whether an eighth of the history is new since this last returned true.
    pub(super) fn take_advance(&mut self) -> bool {
        let has_advanced = self.advance_bytes >= self.bytes_max() / IDLE_LAG_DIVISOR;
        if has_advanced {
            self.advance_bytes = 0;
        }
        has_advanced
    }

    /// Adds a transaction, and removes the oldest ones beyond the limit.
    pub(super) fn push(&mut self, txn: &AppliedTxn) {
        if txn.changes.is_empty() {
            return;
        }
        let changes = txn.changes.iter();
        let bytes = changes.map(|change| FIXED_BYTES + change.path.len() + change.data.len());
        let bytes = FIXED_BYTES + bytes.sum::<usize>();
        self.bytes += bytes;
        self.advance_bytes = self.advance_bytes.saturating_add(bytes);
        let changes = self.store(&txn.changes);
        self.txns.push_back(Recent {
            zxid: txn.zxid,
            changes,
            bytes,
        });
        while self.bytes > self.bytes_max()
            && let Some(oldest) = self.txns.pop_front()
        {
            self.bytes -= oldest.bytes;
            let low = u64::from(mutation::is_on(Mutation::HistoryFloorLow));
            self.floor = Zxid(oldest.zxid.0 - low);
        }
    }

    /// Returns the first transaction after `zxid` that changed nodes, with its changes of the
    /// watched paths.
    pub(super) fn after(
        &self,
        zxid: Zxid,
        is_watched: impl FnMut(&str) -> bool,
    ) -> Option<(Zxid, Vec<NodeChange>)> {
        let at = self.txns.partition_point(|txn| txn.zxid <= zxid);
        let txn = self.txns.get(at)?;
        match decode(&txn.changes, is_watched) {
            Ok(changes) => Some((txn.zxid, changes)),
            Err(error) => panic!("the history of {} is damaged: {error}", txn.zxid),
        }
    }

    fn store(&mut self, changes: &[NodeChange]) -> Bytes {
        self.buffer.clear();
        for change in changes {
            encode(change, &mut self.buffer);
        }
        if self.block.capacity() < self.buffer.len() {
            self.block = BytesMut::with_capacity(self.buffer.len().max(BLOCK_BYTES));
        }
        self.block.extend_from_slice(&self.buffer);
        if self.buffer.capacity() > BLOCK_BYTES {
            self.buffer = Vec::new();
        }
        self.block.split().freeze()
    }
}

/// Encodes a change without its access control lists. Only the gateway needs them, and it does not
/// use the history.
fn encode(change: &NodeChange, out: &mut Vec<u8>) {
    change.path.encode(out);
    out.push(match change.kind {
        ChangeKind::Created => 0,
        ChangeKind::Set => 1,
        ChangeKind::Deleted => 2,
    });
    change.data.encode(out);
    change.version.encode(out);
}

fn decode(
    encoded: &Bytes,
    mut is_watched: impl FnMut(&str) -> bool,
) -> Result<Vec<NodeChange>, DecodeError> {
    let mut input = Input::new(encoded);
    let mut changes = Vec::new();
    while !input.is_empty() {
        let path = str::from_utf8(input.byte_string()?).map_err(|_| DecodeError::NotText)?;
        let kind = match input.byte()? {
            0 => ChangeKind::Created,
            1 => ChangeKind::Set,
            2 => ChangeKind::Deleted,
            tag => {
                let what = "change";
                return Err(DecodeError::UnknownTag { what, tag });
            }
        };
        let (data, version) = (input.byte_string()?, input.number()?);
        if is_watched(path) {
            changes.push(NodeChange {
                path: path.to_owned(),
                kind,
                data: Bytes::copy_from_slice(data),
                version,
                acls: None,
            });
        }
    }
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::{LogTime, WallTime};

    use super::*;

    fn txn(zxid: u64) -> AppliedTxn {
        let change = |path: &str, kind, bytes| NodeChange {
            path: path.to_owned(),
            kind,
            data: vec![zxid as u8; bytes].into(),
            version: zxid,
            acls: None,
        };
        AppliedTxn {
            zxid: Zxid(zxid),
            log_time: LogTime(0),
            wall_time: WallTime(0),
            origin: None,
            completions: Vec::new(),
            notices: Vec::new(),
            changes: vec![
                change("/a", ChangeKind::Created, 10),
                change("/b", ChangeKind::Set, zxid as usize * BLOCK_BYTES / 20),
                change("/c", ChangeKind::Deleted, 0),
            ],
        }
    }

    /// Early transactions share blocks, and later ones are larger than a block.
    #[test]
    fn changes_are_returned_as_they_were_added() {
        let mut history = History::new(Zxid::ZERO, usize::MAX);
        (1..=30).for_each(|zxid| history.push(&txn(zxid)));
        for zxid in 1..=30 {
            let (before, mut expected) = (Zxid(zxid - 1), (Zxid(zxid), txn(zxid).changes));
            assert_eq!(history.after(before, |_| true).as_ref(), Some(&expected));
            expected.1.remove(1);
            assert_eq!(history.after(before, |path| path != "/b"), Some(expected));
        }
        assert_eq!(history.after(Zxid(30), |_| true), None);
    }
}
