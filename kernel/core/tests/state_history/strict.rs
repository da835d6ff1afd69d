//! Effects are absolute, and are refused if a precondition does not hold (rule R6). A batch is
//! applied only to the state that it was executed on (rule R3).

use folkmoot_core::state::{ApplyError, FEATURE_LEVEL, NodeProblem, Stamp, View};
use folkmoot_proto::batch::{Completion, Origin, Txn};
use folkmoot_proto::effect::{Effect, MountEvent};
use folkmoot_proto::entry::EntryKind;
use folkmoot_proto::reply::Outcome;
use folkmoot_proto::servers::Servers;
use folkmoot_proto::{
    ConnEpoch, Digest, LogIndex, LogTime, MountId, RequestId, SecretHash, ServerId, SessionId,
    Term, Ticket, Zxid,
};

use crate::state_history::leader::{Leader, new_state};

fn create(path: &str, owner: Option<SessionId>, parent_cversion: u64) -> Effect {
    Effect::CreateNode {
        path: path.into(),
        data: b"x".to_vec(),
        owner,
        parent_cversion,
        parent_sequence: None,
    }
}

fn set(path: &str, version: u64) -> Effect {
    Effect::SetNode {
        path: path.into(),
        data: b"y".to_vec(),
        version,
    }
}

fn delete(path: &str, parent_cversion: u64) -> Effect {
    Effect::DeleteNode {
        path: path.into(),
        parent_cversion,
    }
}

fn txn_with(effects: Vec<Effect>) -> Txn {
    Txn {
        effects,
        ..Txn::default()
    }
}

/// Creates a leader with session 1, its ephemeral node `/e` and its wait with ticket 4, and the
/// nodes `/a` and `/a/b`.
fn leader() -> Leader {
    let mut leader = Leader::new();
    let root = leader.state.node("/").map_or(0, |root| root.stat.cversion);
    let open = Effect::OpenSession {
        secret: SecretHash([1; 32]),
        timeout_ms: 5_000,
        server: ServerId(1),
    };
    let begin_wait = Txn {
        origin: Some(origin(1, 0)),
        effects: vec![Effect::BeginWait {
            session: SessionId(1),
            request: RequestId(1),
            mount: MountId::ZERO,
            deadline: None,
            memo: vec![],
        }],
        completions: vec![],
    };
    for txn in [
        txn_with(vec![open]),
        txn_with(vec![create("/a", None, root + 1), create("/a/b", None, 1)]),
        txn_with(vec![create("/e", Some(SessionId(1)), root + 2)]),
        begin_wait,
    ] {
        leader.execute_txn(txn);
    }
    leader
}

fn origin(request: u64, acked_up_to: u64) -> Origin {
    Origin {
        session: SessionId(1),
        request: RequestId(request),
        acked_up_to: RequestId(acked_up_to),
        reply: Ok(Outcome::Synced),
    }
}

fn node(path: &str, problem: NodeProblem) -> ApplyError {
    ApplyError::Node {
        path: path.into(),
        problem,
    }
}

/// Invalid transactions with the expected error.
fn wrong(root: u64) -> Vec<(Txn, ApplyError)> {
    let session = SessionId(1);
    let nobody = SessionId(99);
    let mount = MountId(77);
    let digest = Digest([9; 32]);
    let version = |expected, got| NodeProblem::BadVersion { expected, got };
    let counter = |expected, got| NodeProblem::BadCounter { expected, got };
    let no_mount = ApplyError::BadMount {
        mount,
        problem: "it does not exist",
    };
    let effects = vec![
        (
            create("/a", None, root + 1),
            node("/a", NodeProblem::Exists),
        ),
        (create("/", None, 1), node("/", NodeProblem::Exists)),
        (create("/x/y", None, 1), node("/x/y", NodeProblem::NoParent)),
        (
            create("/e/y", None, 1),
            node("/e/y", NodeProblem::EphemeralParent),
        ),
        (create("/x/", None, 1), node("/x/", NodeProblem::BadPath)),
        (
            create("/folkmoot/x", None, 5),
            node("/folkmoot/x", NodeProblem::Reserved),
        ),
        (
            create("/x", None, root),
            node("/x", counter(root + 1, root)),
        ),
        (
            create("/x", Some(nobody), root + 1),
            ApplyError::NoSession { session: nobody },
        ),
        (set("/x", 1), node("/x", NodeProblem::Missing)),
        (set("/a", 2), node("/a", version(1, 2))),
        (set("/a", 0), node("/a", version(1, 0))),
        (delete("/x", root + 1), node("/x", NodeProblem::Missing)),
        (delete("/a", root + 1), node("/a", NodeProblem::NotEmpty)),
        (delete("/a/b", 5), node("/a/b", counter(2, 5))),
        (
            Effect::OpenSession {
                secret: SecretHash([1; 32]),
                timeout_ms: 5_000,
                server: ServerId(1),
            },
            ApplyError::SecretInUse { session },
        ),
        (
            Effect::AttachSession {
                session,
                epoch: ConnEpoch(3),
                server: ServerId(1),
            },
            ApplyError::BadEpoch {
                session,
                expected: ConnEpoch(2),
                got: ConnEpoch(3),
            },
        ),
        (
            Effect::CloseSession {
                session,
                expired: true,
            },
            ApplyError::SessionOwns {
                session,
                ephemerals: 1,
                waits: 1,
            },
        ),
        (
            Effect::DropCompletions {
                session,
                tickets: vec![Ticket(4)],
            },
            ApplyError::BadCompletion {
                session,
                ticket: Ticket(4),
            },
        ),
        (
            Effect::EndWait { ticket: Ticket(3) },
            ApplyError::BadWait {
                ticket: Ticket(3),
                problem: "it has ended, or never existed",
            },
        ),
        (Effect::FollowSession { mount, session }, no_mount.clone()),
        (
            Effect::QueueEvent {
                mount,
                event: MountEvent::Resync,
            },
            no_mount.clone(),
        ),
        (
            Effect::SetTimer {
                mount,
                name: "t".into(),
                due: LogTime(1),
                payload: vec![],
            },
            no_mount.clone(),
        ),
        (Effect::RemoveMount { mount }, no_mount),
        (
            Effect::DropUpload { digest },
            ApplyError::BadComponent {
                digest,
                problem: "it has no upload",
            },
        ),
        (
            Effect::RemoveComponent { digest },
            ApplyError::BadComponent {
                digest,
                problem: "it is not installed",
            },
        ),
    ];
    let effects = effects.into_iter();
    let mut wrong: Vec<_> = effects.map(|(it, why)| (txn_with(vec![it]), why)).collect();
    wrong.extend(wrong_beside_effects());
    wrong
}

fn wrong_beside_effects() -> Vec<(Txn, ApplyError)> {
    let session = SessionId(1);
    let answered = |origin| Txn {
        origin: Some(origin),
        ..Txn::default()
    };
    let completion = Completion {
        ticket: Ticket(4),
        session,
        request: RequestId(1),
        reply: Ok(Outcome::Synced),
    };
    vec![
        (
            answered(origin(1, 0)),
            ApplyError::NotNextRequest {
                session,
                expected: RequestId(2),
                got: RequestId(1),
            },
        ),
        (
            answered(origin(3, 0)),
            ApplyError::NotNextRequest {
                session,
                expected: RequestId(2),
                got: RequestId(3),
            },
        ),
        (
            answered(origin(2, 2)),
            ApplyError::BadAcknowledgement {
                session,
                from: RequestId(0),
                to: RequestId(1),
                got: RequestId(2),
            },
        ),
        (
            Txn {
                completions: vec![completion],
                ..Txn::default()
            },
            ApplyError::BadWait {
                ticket: Ticket(4),
                problem: "it was completed but not ended",
            },
        ),
    ]
}

#[test]
fn invalid_transactions_are_refused_and_leave_nothing() {
    let mut leader = leader();
    let root = leader.state.node("/").map_or(0, |root| root.stat.cversion);
    for (txn, why) in wrong(root) {
        let stamp = leader.stamp();
        let counters = leader.state.counters();
        assert_eq!(leader.state.apply_txn(stamp, &txn), Err(why), "{txn:?}");
        assert_eq!(leader.stamp(), stamp, "{txn:?}");
        assert_eq!(leader.state.counters(), counters, "{txn:?}");
    }
    // A valid transaction is applied as if the others had not been tried.
    leader.execute_txn(txn_with(vec![set("/a", 1), delete("/a/b", 2)]));
    leader.cut();
    leader.apply_all();
    let mut replica = new_state();
    for entry in &leader.entries {
        replica.apply_entry(entry).expect("the entry must apply");
    }
    assert_eq!(replica.state_hash(), leader.state.base().state_hash());
}

/// The same transactions in committed entries: a server cannot apply them.
#[test]
fn an_invalid_entry_is_an_error() {
    let root = new_state().node("/").map_or(0, |root| root.stat.cversion);
    for (txn, why) in wrong(root + 2) {
        let mut leader = leader();
        leader.cut();
        leader.apply_all();
        let entry = leader.forge(txn);
        assert_eq!(leader.state.base_mut().apply_entry(&entry), Err(why));
    }
}

#[test]
fn overlay_zxids_are_consecutive_and_time_does_not_go_back() {
    let mut leader = leader();
    let stamp = leader.stamp();
    let txn = txn_with(vec![set("/a", 1)]);
    for (zxid, log_time) in [(6, stamp.log_time), (4, stamp.log_time), (5, LogTime(1))] {
        let wrong = Stamp {
            zxid: Zxid(zxid),
            log_time,
            ..stamp
        };
        assert!(leader.state.apply_txn(wrong, &txn).is_err());
    }
    assert_eq!(leader.state.apply_txn(stamp, &txn), Ok(()));
}

#[test]
fn a_misplaced_entry_is_an_error() {
    let mut leader = leader();
    leader.cut();
    let batch = leader.entries[1].clone();
    let mut state = new_state();
    let next = state.apply_entry(&batch);
    assert_eq!(
        next,
        Err(ApplyError::NotNextEntry {
            expected: LogIndex(1),
            got: LogIndex(2)
        })
    );
    assert_eq!(state.apply_entry(&leader.entries[0]), Ok(vec![]));
    let mut other = batch.clone();
    other.term = Term(2);
    assert!(matches!(
        state.apply_entry(&other),
        Err(ApplyError::BadTerm { .. })
    ));
    let mut other = batch.clone();
    other.last_zxid = Zxid(5);
    assert!(matches!(
        state.apply_entry(&other),
        Err(ApplyError::BadEnd { .. })
    ));
    let mut state = new_state();
    assert_eq!(state.apply_entry(&leader.entries[0]), Ok(vec![]));
    let mut second = batch.clone();
    second.kind = EntryKind::Bootstrap;
    assert_eq!(state.apply_entry(&second), Err(ApplyError::BadBootstrap));
    let mut later = batch.clone();
    let level = FEATURE_LEVEL + 1;
    later.kind = EntryKind::Servers;
    later.payload = Servers {
        feature_level: Some(level),
        ..state.servers().clone()
    }
    .to_bytes()
    .into();
    let mut older = new_state();
    assert_eq!(older.apply_entry(&leader.entries[0]), Ok(vec![]));
    assert_eq!(
        older.apply_entry(&later),
        Err(ApplyError::FeatureLevel { level })
    );
    let mut cut = batch.clone();
    cut.payload.truncate(cut.payload.len() - 1);
    assert!(matches!(
        state.apply_entry(&cut),
        Err(ApplyError::Malformed(_))
    ));
    assert!(state.apply_entry(&batch).is_ok());
    let mut again = batch;
    again.index = LogIndex(3);
    let (base, applied) = (Zxid(0), Zxid(4));
    assert_eq!(
        state.apply_entry(&again),
        Err(ApplyError::Chain { base, applied })
    );
}
