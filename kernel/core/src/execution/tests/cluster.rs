//! The testbed with the plugins of these tests, and the faults that only they cause.

use folkmoot_proto::client::{Operation, Request};
use folkmoot_proto::limits::Limits;
use folkmoot_proto::peer::{ExecutionMessage, LeaderMessage};
use folkmoot_proto::{Digest, Now, RequestId, ServerId, WallTime};
use folkmoot_replication::consensus::ConsensusEvent;

use super::clients::Client;
use super::plugins::TestPlugins;
use crate::execution::Execution;
pub(super) use crate::execution::testbed::Proposals;
use crate::execution::testbed::{self, Plugins, Server, Testbed};
use crate::state::{State, View};

pub(super) type Cluster = Testbed<TestPlugins>;

pub(super) fn server(id: u64) -> ServerId {
    ServerId(id)
}

impl Cluster {
    /// Creates a cluster of `servers` servers, led by the first.
    pub(super) fn new(servers: u64) -> Self {
        Self::with_limits(servers, Limits::default())
    }

    pub(super) fn with_limits(servers: u64, limits: Limits) -> Self {
        let start = Now {
            wall: WallTime(1_700_001_000_000),
            ..testbed::START
        };
        let all = (1..=servers).map(|id| (testbed::config(ServerId(id)), TestPlugins::default()));
        let mut cluster = Self::start(testbed::bootstrap(servers, limits), start, all);
        cluster.change_leader(ServerId(1));
        cluster
    }

    /// Describes the frontend of each server, for the message of a failed test.
    pub(super) fn frontends(&self) -> Vec<String> {
        let frontend = |server: &Server<_>| format!("{:?}", server.execution.frontend);
        self.servers.values().map(frontend).collect()
    }

    /// Replaces a server's state by a snapshot of the same position.
    pub(super) fn replace_machine(&mut self, id: ServerId) {
        self.replace_machine_after(id, |_| {});
    }

    /// The same, and calls `meanwhile` while the server waits for the snapshot's state.
    pub(super) fn replace_machine_after(
        &mut self,
        id: ServerId,
        meanwhile: impl FnOnce(&mut Execution),
    ) {
        let (meta, records) = {
            let state = self.server(id).execution.state_mut();
            let view = state
                .open_view(crate::state::Span::Everything)
                .expect("a view");
            let read = state.read_view(view, usize::MAX);
            state.close_view(view);
            (state.meta(), read.records)
        };
        let state = State::from_records(&meta, records).expect("a state");
        let now = self.now();
        let execution = &mut self.server(id).execution;
        execution.handle_consensus(now, ConsensusEvent::SnapshotInstalled { meta });
        meanwhile(execution);
        execution.replace_state(now, state);
    }

    /// Delivers a client's request to server 1, as if server 2 had sent it.
    pub(super) fn forward(&mut self, client: &Client, id: u64, operation: Operation) {
        let request = Request {
            id: RequestId(id),
            acked_up_to: RequestId::ZERO,
            guards: Vec::new(),
            operation,
        };
        let message = LeaderMessage::Requests {
            session: client.session,
            epoch: client.epoch,
            requests: vec![request],
        };
        self.peer(
            ServerId(1),
            ServerId(2),
            ExecutionMessage::ToLeader(message),
        );
    }

    /// Breaks the ordered stream between two servers, and notifies both.
    pub(super) fn lose_stream(&mut self, one: ServerId, other: ServerId) {
        let now = self.now();
        self.server(one).execution.peer_stream_lost(now, other);
        self.server(other).execution.peer_stream_lost(now, one);
        self.run();
    }
}

impl Plugins for TestPlugins {
    fn examine(&mut self, digest: Digest, bytes: &[u8]) -> Result<String, String> {
        let name = String::from_utf8_lossy(bytes);
        let version = name.rsplit('-').next().and_then(|last| last.parse().ok());
        let version: u64 = version.unwrap_or(1);
        if bytes.starts_with(b"bad") || Digest::sha256(bytes) != digest {
            Err("it is bad".to_owned())
        } else if name.starts_with("rebalancer-by-samples") {
            let needs = [
                "partitions.load",
                "partitions.first",
                "partitions.created",
                "request.partitions-max",
                "samples.hash",
            ];
            Ok(format!("{{\"world\":\"rebalancer\",\"needs\":{needs:?}}}"))
        } else if name.starts_with("rebalancer-with-own-wants") {
            Ok(r#"{"world":"rebalancer","needs":["partitions.load"],"wants":3}"#.to_owned())
        } else if name.starts_with("rebalancer-by-load") {
            let needs = "[\"members.key\",\"partitions.load\"]";
            Ok(format!("{{\"world\":\"rebalancer\",\"needs\":{needs}}}"))
        } else if name.starts_with("rebalancer") {
            Ok("{\"world\":\"rebalancer\"}".to_owned())
        } else if name.starts_with("failure-detector") {
            Ok("{\"world\":\"failure-detector\"}".to_owned())
        } else if name.starts_with("with-callers") {
            Ok("{\"needs_feature_level\":2}".to_owned())
        } else if name.contains("-back-") {
            let before = version - 1;
            let back = format!("\"migrates_back_to\":{before}");
            Ok(format!("{{\"state_version\":{version},{back}}}"))
        } else {
            Ok(format!("{{\"state_version\":{version}}}"))
        }
    }

    fn compile(&mut self, digest: Digest, bytes: &[u8]) {
        Self::compile(self, digest, bytes);
    }
}

/// Asserts that all servers have the same position and counters.
pub(super) fn assert_same_state(cluster: &Cluster) {
    let first = cluster.state(ServerId(1));
    for (id, server) in &cluster.servers {
        let state = server.execution.state();
        assert_eq!(state.position(), first.position(), "server {id}");
        let counters = state.counters();
        assert_eq!(counters, first.counters(), "server {id}");
        assert_eq!(state.miscounts(), [], "server {id}");
    }
}
