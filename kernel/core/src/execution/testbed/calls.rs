//! The exchanges of a client with a testbed: it opens or resumes a session, and awaits replies.
//!
//! They return a [`Failure`], because a scenario reports it as its result. A unit test panics with it.

use folkmoot_proto::client::{ClientFrame, Guard, Operation, ServerFrame};
use folkmoot_proto::limits::CHUNK_BYTES_MAX;
use folkmoot_proto::reply::{Outcome, Reply};
use folkmoot_proto::{Digest, RequestId, ServerId, SessionSecret, Zxid};

use super::{Client, Plugins, Testbed};
use crate::execution::StreamId;

/// An answer that a client does not expect.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("expected an attachment, but received {0:?}")]
    NotAttached(Option<Box<ServerFrame>>),
    #[error("expected the reply to request {0}, but received {1:?}")]
    NoReply(RequestId, Option<Box<ServerFrame>>),
    #[error("expected {0}, but received {1:?}")]
    OtherReply(&'static str, Box<Reply>),
}

impl<P: Plugins> Testbed<P> {
    /// Requests a session on a new stream, without waiting for the reply.
    pub fn ask_session(
        &mut self,
        at: ServerId,
        secret: SessionSecret,
        timeout_ms: u32,
    ) -> StreamId {
        let stream = self.new_stream();
        self.frame(at, stream, ClientFrame::Open { secret, timeout_ms });
        stream
    }

    /// Requests a client's session on a new stream, without waiting for the reply.
    pub fn ask_resume_after(&mut self, client: &Client, at: ServerId, last_seen: Zxid) -> StreamId {
        let stream = self.new_stream();
        let frame = ClientFrame::Resume {
            session: client.session,
            secret: client.secret,
            last_seen,
        };
        self.frame(at, stream, frame);
        stream
    }

    /// Takes the next frame of a stream, which must attach a session.
    pub fn take_attached(
        &mut self,
        server: ServerId,
        stream: StreamId,
        secret: SessionSecret,
    ) -> Result<Client, Failure> {
        match self.frames.entry(stream).or_default().pop_front() {
            Some(ServerFrame::Attached {
                session,
                epoch,
                last_id,
                ..
            }) => Ok(Client {
                server,
                stream,
                secret,
                session,
                epoch,
                next: last_id.next(),
                acked: RequestId::ZERO,
            }),
            other => Err(Failure::NotAttached(other.map(Box::new))),
        }
    }

    /// Takes the reply to a request. It must be the next frame, unless [`Testbed::skip_to_replies`]
    /// is set.
    pub fn take_reply(&mut self, client: &Client, request: RequestId) -> Result<Reply, Failure> {
        loop {
            match self.next_frame(client) {
                Some(ServerFrame::Reply { id, reply, .. }) if id == request => return Ok(reply),
                Some(_) if self.skip_to_replies => {}
                other => return Err(Failure::NoReply(request, other.map(Box::new))),
            }
        }
    }

    /// Sends the session's next request, runs the cluster, and takes the reply.
    pub fn try_call(
        &mut self,
        client: &mut Client,
        guards: Vec<Guard>,
        operation: Operation,
    ) -> Result<Reply, Failure> {
        let id = client.next;
        client.next = id.next();
        self.send_guarded(client, id, guards, operation);
        self.run();
        self.take_reply(client, id)
    }

    /// Sends a request that must begin a wait.
    pub fn try_wait(&mut self, client: &mut Client, operation: Operation) -> Result<(), Failure> {
        match self.try_call(client, Vec::new(), operation)? {
            Ok(Outcome::Waiting(_)) => Ok(()),
            other => Err(Failure::OtherReply("a wait", Box::new(other))),
        }
    }

    /// Uploads a component, and returns its digest.
    pub fn try_upload(&mut self, client: &mut Client, component: &[u8]) -> Result<Digest, Failure> {
        for chunk in upload_chunks(component) {
            let reply = self.try_call(client, Vec::new(), chunk)?;
            if reply != Ok(Outcome::ChunkStored) {
                return Err(Failure::OtherReply("a stored chunk", Box::new(reply)));
            }
        }
        Ok(Digest::sha256(component))
    }

    /// Mounts an installed component without a configuration.
    pub fn try_mount(
        &mut self,
        client: &mut Client,
        path: &str,
        digest: Digest,
    ) -> Result<(), Failure> {
        let mount = Operation::Mount {
            path: path.to_owned(),
            digest,
            config: Vec::new(),
        };
        match self.try_call(client, Vec::new(), mount)? {
            Ok(Outcome::Mounted) => Ok(()),
            other => Err(Failure::OtherReply("a mount", Box::new(other))),
        }
    }
}

/// Returns the requests that upload a component.
pub fn upload_chunks(component: &[u8]) -> impl Iterator<Item = Operation> {
    let count = |bytes: usize| u32::try_from(bytes).unwrap_or(u32::MAX);
    let (digest, size) = (Digest::sha256(component), count(component.len()));
    let chunks = component.chunks(CHUNK_BYTES_MAX).enumerate();
    chunks.map(move |(place, chunk)| Operation::UploadChunk {
        digest,
        size,
        offset: count(place * CHUNK_BYTES_MAX),
        data: chunk.to_vec(),
    })
}
