//! Sends the withdrawals of an owner, many in one request.
//!
//! A member that hangs is a follower of many partitions, and each of their writes asks for its withdrawal.

use std::collections::{BTreeMap, btree_map};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use folkmoot_client_core::Follower;
use folkmoot_proto::Zxid;
use folkmoot_proto::client::KernelOperation;
use folkmoot_proto::limits::MAP_DECLINED_MAX;
use folkmoot_proto::partition::{
    PartitionId, WithdrawFollowers, Withdrawal, Withdrawals, Withdrawn,
};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::error::{NoResponse, WriteError};
use crate::groups::group::{Group, Member};
use crate::session::unexpected_reply;

type Answer = Result<Withdrawn, WriteError>;
/// A withdrawal, and the calls that wait for it.
type Shared = (Withdrawal, Vec<oneshot::Sender<Answer>>);

#[derive(Debug)]
pub(super) struct Withdrawer {
    group: Group,
    member: String,
    /// The owner's runtime. That of a caller can stop while others wait for the same request.
    runtime: Handle,
    queue: Mutex<Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    /// The withdrawals that are not sent yet, by partition, token and incarnation. A call never joins one
    /// that was sent: the follower can have copied again since, without the caller's write.
    waiting: BTreeMap<(PartitionId, Zxid, Zxid), Shared>,
    is_sending: bool,
}

/// The task that sends. If its runtime stops, the waiting calls fail.
struct Sending {
    withdrawer: Arc<Withdrawer>,
    is_finished: bool,
}

impl Sending {
    async fn run(mut self) {
        self.withdrawer.send_all().await;
        self.is_finished = true;
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        if !self.is_finished {
            *self.withdrawer.queue() = Queue::default();
        }
    }
}

impl Withdrawer {
    pub(super) fn new(member: &Member) -> Arc<Self> {
        let group = member.group();
        Arc::new(Self {
            group: Group::new(&group.session().unguarded(), group.name()),
            member: member.id().to_owned(),
            runtime: Handle::current(),
            queue: Mutex::default(),
        })
    }

    /// Returns the cluster's answer. A withdrawal that is dropped before it is sent has no effect.
    pub(super) async fn withdraw(
        self: &Arc<Self>,
        partition: PartitionId,
        token: Zxid,
        follower: &Follower,
    ) -> Answer {
        let (sender, answer) = oneshot::channel();
        let withdrawal = Withdrawal {
            partition,
            token,
            follower: follower.member.clone(),
            incarnation: follower.incarnation,
        };
        if self.add(withdrawal, sender) {
            let sending = Sending {
                withdrawer: Arc::clone(self),
                is_finished: false,
            };
            self.runtime.spawn(sending.run());
        }
        answer.await.map_err(|_| NoResponse::RuntimeStopped)?
    }

    /// Queues a withdrawal. Returns whether the caller must start the task that sends.
    fn add(&self, withdrawal: Withdrawal, caller: oneshot::Sender<Answer>) -> bool {
        let mut queue = self.queue();
        let key = (
            withdrawal.partition,
            withdrawal.token,
            withdrawal.incarnation,
        );
        match queue.waiting.entry(key) {
            btree_map::Entry::Vacant(entry) => _ = entry.insert((withdrawal, vec![caller])),
            btree_map::Entry::Occupied(entry) => {
                let callers = &mut entry.into_mut().1;
                callers.retain(|it| !it.is_closed());
                callers.push(caller);
            }
        }
        !std::mem::replace(&mut queue.is_sending, true)
    }

    async fn send_all(&self) {
        while let Some(batch) = self.next_batch() {
            let (withdrawals, callers): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
            let answers = match self.send(withdrawals).await {
                Ok(results) => Vec::from_iter(results.into_iter().map(Ok)),
                Err(error) => vec![Err(error); callers.len()],
            };
            for (answer, callers) in answers.into_iter().zip(callers) {
                for caller in callers {
                    // This fails only if the caller has given up.
                    let _ = caller.send(answer.clone());
                }
            }
        }
    }

    /// Takes the withdrawals for one request. Without any, the task that sends must end.
    fn next_batch(&self) -> Option<Vec<Shared>> {
        let mut queue = self.queue();
        let waiting = std::iter::from_fn(|| queue.waiting.pop_first()).map(|(_, it)| it);
        let wanted = waiting.filter(|(_, callers)| callers.iter().any(|it| !it.is_closed()));
        let batch = Vec::from_iter(wanted.take(MAP_DECLINED_MAX));
        queue.is_sending = !batch.is_empty();
        queue.is_sending.then_some(batch)
    }

    /// Returns one result for each withdrawal.
    async fn send(&self, withdrawals: Vec<Withdrawal>) -> Result<Vec<Withdrawn>, WriteError> {
        let count = withdrawals.len();
        let call = KernelOperation::WithdrawFollowers(Box::new(WithdrawFollowers {
            group: self.group.name().to_owned(),
            member: self.member.clone(),
            withdrawals,
        }));
        let (_, reply): (_, Withdrawals) = self.group.call(call).await?;
        match reply.results.len() == count {
            true => Ok(reply.results),
            false => Err(unexpected_reply(&reply).into()),
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
