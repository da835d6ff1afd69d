//! `folkmoot delete`.
//!
//! A subtree is deleted from its leaves up, so that the rest is a valid tree at every moment. The nodes
//! of guards, with their parents, are all in the last transaction: no further one could succeed without them.

use folkmoot_client::{Guard, Refusal, Session, Step, WriteError, Zxid};
use folkmoot_core::state::is_within;
use folkmoot_core::state::kernel_nodes::is_reserved;
use folkmoot_proto::client::TreeOperation;
use futures_util::future::join_all;
use serde::Serialize;

use super::args::Delete;
use super::expected;
use super::subtree::{self, batches, operation_failure};
use crate::failure::{Code, Failure, no_node};
use crate::ui::progress::Progress;
use crate::ui::{Changed, Output, nodes};

/// The number of times that a subtree is read and deleted, while other clients add nodes to it.
const ROUNDS_MAX: usize = 10;

#[derive(Serialize)]
struct Deleted<'a> {
    path: &'a str,
    deleted: usize,
}

pub(super) async fn run(session: &Session, delete: &Delete, out: Output) -> Result<(), Failure> {
    let path = &delete.path;
    if !delete.recursive {
        return delete_one(session, delete, out).await;
    }
    let mut deletion = Deletion {
        session: &session.linearizable(),
        delete,
        deleted: 0,
        zxid: Zxid::ZERO,
        progress: Progress::new(),
    };
    let result = deletion.run().await;
    let (deleted, zxid) = (deletion.deleted, deletion.zxid);
    match result {
        Err(failure) if deleted > 0 => Err(failure.and(format!(
            "The command has deleted {}: repeat it for the rest",
            nodes(deleted)
        ))),
        Err(failure) => Err(failure),
        Ok(()) => {
            let text = format!("deleted {path}: {}", nodes(deleted));
            out.print_at(&text, zxid, Deleted { path, deleted })
        }
    }
}

async fn delete_one(session: &Session, delete: &Delete, out: Output) -> Result<(), Failure> {
    let path = &delete.path;
    let deleted = match delete.unchanged.expect_mzxid {
        Some(mzxid) => {
            let step = Step::delete(path, delete.expect);
            let written = expected::write(session, path, mzxid, step, out.format).await;
            written.map(|(zxid, _)| zxid)
        }
        None => (session.delete(path, delete.expect).await).map_err(Failure::from),
    };
    match deleted {
        Ok(zxid) => out.print_at(&format!("deleted {path}"), zxid, Changed::Node { path }),
        Err(failure) if failure.code == Code::NotEmpty => {
            Err(Code::NotEmpty.because(format!("{failure}, or add --recursive")))
        }
        Err(failure) => Err(failure),
    }
}

struct Deletion<'a> {
    session: &'a Session,
    delete: &'a Delete,
    deleted: usize,
    /// The last transaction.
    zxid: Zxid,
    progress: Progress,
}

impl Deletion<'_> {
    async fn run(&mut self) -> Result<(), Failure> {
        let (session, path) = (self.session, &self.delete.path);
        check_deletable(session, path).await?;
        let mut tree = subtree::paths(session, path).await?;
        let top = tree.czxid.ok_or_else(|| no_node(path))?;
        for _ in 0..ROUNDS_MAX {
            if self.delete_all(tree.paths).await? {
                return Ok(());
            }
            tree = subtree::paths(session, path).await?;
            if tree.czxid != Some(top) {
                // Another client has deleted the rest.
                self.zxid = tree.zxid;
                return Ok(());
            }
            check_deletable(session, path).await?;
        }
        let text = format!("other clients keep creating nodes below {path}: stop them first");
        Err(Code::NotEmpty.because(text))
    }

    /// Deletes these nodes, unless they have new children. Returns whether it has deleted the top.
    async fn delete_all(&mut self, all: Vec<String>) -> Result<bool, Failure> {
        let total = self.deleted + all.len();
        let deletion = |path: String| TreeOperation::delete(path, None);
        let guards = &self.delete.guards.guards;
        let mut operations: Vec<_> = all.into_iter().rev().map(deletion).collect();
        // The sort is stable, so each node stays after its children.
        operations.sort_by_key(|operation| ends_a_guard(operation, guards));
        let mut has_deleted_last = false;
        for batch in transactions(&operations, guards) {
            let mut parts = vec![batch];
            let results = match self.attempt(batch).await? {
                Some(zxid) => vec![Some(zxid)],
                None => {
                    parts = smallest_parts(batch, guards);
                    // These are in flight together, and take effect in their order.
                    let results = join_all(parts.iter().map(|part| self.attempt(part))).await;
                    results.into_iter().collect::<Result<_, _>>()?
                }
            };
            has_deleted_last = results.last().is_some_and(Option::is_some);
            for (part, result) in parts.iter().zip(results) {
                if let Some(zxid) = result {
                    (self.deleted, self.zxid) = (self.deleted + part.len(), zxid);
                }
            }
            let deleted = self.deleted;
            self.progress
                .show(|| format!("deleted {deleted} of {total} nodes"));
        }
        Ok(has_deleted_last)
    }

    /// Deletes nodes in one transaction. Returns `None` if other clients have changed the tree.
    async fn attempt(&self, batch: &[TreeOperation]) -> Result<Option<Zxid>, Failure> {
        let Delete {
            path,
            expect,
            guards,
            ..
        } = self.delete;
        let check = expect.map(|version| TreeOperation::check(path, Some(version)));
        let operations: Vec<_> = check.into_iter().chain(batch.iter().cloned()).collect();
        let guards: Vec<Guard> = guards.guards.clone();
        match subtree::execute(self.session, &operations, guards).await {
            Ok((zxid, _)) => Ok(Some(zxid)),
            Err(error) => match operation_failure(error) {
                failure if matches!(failure.code, Code::NoNode | Code::NotEmpty) => Ok(None),
                failure => Err(failure),
            },
        }
    }
}

/// Returns whether a deletion is that of a guard's node, or has to follow it.
fn ends_a_guard(deletion: &TreeOperation, guards: &[Guard]) -> bool {
    guards.iter().any(|it| is_within(&it.path, deletion.path()))
}

/// Divides deletions into transactions. Those that end a guard must be last, and stay together.
fn transactions<'a>(all: &'a [TreeOperation], guards: &[Guard]) -> Vec<&'a [TreeOperation]> {
    if batches(all).count() == 1 {
        return vec![all];
    }
    let (free, guarded) = all.split_at(all.partition_point(|it| !ends_a_guard(it, guards)));
    let parts = batches(free).chain([guarded]);
    parts.filter(|part| !part.is_empty()).collect()
}

/// Divides one of these transactions as far as its guards allow.
fn smallest_parts<'a>(batch: &'a [TreeOperation], guards: &[Guard]) -> Vec<&'a [TreeOperation]> {
    batch.chunk_by(|one, _| ends_a_guard(one, guards)).collect()
}

/// Refuses the subtrees whose top or whose mounts the cluster would keep, after all else is lost.
async fn check_deletable(session: &Session, path: &str) -> Result<(), Failure> {
    if let Err(error) = folkmoot_client::NodePath::check(path) {
        let path = path.to_owned();
        return Err(WriteError::Refused(Refusal::BadPath { path, error }).into());
    }
    if path == "/" {
        return Err(Code::Undeletable.because("/ cannot be deleted: name the subtrees one by one"));
    }
    if is_reserved(path) {
        let path = path.to_owned();
        return Err(WriteError::Refused(Refusal::Reserved { path }).into());
    }
    let mounts = session.mounts().await?;
    let mut mounts = mounts.iter().map(|mount| &mount.path);
    match mounts.find(|mount| is_within(mount, path) || is_within(path, mount)) {
        None => Ok(()),
        Some(mount) => Err(Code::Undeletable.because(format!(
            "the nodes of {mount} belong to its plugin: run `folkmoot mount remove {mount}` first"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_transaction_follows_the_deletion_of_a_guard() {
        let guards = [Guard {
            path: "/a/guard".to_owned(),
            token: Zxid(1),
        }];
        let deletions = |others: usize| {
            let paths = std::iter::repeat_n("/a/other", others).chain(["/a/guard", "/a"]);
            Vec::from_iter(paths.map(|path| TreeOperation::delete(path, None)))
        };
        let sizes = |parts: Vec<&[TreeOperation]>| Vec::from_iter(parts.iter().map(|it| it.len()));
        assert_eq!(sizes(transactions(&deletions(998), &guards)), [1000]);
        assert_eq!(sizes(transactions(&deletions(999), &guards)), [999, 2]);
        assert_eq!(sizes(transactions(&deletions(999), &[])), [1000, 1]);
        assert_eq!(sizes(smallest_parts(&deletions(2), &guards)), [1, 1, 2]);
        assert_eq!(sizes(smallest_parts(&deletions(2), &[])), [1; 4]);
    }
}
