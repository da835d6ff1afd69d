//! The format of a transaction log: a header, records, and zeros with which ZooKeeper has reserved
//! space. A record is an Adler-32, a length, a transaction and the letter `B`. Since 3.6 a digest of
//! the tree ends each transaction; it is not needed.

use std::io::{self, Read};

use folkmoot_proto::zookeeper::{AclEntry, Life};

use super::{Error, HEADER_BYTES, Node, acl, checksum, data, header, read_next};
use crate::jute::{Malformed, Reader};

/// The size of the checksum and the length of a record.
const PREFIX_BYTES: usize = 12;
/// The largest transaction that ZooKeeper reads by default. A larger one is accepted if it is whole.
/// If it is not, its length is taken to be damaged.
const INCOMPLETE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The kinds of transactions.
pub(super) mod kind {
    pub(crate) const CREATE: i32 = 1;
    pub(crate) const DELETE: i32 = 2;
    pub(crate) const SET_DATA: i32 = 5;
    pub(crate) const SET_ACL: i32 = 7;
    pub(crate) const CHECK: i32 = 13;
    pub(crate) const MULTI: i32 = 14;
    pub(crate) const CREATE2: i32 = 15;
    pub(crate) const RECONFIG: i32 = 16;
    pub(crate) const CREATE_CONTAINER: i32 = 19;
    pub(crate) const DELETE_CONTAINER: i32 = 20;
    pub(crate) const CREATE_TTL: i32 = 21;
    pub(crate) const ERROR: i32 = -1;
    pub(crate) const CREATE_SESSION: i32 = -10;
    pub(crate) const CLOSE_SESSION: i32 = -11;
}

/// The end of a log that is not a whole record. ZooKeeper ignores it, because a crash leaves one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Incomplete {
    pub offset: u64,
    /// The size without the zeros at the end.
    pub bytes: u64,
}

#[derive(Debug)]
pub(super) struct Transaction {
    pub(super) session: i64,
    pub(super) zxid: i64,
    pub(super) time: i64,
    pub(super) changes: Vec<Change>,
}

#[derive(Debug)]
pub(super) enum Change {
    Create {
        path: String,
        node: Node,
        /// The number of children that the parent has ever had; `None` before 3.4.
        children: Option<i32>,
    },
    Delete(String),
    SetData {
        path: String,
        data: Option<Vec<u8>>,
        version: i32,
    },
    SetAcl {
        path: String,
        acl: Vec<AclEntry>,
        version: i32,
    },
    OpenSession {
        timeout_ms: i32,
    },
    CloseSession,
}

/// Passes each transaction of a log to `apply`.
pub(super) fn read(
    input: &mut dyn Read,
    mut apply: impl FnMut(Transaction) -> Result<(), Error>,
) -> Result<Option<Incomplete>, Error> {
    let bytes = header(input, b"ZKLG", "transaction log")?.len() as u64;
    let mut offset = HEADER_BYTES as u64;
    if bytes < offset {
        return Ok(Some(Incomplete { offset: 0, bytes }));
    }
    let (mut prefix, mut record) = (Vec::new(), Vec::new());
    loop {
        read_next(input, PREFIX_BYTES, &mut prefix)?;
        let mut reader = Reader(&prefix);
        let (sum, length) = (reader.long(), reader.int().unwrap_or(0));
        let length = usize::try_from(length).map_err(|_| Error::Damaged { offset })?;
        read_next(input, length + 1, &mut record)?;
        let whole = record.strip_suffix(b"B");
        let Some(body) = whole.filter(|body| length > 0 && body.len() == length) else {
            if length > INCOMPLETE_BYTES_MAX {
                return Err(Error::Damaged { offset });
            }
            let bytes = unpadded_size(&mut prefix.chain(&record[..]).chain(input))?;
            return Ok((bytes > 0).then_some(Incomplete { offset, bytes }));
        };
        if sum != Ok(checksum(body)) {
            return Err(Error::Damaged { offset });
        }
        apply(Transaction::decode(body).map_err(|Malformed| Error::Format { offset })?)?;
        offset += (PREFIX_BYTES + record.len()) as u64;
    }
}

/// Returns the number of bytes up to the last one that is not zero.
fn unpadded_size(input: &mut dyn Read) -> io::Result<u64> {
    static ZEROS: [u8; 8192] = [0; _];
    let (mut chunk, mut read, mut size) = (Vec::new(), 0, 0);
    loop {
        read_next(input, ZEROS.len(), &mut chunk)?;
        if chunk.is_empty() {
            return Ok(size);
        }
        if !ZEROS.starts_with(&chunk) {
            let zeros = chunk.iter().rev().take_while(|byte| **byte == 0).count();
            size = read + (chunk.len() - zeros) as u64;
        }
        read += chunk.len() as u64;
    }
}

impl Transaction {
    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(bytes);
        let (session, _request) = (reader.long()?, reader.int()?);
        let mut transaction = Self {
            session,
            zxid: reader.long()?,
            time: reader.long()?,
            changes: Vec::new(),
        };
        let parts = match reader.int()? {
            kind::MULTI => {
                reader.list(|reader| Ok((reader.int()?, reader.buffer()?.unwrap_or_default())))?
            }
            kind => vec![(kind, reader.0)],
        };
        // A `multi` that has failed still contains the operations before the failure.
        if parts.iter().all(|(kind, _)| *kind != kind::ERROR) {
            for (kind, bytes) in parts {
                transaction.add(kind, &mut Reader(bytes))?;
            }
        }
        Ok(transaction)
    }

    fn add(&mut self, kind: i32, reader: &mut Reader<'_>) -> Result<(), Malformed> {
        let change = match kind {
            kind::CREATE | kind::CREATE2 | kind::CREATE_CONTAINER | kind::CREATE_TTL => {
                self.create(kind, reader)?
            }
            kind::DELETE | kind::DELETE_CONTAINER => Change::Delete(reader.text()?),
            kind::SET_DATA | kind::RECONFIG => Change::SetData {
                path: reader.text()?,
                data: data(reader)?,
                version: reader.int()?,
            },
            kind::SET_ACL => Change::SetAcl {
                path: reader.text()?,
                acl: acl(reader)?,
                version: reader.int()?,
            },
            kind::CLOSE_SESSION => {
                // The list exists since 3.6, and can be turned off. A digest in its place
                // decodes as no list, or as empty paths.
                let paths = reader.list(Reader::text).unwrap_or_default();
                self.changes.extend(paths.into_iter().map(Change::Delete));
                Change::CloseSession
            }
            kind::CREATE_SESSION => Change::OpenSession {
                timeout_ms: reader.int()?,
            },
            kind::CHECK => return Ok(()),
            _ => return Err(Malformed),
        };
        self.changes.push(change);
        Ok(())
    }

    fn create(&self, kind: i32, reader: &mut Reader<'_>) -> Result<Change, Malformed> {
        let (path, data, acl) = (reader.text()?, data(reader)?, acl(reader)?);
        let is_ephemeral = matches!(kind, kind::CREATE | kind::CREATE2) && reader.boolean()?;
        let children = reader.int().ok().filter(|children| *children != -1);
        let life = match kind {
            kind::CREATE_CONTAINER => Life::Container,
            kind::CREATE_TTL => Life::TimeToLive {
                millis: reader.long()?.cast_unsigned(),
            },
            _ => Life::Unlimited,
        };
        let node = Node {
            data,
            acl,
            life,
            ephemeral_owner: if is_ephemeral { self.session } else { 0 },
            czxid: self.zxid,
            mzxid: self.zxid,
            pzxid: self.zxid,
            ctime: self.time,
            mtime: self.time,
            ..Node::default()
        };
        Ok(Change::Create {
            path,
            node,
            children,
        })
    }
}
