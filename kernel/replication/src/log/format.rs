//! The format of a segment.
//!
//! A segment consists of a header and *write groups*, also called runs in the code. Each begins at
//! the start of a block (4 KiB) and is padded with zeros to whole blocks. A write group holds the
//! records of one write. All numbers are little-endian. Hashes are XXH3-64 over everything that
//! follows the hash, with the incarnation as seed; the seed of the segment header's hash is 0.
//!
//! ```text
//! header   0 hash   8 "FMLOGSEG"  16 version u32     20 header length u32, whole blocks
//!         24 cluster [16]         40 server          48 incarnation
//!         56 segment number       64 term            72 vote (0: none)
//!         80 previous group       88 its hash (0: none)
//!         96 previous entry      104 last durable group   112 last durable entry
//!        120 damaged up to (0: not)   128 flags u8 (1: wiped, 2: not admitted)
//!        129 number of known peers u8 130 0 u16          132 bootstrap length u32
//!        136 bootstrap entry's payload, then for each known peer: server, incarnation (rule R21)
//!
//! group    0 hash   8 "FMRN"      12 length of the records u32
//!         16 segment number       24 offset in the segment
//!         32 group number         40 hash of the previous group, or of this segment's header
//!         48 last durable group   56 last durable entry
//!         64 term                 72 vote (0: none)  80 last entry     (after this group)
//!         88 records: tag u8, body length u32, body
//! ```
//!
//! The number of a write group increases by 1, across all segments. The groups form a chain (rule
//! R23): each contains the hash of the previous one. The chain restarts at each segment header,
//! which contains the hash of the last group before it. The old bytes of a recycled file name
//! another segment, so they never continue a chain. Bytes of another incarnation do not even have a
//! valid hash.
//!
//! A write group can be verified without those before it. From groups that are readable after
//! damage, recovery learns how far the log had been durable, and the last vote.

use std::collections::BTreeMap;

use bytes::Bytes;
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::{ClusterId, Incarnation, LogIndex, ServerId, Term, Zxid};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::bytes::{
    Fields, Malformed, PutFields, decode_state_meta, encode_state_meta, length_u32,
};
use super::{BLOCK_BYTES, LogRecord, SegmentNumber};

/// The version of this format.
pub(crate) const VERSION: u32 = 1;
/// Bytes of a write group before its records.
pub(crate) const RUN_HEADER_BYTES: usize = 88;
pub(crate) const RECORD_HEADER_BYTES: usize = 5;
/// Bytes of an entry's record without its payload.
pub(crate) const ENTRY_OVERHEAD_BYTES: usize = RECORD_HEADER_BYTES + 3 * 8 + 1;

const HEADER_FIXED_BYTES: usize = 136;
const HEADER_MAGIC: &[u8; 8] = b"FMLOGSEG";
const VERSION_OFFSET: usize = 16;
const RUN_MAGIC: &[u8; 4] = b"FMRN";
const FLAG_WIPED: u32 = 1;
const FLAG_NOT_ADMITTED: u32 = 2;
/// The position in the flags of the number of known peers.
const KNOWN_PEERS_SHIFT: u32 = 8;
/// The maximum number of peers whose incarnations a log keeps.
pub(crate) const KNOWN_PEERS_MAX: usize = 16;
const KNOWN_PEER_BYTES: usize = 16;
const HASH_BYTES: usize = 8;

/// The end of the part of the log that is known to be durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DurableMark {
    /// The last durable write group.
    pub(crate) run: u64,
    /// The last entry of the log after that group.
    pub(crate) last: LogIndex,
}

/// A segment's header. It repeats everything that must be kept when earlier segments are removed
/// (rule R24).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    pub(crate) cluster: ClusterId,
    pub(crate) server: ServerId,
    pub(crate) incarnation: Incarnation,
    pub(crate) number: SegmentNumber,
    pub(crate) term: Term,
    pub(crate) vote: Option<ServerId>,
    /// The last write group before this segment, and its hash; 0 if there is none.
    pub(crate) last_run: u64,
    pub(crate) last_hash: u64,
    pub(crate) last: LogIndex,
    pub(crate) durable: DurableMark,
    pub(crate) damaged_up_to: Option<LogIndex>,
    pub(crate) wiped: bool,
    pub(crate) admitted: bool,
    pub(crate) bootstrap: Bytes,
    pub(crate) known_incarnations: BTreeMap<ServerId, Incarnation>,
}

/// The reason a block does not contain a header of this version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoHeader {
    /// The block is not a header, or the header is torn or damaged.
    Invalid,
    /// Another version wrote the header.
    Version(u32),
}

impl SegmentHeader {
    /// Returns the bytes of a header, in whole blocks, for a bootstrap entry of this length and
    /// this number of known peers.
    pub(crate) const fn bytes_with(bootstrap: usize, known_incarnations: usize) -> usize {
        let variable = bootstrap + known_incarnations * KNOWN_PEER_BYTES;
        (HEADER_FIXED_BYTES + variable).next_multiple_of(BLOCK_BYTES)
    }

    /// Returns the encoded header and its hash.
    pub(crate) fn encode(&self) -> (Vec<u8>, u64) {
        let bytes = Self::bytes_with(self.bootstrap.len(), self.known_incarnations.len());
        let mut out = Vec::with_capacity(bytes);
        out.put_u64(0);
        out.extend_from_slice(HEADER_MAGIC);
        out.put_u32(VERSION);
        out.put_u32(length_u32(bytes));
        out.extend_from_slice(&self.cluster.0);
        out.put_u64(self.server.0);
        out.put_u64(self.incarnation.0);
        out.put_u64(self.number.0);
        out.put_u64(self.term.0);
        out.put_vote(self.vote);
        out.put_u64(self.last_run);
        out.put_u64(self.last_hash);
        out.put_u64(self.last.0);
        out.put_u64(self.durable.run);
        out.put_u64(self.durable.last.0);
        out.put_u64(self.damaged_up_to.map_or(0, |index| index.0));
        out.put_u32(self.flags());
        out.put_long(&self.bootstrap);
        for (server, incarnation) in &self.known_incarnations {
            out.put_u64(server.0);
            out.put_u64(incarnation.0);
        }
        let hash = put_hash(&mut out, xxh3_64);
        out.resize(bytes, 0);
        (out, hash)
    }

    fn flags(&self) -> u32 {
        let wiped = if self.wiped { FLAG_WIPED } else { 0 };
        let not_admitted = if self.admitted { 0 } else { FLAG_NOT_ADMITTED };
        wiped | not_admitted | length_u32(self.known_incarnations.len()) << KNOWN_PEERS_SHIFT
    }

    /// Decodes the header at the start of a segment. Returns the header, its length in bytes, and
    /// its hash.
    pub(crate) fn decode(segment: &Bytes) -> Result<(Self, usize, u64), NoHeader> {
        let mut fields = Fields::new(segment.clone());
        let invalid = |_| NoHeader::Invalid;
        let hash = fields.u64().map_err(invalid)?;
        if fields.bytes(HEADER_MAGIC.len()).map_err(invalid)? != HEADER_MAGIC[..] {
            return Err(NoHeader::Invalid);
        }
        let version = fields.u32().map_err(invalid)?;
        let bytes = fields.u32().map_err(invalid)? as usize;
        if version != VERSION {
            return Err(Self::version_error(version, segment, bytes));
        }
        let header = Self::decode_fields(&mut fields).map_err(invalid)?;
        let used = HEADER_FIXED_BYTES
            + header.bootstrap.len()
            + header.known_incarnations.len() * KNOWN_PEER_BYTES;
        let hashed = segment.get(HASH_BYTES..used).ok_or(NoHeader::Invalid)?;
        if xxh3_64(hashed) != hash || bytes != used.next_multiple_of(BLOCK_BYTES) {
            return Err(NoHeader::Invalid);
        }
        Ok((header, bytes, hash))
    }

    /// Returns the reason for an unexpected version number. If the hash is valid with this
    /// program's version number in its place, the number was damaged; otherwise another version
    /// wrote the header.
    fn version_error(version: u32, segment: &Bytes, bytes: usize) -> NoHeader {
        let mut header = segment.slice(..bytes.min(segment.len())).to_vec();
        if let Some(place) = header.get_mut(VERSION_OFFSET..VERSION_OFFSET + 4) {
            place.copy_from_slice(&VERSION.to_le_bytes());
        }
        match Self::decode(&header.into()) {
            Ok(_) => NoHeader::Invalid,
            Err(_) => NoHeader::Version(version),
        }
    }

    fn decode_fields(fields: &mut Fields) -> Result<Self, Malformed> {
        let mut header = Self {
            cluster: fields.cluster()?,
            server: ServerId(fields.u64()?),
            incarnation: Incarnation(fields.u64()?),
            number: SegmentNumber(fields.u64()?),
            term: Term(fields.u64()?),
            vote: fields.vote()?,
            last_run: fields.u64()?,
            last_hash: fields.u64()?,
            last: fields.index()?,
            durable: DurableMark {
                run: fields.u64()?,
                last: fields.index()?,
            },
            damaged_up_to: match fields.index()? {
                LogIndex::ZERO => None,
                index => Some(index),
            },
            wiped: false,
            admitted: false,
            bootstrap: Bytes::new(),
            known_incarnations: BTreeMap::new(),
        };
        let flags = fields.u32()?;
        header.wiped = flags & FLAG_WIPED != 0;
        header.admitted = flags & FLAG_NOT_ADMITTED == 0;
        let length = fields.u32()? as usize;
        header.bootstrap = fields.copied(length)?;
        for _ in 0..flags >> KNOWN_PEERS_SHIFT {
            let server = ServerId(fields.u64()?);
            header
                .known_incarnations
                .insert(server, Incarnation(fields.u64()?));
        }
        Ok(header)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WriteGroupHeader {
    pub(crate) segment: SegmentNumber,
    pub(crate) offset: u64,
    pub(crate) run: u64,
    pub(crate) previous_hash: u64,
    pub(crate) durable: DurableMark,
    pub(crate) term: Term,
    pub(crate) vote: Option<ServerId>,
    pub(crate) last: LogIndex,
}

/// A write group with a valid hash. Whether it continues the chain is checked separately.
#[derive(Clone, Debug)]
pub(crate) struct WriteGroup {
    pub(crate) header: WriteGroupHeader,
    pub(crate) hash: u64,
    pub(crate) records: Bytes,
}

impl WriteGroup {
    /// Returns the bytes of the group, with padding.
    pub(crate) const fn bytes(&self) -> usize {
        (RUN_HEADER_BYTES + self.records.len()).next_multiple_of(BLOCK_BYTES)
    }

    /// Reserves space for the header of a write group at the end of `out`, which must end at a
    /// block boundary. Append the records next, then call [`WriteGroup::finish`].
    pub(crate) fn begin(out: &mut Vec<u8>) -> usize {
        let start = out.len();
        out.resize(start + RUN_HEADER_BYTES, 0);
        start
    }

    /// Completes the write group that begins at `start` of `out`, and returns its hash.
    pub(crate) fn finish(
        header: &WriteGroupHeader,
        incarnation: Incarnation,
        start: usize,
        out: &mut Vec<u8>,
    ) -> u64 {
        let run = out.split_at_mut(start).1;
        let (place, records) = run.split_at_mut(RUN_HEADER_BYTES);
        let mut fields = Vec::with_capacity(RUN_HEADER_BYTES);
        fields.put_u64(0);
        fields.extend_from_slice(RUN_MAGIC);
        fields.put_u32(length_u32(records.len()));
        fields.put_u64(header.segment.0);
        fields.put_u64(header.offset);
        fields.put_u64(header.run);
        fields.put_u64(header.previous_hash);
        fields.put_u64(header.durable.run);
        fields.put_u64(header.durable.last.0);
        fields.put_u64(header.term.0);
        fields.put_vote(header.vote);
        fields.put_u64(header.last.0);
        place.copy_from_slice(&fields);
        let hash = put_hash(run, |bytes| xxh3_64_with_seed(bytes, incarnation.0));
        out.resize(out.len().next_multiple_of(BLOCK_BYTES), 0);
        hash
    }

    /// Decodes the write group at `offset` of `segment`; `bytes` are the segment's bytes from there
    /// on. Returns none if there is no valid group that was written for this place.
    pub(crate) fn decode(
        segment: SegmentNumber,
        offset: u64,
        bytes: &Bytes,
        incarnation: Incarnation,
    ) -> Option<Self> {
        let mut fields = Fields::new(bytes.clone());
        let hash = fields.u64().ok()?;
        if fields.bytes(RUN_MAGIC.len()).ok()? != RUN_MAGIC[..] {
            return None;
        }
        let length = fields.u32().ok()? as usize;
        let header = Self::decode_fields(&mut fields).ok()?;
        if header.segment != segment || header.offset != offset {
            return None;
        }
        let records = fields.bytes(length).ok()?;
        let hashed = bytes.get(HASH_BYTES..RUN_HEADER_BYTES + length)?;
        (xxh3_64_with_seed(hashed, incarnation.0) == hash).then_some(Self {
            header,
            hash,
            records,
        })
    }

    fn decode_fields(fields: &mut Fields) -> Result<WriteGroupHeader, Malformed> {
        Ok(WriteGroupHeader {
            segment: SegmentNumber(fields.u64()?),
            offset: fields.u64()?,
            run: fields.u64()?,
            previous_hash: fields.u64()?,
            durable: DurableMark {
                run: fields.u64()?,
                last: fields.index()?,
            },
            term: Term(fields.u64()?),
            vote: fields.vote()?,
            last: fields.index()?,
        })
    }

    /// Returns the last entry that the log must have before this group; none if the records cannot
    /// be decoded.
    pub(crate) fn last_before(&self) -> Option<LogIndex> {
        let records = self.decode_records().ok()?;
        let first = records.iter().find_map(|record| match record {
            StoredRecord::Consensus(LogRecord::Entry(entry)) => {
                Some(LogIndex(entry.index.0.saturating_sub(1)))
            }
            StoredRecord::Consensus(LogRecord::Truncate { last }) => Some(*last),
            StoredRecord::Consensus(LogRecord::SnapshotInstalled { .. }) => Some(LogIndex::ZERO),
            _ => None,
        });
        Some(first.unwrap_or(self.header.last))
    }

    /// Returns the group's records, in order.
    pub(crate) fn decode_records(&self) -> Result<Vec<StoredRecord>, Malformed> {
        let mut fields = Fields::new(self.records.clone());
        let mut records = Vec::new();
        while !fields.is_empty() {
            let tag = fields.u8()?;
            let length = fields.u32()? as usize;
            records.push(StoredRecord::decode(tag, fields.bytes(length)?)?);
        }
        Ok(records)
    }
}

/// A record in a write group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StoredRecord {
    /// A record that consensus wrote.
    Consensus(LogRecord),
    /// Recovery found that data up to this entry was lost (rule R23). The record remains when the
    /// evidence of the loss is removed.
    Damaged { up_to: LogIndex },
}

/// The tags of records. Never reuse a number.
mod tag {
    pub(super) const HARD_STATE: u8 = 1;
    pub(super) const ENTRY: u8 = 2;
    pub(super) const TRUNCATE: u8 = 3;
    pub(super) const SNAPSHOT_INSTALLED: u8 = 4;
    pub(super) const REPAIRED: u8 = 5;
    pub(super) const DAMAGED: u8 = 6;
    pub(super) const ADMITTED: u8 = 7;
    pub(super) const PEER_INCARNATION: u8 = 8;
}

impl StoredRecord {
    /// Appends the record to `out`:
    ///
    /// - 1 hard state: term, vote (0: none)
    /// - 2 entry: index, term, last zxid (8 each), kind (1), payload
    /// - 3 truncate, 5 repaired, 6 damaged: index
    /// - 4 snapshot installed: [`encode_state_meta`]
    /// - 7 admitted: nothing
    /// - 8 peer incarnation: server, incarnation (8 each)
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Consensus(LogRecord::HardState { term, vote }) => {
                out.push(tag::HARD_STATE);
                out.put_u32(16);
                out.put_u64(term.0);
                out.put_vote(*vote);
            }
            Self::Consensus(LogRecord::Entry(entry)) => {
                out.push(tag::ENTRY);
                let body = ENTRY_OVERHEAD_BYTES - RECORD_HEADER_BYTES + entry.payload.len();
                out.put_u32(length_u32(body));
                out.put_u64(entry.index.0);
                out.put_u64(entry.term.0);
                out.put_u64(entry.last_zxid.0);
                out.push(entry.kind as u8);
                out.extend_from_slice(&entry.payload);
            }
            Self::Consensus(LogRecord::Truncate { last }) => put_index(out, tag::TRUNCATE, *last),
            Self::Consensus(LogRecord::SnapshotInstalled { meta }) => {
                out.push(tag::SNAPSHOT_INSTALLED);
                out.put_long(&encode_state_meta(meta));
            }
            Self::Consensus(LogRecord::Repaired { up_to }) => put_index(out, tag::REPAIRED, *up_to),
            Self::Damaged { up_to } => put_index(out, tag::DAMAGED, *up_to),
            Self::Consensus(LogRecord::Admitted) => {
                out.push(tag::ADMITTED);
                out.put_u32(0);
            }
            Self::Consensus(LogRecord::PeerIncarnation {
                server,
                incarnation,
            }) => {
                out.push(tag::PEER_INCARNATION);
                out.put_u32(16);
                out.put_u64(server.0);
                out.put_u64(incarnation.0);
            }
        }
    }

    fn decode(tag: u8, body: Bytes) -> Result<Self, Malformed> {
        if tag == tag::SNAPSHOT_INSTALLED {
            let meta = decode_state_meta(body)?;
            return Ok(Self::Consensus(LogRecord::SnapshotInstalled { meta }));
        }
        let mut fields = Fields::new(body);
        if tag == tag::ENTRY {
            return Ok(Self::Consensus(LogRecord::Entry(Entry {
                index: fields.index()?,
                term: Term(fields.u64()?),
                last_zxid: Zxid(fields.u64()?),
                kind: entry_kind(fields.u8()?)?,
                payload: fields.rest(),
            })));
        }
        let record = match tag {
            tag::HARD_STATE => Self::Consensus(LogRecord::HardState {
                term: Term(fields.u64()?),
                vote: fields.vote()?,
            }),
            tag::TRUNCATE => Self::Consensus(LogRecord::Truncate {
                last: fields.index()?,
            }),
            tag::REPAIRED => Self::Consensus(LogRecord::Repaired {
                up_to: fields.index()?,
            }),
            tag::DAMAGED => Self::Damaged {
                up_to: fields.index()?,
            },
            tag::ADMITTED => Self::Consensus(LogRecord::Admitted),
            tag::PEER_INCARNATION => Self::Consensus(LogRecord::PeerIncarnation {
                server: ServerId(fields.u64()?),
                incarnation: Incarnation(fields.u64()?),
            }),
            _ => return Err(Malformed("its tag is unknown")),
        };
        if !fields.is_empty() {
            return Err(Malformed("it is too long"));
        }
        Ok(record)
    }
}

/// Returns the encoded bytes of a record.
pub(crate) fn encoded_bytes(record: &LogRecord) -> usize {
    match record {
        LogRecord::HardState { .. } | LogRecord::PeerIncarnation { .. } => RECORD_HEADER_BYTES + 16,
        LogRecord::Admitted => RECORD_HEADER_BYTES,
        LogRecord::Entry(entry) => ENTRY_OVERHEAD_BYTES + entry.payload.len(),
        LogRecord::Truncate { .. } | LogRecord::Repaired { .. } => RECORD_HEADER_BYTES + 8,
        LogRecord::SnapshotInstalled { meta } => {
            RECORD_HEADER_BYTES + encode_state_meta(meta).len()
        }
    }
}

fn entry_kind(byte: u8) -> Result<EntryKind, Malformed> {
    let kinds = [
        EntryKind::NoOp,
        EntryKind::Bootstrap,
        EntryKind::Batch,
        EntryKind::Servers,
    ];
    kinds
        .into_iter()
        .find(|kind| *kind as u8 == byte)
        .ok_or(Malformed("the kind of its entry is unknown"))
}

fn put_index(out: &mut Vec<u8>, tag: u8, index: LogIndex) {
    out.push(tag);
    out.put_u32(8);
    out.put_u64(index.0);
}

/// Writes the hash of the rest of `bytes` to their beginning.
fn put_hash(bytes: &mut [u8], hash: impl Fn(&[u8]) -> u64) -> u64 {
    let (place, hashed) = bytes.split_at_mut(HASH_BYTES);
    let hash = hash(hashed);
    place.copy_from_slice(&hash.to_le_bytes());
    hash
}

#[cfg(test)]
mod tests {
    use super::super::LogConfig;
    use super::super::tail::Tail;
    use super::*;

    /// Returns a header of `version` with a valid hash.
    fn header(version: u32) -> Bytes {
        let config = LogConfig {
            cluster: ClusterId([1; 16]),
            server: ServerId(1),
            incarnation: Incarnation(1),
            segment_bytes: 0,
            recent_bytes_max: 0,
        };
        let tail = Tail::empty(false);
        let header = tail.segment_header(&config, SegmentNumber(1), DurableMark::default());
        let (mut bytes, _) = header.encode();
        let padded = bytes.len();
        bytes.truncate(HEADER_FIXED_BYTES);
        bytes[VERSION_OFFSET..VERSION_OFFSET + 4].copy_from_slice(&version.to_le_bytes());
        put_hash(&mut bytes, xxh3_64);
        bytes.resize(padded, 0);
        bytes.into()
    }

    /// A flipped bit in the version number is damage, which is repaired, and not another version.
    #[test]
    fn a_damaged_version_number_is_not_another_version() {
        let version = |bytes: &Bytes| SegmentHeader::decode(bytes).map(|_| ());
        assert_eq!(version(&header(VERSION)), Ok(()));
        assert_eq!(version(&header(2)), Err(NoHeader::Version(2)));
        let mut flipped = header(VERSION).to_vec();
        flipped[VERSION_OFFSET] ^= 2;
        assert_eq!(version(&flipped.into()), Err(NoHeader::Invalid));
    }
}
