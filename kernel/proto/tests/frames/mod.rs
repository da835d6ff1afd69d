//! Samples of all frames, and the checks that keep each released protocol as its release has it.
//!
//! `docs/internals/formats.md` describes the golden files, and what each check catches.

mod clients;
mod declarations;
mod gated;
mod golden;
mod nested;
mod peers;
mod protocol;
mod sent;
mod tokens;

use crate::samples;
use std::collections::BTreeMap;

use bytes::Bytes;
use folkmoot_proto::client::{
    AttachRefused, CalledPlugin, Change, ChangeKind, ClientFrame, ControlReply, ControlRequest,
    DetectorStatus, Guard, ListedServer, NodeKind, NotAdmitted, Operation, PeerStatus, PluginUsage,
    Query, Read, ReadOutcome, ReadRefusal, RecordingEnd, RecordingPart, Request, ServerFrame,
    ServerStatus, SnapshotNode, Stat, TreeOperation, Watch, WatchEnd, WatchScope,
};
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::group::{GroupOperation, MemberSpec};
use folkmoot_proto::health::{Problem, ServerHealth};
use folkmoot_proto::partition::{
    KeyLoad, KeySample, Layout, LoadsPage, LoadsQuery, MapConfig, MapDetail, MapOperation,
    MapUpdate, PartitionChange, PartitionId, PartitionLoad, PartitionReport, PolicyConfig,
    RangeLoad, RangeSamples,
};
use folkmoot_proto::peer::{
    AppendConflict, AttachAttempt, ConsensusMessage, ExecutionMessage, FrontendMessage,
    LeaderMessage, PeerHello, PeerMessage, PeerProcess, ReadContext, RecordingReader,
    SnapshotFrame, StreamPurpose,
};
use folkmoot_proto::record::{RecordChange, StateMeta};
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::servers::{ChangeRefused, ServerChange};
use folkmoot_proto::session::{SessionInfo, SessionQuery};
use folkmoot_proto::zookeeper::{self, AclStat, Found, Life, NewNode, ReadKind, WriteOperation};
use folkmoot_proto::{
    ClusterId, ConnEpoch, Digest, Incarnation, LogIndex, LogTime, MountId, PathError, ReadId,
    RequestId, SecretHash, ServerId, SessionId, SessionSecret, Term, Tick, Ticket, WallTime,
    WatchId, Zxid,
};

use clients::*;
use peers::*;
use sent::Samples;

/// Returns frames that together have each variant of each enum, at any depth. A test names the missing ones.
fn all_samples() -> Samples {
    let mut frames = Samples::default();
    frames.extend(control_requests());
    frames.extend(control_replies());
    frames.extend(client_frames());
    frames.extend(server_frames());
    frames.extend([peer_hello()]);
    frames.extend(consensus_messages().map(PeerMessage::Consensus));
    frames.extend(execution_messages().map(PeerMessage::Execution));
    frames.extend(snapshot_frames());
    add_frames_of_sessions(&mut frames);
    add_frames_of_health(&mut frames);
    add_frames_of_times_to_live(&mut frames);
    add_typed_refusals_and_operations(&mut frames);
    frames.extend([ControlReply::Outage { is_present: true }]);
    add_frames_of_joins(&mut frames);
    let refused = folkmoot_proto::intent::Refused::denied(&text());
    let refusal = LeaderMessage::AnnounceRefusal(Box::new((samples::announcement(), refused)));
    frames.extend([PeerMessage::Execution(ExecutionMessage::ToLeader(refusal))]);
    let (own, revoked) = (Digest([2; 32]), vec![Digest([3; 32])]);
    frames.extend([ControlReply::ServerKeys(vec![(ServerId(1), own)])]);
    frames.extend([PeerMessage::Keys { own, revoked }]);
    frames.extend([PeerMessage::Fitness(FITNESS)]);
    frames.extend([ClientFrame::FollowMap {
        group: text(),
        detail: MapDetail::Full,
        since: Some(Zxid(4)),
    }]);
    add_frames_of_samples(&mut frames);
    frames.extend(requests_for_ranges());
    add_frames_of_slow_disks(&mut frames);
    add_frames_of_plugin_logs(&mut frames);
    add_frames_of_services(&mut frames);
    nested::add_frames(&mut frames);
    frames.extend(peers::relayed_changes());
    frames
}

const FITNESS: folkmoot_proto::peer::Fitness = folkmoot_proto::peer::Fitness {
    commit: folkmoot_proto::LogIndex(1),
    serves: true,
    is_well: false,
    is_loading: true,
};

fn add_frames_of_slow_disks(frames: &mut Samples) {
    let latencies = folkmoot_proto::peer::Latencies {
        delay_ms: Some(1),
        latest_ms: 2,
        mean_ms: 3,
        spike_ms: 4,
    };
    let ceilings = LeaderMessage::Ceilings {
        term: folkmoot_proto::Term(1),
        sessions: vec![(folkmoot_proto::SessionId(2), 3)],
    };
    frames.extend([
        PeerMessage::Health(Box::new((FITNESS, latencies, vec![ServerId(5)]))),
        PeerMessage::Execution(ExecutionMessage::ToLeader(ceilings)),
    ]);
    let report = folkmoot_proto::peer::HealthReport {
        fitness: FITNESS,
        latencies,
        links: vec![ServerId(5)],
        round_trip_ms: Some(6),
    };
    frames.extend([PeerMessage::HealthReport(Box::new(report))]);
    frames.extend([ControlReply::Unfit { is_present: true }]);
    frames.extend([ControlReply::ServerLinks(vec![ServerId(5)])]);
    let key = folkmoot_proto::Digest([7; 32]);
    let mut trust = folkmoot_proto::trust::PortTrust::default();
    trust.port = text();
    trust.authorities = vec![folkmoot_proto::trust::TrustedAuthority::new(
        key,
        Some(text()),
    )];
    trust.issuers = vec![key];
    frames.extend([PeerMessage::Trust(vec![trust.clone()])]);
    frames.extend([ControlReply::ServerTrust(vec![trust])]);
}

fn requests_for_ranges() -> [ClientFrame; 3] {
    use folkmoot_proto::client::KernelOperation;
    use folkmoot_proto::group_call::{LimitRanges, MergeRanges, SplitRange};
    let limits = Some(folkmoot_proto::partition::RangeLimits { min: 2, max: 3 });
    [
        KernelOperation::LimitRanges(LimitRanges {
            group: text(),
            limits,
        }),
        KernelOperation::SplitRange(SplitRange {
            group: text(),
            partition: PARTITION,
            points: vec![4, 5],
        }),
        KernelOperation::MergeRanges(MergeRanges {
            group: text(),
            partition: PARTITION,
            into: PartitionId(7),
        }),
    ]
    .map(|operation| ClientFrame::Request(crate::released::request(operation.into())))
}

fn sampled_ranges() -> Vec<RangeSamples> {
    let samples = vec![KeySample {
        hash: 2,
        weight: 3,
        before: 4,
    }];
    vec![RangeSamples {
        partition: PARTITION,
        token: Zxid(1),
        samples,
    }]
}

fn loads_query() -> LoadsQuery {
    LoadsQuery {
        group: text(),
        from: PARTITION,
    }
}

fn samples_and_read_of_loads() -> [ClientFrame; 2] {
    let (group, ranges) = (text(), sampled_ranges());
    let read = Read {
        id: ReadId(6),
        after: RequestId(7),
        linearizable: false,
        query: Query::Loads(Box::new(loads_query())),
    };
    [
        ClientFrame::Samples { group, ranges },
        ClientFrame::Read(read),
    ]
}

fn add_frames_of_samples(frames: &mut Samples) {
    frames.extend(samples_and_read_of_loads());
    let messages = [
        LeaderMessage::Samples {
            session: SESSION,
            group: text(),
            ranges: sampled_ranges(),
        },
        LeaderMessage::ReadLoads(Box::new((READER, loads_query()))),
    ];
    frames.extend(messages.map(|it| PeerMessage::Execution(ExecutionMessage::ToLeader(it))));
    let loads = vec![RangeLoad {
        partition: PARTITION,
        load: 1,
        age_ms: 2,
        hottest: Some(KeyLoad { hash: 3, load: 4 }),
    }];
    let next = Some(PARTITION);
    frames.extend([ServerFrame::ReadReply {
        id: ReadId(6),
        zxid: Zxid(7),
        result: Ok(ReadOutcome::Loads(Box::new(LoadsPage { loads, next }))),
    }]);
}

#[test]
fn an_earlier_server_gets_no_samples_and_no_read_of_loads() {
    let [mut samples, mut read] = samples_and_read_of_loads();
    samples.replace_samples_and_reads_of_loads();
    read.replace_samples_and_reads_of_loads();
    assert!(matches!(samples, ClientFrame::Loads { loads, .. } if loads.is_empty()));
    assert!(matches!(read, ClientFrame::Read(it) if matches!(it.query, Query::Get { .. })));
}

fn add_frames_of_plugin_logs(frames: &mut Samples) {
    use folkmoot_proto::client::{PluginLine, PluginLineKind, PluginLogPage, PluginLogQuery};
    let (mut query, mut page) = (PluginLogQuery::default(), PluginLogPage::default());
    let digest = Digest([1; 32]);
    (query.place, query.digests, query.after) = (path(), vec![digest], (Term(2), 3));
    let line = PluginLine::new(WallTime(4), (path(), digest), PluginLineKind::Fault, text());
    (page.lines, page.end, page.last) = (vec![(5, line)], (Term(2), 6), 7);
    let forwarded = LeaderMessage::ReadPluginLog(Box::new((READER, query.clone())));
    frames.extend([PeerMessage::Execution(ExecutionMessage::ToLeader(
        forwarded,
    ))]);
    for (query, outcome) in [
        (
            Query::PluginLog(Box::new(query)),
            ReadOutcome::PluginLog(Box::new(page)),
        ),
        (
            Query::PolicyReason(Box::new((text(), PARTITION))),
            ReadOutcome::PolicyReason(text()),
        ),
    ] {
        let (id, zxid, result) = (ReadId(6), Zxid(7), Ok(outcome));
        frames.extend([ClientFrame::Read(Read {
            id,
            after: RequestId(7),
            linearizable: false,
            query,
        })]);
        frames.extend([ServerFrame::ReadReply { id, zxid, result }]);
    }
}

fn add_frames_of_services(frames: &mut Samples) {
    use folkmoot_proto::client::KernelOperation;
    use folkmoot_proto::cluster::Amendment;
    use folkmoot_proto::expected::Service;
    use folkmoot_proto::import::{Original, Side, Transfer};
    let report = LeaderMessage::Services(Service::ALL.to_vec());
    frames.extend([PeerMessage::Execution(ExecutionMessage::ToLeader(report))]);
    let frame = |it: KernelOperation| ClientFrame::Request(crate::released::request(it.into()));
    let amendments = [
        Amendment::Retire(Service::Http),
        Amendment::EndWait,
        Amendment::GatewayTimeout(2),
        Amendment::RaiseLimit {
            name: "views_max".to_owned(),
            value: 3,
        },
    ];
    frames.extend(amendments.map(|it| frame(KernelOperation::AmendCluster(Box::new(it)))));
    frames.extend(
        [None, Some(Side::Cluster), Some(Side::ZooKeeper)].map(|to| {
            let mut transfer = Transfer::new("/zk/a", to);
            transfer.except.push("/zk/a/b".to_owned());
            transfer.original = to.map(|_| Original::new("/a", vec![4], true));
            frame(KernelOperation::TransferSubtree(Box::new(transfer)))
        }),
    );
}

fn add_frames_of_joins(frames: &mut Samples) {
    use folkmoot_proto::join::{Certify, Deposit, JoinReply, JoinRequest};
    let server = folkmoot_proto::ServerId(4);
    let requests = [
        JoinRequest::Deposit(Deposit {
            server,
            is_issuer: true,
            certificates: "c".to_owned(),
            sealed_key: vec![6],
        }),
        JoinRequest::Certify(Certify {
            server,
            public_key: vec![6],
            secret: vec![7],
        }),
    ];
    frames.extend(requests.map(|request| ControlRequest::Join(Box::new(request))));
    let certified = JoinReply::Certified {
        certificates: "c".to_owned(),
        sealed_key: None,
    };
    frames.extend([ControlReply::Join(Box::new(Ok(certified)))]);
}

fn add_frames_of_sessions(frames: &mut Samples) {
    let process = samples::process();
    let queries = [
        SessionQuery::After,
        SessionQuery::One,
        SessionQuery::WithPaths,
        SessionQuery::Ended,
        |_| SessionQuery::EndedBefore {
            zxid: Zxid(8),
            limit: 9,
        },
    ];
    frames.extend(queries.map(|query| {
        ClientFrame::Read(Read {
            id: ReadId(6),
            after: RequestId(7),
            linearizable: true,
            query: Query::Sessions(Box::new(query(SESSION))),
        })
    }));
    frames.extend([ClientFrame::OpenFor {
        secret: SECRET,
        timeout_ms: 10_000,
        process: Box::new(process.clone()),
    }]);
    let mut info = SessionInfo::default();
    (info.id, info.server, info.timeout_ms) = (SESSION, ServerId(1), 2);
    (info.opened, info.process) = (Some(WallTime(3)), process.clone());
    (info.ephemerals, info.waits, info.expiring) = (4, 5, true);
    (info.revoked, info.paths) = (vec![text()], Some(vec![path()]));
    frames.extend([ServerFrame::ReadReply {
        id: ReadId(6),
        zxid: Zxid(7),
        result: Ok(ReadOutcome::Sessions(vec![info])),
    }]);
    frames.extend(samples::end_causes().into_iter().map(|cause| {
        let mut ended = folkmoot_proto::ended::EndedSession::default();
        (ended.id, ended.server, ended.timeout_ms) = (SESSION, ServerId(1), 2);
        (ended.opened, ended.ended, ended.zxid) = (Some(WallTime(3)), WallTime(4), Zxid(5));
        (ended.ephemerals, ended.waits, ended.paths) = (6, 7, vec![path()]);
        (ended.cause, ended.explanation) = (cause, text());
        ServerFrame::ReadReply {
            id: ReadId(6),
            zxid: Zxid(7),
            result: Ok(ReadOutcome::EndedSessions(vec![ended])),
        }
    }));
    let attempt = AttachAttempt { run: 1, stream: 2 };
    let credential = samples::credential();
    let open = folkmoot_proto::peer::OpenSessionFor {
        secret: HASH,
        timeout_ms: 3,
        attempt,
        process: Some(Box::new(process)),
        credential: credential.clone(),
    };
    let (session, epoch) = (SessionId(4), folkmoot_proto::ConnEpoch(5));
    let messages = [
        LeaderMessage::OpenSessionFor(Box::new(open)),
        LeaderMessage::AttachSessionFor(Box::new((session, HASH, attempt, credential.clone()))),
        LeaderMessage::IdentifySession(Box::new((session, epoch, credential))),
        LeaderMessage::Announce(Box::new(samples::announcement())),
    ];
    frames.extend(
        messages.map(|message| PeerMessage::Execution(ExecutionMessage::ToLeader(message))),
    );
}

fn add_frames_of_health(frames: &mut Samples) {
    let mut problem = Problem::default();
    (problem.code, problem.message) = (path(), text());
    (problem.count, problem.age_ms, problem.is_present) = (1, 2, true);
    let mut health = ServerHealth::default();
    (health.last_term, health.last_zxid, health.feature_level) = (Term(3), Zxid(4), 5);
    (health.state_bytes, health.state_bytes_max) = (6, 7);
    (health.problems, health.bootstrap) = (vec![problem], text().into());
    let token = folkmoot_proto::access::BearerToken([11; 32]);
    let with_token = ControlRequest::HelloWithToken(Box::new((None, token)));
    frames.extend([ControlRequest::Health, with_token]);
    frames.extend([ControlReply::Health(Box::new(health.clone()))]);
    frames.extend([
        PeerMessage::Room { state_bytes_max: 8 },
        PeerMessage::AskReport { round: 12 },
        PeerMessage::Report(Box::new((12, clients::server_status(), health))),
    ]);
    frames.extend([PeerProcess { starts: 9, run: 10 }]);
}

fn add_frames_of_times_to_live(frames: &mut Samples) {
    use folkmoot_proto::client::{NodeTtl, TtlPage, TtlQuery, WriteMode};
    let modes = [
        WriteMode::Create(NodeKind::PERSISTENT_SEQUENTIAL),
        WriteMode::Restore,
        WriteMode::Set { expected: Some(4) },
    ];
    frames.extend(modes.map(|mode| {
        ClientFrame::Request(Request {
            id: RequestId(1),
            acked_up_to: RequestId(2),
            guards: Vec::new(),
            operation: TreeOperation::write(path(), text(), mode, Some(3)).into(),
        })
    }));
    let query = TtlQuery {
        path: path(),
        recursive: true,
        after: Some(text()),
    };
    frames.extend([ClientFrame::Read(Read {
        id: ReadId(6),
        after: RequestId(7),
        linearizable: true,
        query: Query::Ttl(Box::new(query)),
    })]);
    let nodes = vec![NodeTtl {
        path: path(),
        czxid: Zxid(1),
        ttl_ms: 2,
    }];
    let next = Some(text());
    frames.extend([ServerFrame::ReadReply {
        id: ReadId(6),
        zxid: Zxid(7),
        result: Ok(ReadOutcome::Ttl(Box::new(TtlPage { nodes, next }))),
    }]);
}

fn add_typed_refusals_and_operations(frames: &mut Samples) {
    use crate::released;
    use folkmoot_proto::client::KernelOperation;
    use folkmoot_proto::reply::KernelRefusal;
    let refusals = KernelRefusal::samples().into_iter();
    frames.extend(refusals.map(|it| released::reply(it.into())));
    let operations = KernelOperation::samples().into_iter();
    frames.extend(operations.map(|it| ClientFrame::Request(released::request(it.into()))));
    frames.extend(
        released::refusals()
            .into_iter()
            .map(|(refusal, _)| released::reply(refusal)),
    );
    frames.extend(released::other_refusals());
    frames.extend(
        released::operations()
            .into_iter()
            .map(|(operation, _)| ClientFrame::Request(released::request(operation.into()))),
    );
}

const SESSION: SessionId = SessionId(300);
const EPOCH: ConnEpoch = ConnEpoch(2);
const SECRET: SessionSecret = SessionSecret([0x5e; 32]);
const HASH: SecretHash = SecretHash([0x5f; 32]);
const DIGEST: Digest = Digest([0xd1; 32]);
const CLUSTER: ClusterId = ClusterId([0xc1; 16]);
const PARTITION: PartitionId = PartitionId(6);

fn text() -> String {
    "text longer than eight bytes".to_owned()
}

fn path() -> String {
    "/a/b".to_owned()
}

fn policy() -> PolicyConfig {
    PolicyConfig {
        digest: DIGEST,
        configuration: "{}".to_owned(),
    }
}

fn stat() -> Stat {
    Stat {
        czxid: Zxid(1),
        mzxid: Zxid(2),
        pzxid: Zxid(3),
        ctime: WallTime(4),
        mtime: WallTime(5),
        version: 6,
        cversion: 7,
        ephemeral_owner: Some(SESSION),
        num_children: 8,
        data_length: 9,
    }
}
