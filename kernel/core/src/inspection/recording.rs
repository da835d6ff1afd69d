//! The format of recordings, which a recorder writes and a replay reads.
//!
//! | bytes | content |
//! |---|---|
//! | 19 | [`MAGIC`] |
//! | 4 | [`FORMAT`], little-endian |
//! | the rest | frames |
//!
//! A frame has the length of its item (4 bytes, little-endian), the xxh3 hash of the item (8 bytes,
//! little-endian), and the item in the compact encoding. The last frame can be incomplete, because
//! the recording was interrupted. All frames before it are valid then.

use folkmoot_proto::capability::Capability;
use folkmoot_proto::codec::{Compact, DecodeError, Input};
use folkmoot_proto::{LogTime, MountId, SessionId, WallTime, Zxid};
use xxhash_rust::xxh3::xxh3_64;

use super::Done;
use crate::access::capabilities::Allowed;
use crate::plugin::{
    BudgetAnswers, CallCost, Caller, FaultKind, GuestCall, GuestOutcome, PluginFault, Rejection,
};
use crate::state::{Directory, NodeLayout};

const MAGIC: &[u8] = b"folkmoot recording\n";
/// The version of the format. A release that changes an item increments it. Format 2 adds
/// the event about changed nodes, the identities of callers, and the recipe's state version. Format 3
/// adds the capabilities of a mount, and the budget of a call.
const FORMAT: u32 = 3;
/// The format for a mount that has neither, so that earlier releases can replay its calls.
const FORMAT_WITHOUT_CAPABILITIES: u32 = 2;

/// The reason why a recording cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadRecording {
    #[error("the file is not a recording of `folkmoot plugin record`")]
    OtherFile,
    /// A later version wrote the recording.
    #[error(
        "the recording has format {has}, but this version supports formats up to {FORMAT}: use a \
         later version"
    )]
    Format { has: u32 },
    #[error("the recording is damaged at byte {at}: record again")]
    Damaged { at: usize },
    #[error("the state in the recording is inconsistent: record again")]
    Inconsistent,
    #[error("the recording contains no state: it was interrupted too early")]
    Empty,
}

/// A part of a recording. The order is that of the leader's transactions.
#[derive(Debug)]
pub(super) enum Item {
    /// The first item.
    Begin {
        /// A bootstrap entry with the limits of the cluster.
        bootstrap: Vec<u8>,
        mount: MountId,
    },
    /// Records that existed at the beginning, or that a transaction has changed. Each has a key, and
    /// a value unless it was removed.
    Records {
        records: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    },
    /// Nodes whose children have changed, but not their values.
    Directories {
        directories: Vec<(String, Directory)>,
    },
    /// A call of the recipe, on the state of all records before it.
    Call { call: Box<RecordedCall> },
    /// Sessions that the recipe can see from now on, or whose rights have changed.
    Callers {
        has_document: bool,
        callers: Vec<(SessionId, Caller)>,
    },
    /// The layout of the recipe that makes the following calls.
    Layout { layout: NodeLayout },
    /// The mount's capabilities from now on. All earlier nodes outside the mount are void.
    Capabilities { allowed: Vec<Allowed> },
    /// The same as `Records`, for nodes outside the mount.
    OutsideNodes {
        records: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    },
    /// The time on the wall clock for the following calls.
    Clock { time: WallTime },
    /// The answers that the next call has received, if it has asked about its budget.
    Budget { answers: BudgetAnswers },
}

#[derive(Debug)]
pub(super) struct RecordedCall {
    pub(super) zxid: Zxid,
    pub(super) log_time: LogTime,
    /// The calling session; `None` for events.
    pub(super) session: Option<SessionId>,
    pub(super) call: GuestCall,
    pub(super) done: Done,
}

/// Returns the first bytes of a recording.
pub(super) fn head(needs_latest_format: bool) -> Vec<u8> {
    let format = match needs_latest_format {
        true => FORMAT,
        false => FORMAT_WITHOUT_CAPABILITIES,
    };
    [MAGIC, &format.to_le_bytes()].concat()
}

/// Returns the frame of an item.
pub(super) fn frame(item: &Item) -> Vec<u8> {
    let item = item.to_compact();
    // An item contains the writes of a transaction, or a call with its writes.
    let length = u32::try_from(item.len()).unwrap_or(u32::MAX);
    let hash = xxh3_64(&item).to_le_bytes();
    [&length.to_le_bytes()[..], &hash, &item].concat()
}

/// Reads the items of a recording.
pub(super) struct Items<'a> {
    recording: &'a [u8],
    rest: Input<'a>,
}

impl<'a> Items<'a> {
    pub(super) fn parse(recording: &'a [u8]) -> Result<Self, BadRecording> {
        let mut rest = Input::new(recording);
        if rest.take(MAGIC.len()) != Ok(MAGIC) {
            return Err(BadRecording::OtherFile);
        }
        let has = rest.array().map(u32::from_le_bytes);
        match has.map_err(|_| BadRecording::OtherFile)? {
            1..=FORMAT => Ok(Self { recording, rest }),
            has => Err(BadRecording::Format { has }),
        }
    }

    /// Returns the next complete item.
    pub(super) fn next(&mut self) -> Result<Option<Item>, BadRecording> {
        let damaged = self.damaged();
        let mut rest = self.rest;
        let Ok((hash, bytes)) = take_frame(&mut rest) else {
            return Ok(None);
        };
        self.rest = rest;
        match Item::from_compact(bytes) {
            Ok(item) if xxh3_64(bytes) == hash => Ok(Some(item)),
            _ => Err(damaged),
        }
    }

    /// Returns the number of bytes after the last complete item.
    pub(super) fn rest(&self) -> usize {
        self.rest.len()
    }

    /// Returns an error at the next item.
    pub(super) fn damaged(&self) -> BadRecording {
        let at = self.recording.len() - self.rest.len();
        BadRecording::Damaged { at }
    }
}

fn take_frame<'a>(rest: &mut Input<'a>) -> Result<(u64, &'a [u8]), DecodeError> {
    let length = u32::from_le_bytes(rest.array()?);
    let hash = u64::from_le_bytes(rest.array()?);
    Ok((hash, rest.take(length as usize)?))
}

folkmoot_proto::compact_enum!(Item {
    1 = Begin { bootstrap, mount },
    2 = Records { records },
    3 = Call { call },
    4 = Directories { directories },
    5 = Callers { has_document, callers },
    6 = Layout { layout },
    7 = Budget { answers },
    8 = Capabilities { allowed },
    9 = OutsideNodes { records },
    10 = Clock { time },
});

impl Compact for Allowed {
    fn encode(&self, out: &mut Vec<u8>) {
        self.capability.to_string().encode(out);
        self.denial.encode(out);
    }

    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let what = "a capability";
        let capability = Capability::parse(&String::decode(input)?);
        Ok(Self {
            capability: capability.or(Err(DecodeError::Contradiction { what }))?,
            denial: Compact::decode(input)?,
        })
    }
}

folkmoot_proto::compact_struct!(BudgetAnswers {
    not_low,
    became_low,
    fuel_left,
});

folkmoot_proto::compact_struct!(NodeLayout {
    state_version,
    migrates_back_to,
});

folkmoot_proto::compact_struct!(Caller {
    identity,
    roles,
    may_call,
});

folkmoot_proto::compact_struct!(Directory {
    pzxid,
    cversion,
    children,
    sequence,
});

folkmoot_proto::compact_struct!(RecordedCall {
    zxid,
    log_time,
    session,
    call,
    done,
});

folkmoot_proto::compact_enum!(GuestCall {
    1 = Invoke { operation, payload },
    2 = OnEvent { event },
    3 = Configure,
    4 = Migrate { from_state_version },
});

folkmoot_proto::compact_enum!(GuestOutcome {
    1 = Reply(bytes),
    2 = Wait { deadline, memo },
    3 = Done,
});

folkmoot_proto::compact_struct!(Rejection {
    code,
    message,
    details,
});

folkmoot_proto::compact_struct!(PluginFault { kind, message });

folkmoot_proto::compact_enum!(FaultKind {
    1 = OutOfFuel,
    2 = Timeout,
    3 = Memory,
    4 = Trap,
    5 = TooLarge,
    6 = HostCalls,
    7 = Contract,
});

/// The tag of a rejection, beside those of [`GuestOutcome`].
const REJECTED: u8 = 0;
/// The tag of a fault, beside those of [`GuestOutcome`].
const FAULTED: u8 = 255;

impl Compact for Done {
    fn encode(&self, out: &mut Vec<u8>) {
        match &self.result {
            Ok(Ok(outcome)) => outcome.encode(out),
            Ok(Err(rejection)) => {
                out.push(REJECTED);
                rejection.encode(out);
            }
            Err(fault) => {
                out.push(FAULTED);
                fault.encode(out);
            }
        }
        self.effects.encode(out);
        self.completions.encode(out);
        // The time depends on the machine.
        self.cost.fuel.encode(out);
    }

    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let mut behind = *input;
        let result = match behind.byte()? {
            REJECTED => {
                *input = behind;
                Ok(Err(Rejection::decode(input)?))
            }
            FAULTED => {
                *input = behind;
                Err(PluginFault::decode(input)?)
            }
            _ => Ok(Ok(GuestOutcome::decode(input)?)),
        };
        Ok(Self {
            result,
            effects: Compact::decode(input)?,
            completions: Compact::decode(input)?,
            cost: CallCost {
                fuel: Compact::decode(input)?,
                ..CallCost::default()
            },
            budget: BudgetAnswers::default(),
            is_migrated: false,
        })
    }
}
