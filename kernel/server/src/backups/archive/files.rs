//! The files that a server writes to its archive, and their names. The names begin with the index
//! of an entry, with leading zeros, so that their order is that of the log.

use bytes::{BufMut as _, Bytes, BytesMut};
use chrono::{DateTime, NaiveDateTime, Utc};
use folkmoot_core::archive::Backup;
use folkmoot_proto::entry::Entry;
use folkmoot_proto::{LogIndex, ServerId, WallTime, Zxid, frame};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The first line of a part of the log.
const LOG_HEADER: &[u8] = b"folkmoot log 1\n";
/// As in `20261224T180000Z`.
const TIME: &str = "%Y%m%dT%H%M%SZ";

/// The number of files at the end of a log in which to look for transactions that identify its history.
pub(super) const TAIL_FILES_MAX: usize = 8;

/// The size of an encoded entry without its payload.
const ENTRY_BYTES_MIN: usize = size_of::<rkyv::Archived<Entry>>();

/// Parses the index in a name. Files of other programs, such as `2026.log`, have none.
fn parse_index(digits: &str) -> Option<LogIndex> {
    let index: i64 = digits.parse().ok().filter(|_| digits.len() == 20)?;
    u64::try_from(index).ok().map(LogIndex)
}

/// The name of the directory with a server's archive of one history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ArchiveName {
    pub(crate) server: ServerId,
    /// Counts from 1, for each server on its own.
    pub(crate) history: u32,
}

impl ArchiveName {
    pub(crate) const fn first(server: ServerId) -> Self {
        Self { server, history: 1 }
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        let (history, server) = match name.strip_prefix("history-") {
            Some(rest) => rest.split_once('-')?,
            None => ("1", name),
        };
        Some(Self {
            server: ServerId(server.strip_prefix("server-")?.parse().ok()?),
            history: history.parse().ok()?,
        })
    }
}

impl std::fmt::Display for ArchiveName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.history {
            1 => write!(f, "server-{}", self.server),
            // Earlier releases mix all directories that begin with `server-`. They take this one for
            // another cluster, and ask the operator to choose.
            history => write!(f, "history-{history}-server-{}", self.server),
        }
    }
}

/// The name of a regular backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BackupName {
    /// The last entry in the backup.
    pub(crate) index: LogIndex,
    pub(crate) zxid: Zxid,
    /// No transaction in the backup is later.
    pub(crate) at: DateTime<Utc>,
}

impl BackupName {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let name = name.strip_suffix(".backup")?;
        let (index, rest) = name.split_once("-zxid-")?;
        let (zxid, at) = rest.split_once('-')?;
        Some(Self {
            index: parse_index(index)?,
            zxid: Zxid(zxid.parse().ok()?),
            at: NaiveDateTime::parse_from_str(at, TIME).ok()?.and_utc(),
        })
    }
}

impl From<BackupName> for Backup {
    fn from(BackupName { index, zxid, at }: BackupName) -> Self {
        let at = WallTime(at.timestamp_millis().try_into().unwrap_or_default());
        Self { index, zxid, at }
    }
}

impl std::fmt::Display for BackupName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { index, zxid, at } = self;
        write!(f, "{:020}-zxid-{zxid}-{}.backup", index.0, at.format(TIME))
    }
}

/// The name of a part of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogName {
    pub(crate) first: LogIndex,
    /// The entry before the first one is not archived.
    pub(crate) after_gap: bool,
}

const AFTER_GAP: &str = "-after-gap";

impl LogName {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let name = name.strip_suffix(".log")?;
        let contiguous = name.strip_suffix(AFTER_GAP);
        Some(Self {
            first: parse_index(contiguous.unwrap_or(name))?,
            after_gap: contiguous.is_some(),
        })
    }
}

impl std::fmt::Display for LogName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let gap = if self.after_gap { AFTER_GAP } else { "" };
        write!(f, "{:020}{gap}.log", self.first.0)
    }
}

/// Returns the content of a file of the log with these encoded writes.
pub(crate) fn log_file<'a>(writes: impl IntoIterator<Item = &'a Bytes>) -> Bytes {
    let mut file = BytesMut::from(LOG_HEADER);
    writes.into_iter().for_each(|write| file.put_slice(write));
    file.freeze()
}

/// Encodes a write without a link, as releases up to 0.1.2 do.
#[cfg(test)]
pub(crate) fn encode_entries(entries: &Vec<Entry>) -> Bytes {
    encode_write(None, entries).1
}

/// Encodes entries for a part of the log: a hash and the length of what follows, both in 8 bytes,
/// any link to the `previous` write, and the entries. Also returns the hash, which covers the link.
///
/// Earlier releases skip the link, because `rkyv` reads from the end. Its 16 bytes keep the alignment.
pub(crate) fn encode_write(previous: Option<u64>, entries: &Vec<Entry>) -> (u64, Bytes) {
    let Ok(encoded) = frame::to_bytes(entries) else {
        panic!("entries that are in the log can be encoded");
    };
    let mut content = Vec::with_capacity(16 + encoded.len());
    if let Some(previous) = previous {
        content.put_u64_le(previous);
        content.put_u64_le(xxh3_64_with_seed(&encoded, previous));
    }
    content.put_slice(&encoded);
    let hash = xxh3_64(&content);
    let mut out = BytesMut::with_capacity(16 + content.len());
    out.put_u64_le(hash);
    out.put_u64_le(content.len() as u64);
    out.put_slice(&content);
    (hash, out.freeze())
}

/// Returns the hash of the previous write, if the content of a write begins with a link. A fixed mark
/// would not show that, because a write without a link can begin with a client's data.
fn link_in(content: &[u8]) -> Option<u64> {
    let (previous, rest) = content.split_first_chunk()?;
    let (check, encoded) = rest.split_first_chunk()?;
    let previous = u64::from_le_bytes(*previous);
    (xxh3_64_with_seed(encoded, previous) == u64::from_le_bytes(*check)).then_some(previous)
}

/// An intact write, as a part of the chain of hashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Write {
    pub(crate) first: LogIndex,
    /// The entry after its last one.
    pub(crate) next: LogIndex,
    pub(crate) hash: u64,
    /// The hash of the write that ends before `first`. None after a gap, and from earlier releases.
    pub(crate) previous: Option<u64>,
}

impl Write {
    /// Returns whether it was written after other entries than those of `before`.
    pub(crate) fn breaks_chain(&self, before: &Self) -> bool {
        before.next == self.first && self.previous.is_some_and(|hash| hash != before.hash)
    }
}

/// The content of a file of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DecodedLog {
    /// The entries of all intact writes, in order.
    pub(crate) entries: Vec<Entry>,
    pub(crate) writes: Vec<Write>,
    pub(crate) is_intact: bool,
    /// No entry in the file is later, damaged ones included. None if its end is missing.
    pub(crate) last_max: Option<LogIndex>,
}

impl DecodedLog {
    /// Returns the successive entries from `first` on.
    pub(crate) fn run_from(&self, first: LogIndex) -> impl Iterator<Item = &Entry> {
        let before = self.entries.partition_point(|entry| entry.index < first);
        let numbered = self.entries.iter().skip(before).zip(first.0..);
        numbered.map_while(|(entry, index)| (entry.index.0 == index).then_some(entry))
    }
}

/// Reads a file of the log whose name has the index `first`.
pub(crate) fn decode_log(first: LogIndex, file: &[u8]) -> DecodedLog {
    let mut log = DecodedLog {
        is_intact: file.starts_with(LOG_HEADER),
        ..DecodedLog::default()
    };
    let mut rest = file.get(LOG_HEADER.len()..).unwrap_or_default();
    let mut next_max = first.0;
    while let Some((hash, content, after)) = split_write(rest) {
        let next = log.entries.last().map_or(first, |last| last.index.next());
        let content_if_intact = Some(content).filter(|content| xxh3_64(content) == hash);
        let written =
            content_if_intact.and_then(|bytes| frame::from_bytes::<Vec<Entry>>(bytes).ok());
        match written.filter(|written| written.first().is_some_and(|first| first.index >= next)) {
            Some(written) => {
                let first = written.first().map_or(next, |first| first.index);
                log.entries.extend(written);
                next_max = log.entries.last().map_or(0, |last| last.index.next().0);
                log.writes.push(Write {
                    first,
                    next: LogIndex(next_max),
                    hash,
                    previous: link_in(content),
                });
            }
            None => {
                log.is_intact = false;
                next_max += (content.len() / ENTRY_BYTES_MIN) as u64;
            }
        }
        rest = after;
        if rest.is_empty() {
            log.is_intact &= log.run_from(first).count() == log.entries.len();
            log.last_max = Some(LogIndex(next_max.saturating_sub(1)));
            return log;
        }
    }
    log.is_intact = false;
    log
}

/// Returns the hash and the content of a write, and what follows; none if it is incomplete.
fn split_write(bytes: &[u8]) -> Option<(u64, &[u8], &[u8])> {
    let (hash, after) = bytes.split_first_chunk()?;
    let (length, after) = after.split_first_chunk()?;
    let length = usize::try_from(u64::from_le_bytes(*length)).ok()?;
    // A block of zeros is not a series of empty writes.
    let (content, after) = after.split_at_checked(length).filter(|_| length > 0)?;
    Some((u64::from_le_bytes(*hash), content, after))
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::Term;
    use folkmoot_proto::entry::EntryKind;

    use super::*;

    fn entry(index: u64) -> Entry {
        Entry {
            index: LogIndex(index),
            term: Term(1),
            last_zxid: Zxid(index),
            kind: EntryKind::NoOp,
            payload: Bytes::new(),
        }
    }

    #[test]
    fn names_are_in_the_order_of_the_log() {
        let at = DateTime::from_timestamp_secs(1_798_135_200).expect("a time");
        let (index, zxid) = (LogIndex(7), Zxid(42));
        let backup = BackupName { index, zxid, at };
        let name = "00000000000000000007-zxid-42-20261224T180000Z.backup";
        assert_eq!(backup.to_string(), name);
        assert_eq!(BackupName::parse(name), Some(backup));
        let log = |first: u64, after_gap| LogName {
            first: LogIndex(first),
            after_gap,
        };
        for log in [log(9, false), log(10, true)] {
            assert_eq!(LogName::parse(&log.to_string()), Some(log));
        }
        assert_eq!(LogName::parse("2026.log"), None);
        assert!(log(9, true).to_string() < log(10, false).to_string());
    }

    #[test]
    fn damage_to_a_log_is_found() {
        let writes = [vec![entry(1), entry(2)], vec![entry(3)]];
        let encoded = writes.each_ref().map(encode_entries);
        let file = log_file(&encoded).to_vec();
        let decode = |file: &[u8]| {
            let log = decode_log(LogIndex(1), file);
            let indexes = log.entries.iter().map(|entry| entry.index.0).collect();
            (indexes, log.is_intact, log.last_max.map(|last| last.0))
        };
        assert_eq!(decode(&file), (vec![1, 2, 3], true, Some(3)));
        assert_eq!(decode(&file[..file.len() - 1]), (vec![1, 2], false, None));
        assert_eq!(decode(LOG_HEADER), (vec![], false, None));
        assert!(!decode_log(LogIndex(2), &file).is_intact);
        for (place, intact) in [
            (0, vec![1, 2, 3]),
            (LOG_HEADER.len() + 20, vec![3]),
            (file.len() - 1, vec![1, 2]),
        ] {
            let mut damaged = file.clone();
            damaged[place] ^= 1;
            assert_eq!(decode(&damaged), (intact, false, Some(3)), "{place}");
        }
        for place in 0..file.len() {
            let mut damaged = file.clone();
            damaged[place] ^= 4;
            let (_, is_intact, last_max) = decode(&damaged);
            assert!(
                !is_intact && last_max.is_none_or(|last| last >= 3),
                "{place}"
            );
        }
    }
}
