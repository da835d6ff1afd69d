//! The execution of a [`Document`](super::Document)'s request, and the JSON of its results.

use std::fmt;

use folkmoot_client::{Guard, NoResponse, Session, WriteError, Zxid, lacks_operation};
use folkmoot_proto::client::{
    KernelOperation, Operation, Step, StepOutcome, TreeOperation, Txn, TxnReply, WriteMode,
};
use folkmoot_proto::codec::Compact as _;
use folkmoot_proto::reply::{KernelRefusal, Outcome, Refusal, TreeOutcome};
use serde::{Serialize, Serializer};

use crate::nodes::{Changed, Found, written_path};

/// The results of a transaction.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Executed {
    /// Whether all comparisons have held. If not, the results are those of `else`.
    pub succeeded: bool,
    pub results: Vec<StepResult>,
}

/// The result of one operation of a transaction.
#[derive(Debug)]
#[non_exhaustive]
pub struct StepResult {
    /// With the number of a sequential node.
    pub path: String,
    pub outcome: StepOutcome,
    /// Whether the operation was a put, which has created or set its node.
    pub is_put: bool,
}

/// Executes a transaction, with exactly these guards.
pub async fn execute(
    session: &Session,
    operation: &Operation,
    guards: Vec<Guard>,
) -> Result<(Zxid, Executed), WriteError> {
    let (zxid, outcome) = match session.request_with(operation.clone(), guards).await {
        Err(WriteError::Refused(refusal))
            if conditional(operation).is_some() && lacks_operation(&refusal) =>
        {
            return Err(Refusal::from(KernelRefusal::UpgradeNeeded).into());
        }
        replied => replied?,
    };
    match Executed::new(operation, &outcome) {
        Some(executed) => Ok((zxid, executed)),
        None => {
            let reply = format!("{outcome:?}");
            Err(NoResponse::UnexpectedReply { reply }.into())
        }
    }
}

fn conditional(operation: &Operation) -> Option<&Txn> {
    match operation {
        Operation::Kernel(kernel) => match &**kernel {
            KernelOperation::Txn(txn) => Some(txn),
            _ => None,
        },
        _ => None,
    }
}

impl Executed {
    /// Returns `None` unless the operation is a transaction, and the outcome is its reply.
    pub fn new(operation: &Operation, outcome: &Outcome) -> Option<Self> {
        match (operation, outcome) {
            (Operation::Multi(operations), Outcome::Multi(outcomes)) => {
                let steps = operations.iter().zip(outcomes);
                let results =
                    steps.map(|(operation, outcome)| StepResult::tree(operation, outcome));
                Some(Self {
                    succeeded: true,
                    results: results.collect(),
                })
            }
            (_, Outcome::Invoked(encoded)) => {
                let txn = conditional(operation)?;
                let reply = TxnReply::from_compact(encoded).ok()?;
                let steps = match reply.succeeded {
                    true => &txn.then,
                    false => &txn.otherwise,
                };
                let steps = steps.iter().zip(reply.outcomes);
                let results = steps.map(|(step, outcome)| StepResult::new(step, outcome));
                Some(Self {
                    succeeded: reply.succeeded,
                    results: results.collect(),
                })
            }
            _ => None,
        }
    }
}

impl StepResult {
    fn new(step: &Step, outcome: StepOutcome) -> Self {
        match (step, outcome) {
            (Step::Tree(operation), StepOutcome::Tree(outcome)) => Self::tree(operation, &outcome),
            (_, outcome) => Self {
                path: step.path().to_owned(),
                outcome,
                is_put: matches!(step, Step::Put(_)),
            },
        }
    }

    fn tree(operation: &TreeOperation, outcome: &TreeOutcome) -> Self {
        Self {
            path: written_path(operation, outcome),
            outcome: StepOutcome::Tree(outcome.clone()),
            is_put: false,
        }
    }
}

#[derive(Serialize)]
#[serde(untagged)]
enum ResultJson<'a> {
    Changed(Changed<'a>),
    Put {
        path: &'a str,
        version: u64,
        created: bool,
    },
    Get {
        path: &'a str,
        node: Option<Found<'a>>,
    },
}

impl Serialize for StepResult {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let path = &self.path;
        let put = |version, created| ResultJson::Put {
            path,
            version,
            created,
        };
        let json = match &self.outcome {
            StepOutcome::Tree(TreeOutcome::Set { version }) if self.is_put => put(*version, false),
            StepOutcome::Tree(_) if self.is_put => put(0, true),
            StepOutcome::Tree(outcome) => ResultJson::Changed(Changed::new(path, outcome)),
            StepOutcome::Read(node) => ResultJson::Get {
                path,
                node: node.as_ref().map(|node| Found::new(node, true)),
            },
            _ => ResultJson::Changed(Changed::Node { path }),
        };
        json.serialize(serializer)
    }
}

/// An operation of a transaction, and its place in the document. It is displayed as `else[2]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Place<'a> {
    /// Whether it is in `else`, and not in `operations`.
    pub is_in_else: bool,
    /// The position in that list, from 0.
    pub index: usize,
    /// The value of its key `op`.
    pub op: &'static str,
    pub path: &'a str,
    /// Whether it creates an ephemeral node.
    pub is_ephemeral: bool,
}

/// Returns the operations of a transaction, in the order in which the index of a refusal counts them.
pub fn places(operation: &Operation) -> Vec<Place<'_>> {
    if let Operation::Multi(operations) = operation {
        let operations = operations.iter().enumerate();
        return Vec::from_iter(operations.map(|(index, it)| Place::tree(false, index, it)));
    }
    let Some(txn) = conditional(operation) else {
        return Vec::new();
    };
    let mut places = Vec::new();
    for (is_in_else, steps) in [(false, &txn.then), (true, &txn.otherwise)] {
        places.extend(steps.iter().enumerate().map(|(index, step)| match step {
            Step::Tree(operation) => Place::tree(is_in_else, index, operation),
            Step::Put(put) => Place::new(is_in_else, index, "put", &put.path),
            Step::Get { path } => Place::new(is_in_else, index, "get", path),
        }));
    }
    places
}

impl<'a> Place<'a> {
    fn new(is_in_else: bool, index: usize, op: &'static str, path: &'a str) -> Self {
        Self {
            is_in_else,
            index,
            op,
            path,
            is_ephemeral: false,
        }
    }

    fn tree(is_in_else: bool, index: usize, operation: &'a TreeOperation) -> Self {
        let op = match operation {
            TreeOperation::Check { .. } => "check",
            TreeOperation::Set { .. } => "set",
            TreeOperation::Write(write) if matches!(write.mode, WriteMode::Set { .. }) => "set",
            TreeOperation::Create { .. } | TreeOperation::Write(_) => "create",
            TreeOperation::Delete { .. } => "delete",
        };
        Self {
            is_ephemeral: matches!(operation, TreeOperation::Create { kind, .. } if kind.ephemeral),
            ..Self::new(is_in_else, index, op, operation.path())
        }
    }
}

impl fmt::Display for Place<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = match self.is_in_else {
            true => "else",
            false => "operations",
        };
        write!(f, "{list}[{}]", self.index)
    }
}
