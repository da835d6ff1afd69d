//! The cluster's side of an import: its present nodes, and the calls that change them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use folkmoot_admin::inspect::sessions::upgrade_needed;
use folkmoot_client::access::{AccessControl, Right};
use folkmoot_client::{Call, CallError, ClientConfig, Refusal, Session, WatchError, WatchOptions};
use folkmoot_core::state::{copied_bytes, is_within, kernel_nodes};
use folkmoot_proto::client::KernelOperation::{self, ImportApply, ImportCompare};
use folkmoot_proto::import::{
    CopiedNode, Difference, IMPORTS, ITEMS_MAX, Present, Transfer, decode_items,
};
use folkmoot_proto::limits::{Limits, TXN_BYTES_MIN};
use folkmoot_proto::zookeeper::GATEWAY_NODES;
use folkmoot_proto::{ErrorKind, Zxid};

use crate::failure::{Code, Failure, bad_node, kernel_call_failure};
use crate::ui::progress::Progress;

/// The size of a call's transaction, unless it has only one node. It fits in every cluster.
const CALL_BYTES_MAX: usize = TXN_BYTES_MIN as usize / 2;
/// Calls without a reply. The leader then executes the next one while the disks write.
const PENDING_MAX: usize = 4;
/// The growth of the state from which on the servers are asked for their room.
const GROWTH_BYTES_MIN: u64 = 1024 * 1024;
/// The time for their answers. A server that is down must not delay the import.
const STATUS_WITHIN: Duration = Duration::from_secs(1);

/// The nodes and the bytes that the copy at each path adds.
pub(super) type Growth = BTreeMap<String, (u64, u64)>;

/// The cluster before an import.
pub(super) struct Target {
    pub(super) limits: Limits,
    /// The paths of all mounts.
    pub(super) mounts: Vec<String>,
    /// The nodes at and below the copy's top: whether each is ephemeral, and the size of its value.
    pub(super) nodes: BTreeMap<String, (bool, u32)>,
    /// Those of the gateway's nodes that have a value.
    pub(super) filled: Vec<String>,
    /// A zxid from before the nodes were listed.
    pub(super) zxid: Zxid,
}

/// Checks that all servers support imports, or at least comparisons.
pub(super) async fn check_level(session: &Session, only_compares: bool) -> Result<(), Failure> {
    let nothing = match only_compares {
        true => ImportCompare(Vec::new()),
        false => ImportApply(Box::default()),
    };
    call_if_known(session, nothing).await
}

async fn call_if_known(session: &Session, operation: KernelOperation) -> Result<(), Failure> {
    match session
        .kernel_operation(operation)
        .await
        .map_err(kernel_call_failure)
    {
        Err(failure) if failure.code == Code::UnknownOperation => Err(upgrade_needed()),
        checked => checked.map(drop),
    }
}

pub(crate) async fn transfer(session: &Session, call: Transfer) -> Result<(), Failure> {
    call_if_known(session, KernelOperation::TransferSubtree(Box::new(call))).await
}

/// Checks the permission to write a copy and its missing parents. Returns whether the cluster records
/// transfers.
pub(super) async fn check_rights(
    session: &Session,
    root: &str,
    ancestors: &[CopiedNode],
) -> Result<bool, Failure> {
    match transfer(session, Transfer::new(root, None)).await {
        // A server also denies an operation that it does not have.
        Err(failure) if [Code::UpgradeNeeded, Code::AccessDenied].contains(&failure.code) => {}
        checked => return checked.map(|()| true),
    }
    let control = AccessControl::new(session);
    for path in [root]
        .into_iter()
        .chain(ancestors.first().map(|node| node.path.as_str()))
    {
        let decision = control.explain(None, Right::Write, path).await?;
        if !decision.permitted {
            return Err(Code::AccessDenied.because(decision.reason));
        }
    }
    Ok(false)
}

/// Returns whether an existing parent can admit more clients than its original.
pub(super) async fn is_wider(session: &Session, parent: &CopiedNode) -> Result<bool, Failure> {
    match compare(session, std::slice::from_ref(parent), |_| {
        !parent.acl.is_empty()
    })
    .await
    {
        Err(failure) if failure.code == Code::AccessDenied => Ok(true),
        found => Ok(found?.iter().flatten().any(|here| !here.has_same_acl)),
    }
}

pub(super) fn call_failure(error: CallError) -> Failure {
    match error {
        CallError::Refused(Refusal::NodeExists { path }) if is_within(&path, IMPORTS) => {
            Code::from(ErrorKind::ImportConflicts).because(
                "another import is writing to these nodes: repeat the command after its end",
            )
        }
        error => error.into(),
    }
}

impl Target {
    pub(super) async fn read(session: &Session, top: &str) -> Result<Self, Failure> {
        let zxid = session.sync().await?;
        let node = kernel_nodes::limits();
        let limits = node
            .decode(&session.get(node.path()).await?.data)
            .map_err(bad_node)?;
        let mounts = session.mounts().await?.into_iter();
        let (snapshot, _) = match session.watch_and_read(WatchOptions::recursive(top)).await {
            Err(error @ WatchError::TimedOut { .. }) => {
                let advice = "The cluster lists all nodes of the copy: pass a longer --timeout";
                return Err(Failure::from(error).and(advice));
            }
            read => read?,
        };
        let own = snapshot
            .nodes
            .iter()
            .filter(|node| GATEWAY_NODES.contains(&&*node.path));
        let filled = own
            .filter(|node| node.stat.data_length > 0)
            .map(|node| node.path.clone())
            .collect();
        let nodes = snapshot.nodes.into_iter();
        let nodes = nodes.map(|node| {
            (
                node.path,
                (node.stat.ephemeral_owner.is_some(), node.stat.data_length),
            )
        });
        Ok(Self {
            limits,
            mounts: mounts.map(|mount| mount.path).collect(),
            nodes: nodes.collect(),
            filled,
            zxid,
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
        matches!(self.nodes.get(path), Some((true, _)))
    }

    /// Returns the nodes and the bytes that a copy adds.
    pub(super) fn growth(&self, node: &CopiedNode) -> (u64, u64) {
        let new = node.data.as_ref().map_or(0, Vec::len) as u64;
        match self.nodes.get(&node.path) {
            Some(&(_, old)) => (0, new.saturating_sub(old.into())),
            None => (1, copied_bytes(node)),
        }
    }
}

/// Fails if a quota would refuse some of the copies.
pub(super) async fn check_quotas(session: &Session, growth: &Growth) -> Result<(), Failure> {
    let control = AccessControl::new(session);
    if control.whoami().await?.credential.identity == folkmoot_proto::access::ROOT {
        return Ok(());
    }
    for (name, quota) in control.usages().await?.quotas {
        let (mut count, mut bytes) = (0_u64, 0_u64);
        for (path, more) in growth {
            let covers = |top: &String| top == "*" || is_within(path, top);
            if quota.on.iter().any(covers) && !GATEWAY_NODES.contains(&path.as_str()) {
                (count, bytes) = (count + more.0, bytes + more.1);
            }
        }
        for (measure, gauge, more) in [("nodes", quota.nodes, count), ("bytes", quota.bytes, bytes)]
        {
            let after = gauge.used + more;
            if let Some(limit) = gauge.limit.filter(|limit| more > 0 && after > *limit) {
                let refusal = Refusal::quota_exceeded(&name, measure, limit, after);
                return Err(CallError::Refused(refusal).into());
            }
        }
    }
    Ok(())
}

/// Returns whether the servers report too little memory for the new nodes (rule R51).
pub(super) async fn lacks_room(mut config: ClientConfig, growth: &Growth) -> bool {
    let growth: u64 = growth.values().map(|(_, bytes)| bytes).sum();
    if growth < GROWTH_BYTES_MIN {
        return false;
    }
    config.connect_timeout = STATUS_WITHIN;
    let report = folkmoot_client::cluster_report(config).await;
    let status = report.map(folkmoot_admin::status::ClusterStatus::from);
    let room = status.unwrap_or_default().room();
    room.is_some_and(|(size, room)| size + growth > room)
}

/// Returns the cluster's node at the path of each of these.
pub(super) async fn compare(
    session: &Session,
    nodes: &[CopiedNode],
    may_exist: impl Fn(&str) -> bool,
) -> Result<Vec<Option<Present>>, Failure> {
    let (mut calls, mut progress) = (Calls::new(session, ImportCompare), Progress::new());
    let (mut found, mut asked) = (vec![None; nodes.len()], Vec::new());
    for (done, (node, here)) in nodes.iter().zip(&mut found).enumerate() {
        if !may_exist(&node.path) {
            continue;
        }
        // The reply omits equal nodes. An unknown life must not hide that of the cluster's node.
        let life = Some(node.life.unwrap_or_default());
        *here = Some(node.as_present());
        asked.push(here);
        calls
            .add(
                CopiedNode {
                    life,
                    ..node.clone()
                },
                node.transaction_bytes(),
            )
            .await?;
        progress.show(|| format!("compared {done} of {} nodes", nodes.len()));
    }
    let bad_reply = || Code::BadReply.because("the cluster's comparison is unreadable");
    let mut first = 0;
    for (items, reply) in calls.finish().await? {
        for Difference { index, present } in decode_items(&reply).map_err(|_| bad_reply())? {
            **asked
                .get_mut(first + index as usize)
                .ok_or_else(bad_reply)? = present;
        }
        first += items;
    }
    Ok(found)
}

/// Calls of one operation, each with many items. The cluster executes them in order.
pub(super) struct Calls<'a, T, F> {
    session: &'a Session,
    operation: F,
    items: Vec<T>,
    /// The size of the transaction of `items`.
    bytes: usize,
    pending: VecDeque<(usize, Call)>,
    replies: Vec<(usize, Vec<u8>)>,
}

impl<'a, T, F: FnMut(Vec<T>) -> KernelOperation> Calls<'a, T, F> {
    pub(super) fn new(session: &'a Session, operation: F) -> Self {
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
    pub(super) async fn add(&mut self, item: T, bytes: usize) -> Result<(), Failure> {
        if self.items.len() == ITEMS_MAX || self.bytes + bytes > CALL_BYTES_MAX {
            // The first call can carry what the others rely on.
            let pending_max = if self.replies.is_empty() {
                0
            } else {
                PENDING_MAX
            };
            self.send(pending_max).await?;
        }
        self.items.push(item);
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
            self.replies
                .push((items, call.reply().await.map_err(call_failure)?));
        }
        Ok(())
    }
}
