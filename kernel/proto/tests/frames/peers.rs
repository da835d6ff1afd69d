//! A frame of each kind between servers.

use super::*;

pub(super) fn peer_hello() -> PeerHello {
    PeerHello {
        cluster: CLUSTER,
        bootstrap: DIGEST,
        from: ServerId(1),
        incarnation: Incarnation(30),
        purpose: StreamPurpose::Priority,
        address: Some(text()),
        feature_level: Some(31),
    }
}

pub(super) fn consensus_messages() -> impl Iterator<Item = ConsensusMessage> {
    let term = Term(1);
    let incarnation = Incarnation(30);
    let context = ReadContext {
        server: ServerId(2),
        run: 3,
        sequence: 4,
    };
    let conflict = AppendConflict {
        prev_index: LogIndex(5),
        term: Some(Term(6)),
        first_index: LogIndex(7),
    };
    let entry = Entry {
        index: LogIndex(8),
        term,
        last_zxid: Zxid(9),
        kind: EntryKind::Batch,
        payload: Bytes::from_static(&[10]),
    };
    let append_reply = |result| ConsensusMessage::AppendReply {
        term,
        round: 11,
        result,
        is_voting: true,
        is_committed: Some(true),
    };
    let messages = [
        ConsensusMessage::VoteRequest {
            term,
            pre: true,
            last_index: LogIndex(12),
            last_term: Term(13),
            transfer: true,
        },
        ConsensusMessage::VoteReply {
            term,
            pre: true,
            granted: true,
        },
        ConsensusMessage::Append {
            term,
            prev_index: LogIndex(14),
            prev_term: Term(15),
            commit: LogIndex(16),
            round: 17,
            entries: vec![entry],
        },
        append_reply(Ok(LogIndex(18))),
        append_reply(Err(conflict)),
        ConsensusMessage::Heartbeat {
            term,
            commit: LogIndex(19),
            round: 20,
            durable: Some(LogIndex(23)),
        },
        ConsensusMessage::HeartbeatReply {
            term,
            round: 21,
            verified: LogIndex(22),
            is_voting: true,
            applied: Some(LogIndex(23)),
        },
        ConsensusMessage::TimeoutNow { term },
        ConsensusMessage::ReadRequest {
            term,
            context,
            is_voting: Some(true),
        },
        ConsensusMessage::ReadReply {
            term,
            context,
            index: Some(LogIndex(24)),
        },
        ConsensusMessage::IdentityRequest { incarnation },
        ConsensusMessage::IdentityReply { known: incarnation },
        ConsensusMessage::NoRoom { term },
        ConsensusMessage::Join { term, incarnation },
    ];
    messages.into_iter()
}

pub(super) fn execution_messages() -> impl Iterator<Item = ExecutionMessage> {
    let attempt = AttachAttempt { run: 1, stream: 2 };
    let to_leader = [
        LeaderMessage::OpenSession {
            secret: HASH,
            timeout_ms: 3,
            attempt,
        },
        LeaderMessage::AttachSession {
            session: SESSION,
            secret: HASH,
            attempt,
        },
        LeaderMessage::Requests {
            session: SESSION,
            epoch: EPOCH,
            requests: vec![request(Operation::Sync)],
        },
        LeaderMessage::Touch {
            sequence: 4,
            arrived: Tick(5),
            rtt_micros: 6,
            sessions: vec![(SESSION, EPOCH)],
        },
        LeaderMessage::StreamEnded {
            session: SESSION,
            epoch: EPOCH,
            by_client: true,
        },
        LeaderMessage::Loads {
            session: SESSION,
            group: text(),
            loads: vec![load()],
        },
        LeaderMessage::ReadRecording(Box::new((READER, recording_part()))),
    ];
    let to_frontend = [
        FrontendMessage::OpenRefused {
            secret: HASH,
            reason: AttachRefused::TooManySessions,
        },
        FrontendMessage::AttachRefused {
            session: SESSION,
            secret: HASH,
            reason: AttachRefused::UnknownSession,
            applied: LogIndex(7),
        },
        FrontendMessage::NotAdmitted {
            session: SESSION,
            epoch: EPOCH,
            id: RequestId(8),
            reason: NotAdmitted::Overloaded,
        },
        FrontendMessage::Rewind {
            session: SESSION,
            epoch: EPOCH,
            next: RequestId(9),
        },
        FrontendMessage::RewindAll,
        FrontendMessage::TouchAck {
            sequence: 10,
            sessions: vec![SESSION],
            revoked: Zxid(11),
        },
        FrontendMessage::Recording(Box::new((READER, Err(ReadRefusal::NoLeader)))),
    ];
    let hash = ExecutionMessage::StateHash {
        index: LogIndex(12),
        zxid: Zxid(13),
        hash: 14,
    };
    let to_leader = to_leader.into_iter().map(ExecutionMessage::ToLeader);
    let to_frontend = to_frontend.into_iter().map(ExecutionMessage::ToFrontend);
    to_leader.chain(to_frontend).chain([hash])
}

pub(super) fn relayed_changes() -> [PeerMessage; 4] {
    use folkmoot_proto::peer::{LeaderRequest, RelayedChange};
    let relayed = |request| {
        PeerMessage::RelayChange(Box::new(RelayedChange {
            number: 1,
            credential: samples::credential(),
            document: Some(2),
            request,
        }))
    };
    let answer = |result| PeerMessage::RelayedResult {
        number: 1,
        result: Box::new(result),
    };
    let removal = ServerChange::Remove {
        server: ServerId(3),
        accept_fewer_failures: true,
    };
    [
        relayed(LeaderRequest::Change(removal)),
        relayed(LeaderRequest::Transfer(Some(ServerId(4)))),
        answer(Ok(ServerId(5))),
        answer(Err(ChangeRefused::InProgress)),
    ]
}

pub(super) fn recording_part() -> RecordingPart {
    RecordingPart {
        mount: path(),
        recording: 5,
        from: 6,
    }
}

pub(super) const READER: RecordingReader = RecordingReader {
    session: SESSION,
    stream: 4,
    read: ReadId(5),
};

pub(super) fn snapshot_frames() -> Vec<SnapshotFrame> {
    let meta = StateMeta {
        cluster: CLUSTER,
        index: LogIndex(1),
        term: Term(2),
        zxid: Zxid(3),
        log_time: LogTime(4),
        state_hash: 5,
        feature_level: 6,
        bootstrap: Bytes::from_static(&[7]),
        members: Bytes::from_static(&[12]),
    };
    let record = |value| RecordChange {
        key: Bytes::from_static(&[8]),
        value,
    };
    vec![
        SnapshotFrame::Offer {
            term: Term(9),
            meta,
        },
        SnapshotFrame::Chunk {
            records: vec![record(Some(Bytes::from_static(&[10]))), record(None)],
        },
        SnapshotFrame::End { records: 11 },
        SnapshotFrame::Answer { result: Ok(()) },
        SnapshotFrame::Answer {
            result: Err(text()),
        },
    ]
}
