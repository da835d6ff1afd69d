//! After a successful write, the nodes that it names are as it has asked, and it has changed no
//! other node (rule R6). This covers a `multi`, times to live, ZooKeeper's writes and imports.

use std::collections::BTreeMap;

use folkmoot_proto::Zxid;
use folkmoot_proto::batch::Txn;
use folkmoot_proto::client::{KernelOperation, Operation, Request, TreeOperation};
use folkmoot_proto::effect::Effect;
use folkmoot_proto::reply::{Outcome, TreeOutcome};
use folkmoot_proto::zookeeper::{AclEntry, Life, WriteOperation, Written};

use crate::oracle::Oracle;
use crate::oracle::tree::NodeAt;
use crate::violation::{Checked, violation};

/// The demands of a request on a node. `None` is no demand.
#[derive(Debug, Default)]
struct Wanted {
    is_deleted: bool,
    data: Option<Vec<u8>>,
    acl: Option<Vec<AclEntry>>,
    ttl_ms: Option<Option<u64>>,
}

impl Wanted {
    const DELETED: Self = Self {
        is_deleted: true,
        data: None,
        acl: None,
        ttl_ms: None,
    };

    fn new(data: Option<&[u8]>, acl: &[AclEntry], life: Option<Life>) -> Self {
        Self {
            is_deleted: false,
            data: Some(data.unwrap_or_default().to_vec()),
            acl: Some(acl.to_vec()),
            ttl_ms: life.map(ttl_of),
        }
    }

    fn is_met_by(&self, node: Option<&NodeAt>) -> bool {
        let Some(node) = node else {
            return self.is_deleted;
        };
        !self.is_deleted
            && self.data.as_ref().is_none_or(|data| *data == node.data)
            && (self.acl.as_ref()).is_none_or(|acl| *acl == node.attributes.acl)
            && (self.ttl_ms).is_none_or(|ttl_ms| ttl_ms == ttl_of(node.attributes.life))
    }
}

pub(crate) fn ttl_of(life: Life) -> Option<u64> {
    match life {
        Life::TimeToLive { millis } => Some(millis),
        Life::Unlimited | Life::Container => None,
    }
}

#[derive(Debug, Default)]
struct Nodes(BTreeMap<String, Wanted>);

impl Nodes {
    fn put(&mut self, path: impl Into<String>, wanted: Wanted) {
        self.0.insert(path.into(), wanted);
    }

    fn of(&mut self, path: &str) -> &mut Wanted {
        self.0.entry(path.to_owned()).or_default()
    }

    fn tree(&mut self, operation: &TreeOperation, outcome: &TreeOutcome) {
        let path = match outcome {
            TreeOutcome::Created {
                sequence: Some(number),
            } => format!("{}{number:020}", operation.path()),
            _ => operation.path().to_owned(),
        };
        match operation {
            TreeOperation::Check { .. } => {}
            TreeOperation::Create { data, .. } => {
                self.put(path, Wanted::new(Some(data), &[], Some(Life::Unlimited)));
            }
            TreeOperation::Set { data, .. } => self.of(&path).data = Some(data.clone()),
            TreeOperation::Delete { .. } => self.put(path, Wanted::DELETED),
            TreeOperation::Write(write) => {
                let wanted = self.of(&path);
                wanted.is_deleted = false;
                (wanted.data, wanted.ttl_ms) = (Some(write.data.clone()), Some(write.ttl_ms));
            }
        }
    }

    fn zookeeper(&mut self, operation: &WriteOperation, result: &Written) {
        match operation {
            WriteOperation::Create(new) | WriteOperation::Copy(new) => {
                let path = match result {
                    Written::Created {
                        sequence: Some(number),
                        ..
                    } => format!("{}{:010}", new.path, number.cast_signed()),
                    _ => new.path.clone(),
                };
                self.put(
                    path,
                    Wanted::new(new.data.as_deref(), &new.acl, Some(new.life)),
                );
            }
            WriteOperation::Delete { path, .. } => self.put(path, Wanted::DELETED),
            WriteOperation::Set { path, data, .. } => {
                self.of(path).data = Some(data.clone().unwrap_or_default());
            }
            WriteOperation::SetAcl { path, acl, .. } => self.of(path).acl = Some(acl.clone()),
            WriteOperation::CountChildren { path, .. } => drop(self.of(path)),
            WriteOperation::Check { .. } | WriteOperation::Refused(_) => {}
        }
    }
}

/// Checks `txn`, which answers `request` and has just been applied.
pub(crate) fn check(oracle: &Oracle, zxid: Zxid, txn: &Txn, request: &Request) -> Checked {
    let Some(Ok(outcome)) = txn.origin.as_ref().map(|origin| &origin.reply) else {
        return Ok(());
    };
    let mut nodes = Nodes::default();
    match (&request.operation, outcome) {
        (Operation::Tree(operation), Outcome::Tree(outcome)) => nodes.tree(operation, outcome),
        (Operation::Multi(operations), Outcome::Multi(outcomes)) => {
            for (operation, outcome) in operations.iter().zip(outcomes) {
                nodes.tree(operation, outcome);
            }
        }
        (Operation::ZooKeeper(write), Outcome::Written(results)) => {
            for (operation, result) in write.operations.iter().zip(results) {
                nodes.zookeeper(operation, result);
            }
        }
        (Operation::Kernel(operation), _) => match &**operation {
            KernelOperation::ImportCopy(copied) => {
                for node in copied {
                    let wanted = Wanted::new(node.data.as_deref(), &node.acl, node.life);
                    nodes.put(&node.path, wanted);
                }
            }
            KernelOperation::ImportRemove(paths) => {
                for path in paths.iter().filter(|of| !oracle.tree.has_children(of)) {
                    nodes.put(path, Wanted::DELETED);
                }
            }
            _ => return Ok(()),
        },
        _ => return Ok(()),
    }
    let changes_other = |effect: &Effect| match effect {
        Effect::CreateNode { path, .. }
        | Effect::SetNode { path, .. }
        | Effect::DeleteNode { path, .. }
        | Effect::SetAttributes { path, .. }
        | Effect::SetHistory { path, .. } => !nodes.0.contains_key(path),
        _ => false,
    };
    let is_met = |(path, wanted): (&String, &Wanted)| wanted.is_met_by(oracle.tree.now(path));
    if nodes.0.iter().all(is_met) && !txn.effects.iter().any(changes_other) {
        return Ok(());
    }
    Err(violation!(
        "written",
        "zxid {zxid}: {request:?} asks for {nodes:?}, but has {txn:?}"
    ))
}
