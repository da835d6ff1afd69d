//! Executes the steps of one request on top of the oracle's tree.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use folkmoot_proto::client::{
    ChangeKind, Comparison, FoundNode, NewTtl, NodeKind, Put, Relation, Step, Test, TreeOperation,
    WriteMode,
};
use folkmoot_proto::limits::TTL_MS_MAX;
use folkmoot_proto::reply::TreeOutcome;
use folkmoot_proto::zookeeper::Life;
use folkmoot_proto::{ErrorKind, NodePath, SessionId, Zxid};

use crate::invariants::selections::is_node;
use crate::oracle::Oracle;
use crate::oracle::tree::{NodeAt, ancestors, is_kernels};

/// All reasons to refuse a step. The kernel may name any of them.
pub(super) type Obstacles = Vec<ErrorKind>;

pub(super) struct Model<'a> {
    oracle: &'a Oracle,
    zxid: Zxid,
    session: SessionId,
    /// The nodes that the steps have changed. `None` is a deleted one.
    pub(super) nodes: BTreeMap<String, Option<NodeAt>>,
    pub(super) changes: Vec<(ChangeKind, String)>,
    /// Whether a sequential node has got a number that may not be the kernel's. A refusal does not have the
    /// real one, whose name can be taken.
    pub(super) has_guessed_number: bool,
}

/// Fails with the obstacles whose conditions hold.
fn refuse_if(conditions: &[(bool, ErrorKind)]) -> Result<(), Obstacles> {
    let holding = conditions.iter().filter(|(holds, _)| *holds);
    let obstacles: Obstacles = holding.map(|(_, kind)| *kind).collect();
    match obstacles.is_empty() {
        true => Ok(()),
        false => Err(obstacles),
    }
}

fn check_path(path: &str) -> Result<(), Obstacles> {
    refuse_if(&[(NodePath::check(path).is_err(), ErrorKind::BadPath)])
}

fn check_writable(path: &str) -> Result<(), Obstacles> {
    check_path(path)?;
    refuse_if(&[(is_kernels(path), ErrorKind::Reserved)])
}

fn is_related(relation: Relation, order: Ordering) -> bool {
    match order {
        Ordering::Less => matches!(relation, Relation::Less | Relation::NotEqual),
        Ordering::Equal => relation == Relation::Equal,
        Ordering::Greater => matches!(relation, Relation::Greater | Relation::NotEqual),
    }
}

impl<'a> Model<'a> {
    pub(super) fn new(oracle: &'a Oracle, zxid: Zxid, session: SessionId) -> Self {
        Self {
            oracle,
            zxid,
            session,
            nodes: BTreeMap::new(),
            changes: Vec::new(),
            has_guessed_number: false,
        }
    }

    pub(super) fn node(&self, path: &str) -> Option<&NodeAt> {
        match self.nodes.get(path) {
            Some(changed) => changed.as_ref(),
            None => self.oracle.tree.now(path),
        }
    }

    fn count_children(&self, path: &str) -> usize {
        let before = self.oracle.tree.children_at(path, self.oracle.zxid);
        let is_unchanged = |name: &&String| !self.nodes.contains_key(&format!("{path}/{name}"));
        let changed = self.nodes.iter();
        let changed =
            changed.filter(|(child, node)| node.is_some() && ancestors(child).last() == Some(path));
        before.iter().filter(is_unchanged).count() + changed.count()
    }

    pub(super) fn holds(&self, Comparison { path, test }: &Comparison) -> bool {
        match (test, self.node(path)) {
            (Test::Exists(wanted), node) => node.is_some() == *wanted,
            (Test::Version(..) | Test::Value(..), None) => false,
            (Test::Czxid(relation, given) | Test::Mzxid(relation, given), None) => {
                is_related(*relation, Zxid::ZERO.cmp(given))
            }
            (Test::Version(relation, given), Some(node)) => {
                is_related(*relation, node.version.cmp(given))
            }
            (Test::Czxid(relation, given), Some(node)) => {
                is_related(*relation, node.czxid.cmp(given))
            }
            (Test::Mzxid(relation, given), Some(node)) => {
                is_related(*relation, node.mzxid.cmp(given))
            }
            (Test::Value(relation, given), Some(node)) => {
                is_related(*relation, node.data.cmp(given))
            }
        }
    }

    /// Returns whether a read of a path has this result.
    pub(super) fn finds(&self, path: &str, found: Option<&FoundNode>) -> bool {
        match (found, self.node(path)) {
            (Some(found), Some(node)) => {
                found.path == path && is_node(found, node, self.count_children(path), usize::MAX)
            }
            (found, node) => found.is_none() && node.is_none(),
        }
    }

    /// Executes a step, and returns its outcome unless it is a read. A sequential node gets the number
    /// `sequence`, because the oracle has no counters.
    pub(super) fn execute(
        &mut self,
        step: &Step,
        sequence: Option<u64>,
    ) -> Result<Option<TreeOutcome>, Obstacles> {
        match step {
            Step::Tree(operation) => self.tree(operation, sequence).map(Some),
            Step::Put(put) => self.put(put).map(Some),
            Step::Get { path } => check_path(path).map(|()| None),
        }
    }

    pub(super) fn put(&mut self, put: &Put) -> Result<TreeOutcome, Obstacles> {
        check_writable(&put.path)?;
        let written = self.set_or_create(put);
        match put.ttl {
            NewTtl::Keep => written,
            NewTtl::Remove => self.with_ttl(written, None),
            NewTtl::Millis(millis) => self.with_ttl(written, Some(millis)),
        }
    }

    fn set_or_create(&mut self, put: &Put) -> Result<TreeOutcome, Obstacles> {
        if self.node(&put.path).is_some() {
            return self.set(&put.path, &put.data, None);
        }
        for ancestor in ancestors(&put.path) {
            if put.parents && self.node(ancestor).is_none() {
                self.create(ancestor, &[], NodeKind::PERSISTENT, None)?;
            }
        }
        self.create(&put.path, &put.data, NodeKind::PERSISTENT, None)
    }

    fn tree(
        &mut self,
        operation: &TreeOperation,
        sequence: Option<u64>,
    ) -> Result<TreeOutcome, Obstacles> {
        match operation {
            TreeOperation::Check { path, expected } => {
                check_path(path)?;
                self.existing(path, *expected)?;
                Ok(TreeOutcome::Checked)
            }
            TreeOperation::Create { path, data, kind } => self.create(path, data, *kind, sequence),
            TreeOperation::Set {
                path,
                data,
                expected,
            } => self.set(path, data, *expected),
            TreeOperation::Delete { path, expected } => self.delete(path, *expected),
            TreeOperation::Write(write) => {
                let written = match write.mode {
                    WriteMode::Create(kind) => {
                        self.create(&write.path, &write.data, kind, sequence)
                    }
                    WriteMode::Restore => {
                        self.create(&write.path, &write.data, NodeKind::PERSISTENT, None)
                    }
                    WriteMode::Set { expected } => self.set(&write.path, &write.data, expected),
                };
                self.with_ttl(written, write.ttl_ms)
            }
        }
    }

    fn existing(&self, path: &str, expected: Option<u64>) -> Result<&NodeAt, Obstacles> {
        let node = self.node(path).ok_or_else(|| vec![ErrorKind::NoNode])?;
        let is_other_version = expected.is_some_and(|version| version != node.version);
        refuse_if(&[(is_other_version, ErrorKind::BadVersion)])?;
        Ok(node)
    }

    fn create(
        &mut self,
        path: &str,
        data: &[u8],
        kind: NodeKind,
        sequence: Option<u64>,
    ) -> Result<TreeOutcome, Obstacles> {
        self.has_guessed_number |= kind.sequential && sequence.is_none();
        let unused = u64::MAX - self.changes.len() as u64;
        let sequence = kind.sequential.then_some(sequence.unwrap_or(unused));
        let path = match sequence {
            Some(number) => format!("{path}{number:020}"),
            None => path.to_owned(),
        };
        check_writable(&path)?;
        // The root has no record. It exists, and is not ephemeral.
        let parent = ancestors(&path).last().map(|parent| self.node(parent));
        let is_below_ephemeral = parent.flatten().is_some_and(|node| node.owner.is_some());
        refuse_if(&[
            (matches!(parent, Some(None)), ErrorKind::NoParent),
            (is_below_ephemeral, ErrorKind::EphemeralParent),
            (self.node(&path).is_some(), ErrorKind::NodeExists),
        ])?;
        let node = NodeAt {
            czxid: self.zxid,
            mzxid: self.zxid,
            data: data.to_vec(),
            owner: kind.ephemeral.then_some(self.session),
            mtime: self.oracle.wall_time,
            ..NodeAt::default()
        };
        self.change(ChangeKind::Created, &path, Some(node));
        Ok(TreeOutcome::Created { sequence })
    }

    fn set(
        &mut self,
        path: &str,
        data: &[u8],
        expected: Option<u64>,
    ) -> Result<TreeOutcome, Obstacles> {
        check_writable(path)?;
        let before = self.existing(path, expected)?;
        let version = before.version + 1;
        let node = NodeAt {
            mzxid: self.zxid,
            version,
            data: data.to_vec(),
            mtime: self.oracle.wall_time,
            ..before.clone()
        };
        self.change(ChangeKind::Set, path, Some(node));
        Ok(TreeOutcome::Set { version })
    }

    fn delete(&mut self, path: &str, expected: Option<u64>) -> Result<TreeOutcome, Obstacles> {
        check_writable(path)?;
        let is_mount = self.oracle.mounted.contains_key(path);
        refuse_if(&[(is_mount, ErrorKind::Undeletable)])?;
        self.existing(path, expected)?;
        refuse_if(&[(self.count_children(path) > 0, ErrorKind::NotEmpty)])?;
        self.change(ChangeKind::Deleted, path, None);
        Ok(TreeOutcome::Deleted)
    }

    /// Sets or removes the time to live of the node that was just written.
    fn with_ttl(
        &mut self,
        written: Result<TreeOutcome, Obstacles>,
        ttl_ms: Option<u64>,
    ) -> Result<TreeOutcome, Obstacles> {
        if ttl_ms.is_some_and(|millis| millis == 0 || millis > TTL_MS_MAX) {
            let mut obstacles = written.err().unwrap_or_default();
            obstacles.push(ErrorKind::BadArguments);
            return Err(obstacles);
        }
        let outcome = written?;
        let (_, path) = self.changes.last().expect("the change of the write");
        let node = self.nodes.get_mut(path).and_then(Option::as_mut);
        let node = node.expect("the node that was written");
        let cannot_expire = node.owner.is_some() || self.oracle.mounted.contains_key(path);
        refuse_if(&[(ttl_ms.is_some() && cannot_expire, ErrorKind::BadArguments)])?;
        node.attributes.life = match ttl_ms {
            Some(millis) => Life::TimeToLive { millis },
            None if node.attributes.life == Life::Container => Life::Container,
            None => Life::Unlimited,
        };
        Ok(outcome)
    }

    fn change(&mut self, kind: ChangeKind, path: &str, node: Option<NodeAt>) {
        self.changes.push((kind, path.to_owned()));
        self.nodes.insert(path.to_owned(), node);
    }
}
