//! A put and a transaction that compares, branches and reads have the reply and the effects that a second
//! evaluation on the oracle's tree gives (rule R86). That evaluation shares no code with the kernel.

mod model;

use std::collections::BTreeMap;

use folkmoot_proto::access::Right;
use folkmoot_proto::batch::{Origin, Txn as Logged};
use folkmoot_proto::client::{
    ChangeKind, KernelOperation, Operation, Put, Request, Step, StepOutcome, Txn, TxnReply,
};
use folkmoot_proto::codec::Compact as _;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::reply::{Outcome, Refusal, Reply, TreeOutcome};
use folkmoot_proto::{ErrorKind, NodePath, Zxid};

use self::model::{Model, Obstacles};
use crate::oracle::Oracle;
use crate::oracle::tree::NodeAt;
use crate::seen::Event;
use crate::violation::{Checked, Violation, violation};

/// The refusals that the model cannot predict. They depend on rights, guards, limits and the feature level.
const OUTSIDE_MODEL: [ErrorKind; 7] = [
    ErrorKind::AccessDenied,
    ErrorKind::DiskFull,
    ErrorKind::GuardFailed,
    ErrorKind::MemoryFull,
    ErrorKind::QuotaExceeded,
    ErrorKind::TooLarge,
    ErrorKind::Rejected,
];

/// The nodes that a request must leave behind. `None` is a deleted one.
#[derive(Debug, Default)]
pub(crate) struct Expected {
    nodes: BTreeMap<String, Option<NodeAt>>,
    pub(crate) event: Option<Event>,
}

/// Checks `logged`, which answers `request` and is about to be applied.
pub(crate) fn check(
    oracle: &Oracle,
    zxid: Zxid,
    logged: &Logged,
    request: &Request,
) -> Result<Expected, Violation> {
    let (Some(origin), Operation::Kernel(operation)) = (&logged.origin, &request.operation) else {
        return Ok(Expected::default());
    };
    let mut model = Model::new(oracle, zxid, origin.session);
    let checked = match &**operation {
        KernelOperation::Put(put) => check_put(&mut model, put, &origin.reply),
        KernelOperation::Txn(_) if is_denied(oracle, origin, request) => Ok(None),
        KernelOperation::Txn(txn) => check_txn(&mut model, txn, &origin.reply),
        _ => return Ok(Expected::default()),
    };
    let wrong = |what: String| {
        violation!(
            "conditional",
            "zxid {zxid}: {request:?} has {logged:?}, but {what}"
        )
    };
    let event = checked.map_err(wrong)?;
    // `truthful` checks that a refusal has no effects.
    if origin.reply.is_err() {
        let nodes = BTreeMap::new();
        return Ok(Expected { nodes, event });
    }
    let changes = Vec::from_iter(logged.effects.iter().filter_map(change));
    if changes != model.changes {
        return Err(wrong(format!("its changes are {:?}", model.changes)));
    }
    let nodes = model.nodes;
    Ok(Expected { nodes, event })
}

impl Expected {
    /// Checks the tree after the transaction.
    pub(crate) fn check_applied(&self, oracle: &Oracle) -> Checked {
        let facts = |node: &NodeAt| {
            let stamps = (node.czxid, node.mzxid, node.version);
            (stamps, node.data.clone(), node.owner, node.attributes.life)
        };
        for (path, expected) in &self.nodes {
            let node = oracle.tree.now(path);
            if node.map(facts) != expected.as_ref().map(facts) {
                return Err(violation!(
                    "conditional",
                    "zxid {} leaves {node:?} at {path} instead of {expected:?}",
                    oracle.zxid
                ));
            }
        }
        Ok(())
    }
}

fn change(effect: &Effect) -> Option<(ChangeKind, String)> {
    match effect {
        Effect::CreateNode { path, .. } => Some((ChangeKind::Created, path.clone())),
        Effect::SetNode { path, .. } => Some((ChangeKind::Set, path.clone())),
        Effect::DeleteNode { path, .. } => Some((ChangeKind::Deleted, path.clone())),
        _ => None,
    }
}

/// Returns whether a step was refused for a missing right, before any comparison. `access::writes` checks
/// that. The creation of an existing ancestor of a grant is refused as if the identity had the right.
fn is_denied(oracle: &Oracle, origin: &Origin, request: &Request) -> bool {
    let Err(Refusal::MultiRefused { index, code, .. }) = &origin.reply else {
        return false;
    };
    let identity = &oracle.credential(origin.session).identity;
    let is_masked = |path: &str| {
        let may_write = oracle.documents.now().permits(identity, Right::Write, path);
        !may_write && oracle.tree.exists(path)
    };
    let path = path_of_step(&request.operation, *index);
    code == ErrorKind::AccessDenied.code()
        || (code == ErrorKind::NodeExists.code() && path.is_some_and(is_masked))
}

/// Returns the path of the part of a `multi` or a transaction that has this index.
pub(super) fn path_of_step(operation: &Operation, index: u32) -> Option<&str> {
    match operation {
        Operation::Multi(operations) => Some(operations.get(index as usize)?.path()),
        Operation::Kernel(operation) => match &**operation {
            KernelOperation::Txn(txn) => txn.steps().nth(index as usize).map(Step::path),
            _ => None,
        },
        _ => None,
    }
}

/// Checks that a refusal names one of the obstacles, or one that the model cannot see.
fn check_refusal(code: &str, obstacles: &Obstacles) -> Result<(), String> {
    let mut possible = obstacles.iter().chain(&OUTSIDE_MODEL);
    match possible.any(|kind| kind.code() == code) {
        true => Ok(()),
        false => Err(format!("its obstacles are {obstacles:?}")),
    }
}

fn check_put(model: &mut Model<'_>, put: &Put, reply: &Reply) -> Result<Option<Event>, String> {
    let (outcome, written) = match (reply, model.put(put)) {
        (Ok(outcome), Ok(written)) => (outcome, written),
        (Ok(_), Err(obstacles)) => return Err(format!("its obstacles are {obstacles:?}")),
        (Err(refusal), result) => {
            let obstacles = result.err().unwrap_or_default();
            return check_refusal(refusal.code(), &obstacles).map(|()| None);
        }
    };
    let parents = model.changes.len() - 1;
    let expected = match parents {
        0 => Outcome::Tree(written),
        _ => Outcome::Multi(vec![written; parents + 1]),
    };
    match *outcome == expected {
        true => Ok((parents > 0).then_some(Event::ParentsCreated)),
        false => Err(format!("its outcome is {expected:?}")),
    }
}

fn check_txn(model: &mut Model<'_>, txn: &Txn, reply: &Reply) -> Result<Option<Event>, String> {
    let mut compared = txn.comparisons.iter();
    let has_bad_path = compared.any(|comparison| NodePath::check(&comparison.path).is_err());
    let succeeded = (txn.comparisons.iter()).all(|comparison| model.holds(comparison));
    let (first_index, steps) = match succeeded {
        true => (0, &txn.then),
        false => (txn.then.len(), &txn.otherwise),
    };
    match reply {
        Ok(_) | Err(Refusal::MultiRefused { .. }) if has_bad_path => {
            Err("a comparison has an invalid path".to_owned())
        }
        Ok(Outcome::Invoked(reply)) => {
            let reply = TxnReply::from_compact(reply).map_err(|error| error.to_string())?;
            if reply.succeeded != succeeded || reply.outcomes.len() != steps.len() {
                return Err(format!(
                    "its steps are {steps:?}, and not those of {reply:?}"
                ));
            }
            for (step, outcome) in steps.iter().zip(&reply.outcomes) {
                check_step(model, step, outcome)?;
            }
            Ok(None)
        }
        Ok(_) => Err("that is no reply to a transaction".to_owned()),
        Err(Refusal::MultiRefused { index, code, .. }) => {
            let place = (*index as usize).checked_sub(first_index);
            let executed = place.and_then(|place| steps.get(..=place));
            let Some([earlier @ .., refused]) = executed else {
                return Err(format!("its steps are {steps:?}"));
            };
            check_refused_step(model, earlier, refused, code)
        }
        Err(refusal) => {
            let obstacles = Vec::from_iter(has_bad_path.then_some(ErrorKind::BadPath));
            check_refusal(refusal.code(), &obstacles).map(|()| None)
        }
    }
}

fn check_step(model: &mut Model<'_>, step: &Step, outcome: &StepOutcome) -> Result<(), String> {
    let sequence = match outcome {
        StepOutcome::Tree(TreeOutcome::Created { sequence }) => *sequence,
        _ => None,
    };
    let written = model.execute(step, sequence);
    let written =
        written.map_err(|obstacles| format!("{step:?} has the obstacles {obstacles:?}"))?;
    let is_true = match (outcome, &written) {
        (StepOutcome::Tree(outcome), Some(written)) => outcome == written,
        (StepOutcome::Read(found), None) => model.finds(step.path(), found.as_ref()),
        _ => false,
    };
    match is_true {
        true => Ok(()),
        false => Err(format!(
            "{step:?} has {outcome:?} instead of {written:?}, with the node {:?}",
            model.node(step.path())
        )),
    }
}

fn check_refused_step(
    model: &mut Model<'_>,
    earlier: &[Step],
    refused: &Step,
    code: &str,
) -> Result<Option<Event>, String> {
    for step in earlier {
        if let Err(obstacles) = model.execute(step, None) {
            return Err(format!("{step:?} has the obstacles {obstacles:?}"));
        }
    }
    let event = (!model.changes.is_empty()).then_some(Event::StepsUndone);
    let mut obstacles = model.execute(refused, None).err().unwrap_or_default();
    if model.has_guessed_number {
        obstacles.push(ErrorKind::NodeExists);
    }
    check_refusal(code, &obstacles).map(|()| event)
}
