//! Frames for the variants of nested enums that the other samples lack.

use folkmoot_proto::access::{AccessQuery, Proof, Right};
use folkmoot_proto::client::{
    Closure, NodesPage, NodesQuery, PageEnd, PluginLine, PluginLineKind, PluginLogPage, Selection,
};
use folkmoot_proto::join::{JoinRefused, JoinReply};

use super::*;

pub(super) fn add_frames(frames: &mut Samples) {
    add_control_replies(frames);
    add_reads(frames);
    add_reads_of_nodes(frames);
    add_frames_of_zookeeper(frames);
    add_frames_of_peers(frames);
    let closures = [
        Closure::NotCaughtUp(folkmoot_proto::access::Denial::new(text())),
        Closure::OtherCluster {
            actual: CLUSTER,
            expected: ClusterId([0xc2; 16]),
        },
    ];
    frames.extend(closures.map(|reason| ServerFrame::Closing { reason }));
}

fn read(query: Query) -> ClientFrame {
    ClientFrame::Read(Read {
        id: ReadId(6),
        after: RequestId(7),
        linearizable: true,
        query,
    })
}

fn read_reply(outcome: ReadOutcome) -> ServerFrame {
    ServerFrame::ReadReply {
        id: ReadId(6),
        zxid: Zxid(7),
        result: Ok(outcome),
    }
}

fn add_control_replies(frames: &mut Samples) {
    let (server, by) = (ServerId(1), ServerId(2));
    let refusals = [
        ChangeRefused::NotLeading { leader: Some(by) },
        ChangeRefused::UnknownServer { server },
        ChangeRefused::NotAVoter { server },
        ChangeRefused::LastVoter { server },
        ChangeRefused::AddressTaken {
            address: text(),
            by,
        },
        ChangeRefused::BadAddress { address: text() },
        ChangeRefused::TooMany,
        ChangeRefused::NoMajority { server },
        ChangeRefused::FewerFailures {
            before: 3,
            after: 4,
        },
        ChangeRefused::Outdated { server },
        ChangeRefused::AlreadyReplaced { server, by },
    ];
    frames.extend(refusals.map(|refused| ControlReply::ServersChanged {
        result: Box::new(Err(refused)),
    }));
    let joins = [
        Ok(JoinReply::Deposited),
        Err(JoinRefused::NotApplied),
        Err(JoinRefused::OtherKey),
        Err(JoinRefused::NoDeposit),
        Err(JoinRefused::WrongSecret),
        Err(JoinRefused::Failed { reason: text() }),
    ];
    frames.extend(joins.map(|result| ControlReply::Join(Box::new(result))));
}

fn add_reads(frames: &mut Samples) {
    let rights = [Right::Read, Right::Call, Right::Write, Right::Manage];
    let explanations = rights.map(|right| AccessQuery::Explain {
        identity: Some(text()),
        right,
        target: path(),
    });
    let others = [
        AccessQuery::Whoami,
        AccessQuery::Document,
        AccessQuery::Preview(vec![1]),
        AccessQuery::Usage,
    ];
    let queries = explanations.into_iter().chain(others);
    frames.extend(queries.map(|query| read(Query::Access(Box::new(query)))));

    let mut session = SessionInfo::default();
    (session.identity, session.cut) = (Some(text()), Some(path()));
    session.proof = Proof::Token(DIGEST);
    let line = |kind| {
        (
            1,
            PluginLine::new(WallTime(2), (path(), DIGEST), kind, text()),
        )
    };
    let mut page = PluginLogPage::default();
    page.lines = vec![line(PluginLineKind::Log), line(PluginLineKind::Dropped)];
    let outcomes = [
        ReadOutcome::Access(vec![1]),
        ReadOutcome::Sessions(vec![session]),
        ReadOutcome::PluginLog(Box::new(page)),
    ];
    frames.extend(outcomes.map(read_reply));
}

fn add_reads_of_nodes(frames: &mut Samples) {
    let tree = NodesQuery {
        selection: Selection::Tree {
            path: path(),
            scope: WatchScope::Children,
            prefix: text(),
        },
        after: Some("/b".to_owned()),
        limit: Some(1),
        value_bytes: Some(2),
    };
    let queries = [NodesQuery::new(Selection::Paths(vec![path()])), tree];
    frames.extend(queries.map(|query| read(Query::Nodes(Box::new(query)))));
    for end in [PageEnd::Complete, PageEnd::Truncated, PageEnd::More] {
        let mut page = NodesPage::default();
        page.push(&path(), &[1], &stat(), Some(2));
        page.end = end;
        frames.extend([read_reply(ReadOutcome::Nodes(Box::new(page)))]);
    }
}

fn add_frames_of_zookeeper(frames: &mut Samples) {
    let kinds = [
        ReadKind::Stat,
        ReadKind::Exists,
        ReadKind::Data,
        ReadKind::Acl,
        ReadKind::CountBelow,
        ReadKind::Ephemerals,
    ];
    frames.extend(kinds.map(|kind| {
        read(Query::ZooKeeper(Box::new(zookeeper::Read {
            identities: vec![samples::identity()].into(),
            path: path(),
            kind,
        })))
    }));
    let stat = AclStat {
        stat: stat(),
        acl_version: 10,
    };
    let found = [
        Found::Stat(stat),
        Found::Data(Some(vec![1]), stat),
        Found::Children(vec![text()], stat),
        Found::Count(2),
        Found::Paths(vec![path()]),
    ];
    frames.extend(found.map(|it| read_reply(ReadOutcome::ZooKeeper(Box::new(it)))));

    let creations = [Life::Unlimited, Life::Container].map(|life| {
        WriteOperation::Create(NewNode {
            path: path(),
            data: None,
            acl: samples::acl(),
            ephemeral: false,
            sequential: true,
            life,
        })
    });
    let refusals = samples::every_refusal().into_iter();
    let refusals = refusals.map(|refusal| WriteOperation::Refused(refusal.into()));
    frames.extend(creations.into_iter().chain(refusals).map(|operation| {
        let write = zookeeper::Write {
            identities: Vec::new().into(),
            operations: vec![operation],
        };
        ClientFrame::Request(crate::released::request(Operation::ZooKeeper(Box::new(
            write,
        ))))
    }));
}

fn add_frames_of_peers(frames: &mut Samples) {
    let purposes = [
        StreamPurpose::Ordered,
        StreamPurpose::Snapshot,
        StreamPurpose::Greeting,
    ];
    frames.extend(purposes.map(|purpose| PeerHello {
        purpose,
        ..peer_hello()
    }));
    let kinds = [EntryKind::NoOp, EntryKind::Bootstrap, EntryKind::Servers];
    let entries = kinds.map(|kind| Entry {
        index: LogIndex(1),
        term: Term(2),
        last_zxid: Zxid(3),
        kind,
        payload: Bytes::from_static(&[4]),
    });
    frames.extend([PeerMessage::Consensus(ConsensusMessage::Append {
        term: Term(5),
        prev_index: LogIndex(6),
        prev_term: Term(7),
        commit: LogIndex(8),
        round: 9,
        entries: entries.into(),
    })]);
}
