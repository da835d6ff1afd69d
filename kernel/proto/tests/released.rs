//! The forms that released programs, servers and logs recognise. None of these texts may change.

use folkmoot_proto::access::Denial;
use folkmoot_proto::client::{
    ClientFrame, Closure, KernelOperation, MapRefusal, Operation, ReadRefusal, Request,
    ServerFrame, WatchEnd, request_bytes,
};
use folkmoot_proto::codec::Compact;
use folkmoot_proto::frame::{self, Frame};
use folkmoot_proto::group::GroupConfig;
use folkmoot_proto::group_call::{
    AddPartitions, ConfigureGroup, CordonMember, Decline, DeclineKind, DeclinePartitions,
    DropPartitions, NewPartition, RemoveGroup,
};
use folkmoot_proto::handshake::Version;
use folkmoot_proto::import::CopiedNode;
use folkmoot_proto::limits::REQUEST_BYTES_MAX;
use folkmoot_proto::partition::{Breaker, MapDetail};
use folkmoot_proto::peer::{
    ExecutionMessage, FrontendMessage, LeaderMessage, PeerMessage, RecordingReader,
};
use folkmoot_proto::reply::{KernelRefusal, Refusal};
use folkmoot_proto::session::{Expire, RemoveName, Revoke};
use folkmoot_proto::zookeeper::{AclEntry, Identity};
use folkmoot_proto::{
    ClusterId, ConnEpoch, Digest, ErrorKind, ReadId, RequestId, SessionId, WatchId, Zxid, released,
};

fn denial() -> Denial {
    Denial::new("ann lacks write on /a")
}

fn rejection(code: &str, message: &str, details: &[(&str, &str)]) -> released::Refusal {
    let details = details.iter();
    released::Refusal::Rejected {
        code: code.to_owned(),
        message: message.to_owned(),
        details: (details.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))).collect(),
    }
}

/// Returns each refusal without a released variant, with the released form of some.
pub(crate) fn refusals() -> Vec<(Refusal, Option<released::Refusal>)> {
    let (limit, actual, text) = (1, 2, str::to_owned);
    let too_large = |what| {
        Some(released::Refusal::TooLarge {
            what: text(what),
            limit,
            actual,
        })
    };
    let kernel = ("source", "kernel");
    let pinned = [
        (
            Refusal::MemoryFull { limit, actual },
            too_large("bytes of the cluster's state"),
        ),
        (
            Refusal::quota_exceeded("pay", "nodes", limit, actual),
            too_large("nodes of the quota pay"),
        ),
        (
            denial().into(),
            Some(released::Refusal::Forbidden {
                path: text("ann lacks write on /a"),
            }),
        ),
        (
            KernelRefusal::UpgradeNeeded.into(),
            Some(rejection(
                "upgrade-needed",
                "this needs all servers to have run this release together: upgrade or start those \
                 that `folkmoot cluster status` names",
                &[],
            )),
        ),
        (
            KernelRefusal::UnknownSession {
                session: SessionId(7),
            }
            .into(),
            Some(rejection(
                "unknown-session",
                "session 7 is not open: see `folkmoot session list`",
                &[kernel, ("session", "7")],
            )),
        ),
        (
            KernelRefusal::BadArguments {
                reason: text("wrong"),
            }
            .into(),
            Some(rejection("bad-arguments", "wrong", &[kernel])),
        ),
    ];
    let others = KernelRefusal::samples().into_iter();
    let others = others.map(|refusal| (refusal.into(), None));
    pinned.into_iter().chain(others).collect()
}

pub(crate) fn reply(refusal: Refusal) -> ServerFrame {
    let (id, zxid, reply) = (RequestId(1), Zxid(2), Err(refusal));
    ServerFrame::Reply { id, zxid, reply }
}

fn read_reply(refusal: ReadRefusal) -> ServerFrame {
    let (id, zxid, result) = (ReadId(1), Zxid(2), Err(refusal));
    ServerFrame::ReadReply { id, zxid, result }
}

/// Returns the other frames with a new variant. The last two have no form of their own in version 3.
pub(crate) fn other_refusals() -> Vec<ServerFrame> {
    let map = |reason| ServerFrame::MapRefused {
        group: "g".to_owned(),
        detail: MapDetail::Full,
        reason,
    };
    vec![
        read_reply(denial().into()),
        ServerFrame::WatchEnded {
            watch: WatchId(1),
            reason: WatchEnd::AccessDenied,
        },
        map(MapRefusal::AccessDenied(denial())),
        map(MapRefusal::BadGroup {
            reason: folkmoot_proto::group::check_name("group", "/")
                .unwrap_err()
                .to_string(),
        }),
        ServerFrame::Closing {
            reason: Closure::AccessDenied(denial()),
        },
        read_reply(ReadRefusal::InternalError),
        read_reply(ReadRefusal::BehindWatch),
    ]
}

/// Returns operations of the kernel, with the name and the payload of its call.
pub(crate) fn operations() -> Vec<(KernelOperation, (&'static str, Vec<u8>))> {
    let (group, text) = (|| "g".to_owned(), str::to_owned);
    let mut config = GroupConfig::default();
    config.retention_ms = None;
    let node = CopiedNode {
        path: text("/zk/a"),
        ..CopiedNode::default()
    };
    let digest = Digest([0x11; 32]);
    let remove = format!(r#"{{"digest":"{}","name":"a"}}"#, "11".repeat(32));
    let partitions = vec![NewPartition::named("a").with_label("eu")];
    vec![
        (
            KernelOperation::Revoke(Revoke {
                path: text("/a"),
                token: Zxid(7),
            }),
            ("revoke", br#"{"path":"/a","token":7}"#.into()),
        ),
        (
            KernelOperation::Expire(Expire {
                session: SessionId(7),
                now: true,
            }),
            ("expire", br#"{"session":7,"now":true}"#.into()),
        ),
        (
            KernelOperation::RemoveName(RemoveName {
                digest,
                name: text("a"),
            }),
            ("remove-name", remove.into()),
        ),
        (
            KernelOperation::SkipEvent(folkmoot_proto::session::SkipEvent {
                mount: text("/a"),
                event: text("0f"),
            }),
            ("skip-event", br#"{"mount":"/a","event":"0f"}"#.into()),
        ),
        (
            KernelOperation::DeclinePartitions(DeclinePartitions {
                group: text("g"),
                member: text("a"),
                declines: vec![Decline {
                    partition: folkmoot_proto::partition::PartitionId(1),
                    kind: DeclineKind::GiveBack,
                    token: None,
                }],
            }),
            (
                "decline-partitions",
                br#"{"group":"g","member":"a","declines":[{"partition":1,"kind":"give-back"}]}"#
                    .into(),
            ),
        ),
        (
            KernelOperation::CordonMember(CordonMember {
                group: text("g"),
                member: text("a"),
                cordoned: true,
            }),
            (
                "cordon-member",
                br#"{"group":"g","member":"a","cordoned":true}"#.into(),
            ),
        ),
        (
            KernelOperation::RemoveGroup(RemoveGroup { group: group() }),
            ("remove-group", br#"{"group":"g"}"#.into()),
        ),
        (
            KernelOperation::SetAccess { json: b"{}".into() },
            ("set-access", b"{}".into()),
        ),
        (
            KernelOperation::AddPartitions(AddPartitions {
                group: group(),
                partitions,
            }),
            (
                "add-partitions",
                br#"{"group":"g","partitions":[{"name":"a","label":"eu"}]}"#.into(),
            ),
        ),
        (
            KernelOperation::DropPartitions(DropPartitions {
                group: group(),
                names: vec![text("a")],
            }),
            ("drop-partitions", br#"{"group":"g","names":["a"]}"#.into()),
        ),
        (
            KernelOperation::ConfigureGroup(ConfigureGroup {
                group: group(),
                config,
            }),
            (
                "configure-group",
                br#"{"group":"g","config":{"retention_ms":null}}"#.into(),
            ),
        ),
        (
            KernelOperation::ImportAdvance(Zxid(7)),
            ("import-advance", vec![7]),
        ),
        (
            KernelOperation::ImportCopy(vec![node.clone(); 2]),
            ("import-copy", node.to_compact().repeat(2)),
        ),
        (
            KernelOperation::ImportRemove(vec![text("/a"), text("/b")]),
            ("import-remove", b"\x02/a\x02/b".into()),
        ),
        (
            KernelOperation::ImportCompare(vec![node.clone()]),
            ("import-compare", node.to_compact()),
        ),
        (
            KernelOperation::Unknown {
                operation: text("evict"),
                payload: b"{}".into(),
            },
            ("evict", b"{}".into()),
        ),
        (
            KernelOperation::Malformed {
                operation: text("revoke"),
                payload: b"{".into(),
            },
            ("revoke", b"{".into()),
        ),
    ]
}

pub(crate) fn request(operation: Operation) -> Request {
    Request {
        id: RequestId(1),
        acked_up_to: RequestId(0),
        guards: Vec::new(),
        operation,
    }
}

pub(crate) fn forwarded(request: Request) -> PeerMessage {
    let (session, epoch, requests) = (SessionId(1), ConnEpoch(2), vec![request]);
    PeerMessage::Execution(ExecutionMessage::ToLeader(LeaderMessage::Requests {
        session,
        epoch,
        requests,
    }))
}

pub(crate) fn carried<T: Frame>(frame: &T, version: Version) -> T {
    T::from_payload(&frame.to_payload(version).unwrap(), version).unwrap()
}

#[test]
fn a_refusal_keeps_its_kind_and_its_facts_in_each_version_and_in_the_log() {
    for (refusal, pinned) in refusals() {
        let shown = released::Refusal::from(refusal.clone());
        assert!(pinned.is_none_or(|pinned| pinned == shown), "{shown:?}");
        assert_eq!(
            (shown.kind(), shown.to_string()),
            (refusal.kind(), refusal.to_string())
        );
        assert_eq!(
            Refusal::from_compact(&shown.to_compact()).as_ref(),
            Ok(&refusal)
        );
        let frame = reply(refusal.clone());
        for version in Version::ALL {
            let ServerFrame::Reply {
                reply: Err(received),
                ..
            } = carried(&frame, version)
            else {
                panic!("{frame:?} is no refusal in protocol {version}");
            };
            // From protocol 4 on, a client keeps a rejection as it has arrived.
            let is_rejection = matches!(&refusal, Refusal::Kernel(row)
                if (Version::V4..row.first_version()).contains(&version));
            assert_eq!(received == refusal, !is_rejection, "{received:?}");
            assert_eq!(released::Refusal::from(received), shown);
        }
    }
}

/// A server hashes the encoding of the replies that it stores.
#[test]
fn a_rejection_that_resembles_the_kernels_keeps_its_bytes() {
    let kernel = ("source", "kernel");
    for (shown, kind) in [
        (
            rejection("unknown-session", "of c9ed6cbd", &[]),
            ErrorKind::Rejected,
        ),
        (
            rejection("upgrade-needed", "of a plugin", &[("to", "2")]),
            ErrorKind::Rejected,
        ),
        (
            rejection("bad-arguments", "of a plugin", &[]),
            ErrorKind::Rejected,
        ),
        (
            rejection("own-session", "of a later release", &[kernel]),
            ErrorKind::OwnSession,
        ),
        (
            rejection("unknown-session", "", &[kernel, ("session", "x")]),
            ErrorKind::UnknownSession,
        ),
        (
            rejection("bad-arguments", "a", &[kernel, ("reason", "a")]),
            ErrorKind::BadArguments,
        ),
        (
            rejection("not-invented-yet", "", &[kernel]),
            ErrorKind::Rejected,
        ),
    ] {
        assert_eq!(shown.kind(), kind);
        let stored = Refusal::from_compact(&shown.to_compact()).unwrap();
        assert_eq!(stored.to_compact(), shown.to_compact());
    }
}

#[test]
fn reads_watches_and_streams_are_refused_in_the_released_forms() {
    let mut frames = other_refusals();
    let lossy = frames.split_off(frames.len() - 2);
    for frame in frames {
        assert_eq!(carried(&frame, Version::V3), frame);
    }
    let shown = [ReadRefusal::TooManyViews, ReadRefusal::NoLeader].map(read_reply);
    assert_eq!(
        Vec::from_iter(lossy.iter().map(|frame| carried(frame, Version::V3))),
        shown
    );
    assert_eq!(
        released::WatchEnd::from(WatchEnd::AccessDenied),
        released::WatchEnd::TooSlow { limit: 0 }
    );
    let text = "access denied: ann lacks write on /a";
    assert_eq!(String::from(MapRefusal::AccessDenied(denial())), text);

    let recording = |refusal| {
        let reader = RecordingReader {
            session: SessionId(1),
            stream: 2,
            read: ReadId(3),
        };
        let answer = FrontendMessage::Recording(Box::new((reader, Err(refusal))));
        PeerMessage::Execution(ExecutionMessage::ToFrontend(answer))
    };
    let (denied, path) = (recording(denial().into()), denial().into());
    let former = frame::to_bytes(&recording(ReadRefusal::Forbidden { path })).unwrap();
    assert_eq!(*denied.to_payload(Version::V3).unwrap(), *former);
    assert_eq!(carried(&denied, Version::V3), denied);
}

#[test]
fn a_connection_ends_with_the_sentences_that_released_clients_parse() {
    let (actual, expected) = (ClusterId([1; 16]), ClusterId([2; 16]));
    for (closure, sentence) in [
        (Closure::AccessDenied(denial()), "access denied: ann lacks write on /a".to_owned()),
        (
            Closure::NotCaughtUp(denial()),
            "this server has not caught up with a leader since its start, and by its old state, ann \
             lacks write on /a"
                .to_owned(),
        ),
        (
            Closure::OtherCluster { actual, expected },
            format!("this server belongs to cluster {actual}, not to {expected}"),
        ),
        (Closure::Other("a=b".to_owned()), "a=b".to_owned()),
    ] {
        assert_eq!(closure.encode(Version::V3), sentence);
        for version in Version::ALL {
            assert_eq!(Closure::decode(closure.encode(version)), closure);
        }
    }
    let encoded = Closure::AccessDenied(denial()).encode(Version::V4);
    assert_eq!(encoded, "access-denied=ann lacks write on /a");
}

#[test]
fn a_plan_that_awaits_approval_is_stored_with_the_released_sentence() {
    let waits = Breaker::for_approval(3, 4);
    let sentence = "its first plan moves 3 of 4 partitions: approve it, or choose another policy";
    assert_eq!(waits.to_compact(), sentence.to_owned().to_compact());
    for breaker in [waits, Breaker::for_failure("the policy has trapped")] {
        assert_eq!(Breaker::from_compact(&breaker.to_compact()), Ok(breaker));
    }
}

#[test]
fn an_operation_of_the_kernel_is_a_call_for_released_servers_and_programs() {
    for (operation, (name, payload)) in operations() {
        let (mount, operation, name) = (
            "/folkmoot".to_owned(),
            request(operation.into()),
            name.to_owned(),
        );
        let call = request(Operation::Invoke {
            mount,
            operation: name,
            payload,
        });
        let frames = [&operation, &call].map(|request| ClientFrame::Request(request.clone()));
        let messages = [operation, call].map(forwarded);
        for version in Version::ALL {
            if version < Version::V4 {
                let bytes = |frame: &ClientFrame| frame.to_payload(version).unwrap().to_vec();
                assert_eq!(bytes(&frames[0]), bytes(&frames[1]));
                let bytes = |message: &PeerMessage| message.to_payload(version).unwrap().to_vec();
                assert_eq!(bytes(&messages[0]), bytes(&messages[1]));
            }
            for sent in [0, 1] {
                assert_eq!(carried(&frames[sent], version), frames[0]);
                assert_eq!(carried(&messages[sent], version), messages[0]);
            }
        }
    }
}

#[test]
fn the_size_of_an_operation_bounds_its_frames_in_all_versions() {
    let identity = Identity {
        scheme: "123456789".to_owned(),
        id: "123456789".to_owned(),
    };
    let mut node = CopiedNode {
        path: "/zk/a/long".to_owned(),
        ..CopiedNode::default()
    };
    (node.acl, node.history.mzxid) = (
        vec![
            AclEntry {
                permissions: u32::MAX,
                identity
            };
            9
        ],
        Zxid(u64::MAX),
    );
    let many = ["", "\u{1}\u{1}", "123456789"]
        .into_iter()
        .flat_map(|name| {
            let (group, names) = (String::new, vec![name.to_owned(); 1000]);
            let partitions = vec![NewPartition::named(name).with_label(name); 1000];
            [
                KernelOperation::AddPartitions(AddPartitions {
                    group: group(),
                    partitions,
                }),
                KernelOperation::DropPartitions(DropPartitions {
                    group: group(),
                    names: names.clone(),
                }),
                KernelOperation::ImportRemove(names),
                KernelOperation::ImportCopy(vec![node.clone(); 1000]),
            ]
        });
    let pinned = operations().into_iter().map(|(one, _)| one);
    for operation in pinned.chain(KernelOperation::samples()).chain(many) {
        let (name, operation) = (operation.name().to_owned(), Operation::from(operation));
        let bound = request_bytes(&operation, &[]);
        let frame = ClientFrame::Request(request(operation));
        for version in Version::ALL {
            // A frame has room for its envelope beside the request.
            let bytes = frame.to_payload(version).unwrap().len();
            assert!(
                bytes <= bound + 256,
                "{name}: {bytes} bytes, and a bound of {bound}"
            );
        }
    }
}

/// The server would otherwise close the stream, and the released client would resend the call for ever.
#[test]
fn a_call_that_outgrows_a_request_when_decoded_is_refused() {
    let names = vec![r#""""#; REQUEST_BYTES_MAX / 4].join(",");
    let payload = format!(r#"{{"group":"g","names":[{names}]}}"#).into_bytes();
    let name = "drop-partitions";
    let refusal = released::malformed_call(name, &payload);
    assert!(refusal.to_string().contains("too large"), "{refusal}");
    let (mount, operation) = ("/folkmoot".to_owned(), name.to_owned());
    let mut call = request(Operation::Invoke {
        mount,
        operation,
        payload,
    });
    call.decode_kernel_call();
    assert!(matches!(&call.operation, Operation::Kernel(decoded)
        if matches!(**decoded, KernelOperation::Malformed { .. })));
    assert!(request_bytes(&call.operation, &[]) <= REQUEST_BYTES_MAX);
}

#[test]
fn the_largest_node_of_an_import_is_decoded() {
    let data = Some(vec![0; REQUEST_BYTES_MAX - 1024]);
    let copy = KernelOperation::ImportCopy(vec![CopiedNode {
        data,
        ..CopiedNode::default()
    }]);
    let frame = ClientFrame::Request(request(copy.into()));
    assert!(carried(&frame, Version::V3) == frame);
}

#[test]
fn a_released_server_is_asked_for_whole_partition_maps() {
    let (group, detail, since) = (|| "g".to_owned(), MapDetail::Full, Some(Zxid(4)));
    let follow = ClientFrame::FollowMap {
        group: group(),
        detail,
        since,
    };
    let watch = ClientFrame::WatchMap {
        group: group(),
        detail,
        since,
    };
    for version in Version::ALL {
        let expected = if version < Version::V4 {
            &watch
        } else {
            &follow
        };
        assert_eq!(carried(&follow, version), *expected);
    }
}

#[test]
fn the_refusal_of_an_unknown_call_names_each_operation() {
    let message = KernelRefusal::UnknownOperation.to_string();
    for operation in KernelOperation::samples() {
        let name = format!("`{}`", operation.name());
        assert!(message.contains(&name), "{name} is missing in: {message}");
    }
}

/// The log of 0.1.2 can have this text, and a server hashes the encoding of the replies that it stores.
#[test]
fn an_unknown_call_with_the_text_of_another_release_keeps_its_kind_and_its_bytes() {
    let message = "the operations of the kernel are `revoke` and `expire`";
    let logged = rejection("unknown-operation", message, &[("source", "kernel")]);
    let stored = Refusal::from_compact(&logged.to_compact()).unwrap();
    assert_eq!(stored.to_compact(), logged.to_compact());
    let shown = released::Refusal::from(stored);
    assert_eq!(shown.kind(), ErrorKind::UnknownOperation);
}
