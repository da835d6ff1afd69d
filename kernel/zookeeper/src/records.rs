//! Requests as clients send them, and the parts of replies.

pub(crate) mod operations;
mod replies;

use folkmoot_proto::NodePath;
use folkmoot_proto::limits::REQUEST_BYTES_MAX;
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::zookeeper::{
    CALL_PREFIX, GUARDS, Identity, Life, NewNode, ROOT, ReadKind, WriteOperation, check_characters,
};

use crate::acl;
use crate::errors;
use crate::jute::{Malformed, Reader, Write};
use crate::watches::Kinds;

use self::replies::framed;
pub(crate) use self::replies::{
    event, header, missed, reply, result, write_called, write_end, write_error, write_found,
    write_refused, write_results,
};

/// The id of pings.
pub(crate) const PING: i32 = -2;
/// The id of events in place of that of a request.
pub(crate) const EVENT: i32 = -1;
/// The path whose children are the session's calls that wait, or have an unread grant.
const PENDING: &str = "/zookeeper/calls/pending";
/// The parent of the nodes with the results of calls.
pub(crate) const RESULTS: &str = "/zookeeper/calls";
/// The nodes of the gateway itself.
pub(crate) const OWN: [&str; 4] = [
    "/zookeeper",
    "/zookeeper/config",
    "/zookeeper/quota",
    RESULTS,
];
/// Ends the operations and results of a `multi`.
pub(crate) const END: i32 = -1;

pub(crate) mod operation {
    pub(crate) const CREATE: i32 = 1;
    pub(crate) const DELETE: i32 = 2;
    pub(crate) const EXISTS: i32 = 3;
    pub(crate) const GET_DATA: i32 = 4;
    pub(crate) const SET_DATA: i32 = 5;
    pub(crate) const GET_ACL: i32 = 6;
    pub(crate) const SET_ACL: i32 = 7;
    pub(crate) const GET_CHILDREN: i32 = 8;
    pub(crate) const SYNC: i32 = 9;
    pub(crate) const PING: i32 = 11;
    pub(crate) const GET_CHILDREN_2: i32 = 12;
    pub(crate) const CHECK: i32 = 13;
    pub(crate) const MULTI: i32 = 14;
    pub(crate) const CREATE_2: i32 = 15;
    pub(crate) const RECONFIG: i32 = 16;
    pub(crate) const CHECK_WATCHES: i32 = 17;
    pub(crate) const REMOVE_WATCHES: i32 = 18;
    pub(crate) const CREATE_CONTAINER: i32 = 19;
    pub(crate) const CREATE_TTL: i32 = 21;
    pub(crate) const MULTI_READ: i32 = 22;
    pub(crate) const AUTH: i32 = 100;
    pub(crate) const SET_WATCHES: i32 = 101;
    pub(crate) const SASL: i32 = 102;
    pub(crate) const GET_EPHEMERALS: i32 = 103;
    pub(crate) const COUNT_BELOW: i32 = 104;
    pub(crate) const SET_WATCHES_2: i32 = 105;
    pub(crate) const ADD_WATCH: i32 = 106;
    pub(crate) const WHO_AM_I: i32 = 107;
    pub(crate) const CLOSE: i32 = -11;
}

/// The first frame of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hello {
    pub(crate) last_seen: u64,
    pub(crate) timeout_ms: u32,
    /// 0 for a new session.
    pub(crate) session: u64,
    pub(crate) password: [u8; 16],
    /// Whether the client asks for a new session.
    pub(crate) is_new: bool,
    /// Whether the client accepts a read-only session. Old clients neither send nor expect this flag.
    pub(crate) accepts_read_only: Option<bool>,
}

impl Hello {
    pub(crate) fn read(mut frame: Reader<'_>) -> Result<Self, Malformed> {
        let _version = frame.int()?;
        let last_seen = frame.long()?.cast_unsigned();
        let timeout_ms = u32::try_from(frame.int()?).unwrap_or(0);
        let session = frame.long()?.cast_unsigned();
        let password = frame.buffer()?.unwrap_or_default();
        Ok(Self {
            last_seen,
            timeout_ms,
            session,
            password: password.try_into().unwrap_or_default(),
            is_new: session == 0,
            accepts_read_only: frame.boolean().ok(),
        })
    }

    /// Returns the answer. A timeout of 0 tells the client that its session has ended.
    pub(crate) fn answer(
        &self,
        timeout_ms: u32,
        session: u64,
        password: &[u8; 16],
        is_read_only: bool,
    ) -> Vec<u8> {
        let mut body = Vec::new();
        body.int(0);
        body.int(i32::try_from(timeout_ms).unwrap_or(i32::MAX));
        body.long(session.cast_signed());
        body.buffer(Some(password));
        if self.accepts_read_only.is_some() {
            body.boolean(is_read_only);
        }
        framed(&body)
    }
}

/// A request.
#[derive(Debug)]
pub(crate) enum Request {
    Write(Change),
    /// A call of a mounted recipe.
    Call(Call),
    Reads(Reads),
    Local(Local),
    Close,
}

/// A transaction, with what the reply needs.
#[derive(Debug, Default)]
pub(crate) struct Change {
    pub(crate) operations: Vec<WriteOperation>,
    /// The kind of each operation, and the path of each created node.
    pub(crate) replies: Vec<(i32, String)>,
    pub(crate) is_multi: bool,
}

/// A call of a mounted recipe: the creation of a node `call:OPERATION` below the mount. Its value is
/// the argument.
#[derive(Debug)]
pub(crate) struct Call {
    /// What the client asks for if nothing is mounted there.
    pub(crate) change: Change,
    /// The path of the mount in the kernel's tree.
    pub(crate) mount: String,
    pub(crate) operation: String,
    pub(crate) argument: Vec<u8>,
}

/// Reads that get one reply.
#[derive(Debug)]
pub(crate) struct Reads {
    pub(crate) purpose: Purpose,
    pub(crate) items: Vec<Item>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    One,
    Several,
    /// The reply to `sync` repeats the path.
    Sync,
    /// The client resumes its watches, and has seen everything up to this zxid.
    SetWatches(u64),
}

impl Request {
    /// Returns the size of the paths, values and access control lists that a write contains.
    pub(crate) fn written_bytes(&self) -> usize {
        match self {
            Self::Write(change) | Self::Call(Call { change, .. }) => {
                change.operations.iter().map(WriteOperation::bytes).sum()
            }
            _ => 0,
        }
    }
}

/// A read.
#[derive(Clone, Debug)]
pub(crate) struct Item {
    /// The path in the kernel's tree.
    pub(crate) path: String,
    pub(crate) kind: ReadKind,
    /// The watch to arm.
    pub(crate) watch: Kinds,
    /// Whether the reply to a listing contains the stat.
    pub(crate) with_stat: bool,
}

/// A request that needs nothing from the kernel.
#[derive(Debug)]
pub(crate) enum Local {
    WhoAmI,
    /// Lists the pending calls.
    PendingCalls {
        with_stat: bool,
    },
    /// A `sync` of this path that an earlier one covers.
    Synced(String),
    AddWatch(String, Kinds),
    /// Removes watches, or only checks that there are some.
    RemoveWatches {
        path: String,
        kinds: Kinds,
        checks_only: bool,
    },
    /// Fails because SASL is required, and the connection is closed.
    LacksSasl,
    Fails(i32),
    /// Ends a read-only session.
    Close,
    /// Fails, and the connection is closed.
    Unknown,
}

/// The request to add an identity. It takes effect immediately, before the requests that wait.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Auth {
    pub(crate) scheme: String,
    pub(crate) credentials: Vec<u8>,
}

/// Returns the request to add an identity, if the frame contains one.
pub(crate) fn read_auth(kind: i32, mut body: Reader<'_>) -> Result<Option<Auth>, Malformed> {
    if kind != operation::AUTH {
        return Ok(None);
    }
    let _kind = body.int()?;
    let scheme = body.text()?;
    let credentials = body.buffer()?.unwrap_or_default().to_vec();
    Ok(Some(Auth {
        scheme,
        credentials,
    }))
}

pub(crate) fn read_request(
    kind: i32,
    mut body: Reader<'_>,
    identities: &[Identity],
) -> Result<Request, Malformed> {
    let one = |kind, path: &str, watch, with_stat| {
        Request::Reads(Reads {
            purpose: Purpose::One,
            items: vec![Item {
                path: kernel_path(path),
                kind,
                watch,
                with_stat,
            }],
        })
    };
    let armed = |kinds, watch: bool| if watch { kinds } else { Kinds::default() };
    Ok(match kind {
        operation::CREATE
        | operation::CREATE_2
        | operation::CREATE_CONTAINER
        | operation::CREATE_TTL
        | operation::DELETE
        | operation::SET_DATA
        | operation::SET_ACL => {
            let (operation, path) = read_write(kind, &mut body, identities)?;
            let called = match &operation {
                WriteOperation::Create(new) => {
                    new.path.rsplit_once('/').and_then(|(mount, name)| {
                        let argument = new.data.clone().unwrap_or_default();
                        Some((
                            mount.to_owned(),
                            name.strip_prefix(CALL_PREFIX)?.to_owned(),
                            argument,
                        ))
                    })
                }
                _ => None,
            };
            let change = Change {
                operations: vec![operation],
                replies: vec![(kind, path)],
                is_multi: false,
            };
            match called {
                None => Request::Write(change),
                Some((mount, operation, argument)) => Request::Call(Call {
                    change,
                    mount,
                    operation,
                    argument,
                }),
            }
        }
        operation::MULTI => {
            let mut change = Change {
                operations: Vec::new(),
                replies: Vec::new(),
                is_multi: true,
            };
            let (mut bytes, mut is_refused) = (0, false);
            while let Some(kind) = read_header(&mut body)? {
                if kind == operation::SET_ACL {
                    return Err(Malformed);
                }
                // Each entry for `auth` copies the identities. Beyond this size, the request is
                // refused anyway.
                let identities = if is_refused || bytes > REQUEST_BYTES_MAX {
                    &[]
                } else {
                    identities
                };
                let (operation, path) = read_write(kind, &mut body, identities)?;
                if matches!(&operation, WriteOperation::Refused(refusal) if *refusal == bad_flags().into())
                {
                    return Err(Malformed);
                }
                change.replies.push((kind, path));
                // The kernel executes nothing after a refused operation.
                if !is_refused {
                    is_refused = matches!(operation, WriteOperation::Refused(_));
                    bytes += operation.bytes();
                    change.operations.push(operation);
                }
            }
            Request::Write(change)
        }
        operation::MULTI_READ => {
            let mut items = Vec::new();
            while let Some(kind) = read_header(&mut body)? {
                let path = kernel_path(&body.text()?);
                let _watch = body.boolean()?;
                let kind = match kind {
                    operation::GET_DATA => ReadKind::Data,
                    operation::GET_CHILDREN => ReadKind::Children,
                    _ => return Err(Malformed),
                };
                items.push(Item {
                    path,
                    kind,
                    watch: Kinds::default(),
                    with_stat: false,
                });
            }
            let purpose = Purpose::Several;
            Request::Reads(Reads { purpose, items })
        }
        operation::EXISTS => {
            let path = body.text()?;
            if path.contains('\0') {
                return Ok(Request::Local(Local::Fails(errors::BAD_ARGUMENTS)));
            }
            one(
                ReadKind::Exists,
                &path,
                armed(Kinds::DATA, body.boolean()?),
                true,
            )
        }
        operation::GET_DATA => {
            let path = body.text()?;
            one(
                ReadKind::Data,
                &path,
                armed(Kinds::DATA, body.boolean()?),
                true,
            )
        }
        operation::GET_CHILDREN | operation::GET_CHILDREN_2 => {
            let path = body.text()?;
            let watch = armed(Kinds::CHILDREN, body.boolean()?);
            let with_stat = kind == operation::GET_CHILDREN_2;
            match path == PENDING {
                true => Request::Local(Local::PendingCalls { with_stat }),
                false => one(ReadKind::Children, &path, watch, with_stat),
            }
        }
        operation::GET_ACL => one(ReadKind::Acl, &body.text()?, Kinds::default(), true),
        operation::COUNT_BELOW => one(ReadKind::CountBelow, &body.text()?, Kinds::default(), true),
        operation::GET_EPHEMERALS => {
            one(ReadKind::Ephemerals, &body.text()?, Kinds::default(), true)
        }
        operation::SYNC => Request::Reads(Reads {
            purpose: Purpose::Sync,
            items: vec![Item {
                path: kernel_path(&body.text()?),
                kind: ReadKind::Stat,
                watch: Kinds::default(),
                with_stat: false,
            }],
        }),
        operation::SET_WATCHES | operation::SET_WATCHES_2 => {
            let seen = body.long()?.cast_unsigned();
            let mut items = Vec::new();
            let mut kinds = vec![
                (Kinds::DATA, ReadKind::Data),
                (Kinds::DATA, ReadKind::Exists),
                (Kinds::CHILDREN, ReadKind::Children),
            ];
            if kind == operation::SET_WATCHES_2 {
                kinds.push((Kinds::PERSISTENT, ReadKind::Stat));
                kinds.push((Kinds::RECURSIVE, ReadKind::Stat));
            }
            for (watch, kind) in kinds {
                let paths = body.list(Reader::text)?;
                items.extend(paths.iter().map(|path| Item {
                    path: kernel_path(path),
                    kind,
                    watch,
                    with_stat: false,
                }));
            }
            let purpose = Purpose::SetWatches(seen);
            Request::Reads(Reads { purpose, items })
        }
        operation::ADD_WATCH => {
            let path = kernel_path(&body.text()?);
            Request::Local(match body.int()? {
                0 => Local::AddWatch(path, Kinds::PERSISTENT),
                1 => Local::AddWatch(path, Kinds::RECURSIVE),
                _ => Local::Fails(errors::MARSHALLING),
            })
        }
        operation::CHECK_WATCHES | operation::REMOVE_WATCHES => {
            let path = kernel_path(&body.text()?);
            let kinds = match body.int()? {
                1 => Kinds::CHILDREN,
                2 => Kinds::DATA,
                3 => Kinds::ALL,
                4 => Kinds::PERSISTENT,
                5 => Kinds::RECURSIVE,
                _ => return Err(Malformed),
            };
            Request::Local(Local::RemoveWatches {
                path,
                kinds,
                checks_only: kind == operation::CHECK_WATCHES,
            })
        }
        operation::WHO_AM_I => Request::Local(Local::WhoAmI),
        operation::RECONFIG => Request::Local(Local::Fails(errors::RECONFIG_DISABLED)),
        // A server before 3.9 writes this to its log, and cannot start again.
        operation::CHECK => Request::Local(Local::Unknown),
        operation::CLOSE => Request::Close,
        _ => Request::Local(Local::Unknown),
    })
}

/// Reads the header of an operation in a `multi`. Returns its kind, or `None` at the end.
fn read_header(body: &mut Reader<'_>) -> Result<Option<i32>, Malformed> {
    let (kind, is_end, _error) = (body.int()?, body.boolean()?, body.int()?);
    Ok((!is_end).then_some(kind))
}

/// Reads an operation that changes something. Returns it with the path that the reply repeats.
fn read_write(
    kind: i32,
    body: &mut Reader<'_>,
    identities: &[Identity],
) -> Result<(WriteOperation, String), Malformed> {
    let given = body.text()?;
    let path = kernel_path(&given);
    let is_valid = NodePath::check(&path).is_ok() && check_characters(&path).is_ok();
    let refused = |reason| WriteOperation::Refused(bad_arguments(reason).into());
    let data = |body: &mut Reader<'_>| Ok(body.buffer()?.map(<[u8]>::to_vec));
    let operation = match kind {
        operation::CREATE
        | operation::CREATE_2
        | operation::CREATE_CONTAINER
        | operation::CREATE_TTL => {
            let data = data(body)?;
            let acl = acl::read(body)?;
            let flags = body.int()?;
            let millis = match kind {
                operation::CREATE_TTL => body.long()?,
                _ => 0,
            };
            let new = new_node(
                path,
                data,
                flags,
                (kind == operation::CREATE_TTL).then_some(millis),
            );
            match (new, acl::check(&acl, identities)) {
                // This ends a `multi` before anything else is checked.
                (Err(refusal), _) if refusal == bad_flags() => {
                    WriteOperation::Refused(refusal.into())
                }
                _ if !given.contains('/') => refused("a path begins with /"),
                _ if given.contains('\0') => refused("an invalid path"),
                _ if !given.starts_with('/') => {
                    WriteOperation::Refused(folkmoot_proto::released::Refusal::NoParent {
                        path: given.clone(),
                    })
                }
                (Err(refusal), _) | (_, Err(refusal)) => WriteOperation::Refused(refusal.into()),
                (Ok(new), Ok(acl)) => WriteOperation::Create(NewNode { acl, ..new }),
            }
        }
        operation::DELETE => {
            let version = version(body.int()?);
            let is_path = given.contains('/') && !given.contains('\0');
            match !is_path || given == "/" || OWN.contains(&given.as_str()) {
                true => refused("this node cannot be deleted"),
                false => WriteOperation::Delete { path, version },
            }
        }
        operation::SET_DATA => {
            let data = data(body)?;
            let version = version(body.int()?);
            match is_valid {
                true => WriteOperation::Set {
                    path,
                    data,
                    version,
                },
                false => refused("an invalid path"),
            }
        }
        operation::SET_ACL => {
            let acl = acl::check(&acl::read(body)?, identities);
            let version = version(body.int()?);
            match acl {
                _ if !is_valid => refused("an invalid path"),
                Ok(acl) => WriteOperation::SetAcl { path, acl, version },
                Err(refusal) => WriteOperation::Refused(refusal.into()),
            }
        }
        operation::CHECK => {
            let version = version(body.int()?);
            match is_valid {
                // A leader without guards looks for a node. No node reaches this version.
                _ if path.starts_with(GUARDS) => WriteOperation::Check {
                    path,
                    version: Some(u32::MAX),
                },
                true => WriteOperation::Check { path, version },
                false => refused("an invalid path"),
            }
        }
        _ => return Err(Malformed),
    };
    Ok((operation, given))
}

/// Returns a node without its access control list. `millis` is its time to live.
fn new_node(
    mut path: String,
    data: Option<Vec<u8>>,
    flags: i32,
    millis: Option<i64>,
) -> Result<NewNode, Refusal> {
    /// The longest time to live that ZooKeeper accepts: 35 years.
    const MILLIS_MAX: u64 = 0xff_ffff_ffff;
    let life = match (flags, millis.map(u64::try_from)) {
        (0..=3, None) => Life::Unlimited,
        (4, None) => Life::Container,
        (5 | 6, Some(Ok(millis @ 1..=MILLIS_MAX))) => Life::TimeToLive { millis },
        _ => return Err(bad_flags()),
    };
    if path == ROOT && matches!(flags, 2 | 3 | 6) {
        path.push('/');
    }
    Ok(NewNode {
        path,
        data,
        acl: Vec::new(),
        ephemeral: matches!(flags, 1 | 3),
        sequential: matches!(flags, 2 | 3 | 6),
        life,
    })
}

fn bad_flags() -> Refusal {
    bad_arguments("invalid flags or time to live")
}

fn bad_arguments(reason: &str) -> Refusal {
    Refusal::BadArguments {
        reason: reason.to_owned(),
    }
}

fn version(number: i32) -> Option<u32> {
    (number != -1).then_some(number.cast_unsigned())
}

/// Returns the path in the kernel's tree of a path that a client uses. One without a leading slash
/// stays invalid.
#[must_use]
pub fn kernel_path(path: &str) -> String {
    match path {
        "/" => ROOT.to_owned(),
        path if path.starts_with('/') => [ROOT, path].concat(),
        path => path.to_owned(),
    }
}

/// Returns the path that clients use for one in the kernel's tree.
pub fn client_path(path: &str) -> &str {
    match path.strip_prefix(ROOT) {
        Some("") => "/",
        Some(below) => below,
        None => path,
    }
}
