//! The client's side of the protocol, as far as `folkmoot import` needs it to read a ZooKeeper.
//!
//! Client libraries return an empty value for a null one, and do not batch reads.

use folkmoot_proto::import::History;
use folkmoot_proto::zookeeper::AclEntry;
use folkmoot_proto::{WallTime, Zxid};

use crate::acl;
use crate::errors::{NO_AUTH, NO_NODE};
use crate::jute::{Malformed, Reader, Write as _};
use crate::records::{END, EVENT, PING, operation};

/// The id of a request that adds an identity.
const AUTH: i32 = -4;
/// The mode of a persistent watch of all nodes below a path.
const RECURSIVE: i32 = 1;

/// The reason why a request has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    NoNode,
    NoAuth,
    /// Another one of ZooKeeper's error codes.
    Other(i32),
    Malformed,
}

impl From<Malformed> for Error {
    fn from(Malformed: Malformed) -> Self {
        Self::Malformed
    }
}

fn check(code: i32) -> Result<(), Error> {
    match code {
        0 => Ok(()),
        NO_NODE => Err(Error::NoNode),
        NO_AUTH => Err(Error::NoAuth),
        code => Err(Error::Other(code)),
    }
}

/// A read that can be part of a `multiRead`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Read {
    Data,
    Children,
}

impl Read {
    fn operation(self) -> i32 {
        match self {
            Self::Data => operation::GET_DATA,
            Self::Children => operation::GET_CHILDREN,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub enum Request<'a> {
    /// Adds the identity of `USER:PASSWORD`.
    Digest(&'a str),
    Sync(&'a str),
    Stat(&'a str),
    Acl(&'a str),
    Read(Read, &'a str),
    /// Since ZooKeeper 3.6.
    Reads(&'a [(Read, &'a str)]),
    /// Watches a node and all nodes below it. Since ZooKeeper 3.6.
    Watch(&'a str),
    Ping,
    Close,
}

impl Request<'_> {
    /// Appends the request as a frame. Replies arrive in order, so all requests have the same id.
    pub fn write(self, out: &mut Vec<u8>) {
        let (id, kind) = match self {
            Self::Digest(_) => (AUTH, operation::AUTH),
            Self::Ping => (PING, operation::PING),
            Self::Sync(_) => (1, operation::SYNC),
            Self::Stat(_) => (1, operation::EXISTS),
            Self::Acl(_) => (1, operation::GET_ACL),
            Self::Read(read, _) => (1, read.operation()),
            Self::Reads(_) => (1, operation::MULTI_READ),
            Self::Watch(_) => (1, operation::ADD_WATCH),
            Self::Close => (1, operation::CLOSE),
        };
        let mut body = Vec::with_capacity(128);
        body.int(id);
        body.int(kind);
        match self {
            Self::Digest(credentials) => {
                body.int(0);
                body.text("digest");
                body.text(credentials);
            }
            Self::Sync(path) | Self::Acl(path) => body.text(path),
            Self::Stat(path) | Self::Read(_, path) => {
                body.text(path);
                body.boolean(false);
            }
            Self::Reads(reads) => {
                for (read, path) in reads {
                    body.int(read.operation());
                    body.boolean(false);
                    body.int(-1);
                    body.text(path);
                    body.boolean(false);
                }
                body.int(END);
                body.boolean(true);
                body.int(-1);
            }
            Self::Watch(path) => {
                body.text(path);
                body.int(RECURSIVE);
            }
            Self::Ping | Self::Close => {}
        }
        out.buffer(Some(&body));
    }
}

/// Returns the frame that opens a session.
#[must_use]
pub fn hello(timeout_ms: i32) -> Vec<u8> {
    let (mut body, mut frame) = (Vec::new(), Vec::new());
    body.int(0);
    body.long(0);
    body.int(timeout_ms);
    body.long(0);
    body.buffer(Some(&[0; 16]));
    // A server in read-only mode can have an old state.
    body.boolean(false);
    frame.buffer(Some(&body));
    frame
}

/// Returns the timeout in the answer to [`hello`], in milliseconds, if the session is open.
#[must_use]
pub fn granted_timeout(frame: &[u8]) -> Option<u32> {
    let mut frame = Reader(frame);
    let (_version, timeout_ms) = (frame.int().ok()?, frame.int().ok()?);
    u32::try_from(timeout_ms).ok().filter(|ms| *ms > 0)
}

/// The kind of a frame after the first one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    Reply,
    Ping,
    /// The node at this path was created, set or deleted.
    Event(String),
}

impl Frame {
    /// # Errors
    ///
    /// The frame is malformed.
    pub fn parse(frame: &[u8]) -> Result<Self, Error> {
        let mut frame = Reader(frame);
        Ok(match frame.int()? {
            PING => Self::Ping,
            EVENT => {
                let (_zxid, _error) = (frame.long()?, frame.int()?);
                let (_kind, _state) = (frame.int()?, frame.int()?);
                Self::Event(frame.text()?)
            }
            _ => Self::Reply,
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stat {
    pub history: History,
    pub acl_version: u32,
    pub is_ephemeral: bool,
    pub data_bytes: u32,
    pub children: u32,
}

/// The result of a [`Read`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    Data(Option<Vec<u8>>, Stat),
    Children(Vec<String>),
}

/// A successful reply. Its methods read the next part, and fail if that is malformed.
#[derive(Debug)]
pub struct Reply<'a> {
    /// The last transaction that the server has applied.
    pub zxid: i64,
    body: Reader<'a>,
}

impl<'a> Reply<'a> {
    /// # Errors
    ///
    /// The request has failed.
    pub fn parse(frame: &'a [u8]) -> Result<Self, Error> {
        let mut body = Reader(frame);
        let (_id, zxid) = (body.int()?, body.long()?);
        check(body.int()?).map(|()| Self { zxid, body })
    }

    pub fn stat(&mut self) -> Result<Stat, Error> {
        let body = &mut self.body;
        let long = |body: &mut Reader<'_>| body.long().map(i64::cast_unsigned);
        let int = |body: &mut Reader<'_>| body.int().map(i32::cast_unsigned);
        let (czxid, mzxid) = (Zxid(long(body)?), Zxid(long(body)?));
        let (ctime, mtime) = (WallTime(long(body)?), WallTime(long(body)?));
        let (version, cversion, acl_version) = (int(body)?, int(body)?, int(body)?);
        let (owner, data_bytes, children) = (long(body)?, int(body)?, int(body)?);
        Ok(Stat {
            history: History {
                czxid,
                mzxid,
                pzxid: Zxid(long(body)?),
                ctime,
                mtime,
                version,
                cversion,
            },
            acl_version,
            is_ephemeral: owner != 0,
            data_bytes,
            children,
        })
    }

    /// Reads a list and a stat. As in the kernel, the open list is an empty one.
    pub fn acl(&mut self) -> Result<(Vec<AclEntry>, Stat), Error> {
        let list = acl::read(&mut self.body)?;
        let is_open = matches!(&list[..], [entry] if *entry == acl::open());
        Ok((if is_open { Vec::new() } else { list }, self.stat()?))
    }

    /// Reads the result of [`Request::Read`].
    pub fn found(&mut self, read: Read) -> Result<Found, Error> {
        Ok(match read {
            Read::Data => Found::Data(self.body.buffer()?.map(<[u8]>::to_vec), self.stat()?),
            Read::Children => Found::Children(self.body.list(Reader::text)?),
        })
    }

    /// Reads the next result of [`Request::Reads`], or its error.
    pub fn next_found(&mut self, read: Read) -> Result<Found, Error> {
        let (kind, _is_end, _error) = (self.body.int()?, self.body.boolean()?, self.body.int()?);
        if kind == read.operation() {
            return self.found(read);
        }
        check(self.body.int()?).and(Err(Error::Malformed))
    }
}
