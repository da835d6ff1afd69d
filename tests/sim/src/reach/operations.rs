//! The kinds of everything that clients and operators can send.

use folkmoot_proto::access::AccessQuery;
use folkmoot_proto::client::{
    ClientFrame, ControlRequest, KernelOperation, NewTtl, Operation, PageEnd, Query, Selection,
    Step, Test, TreeOperation, Txn, TxnReply, WriteMode,
};
use folkmoot_proto::codec::Compact as _;
use folkmoot_proto::group::GroupOperation;
use folkmoot_proto::partition::{Layout, MapOperation, PartitionReport};
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::servers::ServerChange;
use folkmoot_proto::session::SessionQuery;
use folkmoot_proto::zookeeper::{Life, ReadKind, WriteOperation};

use super::{Reached, names};

kinds!(FrameKind of ClientFrame {
    Open = ClientFrame::Open { .. },
    OpenFor = ClientFrame::OpenFor { .. },
    Resume = ClientFrame::Resume { .. },
    WatchesResumed = ClientFrame::WatchesResumed,
    Request = ClientFrame::Request(_),
    Read = ClientFrame::Read(_),
    More = ClientFrame::More { .. },
    Watch = ClientFrame::Watch(_),
    Unwatch = ClientFrame::Unwatch { .. },
    WatchMap = ClientFrame::WatchMap { .. } | ClientFrame::FollowMap { .. },
    UnwatchMap = ClientFrame::UnwatchMap { .. },
    Loads = ClientFrame::Loads { .. },
    Samples = ClientFrame::Samples { .. },
});

kinds!(WriteKind of Operation {
    Tree = Operation::Tree(_),
    Multi = Operation::Multi(_),
    Sync = Operation::Sync,
    Kernel = Operation::Kernel(_),
    Invoke = Operation::Invoke { .. },
    CancelWait = Operation::CancelWait { .. },
    AcknowledgeCompletions = Operation::AcknowledgeCompletions { .. },
    CloseSession = Operation::CloseSession,
    UploadChunk = Operation::UploadChunk { .. },
    Install = Operation::Install { .. },
    Mount = Operation::Mount { .. },
    Unmount = Operation::Unmount { .. },
    RemoveComponent = Operation::RemoveComponent { .. },
    Group = Operation::Group { .. },
    Map = Operation::Map { .. },
    SetDetector = Operation::SetDetector { .. },
    CheckPolicy = Operation::CheckPolicy { .. },
    CheckMount = Operation::CheckMount { .. },
    Shadow = Operation::Shadow { .. },
    ZooKeeper = Operation::ZooKeeper(_),
    ZooKeeperCall = Operation::ZooKeeperCall(_),
});

kinds!(TreeKind of TreeOperation {
    Check = TreeOperation::Check { .. },
    Create = TreeOperation::Create { .. },
    Set = TreeOperation::Set { .. },
    Delete = TreeOperation::Delete { .. },
    Write = TreeOperation::Write(_),
});

kinds!(ModeKind of WriteMode {
    Create = WriteMode::Create(_),
    Restore = WriteMode::Restore,
    Set = WriteMode::Set { .. },
});

kinds!(KernelKind of KernelOperation {
    Revoke = KernelOperation::Revoke { .. },
    Expire = KernelOperation::Expire { .. },
    RemoveName = KernelOperation::RemoveName { .. },
    SkipEvent = KernelOperation::SkipEvent { .. },
    ReplacePlugin = KernelOperation::ReplacePlugin { .. },
    ChangePlugin = KernelOperation::ChangePlugin { .. },
    SetAccess = KernelOperation::SetAccess { .. },
    AddPartitions = KernelOperation::AddPartitions { .. },
    DropPartitions = KernelOperation::DropPartitions { .. },
    DeclinePartitions = KernelOperation::DeclinePartitions { .. },
    CordonMember = KernelOperation::CordonMember { .. },
    LimitRanges = KernelOperation::LimitRanges { .. },
    SplitRange = KernelOperation::SplitRange { .. },
    MergeRanges = KernelOperation::MergeRanges { .. },
    EnsureMap = KernelOperation::EnsureMap { .. },
    AmendCluster = KernelOperation::AmendCluster { .. },
    SetOnLoss = KernelOperation::SetOnLoss { .. },
    AcceptLoss = KernelOperation::AcceptLoss { .. },
    RemoveGroup = KernelOperation::RemoveGroup { .. },
    ConfigureGroup = KernelOperation::ConfigureGroup { .. },
    ImportAdvance = KernelOperation::ImportAdvance { .. },
    ImportApply = KernelOperation::ImportApply { .. },
    ImportCopy = KernelOperation::ImportCopy { .. },
    ImportRemove = KernelOperation::ImportRemove { .. },
    ImportCompare = KernelOperation::ImportCompare { .. },
    TransferSubtree = KernelOperation::TransferSubtree { .. },
    Put = KernelOperation::Put { .. },
    Txn = KernelOperation::Txn { .. },
    DeclareMap = KernelOperation::DeclareMap { .. },
    ChooseReplica = KernelOperation::ChooseReplica { .. },
    WithdrawFollowers = KernelOperation::WithdrawFollowers { .. },
    Unknown = KernelOperation::Unknown { .. },
    Malformed = KernelOperation::Malformed { .. },
});

kinds!(NewTtlKind of NewTtl {
    Keep = NewTtl::Keep,
    Remove = NewTtl::Remove,
    Millis = NewTtl::Millis(_),
});

kinds!(TestKind of Test {
    Exists = Test::Exists(_),
    Version = Test::Version(..),
    Czxid = Test::Czxid(..),
    Mzxid = Test::Mzxid(..),
    Value = Test::Value(..),
});

kinds!(StepKind of Step {
    Tree = Step::Tree(_),
    Put = Step::Put(_),
    Get = Step::Get { .. },
});

kinds!(GroupKind of GroupOperation {
    Join = GroupOperation::Join { .. },
    Leave = GroupOperation::Leave,
    Drain = GroupOperation::Drain { .. },
    Report = GroupOperation::Report { .. },
    Forget = GroupOperation::Forget,
});

kinds!(MapKind of MapOperation {
    Create = MapOperation::Create { .. },
    Configure = MapOperation::Configure { .. },
    Remove = MapOperation::Remove,
    Change = MapOperation::Change { .. },
    Move = MapOperation::Move { .. },
    CancelMove = MapOperation::CancelMove { .. },
    Freeze = MapOperation::Freeze { .. },
    Approve = MapOperation::Approve,
    Split = MapOperation::Split { .. },
    Plan = MapOperation::Plan { .. },
    Permit = MapOperation::Permit { .. },
    Report = MapOperation::Report { .. },
    Label = MapOperation::Label { .. },
});

kinds!(LayoutKind of Layout {
    Ranges = Layout::Ranges(_),
    Names = Layout::Names(_),
});

kinds!(ReportKind of PartitionReport {
    Ready = PartitionReport::Ready { .. },
    Released = PartitionReport::Released { .. },
});

kinds!(ZooKeeperWriteKind of WriteOperation {
    Create = WriteOperation::Create(_),
    Delete = WriteOperation::Delete { .. },
    Set = WriteOperation::Set { .. },
    SetAcl = WriteOperation::SetAcl { .. },
    Check = WriteOperation::Check { .. },
    Refused = WriteOperation::Refused(_),
    Copy = WriteOperation::Copy(_),
    CountChildren = WriteOperation::CountChildren { .. },
});

kinds!(LifeKind of Life {
    Unlimited = Life::Unlimited,
    Container = Life::Container,
    TimeToLive = Life::TimeToLive { .. },
});

kinds!(QueryKind of Query {
    Get = Query::Get { .. },
    Exists = Query::Exists { .. },
    Children = Query::Children { .. },
    Recording = Query::Recording(_),
    ZooKeeper = Query::ZooKeeper(_),
    Sessions = Query::Sessions(_),
    Access = Query::Access(_),
    Ttl = Query::Ttl(_),
    Loads = Query::Loads(_),
    PluginLog = Query::PluginLog(_),
    PolicyReason = Query::PolicyReason(_),
    Nodes = Query::Nodes(_),
});

kinds!(SelectionKind of Selection {
    Paths = Selection::Paths(_),
    Tree = Selection::Tree { .. },
});

kinds!(PageEndKind of PageEnd {
    Complete = PageEnd::Complete,
    Truncated = PageEnd::Truncated,
    More = PageEnd::More,
});

kinds!(ZooKeeperReadKind of ReadKind {
    Stat = ReadKind::Stat,
    Exists = ReadKind::Exists,
    Data = ReadKind::Data,
    Children = ReadKind::Children,
    Acl = ReadKind::Acl,
    CountBelow = ReadKind::CountBelow,
    Ephemerals = ReadKind::Ephemerals,
});

kinds!(SessionQueryKind of SessionQuery {
    After = SessionQuery::After(_),
    One = SessionQuery::One(_),
    WithPaths = SessionQuery::WithPaths(_),
    EndedBefore = SessionQuery::EndedBefore { .. },
    Ended = SessionQuery::Ended(_),
});

kinds!(AccessQueryKind of AccessQuery {
    Whoami = AccessQuery::Whoami,
    Document = AccessQuery::Document,
    Explain = AccessQuery::Explain { .. },
    Preview = AccessQuery::Preview(_),
    Usage = AccessQuery::Usage,
});

kinds!(ControlKind of ControlRequest {
    Hello = ControlRequest::Hello { .. },
    HelloWithToken = ControlRequest::HelloWithToken(_),
    Heartbeat = ControlRequest::Heartbeat { .. },
    Status = ControlRequest::Status,
    Health = ControlRequest::Health,
    ChangeServers = ControlRequest::ChangeServers(_),
    TransferLeadership = ControlRequest::TransferLeadership { .. },
    BackUp = ControlRequest::BackUp,
    RenewCertificate = ControlRequest::RenewCertificate { .. },
    Join = ControlRequest::Join(_),
});

kinds!(ChangeKind of ServerChange {
    Add = ServerChange::Add { .. },
    Remove = ServerChange::Remove { .. },
    Move = ServerChange::Move { .. },
});

pub(super) fn all() -> Vec<&'static str> {
    [
        names::<FrameKind>(),
        names::<WriteKind>(),
        names::<TreeKind>(),
        names::<ModeKind>(),
        names::<KernelKind>(),
        names::<NewTtlKind>(),
        names::<TestKind>(),
        names::<StepKind>(),
        names::<GroupKind>(),
        names::<MapKind>(),
        names::<LayoutKind>(),
        names::<ReportKind>(),
        names::<ZooKeeperWriteKind>(),
        names::<LifeKind>(),
        names::<QueryKind>(),
        names::<SelectionKind>(),
        names::<PageEndKind>(),
        names::<ZooKeeperReadKind>(),
        names::<SessionQueryKind>(),
        names::<AccessQueryKind>(),
        names::<ControlKind>(),
        names::<ChangeKind>(),
    ]
    .concat()
}

impl Reached {
    /// Records a committed write at its reply or its completion, if that is a success.
    pub(crate) fn written(&mut self, operation: &Operation, reply: &Reply) {
        match (operation, reply) {
            (_, Ok(Outcome::Waiting(_))) => return,
            (_, Ok(_)) => self.note::<WriteKind>(operation),
            // These never succeed.
            (Operation::Kernel(operation), Err(Refusal::Kernel(_)))
                if matches!(
                    **operation,
                    KernelOperation::Unknown { .. } | KernelOperation::Malformed { .. }
                ) =>
            {
                return self.note::<KernelKind>(operation);
            }
            (Operation::ZooKeeper(write), Err(Refusal::MultiRefused { index, .. })) => {
                let refused = write.operations.get(*index as usize);
                if let Some(refused @ WriteOperation::Refused(_)) = refused {
                    self.note::<ZooKeeperWriteKind>(refused);
                }
                return;
            }
            (_, Err(_)) => return,
        }
        match operation {
            Operation::Tree(operation) => {
                self.note::<TreeKind>(operation);
                if let TreeOperation::Write(write) = operation {
                    self.note::<ModeKind>(&write.mode);
                }
            }
            Operation::Kernel(operation) => {
                self.note::<KernelKind>(operation);
                match (&**operation, reply) {
                    (KernelOperation::Put(put), _) => self.note::<NewTtlKind>(&put.ttl),
                    (KernelOperation::Txn(txn), Ok(Outcome::Invoked(reply))) => {
                        self.branched(txn, reply);
                    }
                    _ => {}
                }
            }
            Operation::Group { operation, .. } => self.note::<GroupKind>(operation),
            Operation::Map { operation, .. } => {
                self.note::<MapKind>(operation);
                if let MapOperation::Create { layout, .. } = operation {
                    self.note::<LayoutKind>(layout);
                }
                if let MapOperation::Report { reports, .. } = operation {
                    for report in reports {
                        self.note::<ReportKind>(report);
                    }
                }
            }
            Operation::ZooKeeper(write) => {
                for operation in &write.operations {
                    self.note::<ZooKeeperWriteKind>(operation);
                    if let WriteOperation::Create(new) = operation {
                        self.note::<LifeKind>(&new.life);
                    }
                }
            }
            _ => {}
        }
    }

    /// Records the comparisons and the steps of a transaction, if its comparisons have held.
    fn branched(&mut self, txn: &Txn, reply: &[u8]) {
        if !TxnReply::from_compact(reply).is_ok_and(|reply| reply.succeeded) {
            return;
        }
        for comparison in &txn.comparisons {
            self.note::<TestKind>(&comparison.test);
        }
        for step in &txn.then {
            self.note::<StepKind>(step);
        }
    }

    /// Records a read that has a result.
    pub(crate) fn read(&mut self, query: &Query) {
        self.note::<QueryKind>(query);
        match query {
            Query::ZooKeeper(read) => self.note::<ZooKeeperReadKind>(&read.kind),
            Query::Sessions(query) => self.note::<SessionQueryKind>(query),
            Query::Access(query) => self.note::<AccessQueryKind>(query),
            Query::Nodes(query) => self.note::<SelectionKind>(&query.selection),
            _ => {}
        }
    }
}
