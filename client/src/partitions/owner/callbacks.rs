//! The callbacks of a partition, and the queue in which they wait.

use std::collections::VecDeque;
use std::time::Duration;

use folkmoot_client_core::Grant;
use folkmoot_proto::Zxid;
use folkmoot_proto::partition::{PartitionId, PartitionKey};
use tokio::task::AbortHandle;

/// A callback to run.
#[derive(Clone, Debug)]
pub(super) enum Call {
    Prepare {
        key: PartitionKey,
        movement: Zxid,
        pause: Duration,
    },
    /// With the number of attempts that have failed.
    Assign(Grant, u32),
    /// Fails, without a callback, in the place of an `Assign` that has returned.
    Fail(Grant, u32),
    /// Calls `revoked`, because the owner stops.
    Stop,
    Follow(PartitionKey),
    Dropped(PartitionKey),
    Split(PartitionKey, Vec<(PartitionId, PartitionKey)>),
    Merged(PartitionKey, (PartitionId, PartitionKey)),
    /// Ends the work that a failed attempt has begun. Like `Lost`, it is never aborted.
    Undo,
    /// Waits, without a callback, and then becomes the next `Assign`.
    Pause(Grant, u32),
    Revoke {
        token: Zxid,
        gains: u64,
    },
    Lost {
        token: Zxid,
        gains: u64,
    },
    /// Releases a partition that was never served, without a callback.
    Release {
        token: Zxid,
        gains: u64,
    },
}

/// The callbacks of one partition. They run one after the other.
#[derive(Debug, Default)]
pub(super) struct CallbackQueue {
    pub(super) running: Option<Running>,
    pub(super) waiting: VecDeque<Call>,
}

#[derive(Debug)]
pub(super) struct Running {
    pub(super) call: Call,
    pub(super) task: AbortHandle,
    /// Whether the callback was aborted, so that its result does not count.
    pub(super) stopped: bool,
}

impl Call {
    pub(super) fn begins_work(&self) -> bool {
        matches!(
            self,
            Self::Prepare { .. } | Self::Assign(..) | Self::Pause(..) | Self::Follow(_)
        )
    }

    /// Returns whether the call waits for the callbacks of former partitions with the same keys.
    pub(super) fn is_about_replica(&self) -> bool {
        matches!(self, Self::Prepare { .. } | Self::Follow(_)) || self.ends_replica()
    }

    fn is_revocation(&self) -> bool {
        matches!(self, Self::Revoke { .. } | Self::Stop)
    }

    pub(super) fn ends_replica(&self) -> bool {
        matches!(self, Self::Dropped(_) | Self::Split(..) | Self::Merged(..))
    }

    pub(super) fn ends_with_loss(&self) -> bool {
        matches!(
            self,
            Self::Prepare { .. }
                | Self::Assign(..)
                | Self::Fail(..)
                | Self::Pause(..)
                | Self::Revoke { .. }
                | Self::Stop
        )
    }

    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Prepare { .. } => "prepare",
            Self::Assign(..) | Self::Fail(..) => "assigned",
            Self::Pause(..) => "pause",
            Self::Follow(_) => "keep_following",
            Self::Dropped(_) => "replica_dropped",
            Self::Split(..) => "replica_split",
            Self::Merged(..) => "replica_merged",
            Self::Revoke { .. } | Self::Stop => "revoked",
            Self::Lost { .. } | Self::Undo => "lost",
            Self::Release { .. } => "release",
        }
    }
}

impl CallbackQueue {
    /// Removes the waiting callbacks for which `selected` returns true, and aborts the running one
    /// if it does.
    pub(super) fn stop(&mut self, selected: impl Fn(&Call) -> bool) {
        self.waiting.retain(|call| !selected(call));
        if let Some(running) = &mut self.running
            && selected(&running.call)
        {
            running.stopped = true;
            running.task.abort();
        }
    }

    /// Aborts a running `prepare`, which then begins again without a pause.
    pub(super) fn restart_prepare(&mut self) {
        let running = self.running.as_ref().filter(|running| !running.stopped);
        if let Some(mut call) = running.map(|running| running.call.clone())
            && let Call::Prepare { pause, .. } = &mut call
        {
            *pause = Duration::ZERO;
            self.stop(|call| matches!(call, Call::Prepare { .. }));
            self.waiting.push_front(call);
        }
    }

    pub(super) fn calls(&self) -> impl Iterator<Item = &Call> {
        let running = self.running.iter().map(|running| &running.call);
        running.chain(&self.waiting)
    }

    pub(super) fn is_revoked(&self) -> bool {
        self.waiting.iter().any(Call::is_revocation)
    }
}
