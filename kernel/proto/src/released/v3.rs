//! The frames that versions 1 to 3 encode differently from version 4, and the variants that later
//! versions add.

use std::borrow::Cow;

use super::former::former;
use super::{ReadRefusal, Reply, WatchEnd};
use crate::client::{
    self, AttachRefused, Change, ClientFrame, NotAdmitted, Operation, ReadOutcome, Request,
    SnapshotNode,
};
use crate::handshake::Version;
use crate::partition::{MapDetail, MapUpdate};
use crate::peer::{ExecutionMessage, FrontendMessage, LeaderMessage, PeerMessage};
use crate::{ConnEpoch, ReadId, RequestId, SessionId, Ticket, WatchId, Zxid};

former!(enum ServerFrame = client::ServerFrame {
    Attached {
        session: SessionId,
        epoch: ConnEpoch,
        timeout_ms: u32,
        last_id: RequestId,
        zxid: Zxid,
    },
    AttachRefused(refused: AttachRefused),
    Reply { id: RequestId, zxid: Zxid, reply: Reply as error, },
    Completion {
        ticket: Ticket,
        id: RequestId,
        zxid: Zxid,
        reply: Reply as error,
    },
    ReadReply { id: ReadId, zxid: Zxid, result: Result<ReadOutcome, ReadRefusal> as error, },
    NotAdmitted { id: RequestId, reason: NotAdmitted, },
    Rewind { next: RequestId, },
    Events { watch: WatchId, zxid: Zxid, changes: Vec<Change>, last: bool, },
    WatchSnapshot { watch: WatchId, zxid: Zxid, nodes: Vec<SnapshotNode>, last: bool, },
    Progress { watch: WatchId, zxid: Zxid, },
    WatchEnded { watch: WatchId, reason: WatchEnd, },
    Map(update: MapUpdate),
    MapRefused { group: String, detail: MapDetail, reason: String, },
    SessionEnded { expired: bool, },
    Closing { reason: String, },
});

impl client::ServerFrame {
    /// Returns the frame with former variants in place of those that `version` lacks. Versions 1 to 3
    /// also need the conversion to [`ServerFrame`].
    pub(crate) fn to_former(&self, version: Version) -> Cow<'_, Self> {
        let former_refusal = |reply: &crate::reply::Reply| reply.as_ref().err()?.to_former(version);
        let former = match self {
            Self::Reply { id, zxid, reply } => former_refusal(reply).map(|refusal| Self::Reply {
                id: *id,
                zxid: *zxid,
                reply: Err(refusal),
            }),
            Self::Completion {
                ticket,
                id,
                zxid,
                reply,
            } => former_refusal(reply).map(|refusal| Self::Completion {
                ticket: *ticket,
                id: *id,
                zxid: *zxid,
                reply: Err(refusal),
            }),
            Self::Map(update) => update.to_former(version).map(Self::Map),
            // Version 4 has all refusals in these frames. A later outcome only answers a query of its version.
            Self::Attached { .. }
            | Self::AttachRefused(_)
            | Self::ReadReply { .. }
            | Self::NotAdmitted { .. }
            | Self::Rewind { .. }
            | Self::Events { .. }
            | Self::WatchSnapshot { .. }
            | Self::Progress { .. }
            | Self::WatchEnded { .. }
            | Self::MapRefused { .. }
            | Self::SessionEnded { .. }
            | Self::Closing { .. } => None,
        };
        former.map_or(Cow::Borrowed(self), Cow::Owned)
    }
}

/// A frame that later versions extend only by variants at the ends of enums. Earlier versions use the
/// same type, without these variants.
pub(crate) trait Extended: Clone {
    /// Returns the frame with former variants in place of those that `version` lacks.
    fn to_former(&self, version: Version) -> Cow<'_, Self>;

    /// Replaces the former variants that stand for new ones. Frames of all versions need this, because
    /// a program can still call the kernel by name.
    fn into_present(self) -> Self;
}

/// Returns whether `version` can carry a request only as a call by name.
fn needs_call(request: &Request, version: Version) -> bool {
    matches!(&request.operation, Operation::Kernel(operation) if version < operation.first_version())
}

impl Extended for ClientFrame {
    fn to_former(&self, version: Version) -> Cow<'_, Self> {
        match self {
            Self::Request(request) if needs_call(request, version) => {
                let mut request = request.clone();
                request.operation.encode_kernel_call();
                Cow::Owned(Self::Request(request))
            }
            Self::FollowMap {
                group,
                detail,
                since,
            } if version < Version::V4 => Cow::Owned(Self::WatchMap {
                group: group.clone(),
                detail: *detail,
                since: *since,
            }),
            other => Cow::Borrowed(other),
        }
    }

    fn into_present(mut self) -> Self {
        if let Self::Request(request) = &mut self {
            request.decode_kernel_call();
        }
        self
    }
}

impl Extended for PeerMessage {
    fn to_former(&self, version: Version) -> Cow<'_, Self> {
        let differs = match self {
            Self::Execution(ExecutionMessage::ToLeader(LeaderMessage::Requests {
                requests,
                ..
            })) => requests.iter().any(|it| needs_call(it, version)),
            Self::Execution(ExecutionMessage::ToFrontend(FrontendMessage::Recording(answer))) => {
                version < Version::V4 && answer.1.is_err()
            }
            _ => false,
        };
        if !differs {
            return Cow::Borrowed(self);
        }
        let former = convert(
            self.clone(),
            |request| {
                if needs_call(request, version) {
                    request.operation.encode_kernel_call();
                }
            },
            |refusal| match ReadRefusal::from(refusal) {
                ReadRefusal::Forbidden { path } => client::ReadRefusal::Forbidden { path },
                other => other.into(),
            },
        );
        Cow::Owned(former)
    }

    fn into_present(self) -> Self {
        convert(self, Request::decode_kernel_call, |refusal| match refusal {
            client::ReadRefusal::Forbidden { path } => ReadRefusal::Forbidden { path }.into(),
            other => other,
        })
    }
}

/// Converts the requests and the refusals of reads in a message.
fn convert(
    mut message: PeerMessage,
    request: impl FnMut(&mut Request),
    refusal: fn(client::ReadRefusal) -> client::ReadRefusal,
) -> PeerMessage {
    match &mut message {
        PeerMessage::Execution(ExecutionMessage::ToLeader(LeaderMessage::Requests {
            requests,
            ..
        })) => {
            requests.iter_mut().for_each(request);
        }
        PeerMessage::Execution(ExecutionMessage::ToFrontend(FrontendMessage::Recording(
            answer,
        ))) => {
            if let Err(refused) = &mut answer.1 {
                *refused = refusal(refused.clone());
            }
        }
        _ => {}
    }
    message
}
