//! Replies of every kind, and golden files with the encodings of values.

use std::path::PathBuf;

use folkmoot_proto::reply::{NodeChanges, Outcome, Refusal, Reply, TreeOutcome};
use folkmoot_proto::zookeeper::{AclEntry, AclStat, Identity, Written, permission};
use folkmoot_proto::{LogTime, PathError, Ticket, Zxid};

/// Returns a line of a golden file.
pub(crate) fn line(name: &str, bytes: &[u8]) -> String {
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{hex}  {name}")
}

pub(crate) fn golden_path(file: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .join("tests/golden")
        .join(file)
}

pub(crate) fn writes_golden_files() -> bool {
    std::env::var_os("FOLKMOOT_GOLDEN").is_some_and(|value| value == "write")
}

/// Compares `text` with a golden file, or writes the file if `FOLKMOOT_GOLDEN=write` is set.
pub(crate) fn compare_with_golden(file: &str, text: &str) {
    let path = golden_path(file);
    if writes_golden_files() {
        let written = std::fs::write(&path, text);
        assert!(written.is_ok(), "{path:?}: {written:?}");
    }
    let Ok(golden) = std::fs::read_to_string(&path) else {
        panic!("cannot read {path:?}");
    };
    for (line, (golden, now)) in golden.lines().zip(text.lines()).enumerate() {
        assert_eq!(golden, now, "line {} of {file}", line + 1);
    }
    assert_eq!(
        golden.lines().count(),
        text.lines().count(),
        "number of lines in {file}"
    );
}

pub(crate) fn process() -> folkmoot_proto::session::ClientProcess {
    let (host, program) = (Some("host".to_owned()), Some("job".to_owned()));
    let process = folkmoot_proto::session::ClientProcess::new(host, 7, program);
    process.at(([127, 0, 0, 1], 9).into())
}

pub(crate) fn identity() -> Identity {
    Identity::new("digest", "ann:x")
}

pub(crate) fn acl() -> Vec<AclEntry> {
    vec![AclEntry {
        permissions: permission::READ,
        identity: identity(),
    }]
}

pub(crate) fn every_reply() -> Vec<Reply> {
    let tree = [
        TreeOutcome::Created { sequence: None },
        TreeOutcome::Created { sequence: Some(1) },
        TreeOutcome::Set { version: 2 },
        TreeOutcome::Deleted,
        TreeOutcome::Checked,
    ];
    let others = [
        Outcome::Multi(tree.to_vec()),
        Outcome::Synced,
        Outcome::Invoked(b"{}".to_vec()),
        Outcome::Waiting(Ticket(5)),
        Outcome::Cancelled,
        Outcome::AlreadyCompleted,
        Outcome::Acknowledged,
        Outcome::SessionClosed,
        Outcome::ChunkStored,
        Outcome::Installed,
        Outcome::Mounted,
        Outcome::Unmounted,
        Outcome::ComponentRemoved,
        Outcome::GroupChanged,
        Outcome::MapChanged,
        Outcome::Planned("{}".into()),
        Outcome::Permitted {
            permit: Zxid(6),
            until: LogTime(7),
        },
        Outcome::Reported { current: 8 },
        Outcome::DetectorSet,
        Outcome::PolicyAccepted,
        Outcome::Written(vec![
            Written::Created {
                sequence: Some(12),
                stat: AclStat::default(),
            },
            Written::Set(AclStat::default()),
            Written::Deleted,
            Written::Checked,
        ]),
        Outcome::MountAccepted(NodeChanges {
            created: 9,
            changed: 10,
            deleted: 11,
        }),
    ];
    let outcomes = tree.into_iter().map(Outcome::Tree).chain(others);
    let mut replies: Vec<Reply> = outcomes.map(Ok).collect();
    replies.extend(every_refusal().into_iter().map(Err));
    replies
}

pub(crate) fn every_refusal() -> Vec<Refusal> {
    let path = || "/a".to_owned();
    let text = || "x".to_owned();
    let mut refusals: Vec<_> = [
        PathError::NotAbsolute,
        PathError::EmptyComponent,
        PathError::RelativeComponent,
        PathError::ControlCharacter,
        PathError::TooLong,
    ]
    .map(|error| Refusal::BadPath {
        path: path(),
        error,
    })
    .into();
    refusals.extend([
        Refusal::Reserved { path: path() },
        Refusal::NoNode { path: path() },
        Refusal::NodeExists { path: path() },
        Refusal::NoParent { path: path() },
        Refusal::NotEmpty { path: path() },
        Refusal::Undeletable { path: path() },
        Refusal::BadVersion {
            path: path(),
            expected: 1,
            actual: 2,
        },
        Refusal::GuardFailed {
            path: path(),
            token: Zxid(3),
            current: Some(Zxid(4)),
        },
        Refusal::EphemeralParent { path: path() },
        Refusal::OwnerSessionClosed,
        Refusal::TooLarge {
            what: text(),
            limit: 5,
            actual: 6,
        },
        Refusal::MultiRefused {
            index: 7,
            reason: text(),
            code: text(),
        },
        Refusal::UnknownMount { mount: path() },
        Refusal::MountExists { mount: path() },
        Refusal::UnknownComponent { digest: text() },
        Refusal::ComponentRefused { reason: text() },
        Refusal::Rejected {
            code: text(),
            message: text(),
            details: vec![(text(), text())],
        },
        Refusal::PluginFault {
            kind: text(),
            message: text(),
        },
        Refusal::PluginLoading { mount: path() },
        Refusal::MountThrottled { mount: path() },
        Refusal::DeadlineExceeded,
        Refusal::WaitCancelled,
        Refusal::MountRemoved,
        Refusal::SessionEnded,
        Refusal::DiskFull,
        Refusal::BadTimeout {
            min_ms: 8,
            max_ms: 9,
        },
        Refusal::ComponentInUse { by: path() },
        Refusal::BadMember { reason: text() },
        Refusal::MemberInUse {
            group: text(),
            member: text(),
        },
        Refusal::UnknownMember {
            group: text(),
            member: text(),
        },
        Refusal::BadMap { reason: text() },
        Refusal::UnknownMap { group: text() },
        Refusal::MapExists { group: text() },
        Refusal::UnknownPartition {
            group: text(),
            partition: 9,
        },
        Refusal::PartitionBusy {
            group: text(),
            partition: 9,
            reason: text(),
        },
        Refusal::NotSafe {
            reasons: vec![text()],
        },
        Refusal::WrongWorld {
            digest: text(),
            world: text(),
        },
        Refusal::Forbidden { path: path() },
        Refusal::BadAcl,
        Refusal::BadArguments { reason: text() },
        Refusal::TooManyPartitions {
            limit: 10,
            actual: 11,
        },
    ]);
    refusals
}

pub(crate) fn credential() -> folkmoot_proto::access::Credential {
    folkmoot_proto::access::Credential {
        identity: "pay/api".to_owned(),
        proof: folkmoot_proto::access::Proof::Key(folkmoot_proto::Digest([7; 32])),
        address: Some("10.0.0.1:80".to_owned()),
    }
}

pub(crate) fn announcement() -> folkmoot_proto::intent::Announcement {
    use folkmoot_proto::intent::{Announcement, AnnouncementId, Intent};
    Announcement {
        id: AnnouncementId {
            server: folkmoot_proto::ServerId(1),
            run: 2,
            number: 3,
        },
        credential: credential(),
        session: Some(folkmoot_proto::SessionId(4)),
        intent: Intent::new("call", "acquire", "/a/b"),
    }
}

pub(crate) fn end_causes() -> Vec<folkmoot_proto::ended::EndCause> {
    use folkmoot_proto::ended::{EndCause, LastConnection};
    let connections = [
        LastConnection::Unknown,
        LastConnection::Open,
        LastConnection::Lost,
        LastConnection::Closed,
    ];
    let silent = connections.map(|connection| EndCause::Silent {
        silent_ms: 300,
        connection,
        delayed_by_outage: true,
        delayed_by_detector: Some("g".to_owned()),
    });
    let (grant, reason) = ("/a".to_owned(), "x".to_owned());
    let others = [
        EndCause::Closed,
        EndCause::Replaced,
        EndCause::Operator { now: true },
        EndCause::Revoked { grant },
        EndCause::CutOff { reason },
        EndCause::Expired,
    ];
    silent.into_iter().chain(others).collect()
}
