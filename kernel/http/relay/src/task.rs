//! A call while it waits in the relay.

use folkmoot_proto::client::{ClientFrame, NotAdmitted};
use folkmoot_proto::group::check_name;
use folkmoot_proto::limits::MAP_NAMED_MAX;
use folkmoot_proto::partition::{PartitionLoad, RangeSamples, SAMPLED_RANGES_MAX, SAMPLES_MAX};
use folkmoot_proto::{ReadId, RequestId, SessionSecret, Tick};

use crate::beat::Beat;
use crate::sync::SyncCall;
use crate::writes::Numbered;
use crate::{Ask, CallId, Failure};

/// The work for one call.
#[derive(Debug)]
pub(crate) enum Task {
    /// With the secret and a heartbeat, if a client gets the session.
    Open(Option<(SessionSecret, Beat)>),
    Sync(Box<SyncCall>),
    Heartbeat(Beat),
    Write(Numbered),
    Wait {
        number: RequestId,
        until: Tick,
    },
    Loads(String, Vec<PartitionLoad>),
    Samples(String, Vec<RangeSamples>),
    /// A watch or a paged read, whose frames the driver takes.
    Stream {
        unsent: Option<ClientFrame>,
    },
    Close {
        tried: Option<RequestId>,
    },
}

impl Task {
    /// Checks a request. The server would close the stream for some of these faults.
    pub(crate) fn new(now: Tick, ask: Ask) -> Result<Self, Failure> {
        Ok(match ask {
            Ask::Write { number, write } => Self::Write(Numbered::new(number, write)?),
            Ask::Sync(wishes) => Self::Sync(Box::new(SyncCall::new(now, *wishes)?)),
            Ask::Heartbeat(interests) => {
                interests.check()?;
                Self::Heartbeat(Beat::new(interests))
            }
            Ask::Wait { number, block_ms } => Self::Wait {
                number,
                until: now.plus_millis(block_ms),
            },
            Ask::Loads { loads, .. } if loads.len() > MAP_NAMED_MAX => {
                return Err(Failure::Invalid(format!(
                    "a request can report at most {MAP_NAMED_MAX} loads: send several"
                )));
            }
            Ask::Loads { group, loads } => {
                check_name("group", &group)?;
                Self::Loads(group, loads)
            }
            Ask::Samples { ranges, .. } if !RangeSamples::are_valid(&ranges) => {
                return Err(Failure::Invalid(format!(
                    "the samples are invalid: send at most {SAMPLED_RANGES_MAX} ranges, each with at \
                     most {SAMPLES_MAX} different hashes in ascending order"
                )));
            }
            Ask::Samples { group, ranges } => {
                check_name("group", &group)?;
                Self::Samples(group, ranges)
            }
            Ask::Watch(watch) => Self::Stream {
                unsent: Some(ClientFrame::Watch(watch)),
            },
            Ask::PagedRead(read) => Self::Stream {
                unsent: Some(ClientFrame::Read(read)),
            },
            Ask::Close => Self::Close { tried: None },
        })
    }

    pub(crate) fn is_heartbeat(&self) -> bool {
        matches!(self, Self::Open(_) | Self::Sync(_) | Self::Heartbeat(_))
    }

    pub(crate) fn beat(&mut self) -> Option<&mut Beat> {
        match self {
            Self::Open(Some((_, beat))) | Self::Heartbeat(beat) => Some(beat),
            Self::Sync(sync) => sync.beat(),
            _ => None,
        }
    }
}

/// A linearizable read after the arrival of a call. Its reply shows that the cache has
/// all that other servers have answered. Without it, a server that is cut off would report a right number
/// as wrong, or a result as missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Check {
    NotSent,
    Sent(ReadId),
    Passed { has_waits: bool },
    Refused(NotAdmitted),
}

#[derive(Debug)]
pub(crate) struct Pending {
    pub(crate) id: CallId,
    pub(crate) task: Task,
    pub(crate) arrived: Tick,
    /// The time for which the call waits for the cluster.
    pub(crate) limit_ms: u64,
    pub(crate) check: Check,
}

impl Pending {
    /// Returns the time at which the call gets a response at the latest. A stream has none.
    pub(crate) fn due(&self) -> Option<Tick> {
        let deadline = self.arrived.plus_millis(self.limit_ms);
        Some(match (&self.task, self.check) {
            (Task::Stream { unsent: None }, _) => return None,
            (Task::Wait { until, .. }, Check::Passed { .. }) => *until,
            (Task::Open(Some((_, beat))) | Task::Heartbeat(beat), _) => {
                beat.due().unwrap_or(deadline)
            }
            (Task::Sync(sync), _) => sync.due.unwrap_or(deadline),
            _ => deadline,
        })
    }
}
