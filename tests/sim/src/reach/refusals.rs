//! The kinds of refusals, and the few that no world can reach.

use folkmoot_proto::client::{
    AttachRefused, Closure, NotAdmitted, ReadOutcome, ReadRefusal, RecordingEnd, ServerFrame,
    WatchEnd,
};
use folkmoot_proto::reply::{KernelRefusal, Refusal};
use folkmoot_proto::servers::ChangeRefused;

use super::operations::PageEndKind;
use super::{Kind, Reached, names};

/// A refusal that no world can reach.
#[derive(Clone, Copy, Debug)]
pub struct Excluded {
    pub name: &'static str,
    pub reason: &'static str,
    /// The file and the name of the test that stands in.
    pub test: (&'static str, &'static str),
}

pub const EXCLUDED: &[Excluded] = &[
    Excluded {
        name: "Refusal::SessionEnded",
        reason: "no server sends it: a session that ends gets the frame of that name",
        test: ("kernel/proto/tests/batch.rs", "golden_encodings"),
    },
    Excluded {
        name: "Refusal::BadTimeout",
        reason: "no server sends it: a bad timeout refuses the attachment",
        test: ("kernel/proto/tests/batch.rs", "golden_encodings"),
    },
    Excluded {
        name: "Refusal::OwnerSessionClosed",
        reason: "only a plugin gets it, for a node of another session",
        test: (
            "kernel/core/src/execution/tests/plugin_rights/sessions.rs",
            "r56_a_session_of_another_team_looks_like_one_that_has_ended",
        ),
    },
    Excluded {
        name: "Refusal::TooManyPartitions",
        reason: "it needs half a million partitions on each server",
        test: (
            "kernel/core/src/execution/tests/partitions/costs.rs",
            "r5_the_partitions_of_all_maps_share_a_limit",
        ),
    },
    Excluded {
        name: "ReadRefusal::InternalError",
        reason: "the worlds plant their bugs in the leader's effects, and none in reads",
        test: (
            "kernel/core/src/execution/tests/panics.rs",
            "r63_a_read_that_panics_is_refused",
        ),
    },
    Excluded {
        name: "RecordingEnd::TooSlow",
        reason: "it needs 16 MiB of recorded calls",
        test: (
            "kernel/core/src/execution/tests/recordings.rs",
            "a_recording_ends_with_a_reason",
        ),
    },
    Excluded {
        name: "ChangeRefused::TooMany",
        reason: "it needs 32 servers",
        test: (
            "kernel/proto/src/servers/tests.rs",
            "the_number_of_servers_is_limited",
        ),
    },
];

kinds!(RefusalKind of Refusal {
    BadPath = Refusal::BadPath { .. },
    Reserved = Refusal::Reserved { .. },
    NoNode = Refusal::NoNode { .. },
    NodeExists = Refusal::NodeExists { .. },
    NoParent = Refusal::NoParent { .. },
    NotEmpty = Refusal::NotEmpty { .. },
    Undeletable = Refusal::Undeletable { .. },
    BadVersion = Refusal::BadVersion { .. },
    GuardFailed = Refusal::GuardFailed { .. },
    EphemeralParent = Refusal::EphemeralParent { .. },
    OwnerSessionClosed = Refusal::OwnerSessionClosed,
    MemoryFull = Refusal::MemoryFull { .. },
    QuotaExceeded = Refusal::QuotaExceeded { .. },
    TooLarge = Refusal::TooLarge { .. },
    MultiRefused = Refusal::MultiRefused { .. },
    UnknownMount = Refusal::UnknownMount { .. },
    MountExists = Refusal::MountExists { .. },
    UnknownComponent = Refusal::UnknownComponent { .. },
    ComponentInUse = Refusal::ComponentInUse { .. },
    BadMember = Refusal::BadMember { .. },
    MemberInUse = Refusal::MemberInUse { .. },
    UnknownMember = Refusal::UnknownMember { .. },
    BadMap = Refusal::BadMap { .. },
    UnknownMap = Refusal::UnknownMap { .. },
    MapExists = Refusal::MapExists { .. },
    UnknownPartition = Refusal::UnknownPartition { .. },
    PartitionBusy = Refusal::PartitionBusy { .. },
    NotSafe = Refusal::NotSafe { .. },
    WrongWorld = Refusal::WrongWorld { .. },
    ComponentRefused = Refusal::ComponentRefused { .. },
    UpgradeNeeded = Refusal::Kernel(KernelRefusal::UpgradeNeeded),
    InternalError = Refusal::Kernel(KernelRefusal::InternalError),
    Kernel = Refusal::Kernel(_),
    Rejected = Refusal::Rejected { .. },
    PluginFault = Refusal::PluginFault { .. },
    PluginLoading = Refusal::PluginLoading { .. },
    MountThrottled = Refusal::MountThrottled { .. },
    DeadlineExceeded = Refusal::DeadlineExceeded,
    WaitCancelled = Refusal::WaitCancelled,
    MountRemoved = Refusal::MountRemoved,
    SessionEnded = Refusal::SessionEnded,
    DiskFull = Refusal::DiskFull,
    BadTimeout = Refusal::BadTimeout { .. },
    TooManyPartitions = Refusal::TooManyPartitions { .. },
    AccessDenied = Refusal::AccessDenied(_),
    Forbidden = Refusal::Forbidden { .. },
    BadAcl = Refusal::BadAcl,
    BadArguments = Refusal::BadArguments { .. },
});

kinds!(ReadRefusalKind of ReadRefusal {
    NoNode = ReadRefusal::NoNode { .. },
    BadPath = ReadRefusal::BadPath { .. },
    TooManyViews = ReadRefusal::TooManyViews,
    TooManyReads = ReadRefusal::TooManyReads,
    NoLeader = ReadRefusal::NoLeader,
    NotRecorded = ReadRefusal::NotRecorded { .. },
    AccessDenied = ReadRefusal::AccessDenied(_),
    InternalError = ReadRefusal::InternalError,
    BehindWatch = ReadRefusal::BehindWatch,
    Forbidden = ReadRefusal::Forbidden { .. },
});

kinds!(RecordingEndKind of RecordingEnd {
    UnknownMount = RecordingEnd::UnknownMount { .. },
    Busy = RecordingEnd::Busy,
    LeaderChanged = RecordingEnd::LeaderChanged,
    TooSlow = RecordingEnd::TooSlow { .. },
});

kinds!(AttachRefusedKind of AttachRefused {
    UnknownSession = AttachRefused::UnknownSession,
    WrongSecret = AttachRefused::WrongSecret,
    BadTimeout = AttachRefused::BadTimeout { .. },
    TooManySessions = AttachRefused::TooManySessions,
    NoLeader = AttachRefused::NoLeader,
});

kinds!(NotAdmittedKind of NotAdmitted {
    Overloaded = NotAdmitted::Overloaded,
    NoLeader = NotAdmitted::NoLeader,
    SessionFull = NotAdmitted::SessionFull,
});

kinds!(WatchEndKind of WatchEnd {
    CancelledByClient = WatchEnd::CancelledByClient,
    Compacted = WatchEnd::Compacted { .. },
    AccessDenied = WatchEnd::AccessDenied,
    TooSlow = WatchEnd::TooSlow { .. },
    BadPath = WatchEnd::BadPath { .. },
    TooMany = WatchEnd::TooMany,
    SessionEnded = WatchEnd::SessionEnded,
});

kinds!(ServerFrameKind of ServerFrame {
    Attached = ServerFrame::Attached { .. },
    AttachRefused = ServerFrame::AttachRefused(_),
    Reply = ServerFrame::Reply { .. },
    Completion = ServerFrame::Completion { .. },
    ReadReply = ServerFrame::ReadReply { .. },
    NotAdmitted = ServerFrame::NotAdmitted { .. },
    Rewind = ServerFrame::Rewind { .. },
    Events = ServerFrame::Events { .. },
    WatchSnapshot = ServerFrame::WatchSnapshot { .. },
    Progress = ServerFrame::Progress { .. },
    WatchEnded = ServerFrame::WatchEnded { .. },
    Map = ServerFrame::Map(_),
    MapRefused = ServerFrame::MapRefused { .. },
    SessionEnded = ServerFrame::SessionEnded { .. },
    ClosingDenied = ServerFrame::Closing { reason: Closure::AccessDenied(_) },
    Closing = ServerFrame::Closing { .. },
});

kinds!(ChangeRefusedKind of ChangeRefused {
    NotLeading = ChangeRefused::NotLeading { .. },
    InProgress = ChangeRefused::InProgress,
    UnknownServer = ChangeRefused::UnknownServer { .. },
    NotAVoter = ChangeRefused::NotAVoter { .. },
    LastVoter = ChangeRefused::LastVoter { .. },
    AddressTaken = ChangeRefused::AddressTaken { .. },
    BadAddress = ChangeRefused::BadAddress { .. },
    TooMany = ChangeRefused::TooMany,
    NoMajority = ChangeRefused::NoMajority { .. },
    FewerFailures = ChangeRefused::FewerFailures { .. },
    Outdated = ChangeRefused::Outdated { .. },
    AlreadyReplaced = ChangeRefused::AlreadyReplaced { .. },
});

pub(super) fn all() -> Vec<&'static str> {
    [
        names::<RefusalKind>(),
        names::<ReadRefusalKind>(),
        names::<RecordingEndKind>(),
        names::<AttachRefusedKind>(),
        names::<NotAdmittedKind>(),
        names::<WatchEndKind>(),
        names::<ServerFrameKind>(),
        names::<ChangeRefusedKind>(),
    ]
    .concat()
}

impl Reached {
    /// Records a committed refusal, and the one inside that of a `multi`.
    pub(crate) fn refused(&mut self, refusal: &Refusal) {
        self.note::<RefusalKind>(refusal);
        if let Refusal::MultiRefused { code, .. } = refusal {
            let name = format!("Refusal::{}", code.replace('-', ""));
            let mut names = RefusalKind::ALL.iter().map(|kind| kind.name());
            self.0
                .extend(names.find(|of| of.eq_ignore_ascii_case(&name)));
        }
    }

    /// Records a frame, and the refusal in it unless that is of a write.
    pub(crate) fn sent(&mut self, frame: &ServerFrame) {
        self.note::<ServerFrameKind>(frame);
        match frame {
            ServerFrame::AttachRefused(reason) => self.note::<AttachRefusedKind>(reason),
            ServerFrame::NotAdmitted { reason, .. } => self.note::<NotAdmittedKind>(reason),
            ServerFrame::WatchEnded { reason, .. } => self.note::<WatchEndKind>(reason),
            ServerFrame::ReadReply {
                result: Err(refusal),
                ..
            } => {
                self.note::<ReadRefusalKind>(refusal);
                if let ReadRefusal::NotRecorded { reason } = refusal {
                    self.note::<RecordingEndKind>(reason);
                }
            }
            ServerFrame::ReadReply {
                result: Ok(ReadOutcome::Nodes(page)),
                ..
            } => self.note::<PageEndKind>(&page.end),
            ServerFrame::Attached { .. }
            | ServerFrame::Reply { .. }
            | ServerFrame::Completion { .. }
            | ServerFrame::ReadReply { result: Ok(_), .. }
            | ServerFrame::Rewind { .. }
            | ServerFrame::Events { .. }
            | ServerFrame::WatchSnapshot { .. }
            | ServerFrame::Progress { .. }
            | ServerFrame::Map(_)
            | ServerFrame::MapRefused { .. }
            | ServerFrame::SessionEnded { .. }
            | ServerFrame::Closing { .. } => {}
        }
    }
}
