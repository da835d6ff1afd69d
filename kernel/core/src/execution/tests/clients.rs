//! The clients of a test cluster: short forms of the testbed's calls, which panic on a failure.

use folkmoot_proto::client::{
    ClientFrame, ControlReply, Guard, NodeKind, Operation, Query, Read, RecordingPart, ServerFrame,
    TreeOperation, Watch,
};
use folkmoot_proto::group::{GroupOperation, MemberSpec};
use folkmoot_proto::partition::MapOperation;
use folkmoot_proto::reply::{Outcome, Reply, TreeOutcome};
use folkmoot_proto::{Digest, ReadId, RequestId, ServerId, SessionSecret, Tick, Zxid};

use super::cluster::Cluster;
pub(super) use crate::execution::testbed::Client;
use crate::execution::{ClientEvent, ConnectionId, StreamId};

/// The round-trip time of all connections.
pub(super) const RTT_MICROS: u32 = 1_500;

impl Cluster {
    /// Creates a cluster, and opens a session at one of its servers.
    pub(super) fn with_client(servers: u64, at: ServerId) -> (Self, Client) {
        let mut cluster = Self::new(servers);
        let client = cluster.open(at);
        (cluster, client)
    }

    /// Creates a single server with a client, which mounts the test plugin with this name.
    pub(super) fn with_mount(name: &str, path: &str) -> (Self, Client) {
        let (mut cluster, mut client) = Self::with_client(1, ServerId(1));
        cluster.install_and_mount(&mut client, name, path);
        (cluster, client)
    }

    /// Sends a frame on the client's stream, and runs the cluster.
    pub(super) fn tell(&mut self, client: &Client, frame: ClientFrame) {
        self.frame(client.server, client.stream, frame);
        self.run();
    }

    /// Closes a stream on the client's side.
    pub(super) fn close_by_client(&mut self, at: ServerId, stream: StreamId) {
        let event = ClientEvent::StreamClosed {
            stream,
            by_client: true,
        };
        self.client_event(at, event);
    }

    /// Opens a session with a timeout of 10 s.
    pub(super) fn open(&mut self, at: ServerId) -> Client {
        self.open_for(at, 10_000)
    }

    /// Opens a session with the given timeout.
    pub(super) fn open_for(&mut self, at: ServerId, timeout_ms: u32) -> Client {
        let secret = self.new_secret();
        let stream = self.ask_session(at, secret, timeout_ms);
        self.run();
        self.attached(at, stream, secret)
    }

    /// Requests to resume a session at a server, without waiting for the reply.
    pub(super) fn ask_resume(&mut self, client: &Client, at: ServerId) -> StreamId {
        self.ask_resume_after(client, at, Zxid::ZERO)
    }

    /// Same as [`Cluster::ask_resume`], and runs the cluster.
    pub(super) fn try_resume(&mut self, client: &Client, at: ServerId) -> StreamId {
        let stream = self.ask_resume(client, at);
        self.run();
        stream
    }

    /// Resumes a session without watches at a server. The first frame must be `Attached`; later
    /// frames are kept.
    pub(super) fn resume(&mut self, client: &Client, at: ServerId) -> Client {
        self.resume_with(client, at, &[])
    }

    /// Resumes a session and its watches at a server.
    pub(super) fn resume_with(
        &mut self,
        client: &Client,
        at: ServerId,
        watches: &[Watch],
    ) -> Client {
        let resumed = self.attach(client, at);
        for watch in watches {
            self.frame(at, resumed.stream, ClientFrame::Watch(watch.clone()));
        }
        self.watches_resumed(&resumed);
        resumed
    }

    /// Reports that the client has requested all its watches again.
    pub(super) fn watches_resumed(&mut self, client: &Client) {
        self.tell(client, ClientFrame::WatchesResumed);
    }

    /// Resumes a session at a server, without reporting that all watches were requested again.
    pub(super) fn attach(&mut self, client: &Client, at: ServerId) -> Client {
        let stream = self.try_resume(client, at);
        let resumed = self.attached(at, stream, client.secret);
        Client {
            next: client.next,
            acked: client.acked,
            ..resumed
        }
    }

    pub(super) fn attached(
        &mut self,
        at: ServerId,
        stream: StreamId,
        secret: SessionSecret,
    ) -> Client {
        self.take_attached(at, stream, secret).expect("a session")
    }

    /// Same as [`Cluster::send`], and runs the cluster.
    pub(super) fn submit(&mut self, client: &mut Client, operation: Operation) -> RequestId {
        let id = self.send(client, operation);
        self.run();
        id
    }

    /// Same as [`Cluster::send_as`], and runs the cluster.
    pub(super) fn submit_as(&mut self, client: &Client, id: RequestId, operation: Operation) {
        self.send_as(client, id, operation);
        self.run();
    }

    /// Same as [`Cluster::call`], for a request that must not be refused.
    #[track_caller]
    pub(super) fn call_ok(&mut self, client: &mut Client, operation: Operation) {
        self.call(client, operation).expect("no refusal");
    }

    /// Same as [`Cluster::call`], for a request that must begin a wait.
    #[track_caller]
    pub(super) fn call_waiting(&mut self, client: &mut Client, operation: Operation) {
        self.try_wait(client, operation).expect("a wait");
    }

    /// Sends the session's next request and waits for its reply, which is the next frame.
    pub(super) fn call(&mut self, client: &mut Client, operation: Operation) -> Reply {
        self.call_guarded(client, Vec::new(), operation)
    }

    /// Same as [`Cluster::call`], for a request with guards.
    pub(super) fn call_guarded(
        &mut self,
        client: &mut Client,
        guards: Vec<Guard>,
        operation: Operation,
    ) -> Reply {
        self.try_call(client, guards, operation).expect("a reply")
    }

    pub(super) fn heartbeat(&mut self, client: &Client, sequence: u64) {
        self.late_heartbeat(client, sequence, self.now);
    }

    /// Sends a heartbeat that arrived at the server at `arrived`, and that it handles now.
    pub(super) fn late_heartbeat(&mut self, client: &Client, sequence: u64, arrived: Tick) {
        self.send_heartbeat(client, sequence, arrived, RTT_MICROS);
    }

    /// Returns the sequence numbers of the client's acknowledged heartbeats.
    pub(super) fn acknowledged(&self, client: &Client) -> Vec<u64> {
        let sequence = |control: &(ServerId, ConnectionId, ControlReply)| match control {
            (_, connection, ControlReply::HeartbeatAck { sequence, sessions })
                if connection.0 == client.stream.0
                    && sessions
                        .iter()
                        .any(|(session, _)| *session == client.session) =>
            {
                Some(*sequence)
            }
            _ => None,
        };
        self.controls.iter().filter_map(sequence).collect()
    }

    /// Same as [`Cluster::call`], but first discards earlier frames, such as a rewind.
    pub(super) fn call_again(&mut self, client: &mut Client, operation: Operation) -> Reply {
        self.frames(client);
        self.call(client, operation)
    }

    /// Installs and mounts the test plugin with this name.
    pub(super) fn install_and_mount(&mut self, client: &mut Client, name: &str, path: &str) {
        let digest = self.install(client, name);
        self.mount(client, path, digest);
    }

    /// Mounts an installed component without a configuration.
    #[track_caller]
    pub(super) fn mount(&mut self, client: &mut Client, path: &str, digest: Digest) {
        self.try_mount(client, path, digest).expect("a mount");
    }

    pub(super) fn install(&mut self, client: &mut Client, name: &str) -> Digest {
        let digest = self.try_upload(client, name.as_bytes()).expect("an upload");
        let name = name.to_owned();
        self.call_waiting(client, Operation::Install { digest, name });
        let reply = completed(self.next_frame(client));
        assert_matches!(reply, Ok(Outcome::Installed));
        digest
    }
}

pub(super) fn create(path: &str) -> Operation {
    TreeOperation::create(path, "", NodeKind::PERSISTENT).into()
}

pub(super) fn create_ephemeral(path: &str) -> Operation {
    TreeOperation::create(path, "", NodeKind::EPHEMERAL).into()
}

/// Returns the reply to the creation of a node that is not sequential.
pub(super) fn created() -> Reply {
    Ok(Outcome::Tree(TreeOutcome::Created { sequence: None }))
}

pub(super) fn invoke(mount: &str, operation: &str) -> Operation {
    invoke_with(mount, operation, Vec::new())
}

pub(super) fn invoke_with(mount: &str, operation: &str, payload: Vec<u8>) -> Operation {
    Operation::call(mount.to_owned(), operation.to_owned(), payload)
}

pub(super) fn mount(path: &str, digest: Digest, config: &[u8]) -> Operation {
    Operation::Mount {
        path: path.to_owned(),
        digest,
        config: config.to_vec(),
    }
}

/// Returns the creation of a node with a value of this size.
pub(super) fn create_sized(path: &str, bytes: usize) -> Operation {
    TreeOperation::create(path, vec![7; bytes], NodeKind::PERSISTENT).into()
}

pub(super) fn upload_chunk(digest: Digest, size: u32, offset: u32, data: Vec<u8>) -> Operation {
    Operation::UploadChunk {
        digest,
        size,
        offset,
        data,
    }
}

pub(super) fn member_write(group: &str, member: &str, operation: GroupOperation) -> Operation {
    Operation::Group {
        group: group.to_owned(),
        member: member.to_owned(),
        operation,
    }
}

pub(super) fn join_at(address: &str, predecessor: Option<SessionSecret>) -> GroupOperation {
    let spec = MemberSpec::at(address);
    GroupOperation::Join { spec, predecessor }
}

pub(super) fn map_write(group: &str, operation: MapOperation) -> Operation {
    let group = group.to_owned();
    Operation::Map { group, operation }
}

pub(super) fn get(id: u64, path: &str, after: RequestId, linearizable: bool) -> ClientFrame {
    let path = path.to_owned();
    ClientFrame::Read(Read {
        id: ReadId(id),
        after,
        linearizable,
        query: Query::Get { path },
    })
}

/// Returns a read that waits neither for a request nor for the leader.
pub(super) fn local_read(id: u64, query: Query) -> ClientFrame {
    ClientFrame::Read(Read {
        id: ReadId(id),
        after: RequestId::ZERO,
        linearizable: false,
        query,
    })
}

/// Returns the reply in a frame, which must be a completion.
#[track_caller]
pub(super) fn completed(frame: Option<ServerFrame>) -> Reply {
    match frame {
        Some(ServerFrame::Completion { reply, .. }) => reply,
        other => panic!("no completion: {other:?}"),
    }
}

/// Returns the ids and replies among the frames.
pub(super) fn replies(frames: &[ServerFrame]) -> Vec<(u64, Reply)> {
    let reply = |frame: &ServerFrame| match frame {
        ServerFrame::Reply { id, reply, .. } => Some((id.0, reply.clone())),
        _ => None,
    };
    frames.iter().filter_map(reply).collect()
}

/// Returns the read that begins a session's first recording.
pub(super) fn begin_recording(id: u64, mount: &str) -> ClientFrame {
    let part = RecordingPart {
        mount: mount.to_owned(),
        recording: 1,
        from: 0,
    };
    local_read(id, Query::Recording(Box::new(part)))
}
