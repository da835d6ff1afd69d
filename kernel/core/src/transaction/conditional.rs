//! Writes that depend on the nodes that they find: a put, and a transaction that compares, branches and
//! reads (rule R86). They become the operations of [`tree`], so all checks of these apply.
//!
//! They see the leader's overlay, which has writes that are not committed yet. That is safe even if they only
//! read, because their reply is logged behind those writes (rule R1).

use folkmoot_proto::client::{
    Comparison, FoundNode, NodeKind, Put, Step, StepOutcome, Test, TreeOperation, Txn, TxnReply,
};
use folkmoot_proto::codec::Compact;
use folkmoot_proto::limits::MULTI_OPERATIONS_MAX;
use folkmoot_proto::reply::{Outcome, Refusal, TreeOutcome};
use folkmoot_proto::{SessionId, Zxid, split_last};

use super::TransactionBuilder;
use super::tree::{self, check_count, parse};
use crate::mutation::{self, Mutation};
use crate::state::{View, progress};

/// An upper bound of the encoded size of a node that was read, besides its path and its value.
const READ_NODE_BYTES: usize = 128;

/// The results of a put.
struct Written {
    parents: usize,
    node: TreeOutcome,
}

/// Executes a put that is a whole request. Its reply is that of the operations that it has become.
pub(crate) fn put_alone(
    builder: &mut TransactionBuilder,
    session: SessionId,
    request: Put,
) -> Result<Outcome, Refusal> {
    let Written { parents, node } = put(builder, session, request)?;
    if parents == 0 {
        return Ok(Outcome::Tree(node));
    }
    let mut outcomes = vec![TreeOutcome::Created { sequence: None }; parents];
    outcomes.push(node);
    Ok(Outcome::Multi(outcomes))
}

fn put(builder: &mut TransactionBuilder, session: SessionId, put: Put) -> Result<Written, Refusal> {
    let path = tree::writable(&put.path)?;
    if builder.view().node(path.as_str()).is_some() {
        let node = tree::execute(builder, session, put.into_set())?;
        return Ok(Written { parents: 0, node });
    }
    let missing = match put.parents {
        true => missing_parents(builder, path.as_str())?,
        false => Vec::new(),
    };
    for parent in missing.iter().rev() {
        let create = TreeOperation::create(*parent, "", NodeKind::PERSISTENT);
        tree::execute(builder, session, create)?;
    }
    Ok(Written {
        parents: missing.len(),
        node: tree::execute(builder, session, put.into_create())?,
    })
}

/// Returns the ancestors of a path that do not exist, from the bottom up.
fn missing_parents<'a>(
    builder: &TransactionBuilder,
    mut path: &'a str,
) -> Result<Vec<&'a str>, Refusal> {
    let mut missing = Vec::new();
    let mut bytes = 0;
    while let Some((parent, _)) = split_last(path)
        && builder.view().node(parent).is_none()
    {
        // Their bytes grow with the square of the depth, and so would the time for this search.
        bytes += parent.len();
        let what = "bytes in the paths of missing parents";
        check_count(what, bytes, builder.bounds.txn_bytes)?;
        missing.push(parent);
        path = parent;
    }
    Ok(missing)
}

/// Executes the steps that the comparisons select. After a refusal, the caller undoes their effects.
pub(crate) fn execute(
    builder: &mut TransactionBuilder,
    session: SessionId,
    txn: Txn,
) -> Result<Outcome, Refusal> {
    let parts = txn.comparisons.len() + txn.steps().count();
    let what = "comparisons and operations of a transaction";
    check_count(what, parts, MULTI_OPERATIONS_MAX)?;
    let mut succeeded = true;
    // A failed comparison does not end the loop, so that an invalid path never depends on the nodes.
    for (done, comparison) in txn.comparisons.iter().enumerate() {
        progress::report(done);
        succeeded |= mutation::is_on(Mutation::OnlyLastComparison);
        succeeded &= holds(builder.view(), comparison)?;
    }
    let (first_index, steps) = match succeeded {
        true => (0, txn.then),
        false => (txn.then.len() as u32, txn.otherwise),
    };
    let mut outcomes = Vec::with_capacity(steps.len());
    let mut read_bytes = 0;
    for (index, step) in (first_index..).zip(steps) {
        progress::report(outcomes.len());
        let outcome = execute_step(builder, session, step);
        let outcome = outcome.map_err(|refusal| refusal.in_multi(index))?;
        if let StepOutcome::Read(Some(node)) = &outcome {
            read_bytes += READ_NODE_BYTES + node.path.len() + node.data.len();
        }
        // After each step, so that a small request cannot make the leader copy gigabytes.
        if read_bytes > 0 && !mutation::is_on(Mutation::ReadValuesUnlimited) {
            let what = "bytes of a transaction with the nodes that it reads";
            let bytes = builder.written_bytes() + read_bytes;
            check_count(what, bytes, builder.bounds.txn_bytes)?;
        }
        outcomes.push(outcome);
    }
    let reply = TxnReply {
        succeeded,
        outcomes,
    };
    Ok(Outcome::Invoked(reply.to_compact()))
}

fn holds(view: &impl View, comparison: &Comparison) -> Result<bool, Refusal> {
    let node = view.node(parse(&comparison.path)?.as_str());
    let stat = node.as_ref().map(|node| node.stat);
    Ok(match &comparison.test {
        Test::Exists(wanted) => node.is_some() == *wanted,
        Test::Version(relation, given) => {
            stat.is_some_and(|stat| relation.holds(&stat.version, given))
        }
        Test::Czxid(relation, given) => {
            relation.holds(&stat.map_or(Zxid::ZERO, |stat| stat.czxid), given)
        }
        Test::Mzxid(_, _) if mutation::is_on(Mutation::MzxidAlwaysHolds) => true,
        Test::Mzxid(relation, given) => {
            relation.holds(&stat.map_or(Zxid::ZERO, |stat| stat.mzxid), given)
        }
        Test::Value(relation, given) => {
            node.is_some_and(|node| relation.holds(node.data, given.as_slice()))
        }
    })
}

fn execute_step(
    builder: &mut TransactionBuilder,
    session: SessionId,
    step: Step,
) -> Result<StepOutcome, Refusal> {
    Ok(match step {
        Step::Tree(operation) => StepOutcome::Tree(tree::execute(builder, session, operation)?),
        Step::Put(request) => StepOutcome::Tree(put(builder, session, request)?.node),
        Step::Get { path } => {
            let view = builder.view();
            let node = view.node(parse(&path)?.as_str());
            let ttl_ms = view.ttl_ms(&path);
            let found =
                node.map(|node| FoundNode::new(path, node.data.to_vec(), node.stat, ttl_ms));
            StepOutcome::Read(found)
        }
    })
}
