//! The calls of an owner that keeps data on its members' disks (rule R89).

use std::fmt::Display;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use folkmoot_client_core::{
    Admission, CopyTicket, Follower, Followers, Grant, Replication, ReplicationStep,
};
use folkmoot_proto::Zxid;
use folkmoot_proto::partition::{PartitionId, Withdrawn};

use super::PartitionOwner;
use crate::error::FollowerError;
use crate::session::{clock, unexpected_reply};

/// The longest patience, which is as good as none: about 50 days.
const PATIENCE_MAX_MS: u32 = u32::MAX;

impl PartitionOwner {
    /// Returns the replicas that each write must reach, or `None` if this member does not own the
    /// partition. This does not ask the cluster. [`replicate`](Self::replicate) uses the list for you.
    #[must_use]
    pub fn followers(&self, partition: PartitionId) -> Option<Followers> {
        let now = self.safe_now()?;
        self.inner.table.read().followers(partition, now)
    }

    /// Waits until the followers differ from `known`, and returns them. Returns `None` as soon as this
    /// member does not own the partition. Cancel safe.
    pub async fn followers_changed(
        &self,
        partition: PartitionId,
        known: &Followers,
    ) -> Option<Followers> {
        let mut signal = self.inner.signals.subscribe(partition);
        loop {
            match self.followers(partition) {
                Some(followers) if followers == *known => signal.changed().await,
                other => return other,
            }
        }
    }

    /// Lets the cluster record that a follower is outdated, so that it must copy again before it can be
    /// promoted. After `Ok`, writes that were on this member's disk before the call need not reach it.
    /// Later ones must, whenever it is among the [`followers`](Self::followers).
    ///
    /// # Errors
    ///
    /// The partition would have too few ready replicas, and the cluster looks for a replacement. Or the
    /// member does not own it with this token, the cluster has not answered, the map does not require
    /// readiness, or a server has an earlier release.
    pub async fn withdraw(
        &self,
        partition: PartitionId,
        token: Zxid,
        follower: &Follower,
    ) -> Result<(), FollowerError> {
        let withdrawer = &self.inner.withdrawer;
        match withdrawer.withdraw(partition, token, follower).await? {
            Withdrawn::Recorded => Ok(()),
            Withdrawn::TooFewReplicas => Err(FollowerError::TooFewReplicas { partition }),
            Withdrawn::NotOwner => Err(FollowerError::NotOwner { partition }),
            other => Err(FollowerError::Withdrawal(unexpected_reply(&other).into())),
        }
    }

    /// Sends a write to all followers, and returns when you may acknowledge it. **The write must be on this
    /// member's disk before the call.**
    ///
    /// `send` must return `Ok` only when that incarnation of the follower has the write on its disk. It
    /// runs for all followers concurrently, also for those that come meanwhile, and again 50 ms after an
    /// error. A follower that has not succeeded within 2 s is [withdrawn](Self::withdraw). The wait for it
    /// ends only when the cluster has recorded that, or the follower has left the list. Unfinished sends
    /// are dropped then.
    ///
    /// # Errors
    ///
    /// The grant has ended, or too few ready replicas have the write. Do not acknowledge it. Its outcome is
    /// unknown, because some replicas can have it.
    pub async fn replicate<F, E>(
        &self,
        grant: &Grant,
        send: impl FnMut(Follower) -> F,
    ) -> Result<(), FollowerError>
    where
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        let patience = Duration::from_millis(Replication::PATIENCE_MS);
        self.replicate_with_patience(grant, patience, send).await
    }

    /// Does the same as [`replicate`](Self::replicate), but withdraws a follower after this time.
    ///
    /// # Errors
    ///
    /// See [`replicate`](Self::replicate).
    pub async fn replicate_with_patience<F, E>(
        &self,
        grant: &Grant,
        patience: Duration,
        mut send: impl FnMut(Follower) -> F,
    ) -> Result<(), FollowerError>
    where
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        let (partition, token) = (grant.partition, grant.token);
        let patience_ms = u32::try_from(patience.as_millis()).unwrap_or(PATIENCE_MAX_MS);
        let mut replication = Replication::new(token, patience_ms.into());
        let mut signal = self.inner.signals.subscribe(partition);
        let (mut sends, mut withdrawals) = (Running::default(), Running::default());
        loop {
            match replication.poll(clock::now(), self.followers(partition).as_ref()) {
                ReplicationStep::Send(follower) => {
                    let incarnation = follower.incarnation;
                    sends.add(incarnation, is_stored(partition, send(follower)));
                }
                ReplicationStep::Withdraw(follower) => {
                    withdrawals.add(follower.incarnation, self.withdraw_silent(grant, follower));
                }
                ReplicationStep::Forget(follower) => {
                    sends.remove(follower);
                    withdrawals.remove(follower);
                }
                // An answer that has arrived comes before the end of the patience.
                ReplicationStep::Wait(until) => tokio::select! {
                    biased;
                    (follower, is_stored) = sends.next() => {
                        replication.handle_sent(clock::now(), follower, is_stored);
                        if is_stored {
                            withdrawals.remove(follower);
                        }
                    }
                    (follower, result) = withdrawals.next() => {
                        replication.handle_withdrawn(clock::now(), follower, result);
                    }
                    () = signal.changed() => {}
                    () = clock::sleep_until(until) => {}
                },
                ReplicationStep::Acknowledge => return Ok(()),
                ReplicationStep::NotOwner => return Err(FollowerError::NotOwner { partition }),
                ReplicationStep::TooFewReplicas => {
                    return Err(FollowerError::TooFewReplicas { partition });
                }
            }
        }
    }

    async fn withdraw_silent(&self, grant: &Grant, follower: Follower) -> Option<Withdrawn> {
        let (partition, withdrawer) = (grant.partition, &self.inner.withdrawer);
        let result = withdrawer.withdraw(partition, grant.token, &follower).await;
        if let Err(error) = &result {
            tracing::warn!(%partition, follower.member, %error, "cannot withdraw a follower that does not answer");
        }
        result.ok()
    }

    /// Waits until the replica with this [ticket](crate::Preparation::ticket) is among the followers, and
    /// returns it. Call this for each request for a copy, **before you read the data**. Each write is then
    /// in that data, or [`replicate`](Self::replicate) sends it to the replica.
    ///
    /// # Errors
    ///
    /// The text is no ticket, the member does not own the partition with the ticket's token, or the
    /// preparation is not listed within 5 s. Send no data then.
    pub async fn admit_copy(
        &self,
        partition: PartitionId,
        ticket: &str,
    ) -> Result<Follower, FollowerError> {
        let ticket: CopyTicket = ticket.parse().map_err(|_| FollowerError::BadTicket)?;
        let mut signal = self.inner.signals.subscribe(partition);
        let listed = async {
            loop {
                match ticket.admit(self.followers(partition).as_ref()) {
                    Admission::Admitted(follower) => return Some(follower),
                    Admission::Unlisted => signal.changed().await,
                    _ => return None,
                }
            }
        };
        let wait = Duration::from_millis(CopyTicket::WAIT_MS);
        match tokio::time::timeout(wait, listed).await {
            Ok(Some(follower)) => Ok(follower),
            _ if self.token(partition) == Some(ticket.token) => {
                Err(FollowerError::NotListed { partition })
            }
            _ => Err(FollowerError::NotOwner { partition }),
        }
    }
}

async fn is_stored<E: Display>(
    partition: PartitionId,
    send: impl Future<Output = Result<(), E>>,
) -> bool {
    let result = send.await;
    if let Err(error) = &result {
        tracing::debug!(%partition, %error, "a follower did not store a write");
    }
    result.is_ok()
}

/// The futures that run for a few followers, by incarnation. They need no tasks, and so can borrow.
struct Running<F>(Vec<(Zxid, Pin<Box<F>>)>);

impl<F> Default for Running<F> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<F: Future> Running<F> {
    fn add(&mut self, follower: Zxid, future: F) {
        self.0.push((follower, Box::pin(future)));
    }

    fn remove(&mut self, follower: Zxid) {
        self.0.retain(|(it, _)| *it != follower);
    }

    /// Waits for the next result, or forever if nothing runs. Cancel safe.
    async fn next(&mut self) -> (Zxid, F::Output) {
        std::future::poll_fn(|context| {
            for (place, (_, send)) in self.0.iter_mut().enumerate() {
                if let Poll::Ready(output) = send.as_mut().poll(context) {
                    return Poll::Ready((self.0.swap_remove(place).0, output));
                }
            }
            Poll::Pending
        })
        .await
    }
}
