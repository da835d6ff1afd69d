//! The format of a snapshot: a header, the sessions, the distinct access control lists, the nodes
//! with parents first, and a *seal*. A seal is the Adler-32 of all bytes before it, and the text `/`.
//! Since 3.6 a digest follows, and since 3.9 the last zxid, each with another seal.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;

use super::{Error, HEADER_BYTES, Node, acl, checksum, data, header};
use crate::jute::{Malformed, Reader};

/// The end of a seal.
const SLASH: &[u8] = b"\0\0\0\x01/";
/// The number that stands for the open access control list.
pub(super) const OPEN: i64 = -1;

#[derive(Debug, Default)]
pub(super) struct Snapshot {
    /// All sessions that the files name.
    pub(super) sessions: BTreeSet<i64>,
    /// The timeouts of the open ones, in milliseconds.
    pub(super) timeouts: BTreeMap<i64, i32>,
    /// With `cversion` and `ephemeral_owner` as ZooKeeper stores them: see [`super::Replay`].
    pub(super) nodes: BTreeMap<String, Node>,
    /// The nodes with a list that was first used after the lists had been written.
    pub(super) unknown_acls: BTreeSet<String>,
    /// The last transaction of which the snapshot is known to contain something.
    pub(super) latest: i64,
}

impl Snapshot {
    pub(super) fn read(input: &mut dyn Read) -> Result<Self, Error> {
        let mut bytes = header(input, b"ZKSN", "snapshot")?;
        input.read_to_end(&mut bytes)?;
        // The last seal covers the whole file, so no damaged length is ever decoded.
        let sealed = bytes.strip_suffix(SLASH).and_then(<[u8]>::split_last_chunk);
        let (covered, sum) = sealed.ok_or(Error::Unfinished)?;
        if checksum(covered) != i64::from_be_bytes(*sum) {
            return Err(Error::Checksum);
        }
        let mut reader = Reader(bytes.get(HEADER_BYTES..).unwrap_or_default());
        Self::decode(&mut reader).map_err(|Malformed| Error::Format {
            offset: (bytes.len() - reader.0.len()) as u64,
        })
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let sessions = reader.list(|reader| Ok((reader.long()?, reader.int()?)))?;
        let acls = reader.list(|reader| Ok((reader.long()?, acl(reader)?)))?;
        let acls: BTreeMap<_, _> = acls.into_iter().chain([(OPEN, Vec::new())]).collect();
        let mut snapshot = Self {
            sessions: sessions.iter().map(|(id, _)| *id).collect(),
            timeouts: sessions.into_iter().collect(),
            ..Self::default()
        };
        let mut nodes = Vec::new();
        loop {
            let path = reader.text()?;
            let path = match (path.as_str(), nodes.is_empty()) {
                ("", true) => "/".to_owned(),
                ("/", false) => break,
                (_, false) if path.starts_with('/') => path,
                _ => return Err(Malformed),
            };
            let (data, acl) = (data(reader)?, acls.get(&reader.long()?));
            if acl.is_none() {
                snapshot.unknown_acls.insert(path.clone());
            }
            let node = Node {
                data,
                acl: acl.cloned().unwrap_or_default(),
                czxid: reader.long()?,
                mzxid: reader.long()?,
                ctime: reader.long()?,
                mtime: reader.long()?,
                version: reader.int()?,
                cversion: reader.int()?,
                aversion: reader.int()?,
                ephemeral_owner: reader.long()?,
                pzxid: reader.long()?,
                ..Node::default()
            };
            // The `mzxid` of this node is the version of the ensemble's configuration.
            if path != "/zookeeper/config" {
                snapshot.latest = snapshot.latest.max(node.mzxid).max(node.pzxid);
            }
            nodes.push((path, node));
        }
        let _seal = (reader.long()?, reader.buffer()?);
        // A digest begins with its zxid, too.
        snapshot.latest = snapshot.latest.max(reader.long().unwrap_or(0));
        snapshot.nodes = nodes.into_iter().collect();
        Ok(snapshot)
    }
}
