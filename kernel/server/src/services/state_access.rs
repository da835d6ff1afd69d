//! Access to the state for other threads. They send requests to the execution stage, which answers
//! between two turns. Views are read in chunks, so that turns are not delayed for long. No other
//! thread accesses the tree.

use std::time::Duration;

use folkmoot_core::audit::Auditor;
use folkmoot_core::execution::Execution;
use folkmoot_core::state::chronicle::{FormerHolder, MoveStep};
use folkmoot_core::state::founding::permitted_timeout_ms;
use folkmoot_core::state::{
    Delta, Position, Span, State, UnsortedDelta, View as _, ViewId, ViewRecords,
};
use folkmoot_proto::LogIndex;
use folkmoot_proto::limits::{CHUNK_BYTES_MAX, Limits};
use folkmoot_proto::partition::PartitionId;
use folkmoot_proto::record::{RecordChange, StateMeta};
use folkmoot_zookeeper::words::Session;
use tokio::sync::oneshot;

use super::{ExecutionQueue, ToExecution};
use crate::clock;

/// The part of a delta that is copied between two turns.
const DELTA_STEP_BYTES: usize = 512 * 1024;
/// The pause between two chunks of a backup, which limits it to 21 MiB/s. At full speed, it
/// would take the processor, the network and the disk from writes.
pub(crate) const BACKUP_PAUSE: Duration = Duration::from_millis(3);

/// The time limit of [`StateAccess::list`].
const LIST_WITHIN: Duration = Duration::from_secs(5);

/// A request to the execution stage. If the sender has stopped waiting, the answer is dropped.
#[derive(Debug)]
pub(crate) enum StateRequest {
    /// Copy some of the changes since the last delta. The answer is none until all are copied.
    CopyDelta(oneshot::Sender<Option<UnsortedDelta>>),
    /// Open a consistent view of the whole state. Clients' views do not limit these.
    OpenView(oneshot::Sender<Option<(OpenViewId, StateMeta)>>),
    /// Read the view's next records, in key order; an empty answer means that none are left. There
    /// is no answer if the state that the view belongs to was replaced.
    ReadView(OpenViewId, oneshot::Sender<Vec<RecordChange>>),
    CloseView(OpenViewId),
    /// List the ephemeral nodes of each session.
    Ephemerals(oneshot::Sender<Vec<Session>>),
    /// Copy the part of the state that the audit log needs.
    Auditor(oneshot::Sender<Auditor>),
    /// List the last holders of a name in a mount.
    Holders(String, String, oneshot::Sender<Vec<FormerHolder>>),
    /// List the last steps of a partition in a group's map.
    Moves(String, PartitionId, oneshot::Sender<Vec<MoveStep>>),
    /// Copy the present limits, as the only item.
    Limits(oneshot::Sender<Vec<Limits>>),
    /// Copy the longest session timeout that any listener permits, in milliseconds, as the only item.
    PermittedTimeout(oneshot::Sender<Vec<u32>>),
    /// Copy the position of the last applied entry.
    Position(oneshot::Sender<Position>),
    /// Copy the feature level of the applied entries.
    FeatureLevel(oneshot::Sender<u32>),
    /// Continue on the state of an installed snapshot.
    Replace(Box<State>),
}

/// The id of an open view. It includes the log index, because after a snapshot another view can
/// have the same number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OpenViewId {
    view: ViewId,
    index: LogIndex,
}

impl StateRequest {
    /// Answers the request. Runs on the execution stage.
    pub(crate) fn serve(self, execution: &mut Execution) {
        let state = execution.state_mut();
        match self {
            Self::Replace(next) => execution.replace_state(clock::now(), *next),
            Self::CopyDelta(answer) => {
                // A delta that is dropped would be missing in the next checkpoint.
                if !answer.is_closed() {
                    let _ = answer.send(state.copy_delta(DELTA_STEP_BYTES));
                }
            }
            Self::OpenView(answer) => {
                let opened = state.open_view(Span::Everything).ok().and_then(|view| {
                    let meta = state.view_meta(view)?.clone();
                    let index = meta.index;
                    Some((OpenViewId { view, index }, meta))
                });
                if let Err(Some((id, _))) = answer.send(opened) {
                    state.close_view(id.view);
                }
            }
            Self::ReadView(id, answer) => {
                if id.is_open(state) {
                    let read = state.read_view(id.view, CHUNK_BYTES_MAX);
                    let _ = answer.send(records(read));
                }
            }
            Self::Ephemerals(answer) => {
                let describe = |id| Session {
                    id,
                    timeout_ms: state.session(id).map_or(0, |session| session.timeout_ms),
                    ephemerals: state.ephemerals(id),
                };
                let _ = answer.send(state.sessions().into_iter().map(describe).collect());
            }
            Self::Auditor(answer) => _ = answer.send(Auditor::after(state)),
            Self::Limits(answer) => _ = answer.send(vec![state.limits().clone()]),
            Self::PermittedTimeout(answer) => _ = answer.send(vec![permitted_timeout_ms(state)]),
            Self::Position(answer) => _ = answer.send(state.position()),
            Self::FeatureLevel(answer) => _ = answer.send(state.feature_level()),
            Self::Holders(mount, name, answer) => {
                let mount = state.mount_at(&mount).map(|mount| mount.id);
                let holders = mount.map(|mount| execution.chronicle().holders(mount, name));
                let _ = answer.send(holders.unwrap_or_default());
            }
            Self::Moves(group, partition, answer) => {
                let map = state.map_of(&group).map(|(map, _)| map);
                let steps = map.map(|map| execution.chronicle().moves(map, partition));
                let _ = answer.send(steps.unwrap_or_default());
            }
            Self::CloseView(id) => {
                if id.is_open(state) {
                    state.close_view(id.view);
                }
            }
        }
    }
}

impl OpenViewId {
    fn is_open(self, state: &State) -> bool {
        state
            .view_meta(self.view)
            .is_some_and(|meta| meta.index == self.index)
    }
}

pub(crate) fn records(read: ViewRecords) -> Vec<RecordChange> {
    let record = |(key, value)| RecordChange {
        key,
        value: Some(value),
    };
    read.records.into_iter().map(record).collect()
}

/// The error if a view cannot be opened or read any further.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot read the state: a snapshot has replaced it, or the server is stopping")]
pub(crate) struct ViewLost;

/// Access to the state. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct StateAccess(ExecutionQueue);

impl StateAccess {
    pub(crate) fn new(queue: ExecutionQueue) -> Self {
        Self(queue)
    }

    fn ask(&self, request: StateRequest) {
        self.0.send(vec![ToExecution::State(request)]);
    }

    /// Makes execution continue on the state of an installed snapshot. Later requests are for that
    /// state.
    pub(crate) fn replace(&self, state: Box<State>) {
        self.ask(StateRequest::Replace(state));
    }

    /// Takes the changes since the last delta. Blocks. Returns none if the server stops.
    pub(crate) fn take_delta(&self) -> Option<Delta> {
        loop {
            let (answer, answered) = oneshot::channel();
            self.ask(StateRequest::CopyDelta(answer));
            if let Some(delta) = answered.blocking_recv().ok()? {
                return Some(delta.sort());
            }
        }
    }

    /// Returns the position of the last applied entry, however long execution stalls. Returns none if the
    /// server stops.
    pub(crate) async fn position(&self) -> Option<Position> {
        let (answer, answered) = oneshot::channel();
        self.ask(StateRequest::Position(answer));
        answered.await.ok()
    }

    /// Returns the feature level of the state. Blocks. Returns none if the server stops.
    pub(crate) fn feature_level(&self) -> Option<u32> {
        let (answer, answered) = oneshot::channel();
        self.ask(StateRequest::FeatureLevel(answer));
        answered.blocking_recv().ok()
    }

    /// Returns an auditor for the entries after the applied ones; none if the server stops.
    pub(crate) async fn auditor(&self) -> Option<Auditor> {
        let (answer, answered) = oneshot::channel();
        self.ask(StateRequest::Auditor(answer));
        answered.await.ok()
    }

    /// Returns the answer to a request; an empty one if the server stops, or execution has stalled.
    pub(crate) async fn list<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<Vec<T>>) -> StateRequest,
    ) -> Vec<T> {
        let (answer, answered) = oneshot::channel();
        self.ask(request(answer));
        let answered = tokio::time::timeout(LIST_WITHIN, answered).await;
        answered.ok().and_then(Result::ok).unwrap_or_default()
    }

    pub(crate) async fn open_view(&self) -> Result<OpenView, ViewLost> {
        let (answer, answered) = oneshot::channel();
        self.ask(StateRequest::OpenView(answer));
        let (id, meta) = answered.await.ok().flatten().ok_or(ViewLost)?;
        Ok(OpenView {
            access: self.clone(),
            id,
            meta,
        })
    }
}

/// An open view. It is closed when this value is dropped.
#[derive(Debug)]
pub(crate) struct OpenView {
    access: StateAccess,
    id: OpenViewId,
    meta: StateMeta,
}

impl OpenView {
    /// Returns the log position of the view.
    pub(crate) fn meta(&self) -> &StateMeta {
        &self.meta
    }

    /// Returns the next records; empty if none are left.
    pub(crate) async fn read(&mut self) -> Result<Vec<RecordChange>, ViewLost> {
        let (answer, answered) = oneshot::channel();
        self.access.ask(StateRequest::ReadView(self.id, answer));
        answered.await.map_err(|_| ViewLost)
    }
}

impl Drop for OpenView {
    fn drop(&mut self) {
        self.access.ask(StateRequest::CloseView(self.id));
    }
}
