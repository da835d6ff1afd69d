//! Tests of the compact encoding of batches: round trips, malformed bytes, size, and golden files.

use crate::samples;
use crate::strategies;
use folkmoot_proto::batch::{Batch, Completion, Origin, Txn};
use folkmoot_proto::codec::{Compact, DecodeError};
use folkmoot_proto::effect::{Effect, MountEvent, WaitEndCause};
use folkmoot_proto::reply::{Outcome, Refusal, Reply, TreeOutcome};
use folkmoot_proto::zookeeper::{Attributes, Life};
use folkmoot_proto::{
    ConnEpoch, Digest, LogTime, MountId, RequestId, SecretHash, ServerId, SessionId, Term, Ticket,
    WallTime, Zxid,
};
use proptest::prelude::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn a_batch_survives_a_round_trip(batch in strategies::batch()) {
        let bytes = batch.encode();
        prop_assert_eq!(Batch::decode(&bytes), Ok(batch));
    }

    #[test]
    fn a_transaction_can_be_decoded_on_its_own(txn in strategies::txn()) {
        prop_assert_eq!(Txn::from_compact(&txn.to_compact()), Ok(txn));
    }

    /// Each value has exactly one encoding: bytes that can be decoded are also what their value
    /// encodes to.
    #[test]
    fn changed_bytes_are_an_error_or_another_batch(
        batch in strategies::batch(),
        place in any::<proptest::sample::Index>(),
        byte in any::<u8>(),
    ) {
        let mut bytes = batch.encode();
        let place = place.index(bytes.len());
        bytes[place] = byte;
        if let Ok(decoded) = Batch::decode(&bytes) {
            prop_assert_eq!(decoded.encode(), bytes);
        }
    }

    #[test]
    fn a_truncated_batch_or_trailing_bytes_are_an_error(
        batch in strategies::batch(),
        cut in any::<proptest::sample::Index>(),
    ) {
        let mut bytes = batch.encode();
        let cut = cut.index(bytes.len());
        prop_assert!(Batch::decode(&bytes[..cut]).is_err());
        bytes.push(0);
        prop_assert_eq!(Batch::decode(&bytes), Err(DecodeError::Trailing { bytes: 1 }));
    }

    #[test]
    fn random_bytes_are_an_error_or_a_valid_encoding(
        mut bytes in proptest::collection::vec(any::<u8>(), 0..300),
    ) {
        if let Some(format) = bytes.first_mut() {
            *format = folkmoot_proto::batch::FORMAT;
        }
        if let Ok(decoded) = Batch::decode(&bytes) {
            prop_assert_eq!(decoded.encode(), bytes);
        }
    }
}

/// A limit on the bytes that one write adds to the log: a value of 128 bytes at a path of 20 bytes,
/// its reply and the header of the batch, in a cluster that has run for a while.
#[test]
fn setting_128_bytes_takes_at_most_185_bytes() {
    let set = Effect::SetNode {
        path: "/services/frontend-7".into(),
        data: vec![7; 128],
        version: 12_345,
    };
    let txn = Txn {
        origin: Some(Origin {
            session: SessionId(1_000_000),
            request: RequestId(100_000),
            acked_up_to: RequestId(99_990),
            reply: Ok(Outcome::Tree(TreeOutcome::Set { version: 12_345 })),
        }),
        effects: vec![set],
        completions: vec![],
    };
    let bytes = batch(vec![txn.clone()]).encode().len();
    assert!(bytes <= 185, "{bytes} bytes");
    let alone = txn.to_compact().len();
    assert!(alone <= 170, "{alone} bytes in a larger batch");
}

#[test]
fn an_empty_batch_and_another_format_are_refused() {
    let empty = batch(vec![]).encode();
    let what = "the count of transactions";
    assert_eq!(
        Batch::decode(&empty),
        Err(DecodeError::Contradiction { what })
    );
    let mut other = batch(vec![Txn::default()]).encode();
    other[0] = 3;
    let error = DecodeError::UnknownTag {
        what: "batch",
        tag: 3,
    };
    assert_eq!(Batch::decode(&other), Err(error));
}

#[test]
fn zxids_do_not_overflow() {
    let mut last = batch(vec![Txn::default()]);
    last.base_zxid = Zxid(u64::MAX);
    assert!(Batch::decode(&last.encode()).is_err());
    (last.base_zxid, last.first_zxid) = (Zxid(7), Zxid(u64::MAX));
    assert!(Batch::decode(&last.encode()).is_err());
}

/// The encodings of all effects, events and replies, one on each line. A changed line breaks every
/// existing log; a new kind adds a line.
#[test]
fn golden_encodings() {
    let mut lines = Vec::new();
    for effect in every_effect() {
        lines.push(samples::line(&format!("{effect:?}"), &effect.to_compact()));
        assert_eq!(Effect::from_compact(&effect.to_compact()), Ok(effect));
    }
    for reply in samples::every_reply() {
        lines.push(samples::line(&format!("{reply:?}"), &reply.to_compact()));
        assert_eq!(Reply::from_compact(&reply.to_compact()), Ok(reply));
    }
    let whole = golden_batch();
    lines.push(samples::line("the batch", &whole.encode()));
    assert_eq!(Batch::decode(&whole.encode()), Ok(whole));
    let mut jump = batch(vec![Txn::default(); 2]);
    jump.first_zxid = Zxid(1 << 36);
    assert_eq!(jump.last_zxid(), jump.first_zxid.next());
    lines.push(samples::line("a jump", &jump.encode()));
    assert_eq!(Batch::decode(&jump.encode()), Ok(jump));
    samples::compare_with_golden("batch-1.txt", &(lines.join("\n") + "\n"));
}

fn batch(txns: Vec<Txn>) -> Batch {
    Batch {
        term: Term(3),
        base_zxid: Zxid(5_000_000),
        first_zxid: Zxid(5_000_001),
        log_time: LogTime(900_000_000),
        wall_time: WallTime(1_795_000_000_000),
        txns,
    }
}

fn golden_batch() -> Batch {
    let answered = Txn {
        origin: Some(Origin {
            session: SessionId(9),
            request: RequestId(4),
            acked_up_to: RequestId(2),
            reply: Ok(Outcome::Waiting(Ticket(5_000_001))),
        }),
        effects: vec![Effect::EndWait { ticket: Ticket(70) }],
        completions: vec![Completion {
            ticket: Ticket(70),
            session: SessionId(8),
            request: RequestId(1),
            reply: Err(Refusal::DeadlineExceeded),
        }],
    };
    let many = Txn {
        origin: None,
        effects: vec![Effect::EndWait { ticket: Ticket(1) }; 7],
        completions: vec![],
    };
    batch(vec![answered, many])
}

fn every_effect() -> Vec<Effect> {
    let digest = Digest([0xd1; 32]);
    let (session, mount, ticket) = (SessionId(300), MountId(40), Ticket(500));
    let path = || "/a/b".to_owned();
    let mut effects = vec![
        Effect::CreateNode {
            path: path(),
            data: vec![1, 2],
            owner: Some(session),
            parent_cversion: 7,
            parent_sequence: Some(8),
        },
        Effect::CreateNode {
            path: path(),
            data: vec![],
            owner: None,
            parent_cversion: 128,
            parent_sequence: None,
        },
        Effect::SetNode {
            path: path(),
            data: vec![3],
            version: 9,
        },
        Effect::DeleteNode {
            path: path(),
            parent_cversion: 10,
        },
        Effect::OpenSession {
            secret: SecretHash([0x5e; 32]),
            timeout_ms: 10_000,
            server: ServerId(2),
        },
        Effect::AttachSession {
            session,
            epoch: ConnEpoch(2),
            server: ServerId(3),
        },
        Effect::CloseSession {
            session,
            expired: true,
        },
        Effect::DropCompletions {
            session,
            tickets: vec![ticket, Ticket(501)],
        },
        Effect::BeginWait {
            session,
            request: RequestId(11),
            mount,
            deadline: Some(LogTime(12)),
            memo: vec![4],
        },
        Effect::EndWait { ticket },
        Effect::FollowSession { mount, session },
        Effect::SetTimer {
            mount,
            name: "t".into(),
            due: LogTime(13),
            payload: vec![5],
        },
        Effect::CancelTimer {
            mount,
            name: "t".into(),
        },
        Effect::DequeueEvents { mount, count: 14 },
        Effect::PutMount {
            mount,
            path: path(),
            digest,
            config: b"{}".to_vec(),
            version: Zxid(15),
        },
        Effect::RemoveMount { mount },
        Effect::PutChunk {
            digest,
            session,
            size: 16,
            offset: 17,
            data: vec![6],
        },
        Effect::SealUpload {
            digest,
            name: "lock".into(),
            ticket,
        },
        Effect::DropUpload { digest },
        Effect::PutComponent {
            digest,
            description: "{}".into(),
        },
        Effect::RemoveComponent { digest },
        Effect::SetAttributes {
            path: "/a".to_owned(),
            attributes: Box::new(Attributes {
                acl: samples::acl(),
                acl_version: 15,
                is_null: true,
                life: Life::TimeToLive { millis: 16 },
                earlier_children: 17,
            }),
        },
    ];
    effects.extend(every_event().map(|event| Effect::QueueEvent { mount, event }));
    let paths = vec!["holders/1".into()];
    let event = MountEvent::NodesChanged { paths };
    let process = Box::new(samples::process());
    effects.extend([
        Effect::QueueEvent { mount, event },
        Effect::NameOpener { process },
        Effect::NameComponent {
            digest,
            names: vec!["lock".into(), "pay.lock".into()],
        },
        Effect::MoveUpload {
            from: Digest([1; 32]),
            to: digest,
        },
        Effect::IdentifySession {
            session: SessionId(300),
            credential: Box::new(samples::credential()),
        },
        Effect::SetAccess {
            access: folkmoot_proto::access::Access::new(2, Default::default())
                .unwrap()
                .into(),
        },
        Effect::Intent {
            intent: Box::new(samples::announcement().intent),
        },
        Effect::Announce {
            announcement: Box::new(samples::announcement()),
        },
        Effect::BeginSessionEnd {
            session: SessionId(300),
            end: folkmoot_proto::effect::SessionEnd {
                expired: false,
                request: Some(RequestId(9)),
            },
        },
        Effect::SetHistory {
            path: path(),
            history: Box::new(folkmoot_proto::import::History {
                czxid: Zxid(1),
                mzxid: Zxid(2),
                pzxid: Zxid(3),
                ctime: WallTime(4),
                mtime: WallTime(5),
                version: 6,
                cversion: u32::MAX,
            }),
        },
    ]);
    let causes = samples::end_causes().into_iter().map(Box::new);
    effects.extend(causes.map(|cause| Effect::ExplainExpiry { cause }));
    effects.extend([
        Effect::AddPartitions {
            map: folkmoot_proto::MapId(7),
            partitions: vec![folkmoot_proto::group_call::NewPartition::named("a").with_label("eu")],
        },
        Effect::RemovePartitions {
            map: folkmoot_proto::MapId(7),
            partitions: vec![folkmoot_proto::partition::PartitionId(300)],
        },
        Effect::ReserveMap {
            hidden: Box::new(folkmoot_proto::partition::HiddenMap {
                group: "a".to_owned(),
                creator: Some((SessionId(2), RequestId(3))),
                partitions: 0,
                reserved: 4,
                reserved_name_bytes: 5,
            }),
        },
        Effect::FillMap {
            map: folkmoot_proto::MapId(7),
            keys: vec![folkmoot_proto::partition::PartitionKey::Name(
                "a".to_owned(),
            )],
        },
        Effect::HideMap {
            map: folkmoot_proto::MapId(7),
        },
        Effect::SweepMap {
            map: folkmoot_proto::MapId(7),
            count: 9,
        },
        Effect::ExplainMoves {
            reason: "a has more".to_owned(),
            partitions: vec![folkmoot_proto::partition::PartitionId(300)],
        },
        Effect::ExplainRefusal {
            refused: Box::new(folkmoot_proto::intent::Refused::new("a", &"b")),
        },
        Effect::MergePartitions {
            map: folkmoot_proto::MapId(7),
            partitions: [1, 2].map(folkmoot_proto::partition::PartitionId).into(),
            whole: Box::new(folkmoot_proto::partition::PartitionRecord {
                key: folkmoot_proto::partition::PartitionKey::Range { first: 0, last: 9 },
                spec: Default::default(),
                assignment: Default::default(),
                created: Zxid(5),
                changed: Zxid(5),
            }),
        },
        Effect::LoseData {
            map: folkmoot_proto::MapId(7),
            partitions: vec![folkmoot_proto::partition::PartitionId(300)],
            holder: "a".to_owned(),
            accepted: true,
        },
        Effect::ExplainRevocation {
            path: "/a".to_owned(),
            token: Zxid(5),
            session: SessionId(300),
        },
        Effect::QueueEvent {
            mount,
            event: MountEvent::OutsideChanged,
        },
    ]);
    effects
}

fn every_event() -> impl Iterator<Item = MountEvent> {
    let causes = [
        WaitEndCause::Deadline,
        WaitEndCause::SessionEnded,
        WaitEndCause::Cancelled,
        WaitEndCause::MountRemoved,
    ];
    let ended = causes.map(|cause| MountEvent::WaitEnded {
        ticket: Ticket(500),
        session: SessionId(300),
        cause,
        memo: vec![7],
    });
    let others = [
        MountEvent::SessionClosed {
            session: SessionId(300),
            removed: vec!["holders/1".into()],
        },
        MountEvent::Timer {
            name: "t".into(),
            due: LogTime(13),
            payload: vec![8],
        },
        MountEvent::Resync,
        MountEvent::ConfigurationChanged,
    ];
    ended.into_iter().chain(others)
}
