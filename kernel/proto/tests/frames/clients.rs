//! A frame of each kind between clients and servers.

use super::*;

pub(super) fn control_requests() -> Vec<ControlRequest> {
    vec![
        ControlRequest::Hello {
            cluster: Some(CLUSTER),
        },
        ControlRequest::Heartbeat {
            sequence: 1,
            sessions: vec![(SESSION, EPOCH)],
        },
        ControlRequest::Status,
        ControlRequest::ChangeServers(Box::new(ServerChange::Add {
            peer_address: text(),
            client_address: text(),
            votes: true,
            replaces: Some(ServerId(2)),
        })),
        ControlRequest::ChangeServers(Box::new(ServerChange::Remove {
            server: ServerId(3),
            accept_fewer_failures: true,
        })),
        ControlRequest::ChangeServers(Box::new(ServerChange::Move {
            server: ServerId(4),
            peer_address: text(),
            client_address: text(),
        })),
        ControlRequest::TransferLeadership {
            to: Some(ServerId(5)),
        },
        ControlRequest::BackUp,
        ControlRequest::RenewCertificate {
            certificate: vec![6],
            key: vec![7],
        },
    ]
}

pub(super) fn control_replies() -> Vec<ControlReply> {
    vec![
        ControlReply::Welcome {
            cluster: CLUSTER,
            server: ServerId(2),
            servers: vec![(ServerId(1), text())],
        },
        ControlReply::HeartbeatAck {
            sequence: 1,
            sessions: vec![(SESSION, Some(Zxid(2))), (SessionId(301), None)],
        },
        ControlReply::Leader {
            leader: Some(ServerId(3)),
        },
        ControlReply::Status(Box::new(server_status())),
        ControlReply::Closing { reason: text() },
        ControlReply::ServersChanged {
            result: Box::new(Ok(ServerId(27))),
        },
        ControlReply::ServersChanged {
            result: Box::new(Err(ChangeRefused::InProgress)),
        },
        ControlReply::CertificateRenewed {
            result: Err(text()),
        },
    ]
}

pub(super) fn server_status() -> ServerStatus {
    ServerStatus {
        cluster: CLUSTER,
        server: ServerId(1),
        role: "leader".to_owned(),
        term: Term(2),
        leader: Some(ServerId(1)),
        last_index: LogIndex(3),
        commit_index: LogIndex(4),
        applied_index: LogIndex(5),
        applied_zxid: Zxid(6),
        state_hash: 7,
        sessions: 8,
        nodes: 9,
        watches: 10,
        disk_full: true,
        voters: vec![ServerId(1), ServerId(2)],
        peers: vec![PeerStatus {
            server: ServerId(2),
            match_index: LogIndex(11),
            last_contact_ms: Some(12),
            applied_index: Some(LogIndex(13)),
            protocol: Some(14),
        }],
        detectors: vec![DetectorStatus {
            group: text(),
            answered_ms: Some(15),
            faults: 16,
            problem: text(),
        }],
        plugins: Some(vec![
            plugin_usage(CalledPlugin::Mount(MountId(17))),
            plugin_usage(CalledPlugin::Policy(DIGEST)),
        ]),
        version: "0.1.0".to_owned(),
        members: Some(vec![ListedServer {
            server: ServerId(24),
            role: text(),
            peer_address: text(),
            client_address: text(),
            replaces: Some(ServerId(25)),
        }]),
        failures_survived: Some(26),
        last_backup_ms: Some(27),
    }
}

pub(super) fn plugin_usage(plugin: CalledPlugin) -> PluginUsage {
    PluginUsage {
        plugin,
        calls: 18,
        events: 19,
        rejections: 20,
        faults: 21,
        fuel: 22,
        nanos: 23,
        throttled: true,
    }
}

pub(super) fn client_frames() -> Vec<ClientFrame> {
    let mut frames = vec![
        ClientFrame::Open {
            secret: SECRET,
            timeout_ms: 10_000,
        },
        ClientFrame::Resume {
            session: SESSION,
            secret: SECRET,
            last_seen: Zxid(1),
        },
        ClientFrame::Unwatch { watch: WatchId(2) },
        ClientFrame::More { read: ReadId(3) },
        ClientFrame::WatchMap {
            group: text(),
            detail: MapDetail::Full,
            since: Some(Zxid(4)),
        },
        ClientFrame::UnwatchMap {
            group: text(),
            detail: MapDetail::Routing,
        },
        ClientFrame::WatchesResumed,
        ClientFrame::Loads {
            group: text(),
            loads: vec![load()],
        },
    ];
    frames.extend(
        operations()
            .into_iter()
            .map(request)
            .map(ClientFrame::Request),
    );
    let queries = [
        Query::Get { path: path() },
        Query::Exists { path: path() },
        Query::Children {
            path: path(),
            after: Some(text()),
            limit: 5,
        },
        Query::Recording(Box::new(recording_part())),
        Query::ZooKeeper(Box::new(zookeeper::Read {
            identities: vec![samples::identity()].into(),
            path: path(),
            kind: ReadKind::Children,
        })),
    ];
    frames.extend(queries.map(|query| {
        ClientFrame::Read(Read {
            id: ReadId(6),
            after: RequestId(7),
            linearizable: true,
            query,
        })
    }));
    let scopes = [
        WatchScope::Node,
        WatchScope::Children,
        WatchScope::Recursive,
    ];
    frames.extend(scopes.map(|scope| {
        ClientFrame::Watch(Watch {
            id: WatchId(8),
            path: path(),
            scope,
            from: Some(Zxid(9)),
            with_snapshot: true,
            with_data: false,
        })
    }));
    frames
}

pub(super) fn load() -> PartitionLoad {
    PartitionLoad {
        partition: PARTITION,
        token: Zxid(1),
        load: 2,
    }
}

pub(super) fn request(operation: Operation) -> Request {
    Request {
        id: RequestId(2),
        acked_up_to: RequestId(1),
        guards: vec![Guard {
            path: path(),
            token: Zxid(3),
        }],
        operation,
    }
}

pub(super) fn operations() -> Vec<Operation> {
    let tree = [
        TreeOperation::check(path(), Some(1)),
        TreeOperation::create(path(), [2], NodeKind::EPHEMERAL_SEQUENTIAL),
        TreeOperation::set(path(), [3], Some(4)),
        TreeOperation::delete(path(), Some(5)),
    ];
    let mut operations = vec![
        Operation::Multi(tree.to_vec()),
        Operation::Sync,
        Operation::Invoke {
            mount: path(),
            operation: text(),
            payload: vec![6],
        },
        Operation::CancelWait {
            request: RequestId(7),
        },
        Operation::AcknowledgeCompletions {
            tickets: vec![Ticket(8)],
        },
        Operation::CloseSession,
        Operation::UploadChunk {
            digest: DIGEST,
            size: 9,
            offset: 10,
            data: vec![11],
        },
        Operation::Install {
            digest: DIGEST,
            name: text(),
        },
        Operation::Mount {
            path: path(),
            digest: DIGEST,
            config: vec![12],
        },
        Operation::Unmount { path: path() },
        Operation::RemoveComponent { digest: DIGEST },
        Operation::SetDetector {
            group: text(),
            choice: Some(policy()),
        },
        Operation::CheckPolicy { choice: policy() },
        Operation::CheckMount {
            path: path(),
            digest: DIGEST,
            config: vec![13],
        },
        Operation::Shadow {
            mount: path(),
            digest: DIGEST,
            millis: 30,
        },
    ];
    operations.extend([
        Operation::ZooKeeper(Box::new(zookeeper::Write {
            identities: vec![samples::identity()].into(),
            operations: every_write(),
        })),
        Operation::ZooKeeperCall(Box::new(zookeeper::Call {
            identities: vec![samples::identity()].into(),
            mount: path(),
            operation: text(),
            argument: vec![31],
        })),
    ]);
    operations.extend(tree.map(Operation::Tree));
    operations.extend(group_operations().map(|operation| Operation::Group {
        group: text(),
        member: text(),
        operation,
    }));
    operations.extend(map_operations().map(|operation| Operation::Map {
        group: text(),
        operation,
    }));
    operations
}

pub(super) fn group_operations() -> impl Iterator<Item = GroupOperation> {
    let spec = MemberSpec {
        address: text(),
        zone: text(),
        capacity: vec![1],
        meta: BTreeMap::from([("key".to_owned(), text())]),
    };
    let operations = [
        GroupOperation::Join {
            spec,
            predecessor: Some(SECRET),
        },
        GroupOperation::Leave,
        GroupOperation::Drain { drain: true },
        GroupOperation::Report {
            healthy: true,
            restart_delay_ms: Some(2),
        },
        GroupOperation::Forget,
    ];
    operations.into_iter()
}

pub(super) fn map_operations() -> impl Iterator<Item = MapOperation> {
    let config = MapConfig {
        policy: Some(policy()),
        ..MapConfig::default()
    };
    let operations = [
        MapOperation::Create {
            config: config.clone(),
            layout: Layout::Ranges(1),
        },
        MapOperation::Create {
            config: config.clone(),
            layout: Layout::Names(vec![text()]),
        },
        MapOperation::Configure { config },
        MapOperation::Remove,
        MapOperation::Change {
            partitions: vec![PARTITION],
            change: PartitionChange {
                weights: Some(vec![2]),
                move_cost: Some(3),
                pin: Some(Some(text())),
                allowed: Some(vec![text()]),
                frozen: Some(true),
            },
        },
        MapOperation::Move {
            partition: PARTITION,
            members: vec![text()],
        },
        MapOperation::CancelMove {
            partition: PARTITION,
        },
        MapOperation::Freeze { frozen: true },
        MapOperation::Approve,
        MapOperation::Split {
            partition: PARTITION,
        },
        MapOperation::Plan {
            policy: Some(policy()),
        },
        MapOperation::Permit {
            members: vec![text()],
            ttl_ms: 4,
        },
        MapOperation::Report {
            member: text(),
            reports: vec![
                PartitionReport::Ready {
                    partition: PARTITION,
                    movement: Zxid(5),
                },
                PartitionReport::Released {
                    partition: PARTITION,
                    movement: Zxid(6),
                    token: Zxid(7),
                },
            ],
        },
        MapOperation::Label {
            partitions: vec![PARTITION],
            label: text(),
        },
    ];
    operations.into_iter()
}

pub(super) fn server_frames() -> Vec<ServerFrame> {
    let mut frames = vec![
        ServerFrame::Attached {
            session: SESSION,
            epoch: EPOCH,
            timeout_ms: 1,
            last_id: RequestId(2),
            zxid: Zxid(3),
        },
        ServerFrame::Rewind { next: RequestId(4) },
        ServerFrame::Events {
            watch: WatchId(5),
            zxid: Zxid(6),
            changes: [ChangeKind::Created, ChangeKind::Set, ChangeKind::Deleted]
                .map(|kind| Change {
                    path: path(),
                    kind,
                    data: vec![7],
                    version: 8,
                })
                .to_vec(),
            last: true,
        },
        ServerFrame::WatchSnapshot {
            watch: WatchId(9),
            zxid: Zxid(10),
            nodes: vec![SnapshotNode {
                path: path(),
                data: vec![11],
                stat: stat(),
            }],
            last: true,
        },
        ServerFrame::Progress {
            watch: WatchId(12),
            zxid: Zxid(13),
        },
        ServerFrame::Map(MapUpdate {
            group: text(),
            detail: MapDetail::Full,
            base: Some(Zxid(14)),
            through: Zxid(15),
            body: vec![16],
        }),
        ServerFrame::MapRefused {
            group: text(),
            detail: MapDetail::Full,
            reason: text().into(),
        },
        ServerFrame::SessionEnded { expired: true },
        ServerFrame::Closing {
            reason: text().into(),
        },
    ];
    frames.extend(attach_refusals().map(ServerFrame::AttachRefused));
    frames.extend(refused_admissions().map(|reason| ServerFrame::NotAdmitted {
        id: RequestId(17),
        reason,
    }));
    frames.extend(watch_ends().map(|reason| ServerFrame::WatchEnded {
        watch: WatchId(18),
        reason,
    }));
    frames.extend(read_results().map(|result| ServerFrame::ReadReply {
        id: ReadId(19),
        zxid: Zxid(20),
        result,
    }));
    let replies = samples::every_reply();
    frames.push(ServerFrame::Completion {
        ticket: Ticket(21),
        id: RequestId(22),
        zxid: Zxid(23),
        reply: replies[0].clone(),
    });
    frames.extend(replies.into_iter().map(|reply| ServerFrame::Reply {
        id: RequestId(24),
        zxid: Zxid(25),
        reply,
    }));
    frames
}

pub(super) fn attach_refusals() -> impl Iterator<Item = AttachRefused> {
    let refusals = [
        AttachRefused::UnknownSession,
        AttachRefused::WrongSecret,
        AttachRefused::BadTimeout {
            min_ms: 1,
            max_ms: 2,
        },
        AttachRefused::TooManySessions,
        AttachRefused::NoLeader,
    ];
    refusals.into_iter()
}

pub(super) fn refused_admissions() -> impl Iterator<Item = NotAdmitted> {
    let reasons = [
        NotAdmitted::Overloaded,
        NotAdmitted::NoLeader,
        NotAdmitted::SessionFull,
    ];
    reasons.into_iter()
}

pub(super) fn watch_ends() -> impl Iterator<Item = WatchEnd> {
    let ends = [
        WatchEnd::CancelledByClient,
        WatchEnd::Compacted { floor: Zxid(1) },
        WatchEnd::TooSlow { limit: 2 },
        WatchEnd::BadPath {
            error: PathError::TooLong,
        },
        WatchEnd::TooMany,
        WatchEnd::SessionEnded,
    ];
    ends.into_iter()
}

pub(super) fn read_results() -> impl Iterator<Item = Result<ReadOutcome, ReadRefusal>> {
    let results = [
        Ok(ReadOutcome::Node {
            data: vec![1],
            stat: stat(),
        }),
        Ok(ReadOutcome::Exists(Some(stat()))),
        Ok(ReadOutcome::Children {
            names: vec![text()],
            stat: stat(),
            more: true,
        }),
        Ok(ReadOutcome::Recording {
            bytes: vec![1],
            calls: 2,
            more: true,
        }),
        Ok(ReadOutcome::ZooKeeper(Box::new(Found::Acl {
            acl: samples::acl(),
            stat: AclStat::default(),
            is_admin: true,
        }))),
        Err(ReadRefusal::Forbidden { path: path() }),
        Err(ReadRefusal::NoNode { path: path() }),
        Err(ReadRefusal::BadPath {
            path: path(),
            error: PathError::NotAbsolute,
        }),
        Err(ReadRefusal::TooManyViews),
        Err(ReadRefusal::TooManyReads),
        Err(ReadRefusal::NoLeader),
    ];
    let ends = [
        RecordingEnd::UnknownMount { mount: path() },
        RecordingEnd::Busy,
        RecordingEnd::LeaderChanged,
        RecordingEnd::TooSlow { limit: 3 },
    ];
    let ends = ends.map(|reason| Err(ReadRefusal::NotRecorded { reason }));
    results.into_iter().chain(ends)
}

fn every_write() -> Vec<WriteOperation> {
    let new = NewNode {
        path: path(),
        data: Some(vec![1]),
        acl: samples::acl(),
        ephemeral: true,
        sequential: true,
        life: Life::TimeToLive { millis: 2 },
    };
    vec![
        WriteOperation::Create(new.clone()),
        WriteOperation::Delete {
            path: path(),
            version: Some(3),
        },
        WriteOperation::Set {
            path: path(),
            data: None,
            version: None,
        },
        WriteOperation::SetAcl {
            path: path(),
            acl: samples::acl(),
            version: Some(4),
        },
        WriteOperation::Check {
            path: path(),
            version: Some(5),
        },
        WriteOperation::Refused(Refusal::BadAcl.into()),
        WriteOperation::Copy(new),
        WriteOperation::CountChildren {
            path: path(),
            children: 6,
        },
    ]
}
