//! The conversions of transactions, and of their results.

use folkmoot_client as client;
use folkmoot_client::{
    Compare, Guard, Multi, MultiResult, NodeKind, Relation, StepOutcome, TreeOutcome, Txn,
    TxnResult, Zxid,
};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

use crate::error::duration;
use crate::nodes::{self, Found};

/// An operation of a transaction: the class `Step` of `folkmoot._steps`.
#[derive(FromPyObject)]
pub(crate) struct Step {
    kind: String,
    path: String,
    data: Vec<u8>,
    version: Option<u64>,
    ephemeral: bool,
    sequential: bool,
    parents: bool,
    ttl: Option<f64>,
}

/// The class `Comparison` of `folkmoot._steps`.
#[derive(FromPyObject)]
pub(crate) struct Comparison {
    kind: String,
    path: String,
    relation: String,
    number: u64,
    data: Vec<u8>,
}

/// The path that an operation has created, the version that it has set, and the node that it has
/// read.
type Outcome = (Option<String>, Option<u64>, Option<Found>);

/// Whether the comparisons have held, the zxid, and the outcome of each executed operation.
type Committed = (bool, u64, Vec<Outcome>);

pub(crate) fn guard((path, token): (String, u64)) -> Guard {
    let token = Zxid(token);
    Guard { path, token }
}

impl Step {
    fn node_kind(&self) -> NodeKind {
        NodeKind {
            ephemeral: self.ephemeral,
            sequential: self.sequential,
        }
    }

    fn append_to(self, multi: Multi) -> PyResult<Multi> {
        let ttl = self.ttl.map(duration).transpose()?;
        let node = self.node_kind();
        let path = &self.path;
        Ok(match (self.kind.as_str(), ttl) {
            ("create", Some(ttl)) => multi.create_with_ttl(path, self.data, node, ttl),
            ("create", None) => multi.create(path, self.data, node),
            ("set-ttl", _) => multi.set_with_ttl(path, self.data, self.version, ttl),
            ("set", _) => multi.set(path, self.data, self.version),
            ("delete", _) => multi.delete(path, self.version),
            ("check", _) => multi.check(path, self.version),
            (other, _) => return Err(PyValueError::new_err(format!("{other} is no operation"))),
        })
    }

    fn convert(self) -> PyResult<client::Step> {
        let ttl = self.ttl.map(duration).transpose()?;
        let node = self.node_kind();
        let path = &self.path;
        Ok(match (self.kind.as_str(), ttl) {
            ("create", Some(ttl)) => client::Step::create_with_ttl(path, self.data, node, ttl),
            ("create", None) => client::Step::create(path, self.data, node),
            ("set-ttl", _) => client::Step::set_with_ttl(path, self.data, self.version, ttl),
            ("set", _) => client::Step::set(path, self.data, self.version),
            ("delete", _) => client::Step::delete(path, self.version),
            ("check", _) => client::Step::check(path, self.version),
            ("put", _) => client::Step::put_with(nodes::put(path, self.data, self.parents, ttl)),
            ("get", _) => client::Step::get(path),
            (other, _) => return Err(PyValueError::new_err(format!("{other} is no operation"))),
        })
    }
}

impl Comparison {
    fn convert(self) -> PyResult<Compare> {
        let relation = match self.relation.as_str() {
            "equal" => Relation::Equal,
            "not-equal" => Relation::NotEqual,
            "less" => Relation::Less,
            "greater" => Relation::Greater,
            other => return Err(PyValueError::new_err(format!("{other} is no relation"))),
        };
        let path = &self.path;
        Ok(match self.kind.as_str() {
            "exists" => Compare::exists(path),
            "missing" => Compare::missing(path),
            "version" => Compare::version_is(path, relation, self.number),
            "mzxid" => Compare::mzxid_is(path, relation, Zxid(self.number)),
            "czxid" => Compare::czxid_is(path, relation, Zxid(self.number)),
            "data" => Compare::value_is(path, relation, self.data),
            other => return Err(PyValueError::new_err(format!("{other} is no comparison"))),
        })
    }
}

/// Returns a transaction that every release executes.
pub(crate) fn multi(steps: Vec<Step>, guards: Vec<(String, u64)>) -> PyResult<Multi> {
    let guards = guards.into_iter().map(guard);
    let mut multi = guards.fold(Multi::new(), Multi::guard);
    for step in steps {
        multi = step.append_to(multi)?;
    }
    Ok(multi)
}

pub(crate) fn txn(
    comparisons: Vec<Comparison>,
    then: Vec<Step>,
    otherwise: Vec<Step>,
    guards: Vec<(String, u64)>,
) -> PyResult<Txn> {
    let guards = guards.into_iter().map(guard);
    let mut txn = guards.fold(Txn::new(), Txn::guard);
    for comparison in comparisons {
        txn = txn.when(comparison.convert()?);
    }
    for step in then {
        txn = txn.then(step.convert()?);
    }
    for step in otherwise {
        txn = txn.otherwise(step.convert()?);
    }
    Ok(txn)
}

pub(crate) fn committed(result: &MultiResult) -> Committed {
    let outcomes = result.outcomes.iter().enumerate();
    let outcomes = outcomes.map(|(index, outcome)| match outcome {
        TreeOutcome::Set { version } => (None, Some(*version), None),
        _ => (result.created(index), None, None),
    });
    (true, result.zxid.0, outcomes.collect())
}

pub(crate) fn executed(result: &TxnResult) -> Committed {
    let outcomes = result.outcomes.iter().enumerate();
    let outcomes = outcomes.map(|(index, outcome)| match outcome {
        StepOutcome::Tree(TreeOutcome::Set { version }) => (None, Some(*version), None),
        StepOutcome::Read(node) => (None, None, node.clone().map(nodes::found)),
        _ => (result.created(index), None, None),
    });
    (result.succeeded, result.zxid.0, outcomes.collect())
}
