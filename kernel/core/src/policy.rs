//! The interface through which execution calls a policy: tables in, tables out.
//!
//! A policy is a pure function, and the kernel never waits for it (rules R37, R43). A call leaves
//! as an action, and its result returns as an input: late, or never. The caller checks the result.

pub(crate) mod client;
pub(crate) mod scheduler;
mod schema;

use folkmoot_proto::Digest;
use folkmoot_proto::access::Team;

pub use schema::{BadColumn, BadOutput, Kind, ROWS_MAX, Schema};

/// Maximum age of a valid verdict, in milliseconds since the question (rule R43).
pub(crate) const VERDICT_MS: u64 = 1_000;
/// Maximum CPU time of a team's failure detector, in milliseconds. A verdict of another team must
/// last until the next one, and each of the two can wait for such a call.
pub const TEAM_DETECTOR_MS: u64 = VERDICT_MS / 5;

/// The id of a call, never reused by the same execution machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PolicyCallId(pub u64);

/// The worlds of policies in the WIT.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PolicyWorld {
    /// Decides which members should hold which partitions, with `plan`.
    Rebalancer,
    /// Decides which members to suspect and which expiries to delay, with `assess`.
    FailureDetector,
}

impl PolicyWorld {
    /// Returns the world with this name in the WIT.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        let worlds = [Self::Rebalancer, Self::FailureDetector];
        worlds.into_iter().find(|world| world.name() == name)
    }

    /// Returns the name in the WIT, which a component's description repeats.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Rebalancer => "rebalancer",
            Self::FailureDetector => "failure-detector",
        }
    }
}

/// A call to a policy.
#[derive(Clone, Debug, PartialEq)]
pub struct PolicyCall {
    pub world: PolicyWorld,
    /// The installed component to call.
    pub digest: Digest,
    /// Passed to `configure` first. An instance that already has this configuration is not
    /// configured again.
    pub configuration: Vec<u8>,
    /// The input tables. `None` only configures the policy, and returns no tables.
    pub tables: Option<Vec<Table>>,
    /// Whether only an operator waits for the answer. Such calls must not delay others.
    pub for_operator: bool,
    /// Whether this is a team's failure detector, and the detectors of others use the same thread.
    pub delays_others: bool,
    /// The team whose time the call uses (rule R55).
    pub team: Option<Team>,
}

impl PolicyCall {
    /// Returns the limit of the call's CPU time in milliseconds, given that of all policies.
    #[must_use]
    pub fn millis_max(&self, usual: u64) -> u64 {
        match self.delays_others {
            true => usual.min(TEAM_DETECTOR_MS),
            false => usual,
        }
    }
}

pub type PolicyAnswer = Result<Vec<Table>, PolicyFailure>;

/// The reason why a policy returned no tables.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PolicyFailure {
    /// The policy refused the call, with a code of its own.
    #[error("{code}: {message}")]
    Rejected { code: String, message: String },
    /// The policy trapped, exceeded a limit, or violated its contract.
    #[error("policy fault ({kind}): {message}")]
    Fault {
        /// The name of a `FaultKind`, as for recipes.
        kind: String,
        /// The cause, as far as the host can determine it.
        message: String,
    },
    /// The component is not compiled yet, or the host is busy. Retry later.
    #[error("the policy is loading")]
    NotReady,
}

/// A table with named columns, like `table` in the WIT.
#[derive(Clone, Debug, PartialEq)]
pub struct Table {
    /// In kebab-case.
    pub name: String,
    pub rows: u32,
    /// The order of the columns has no meaning.
    pub columns: Vec<Column>,
}

/// A column, like `column` in the WIT.
#[derive(Clone, Debug, PartialEq)]
pub struct Column {
    /// In kebab-case.
    pub name: String,
    pub data: Cells,
}

/// The cells of a column, like `data` in the WIT.
#[derive(Clone, Debug, PartialEq)]
pub enum Cells {
    /// Row numbers in other tables, small counts and flags.
    U32s(Vec<u32>),
    /// Positions, times in milliseconds, integer weights and stable hashes.
    U64s(Vec<u64>),
    /// Measurements. Those from the kernel are finite; those from a policy are checked.
    F64s(Vec<f64>),
    /// Names and reasons.
    Strings(Vec<String>),
    /// A type that only later versions support.
    Other(Vec<u8>),
}

impl Cells {
    /// Returns the number of cells, or of bytes in `Other`.
    #[must_use]
    pub fn len(&self) -> usize {
        match self {
            Self::U32s(cells) => cells.len(),
            Self::U64s(cells) => cells.len(),
            Self::F64s(cells) => cells.len(),
            Self::Strings(cells) => cells.len(),
            Self::Other(bytes) => bytes.len(),
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl Table {
    /// Creates a table without columns.
    #[must_use]
    pub fn new(name: &str, rows: usize) -> Self {
        Self {
            name: name.to_owned(),
            rows: u32::try_from(rows).unwrap_or(u32::MAX),
            columns: Vec::new(),
        }
    }

    /// Returns the table with one more column.
    #[must_use]
    pub fn with(mut self, name: &str, data: Cells) -> Self {
        self.add(name, data);
        self
    }

    pub(crate) fn add(&mut self, name: &str, data: Cells) {
        self.columns.push(Column {
            name: name.to_owned(),
            data,
        });
    }

    #[must_use]
    pub fn column(&self, name: &str) -> Option<&Cells> {
        let column = self.columns.iter().find(|column| column.name == name);
        column.map(|column| &column.data)
    }
}
