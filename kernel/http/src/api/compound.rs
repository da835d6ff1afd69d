//! The writes that take several requests: deleting a subtree, and creating what is missing at a leader of
//! release 0.1.2 or an earlier one.
//!
//! They cannot have a number in a client's session. A number stands for one fixed transaction, and
//! a repetition would find another tree.

use axum::response::Response;
use folkmoot_admin::Code;
use folkmoot_client::{ReadError, ReadRefusal, Session};
use folkmoot_core::state::is_within;
use folkmoot_proto::client::{Guard, NodeKind, Operation, TreeOperation};
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::{ErrorKind, Zxid};
use futures_util::{StreamExt as _, stream};
use serde::Serialize;

use super::caller::Caller;
use super::error::ApiError;
use super::fields::Guards;
use super::reads::{READS_AT_ONCE, child_path};
use super::replies::{at, operation_error, refused, respond};
use super::writes::reply_of;

/// The attempts of a request that other clients can defeat by changing the tree.
const ATTEMPTS_MAX: usize = 32;
/// The parents that one request creates. The bytes of their paths grow with the square.
const PARENTS_MAX: usize = 128;
/// The deletions in a transaction. The leader executes that many within a few milliseconds.
const DELETIONS_MAX: u32 = 1000;
/// The bytes of paths after which a transaction is full. It then fits the lowest `txn_bytes_max`.
const PATHS_BYTES: usize = 256 * 1024;

/// Writes in the caller's shared session, each time with the guards of the request.
pub(super) struct Compound {
    session: Session,
    guards: Vec<Guard>,
}

#[derive(Serialize)]
struct Deleted<'a> {
    path: &'a str,
    deleted: usize,
}

/// The work that remains for a node of a subtree.
enum Visit {
    List { after: Option<String> },
    Delete,
}

impl Compound {
    pub(super) async fn begin(caller: &Caller, guards: Guards) -> Result<Self, ApiError> {
        let (session, guards) = (caller.session().await?.unordered(), guards.into());
        Ok(Self { session, guards })
    }

    pub(super) async fn send(&self, operation: Operation) -> Result<(Zxid, Reply), ApiError> {
        reply_of(
            self.session
                .request_with(operation, self.guards.clone())
                .await,
        )
    }

    /// Executes `set` if there is one and its node exists, and otherwise `create`. At most one
    /// transaction takes effect, so a refusal leaves no parents behind.
    pub(super) async fn put_in_steps(
        &self,
        set: Option<TreeOperation>,
        create: TreeOperation,
        with_parents: bool,
    ) -> Result<Response, ApiError> {
        for _ in 0..ATTEMPTS_MAX {
            if let Some(set) = &set {
                let (zxid, reply) = self.send(set.clone().into()).await?;
                if !matches!(reply, Err(Refusal::NoNode { .. })) {
                    return Ok(respond(&set.clone().into(), None, zxid, reply));
                }
            }
            let (zxid, reply) = match self.send(create.clone().into()).await? {
                (_, Err(Refusal::NodeExists { .. })) if set.is_some() => continue,
                (_, Err(Refusal::NoParent { .. })) if with_parents => {
                    match self.create_with_parents(&create).await? {
                        Some(created) => created,
                        None => continue,
                    }
                }
                replied => replied,
            };
            return Ok(respond(&create.into(), None, zxid, reply));
        }
        let path = create.path();
        let text =
            format!("other clients keep creating and deleting {path} or its parents: try again");
        Err(ApiError::from(Code::NodeExists.because(text)).retryable())
    }

    /// Returns the reply to `create`, or `None` if other clients have changed the tree.
    async fn create_with_parents(
        &self,
        create: &TreeOperation,
    ) -> Result<Option<(Zxid, Reply)>, ApiError> {
        let (mut operations, mut path) = (vec![create.clone()], create.path());
        while let Some((parent, _)) = path.rsplit_once('/')
            && !parent.is_empty()
            && self.session.exists(parent).await?.is_none()
        {
            if operations.len() > PARENTS_MAX {
                let text = format!(
                    "more than {PARENTS_MAX} parents are missing: create the upper ones first"
                );
                return Err(Code::TooLarge.because(text).into());
            }
            operations.push(TreeOperation::create(parent, "", NodeKind::PERSISTENT));
            path = parent;
        }
        operations.reverse();
        match self.send(Operation::Multi(operations)).await? {
            (zxid, Ok(Outcome::Multi(mut outcomes))) => {
                Ok(outcomes.pop().map(|last| (zxid, Ok(Outcome::Tree(last)))))
            }
            (_, Err(refusal)) if has_cause(&refusal, ErrorKind::NodeExists) => Ok(None),
            (_, Err(refusal)) if has_cause(&refusal, ErrorKind::NoParent) => Ok(None),
            (_, Err(refusal)) => Err(operation_error(refusal)),
            replied => Ok(Some(replied)),
        }
    }

    /// Deletes a subtree from its leaves up, so that the rest is a valid tree at every moment.
    pub(super) async fn delete(
        &self,
        path: &str,
        version: Option<u64>,
    ) -> Result<Response, ApiError> {
        // No removal of a mount would make the root deletable.
        if path != "/" {
            self.check_no_mount(path).await?;
        }
        // The kernel thus checks the path and the right on the top, before anything is lost.
        match self
            .send(TreeOperation::delete(path, version).into())
            .await?
        {
            (zxid, Ok(_)) => return Ok(at(zxid, Deleted { path, deleted: 1 })),
            (_, Err(Refusal::NotEmpty { .. })) => {}
            (_, Err(refusal)) => return Err(refused(refusal)),
        }
        let mut deleted = 0;
        let result = self.delete_all(path, version, &mut deleted).await;
        let zxid = result.map_err(|error| error.with("deleted", deleted))?;
        Ok(at(zxid, Deleted { path, deleted }))
    }

    async fn check_no_mount(&self, path: &str) -> Result<(), ApiError> {
        for mount in self.session.mounts().await? {
            let mount = &mount.path;
            if is_within(mount, path) || is_within(path, mount) {
                let text = format!(
                    "the nodes of {mount} belong to its plugin: run `folkmoot mount remove {mount}` first"
                );
                return Err(Code::Undeletable.because(text).into());
            }
        }
        Ok(())
    }

    async fn delete_all(
        &self,
        top: &str,
        version: Option<u64>,
        deleted: &mut usize,
    ) -> Result<Zxid, ApiError> {
        let (mut limit, mut attempts) = (DELETIONS_MAX, 0);
        while attempts < ATTEMPTS_MAX {
            let deletions = self.next_deletions(top, limit).await?;
            let Some(is_last) = deletions.last().map(|last| last.path() == top) else {
                // Another client has deleted the rest.
                return Ok(self.session.sync().await?);
            };
            // The list can have the nodes of a new mount.
            self.check_no_mount(top).await?;
            let count = deletions.len();
            let mut operations = vec![TreeOperation::check(top, version)];
            operations.extend(deletions);
            match self.send(Operation::Multi(operations)).await? {
                (zxid, Ok(_)) => {
                    *deleted += count;
                    if is_last {
                        return Ok(zxid);
                    }
                    limit = DELETIONS_MAX.min(2 * limit);
                }
                // Nodes expire, or others delete them too. A smaller transaction meets fewer of them.
                (_, Err(refusal)) if has_cause(&refusal, ErrorKind::NoNode) => {
                    limit = limit.div_ceil(2)
                }
                (_, Err(refusal)) if has_cause(&refusal, ErrorKind::NotEmpty) => attempts += 1,
                (_, Err(refusal)) => return Err(operation_error(refusal)),
            }
        }
        let text = format!("other clients keep creating nodes below {top}: stop them first");
        Err(Code::NotEmpty.because(text).into())
    }

    /// Returns at most `limit` deletions, each node after its children. It reads pages, because a
    /// snapshot would copy the whole subtree within this server's memory.
    ///
    /// The nodes of guards, with their parents, are added to the last transaction. No further one
    /// could succeed without them.
    async fn next_deletions(&self, top: &str, limit: u32) -> Result<Vec<TreeOperation>, ReadError> {
        let (mut deletions, mut guarded, mut bytes) = (Vec::new(), Vec::new(), 0);
        let mut stack = vec![(top.to_owned(), Visit::List { after: None })];
        while deletions.len() < limit as usize
            && bytes < PATHS_BYTES
            && let Some((path, visit)) = stack.pop()
        {
            let Visit::List { after } = visit else {
                if self.guards.iter().any(|it| is_within(&it.path, &path)) {
                    guarded.push(TreeOperation::delete(path, None));
                } else {
                    bytes += path.len();
                    deletions.push(TreeOperation::delete(path, None));
                }
                continue;
            };
            let page = self.session.children_page(&path, after.as_deref(), limit);
            let names = match page.await {
                Err(ReadError::Refused(ReadRefusal::NoNode { .. })) => continue,
                listed => listed?.names,
            };
            // A full page need not fill the transaction: its nodes can vanish, or have guards.
            let next = match names.len() < limit as usize {
                true => Visit::Delete,
                false => Visit::List {
                    after: names.last().cloned(),
                },
            };
            let children = Vec::from_iter(names.iter().map(|name| child_path(&path, name)));
            let stats = stream::iter(children.clone())
                .map(|child| async move { self.session.exists(&child).await });
            let stats: Vec<_> = stats.buffered(READS_AT_ONCE).collect().await;
            stack.push((path, next));
            for (child, stat) in children.into_iter().zip(stats) {
                match stat?.map(|stat| stat.num_children) {
                    None => {}
                    Some(0) => stack.push((child, Visit::Delete)),
                    Some(_) => stack.push((child, Visit::List { after: None })),
                }
            }
        }
        if stack.is_empty() {
            deletions.append(&mut guarded);
        }
        Ok(deletions)
    }
}

fn has_cause(refusal: &Refusal, cause: ErrorKind) -> bool {
    matches!(refusal, Refusal::MultiRefused { code, .. } if code == cause.code())
}
