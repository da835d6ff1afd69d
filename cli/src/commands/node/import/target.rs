//! The cluster's side of an import: its present nodes, and the calls that change them.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::time::Duration;

use folkmoot_client::{Call, ClientConfig, Session, WatchError, WatchOptions};
use folkmoot_core::state::{copied_bytes, is_within};
use folkmoot_proto::client::KernelOperation::{
    self, ImportAdvance, ImportCompare, ImportCopy, ImportRemove,
};
use folkmoot_proto::import::{CopiedNode, ITEMS_MAX};
use folkmoot_proto::limits::{Limits, TXN_BYTES_MIN};
use folkmoot_proto::split_last;

use super::check::Checked;
use crate::commands::node::progress::Progress;
use crate::failure::{Code, Failure, kernel_call_failure};

/// The size of a call's transaction, unless it has only one node. It fits in every cluster.
const CALL_BYTES_MAX: usize = TXN_BYTES_MIN as usize / 2;
/// Calls without a reply. The leader then executes the next one while the disks write.
const PENDING_MAX: usize = 4;
/// The growth of the state from which on the servers are asked for their room.
const GROWTH_BYTES_MIN: u64 = 1024 * 1024;
/// The time for their answers. A server that is down must not delay the import.
const STATUS_WITHIN: Duration = Duration::from_secs(1);

/// The cluster before an import.
pub(super) struct Target {
    pub(super) limits: Limits,
    /// The paths of all mounts.
    pub(super) mounts: Vec<String>,
    /// The nodes at and below the copy's top, and whether each is ephemeral.
    pub(super) nodes: BTreeMap<String, bool>,
}

/// Checks that all servers support imports.
pub(super) async fn check_level(session: &Session) -> Result<(), Failure> {
    let nothing = session.kernel_operation(ImportCompare(Vec::new())).await;
    nothing.map(drop).map_err(kernel_call_failure)
}

impl Target {
    pub(super) async fn read(session: &Session, top: &str) -> Result<Self, Failure> {
        session.sync().await?;
        let limits = session.get("/folkmoot/limits").await?.data;
        let limits = serde_json::from_slice(&limits).map_err(|error| {
            Code::BadReply.because(format!("cannot read the cluster's limits: {error}"))
        })?;
        let mounts = session.mounts().await?.into_iter();
        let (snapshot, _) = match session.watch_and_read(WatchOptions::recursive(top)).await {
            Err(error @ WatchError::TimedOut { .. }) => {
                let advice = "The cluster lists all nodes of the copy: pass a longer --timeout";
                return Err(Failure::from(error).and(advice));
            }
            read => read?,
        };
        let nodes = snapshot.nodes.into_iter();
        let nodes = nodes.map(|node| (node.path, node.stat.ephemeral_owner.is_some()));
        Ok(Self {
            limits,
            mounts: mounts.map(|mount| mount.path).collect(),
            nodes: nodes.collect(),
        })
    }

    pub(super) fn is_mounted(&self, path: &str) -> bool {
        self.mounts.iter().any(|mount| is_within(path, mount))
    }

    /// Returns whether a mount needs this node.
    pub(super) fn is_needed(&self, path: &str) -> bool {
        self.is_mounted(path) || self.mounts.iter().any(|mount| is_within(mount, path))
    }

    pub(super) fn is_ephemeral(&self, path: &str) -> bool {
        self.nodes.get(path) == Some(&true)
    }

    /// Returns whether the servers report too little memory for the new nodes (rule R51).
    pub(super) async fn lacks_room(&self, mut config: ClientConfig, nodes: &[CopiedNode]) -> bool {
        let is_new = |node: &&CopiedNode| !self.nodes.contains_key(&node.path);
        let growth: u64 = nodes.iter().filter(is_new).map(copied_bytes).sum();
        if growth < GROWTH_BYTES_MIN {
            return false;
        }
        config.connect_timeout = STATUS_WITHIN;
        let report = folkmoot_client::cluster_report(config).await;
        let status = report.map(folkmoot_admin::status::ClusterStatus::from);
        let room = status.unwrap_or_default().room();
        room.is_some_and(|(size, room)| size + growth > room)
    }
}

/// Copies the nodes, and deletes those at `removed`, which are in the order of their paths.
pub(super) async fn write(
    session: &Session,
    checked: &Checked,
    removed: &[String],
) -> Result<(), Failure> {
    let advanced = session.kernel_operation(ImportAdvance(checked.floor));
    advanced.await.map_err(kernel_call_failure)?;
    let paths = checked.nodes.iter().map(|node| &node.path).chain(removed);
    let parents: HashSet<_> = paths.filter_map(|path| Some(split_last(path)?.0)).collect();
    let is_parent = |node: &&CopiedNode| parents.contains(node.path.as_str());

    let (mut calls, mut progress) = (Calls::new(session, ImportCopy), Progress::new());
    for (done, node) in checked.nodes.iter().enumerate() {
        let bytes = node.transaction_bytes();
        if is_parent(&node) {
            // An empty container could be deleted before its children arrive.
            let unfinished = CopiedNode {
                life: None,
                next_child: None,
                ..node.clone()
            };
            calls.add(&unfinished, bytes).await?;
        } else {
            calls.add(node, bytes).await?;
        }
        progress.show(|| format!("copied {done} of {} nodes", checked.nodes.len()));
    }
    calls.finish().await?;

    let mut calls = Calls::new(session, ImportRemove);
    for (done, path) in removed.iter().rev().enumerate() {
        calls.add(path, 64 + path.len()).await?;
        progress.show(|| format!("deleted {done} of {} nodes", removed.len()));
    }
    calls.finish().await?;

    // Creations and deletions have changed the stats of the parents.
    let mut calls = Calls::new(session, ImportCopy);
    for (done, node) in checked.nodes.iter().rev().filter(is_parent).enumerate() {
        calls.add(node, node.transaction_bytes()).await?;
        progress.show(|| format!("completed {done} of {} parents", parents.len()));
    }
    calls.finish().await.map(drop)
}

/// Calls of one operation, each with many items. The cluster executes them in order.
pub(super) struct Calls<'a, T> {
    session: &'a Session,
    operation: fn(Vec<T>) -> KernelOperation,
    items: Vec<T>,
    /// The size of the transaction of `items`.
    bytes: usize,
    pending: VecDeque<(usize, Call)>,
    replies: Vec<(usize, Vec<u8>)>,
}

impl<'a, T: Clone> Calls<'a, T> {
    pub(super) fn new(session: &'a Session, operation: fn(Vec<T>) -> KernelOperation) -> Self {
        Self {
            session,
            operation,
            items: Vec::new(),
            bytes: 0,
            pending: VecDeque::new(),
            replies: Vec::new(),
        }
    }

    /// Adds an item that takes `bytes` in the transaction.
    pub(super) async fn add(&mut self, item: &T, bytes: usize) -> Result<(), Failure> {
        if self.items.len() == ITEMS_MAX || self.bytes + bytes > CALL_BYTES_MAX {
            self.send(PENDING_MAX).await?;
        }
        self.items.push(item.clone());
        self.bytes += bytes;
        Ok(())
    }

    /// Returns the number of items and the reply of each call.
    pub(super) async fn finish(mut self) -> Result<Vec<(usize, Vec<u8>)>, Failure> {
        self.send(0).await?;
        Ok(self.replies)
    }

    /// Sends the items so far, and waits until at most `pending_max` calls have no reply.
    async fn send(&mut self, pending_max: usize) -> Result<(), Failure> {
        if !self.items.is_empty() {
            let (count, items) = (self.items.len(), std::mem::take(&mut self.items));
            let call = self.session.begin_kernel_operation((self.operation)(items));
            self.pending.push_back((count, call.await?));
            self.bytes = 0;
        }
        while self.pending.len() > pending_max
            && let Some((items, mut call)) = self.pending.pop_front()
        {
            self.replies.push((items, call.reply().await?));
        }
        Ok(())
    }
}
