//! Sends a command the followers of its partitions, and executes its withdrawals (rule R89).

use std::collections::BTreeMap;

use folkmoot_client::{FollowerError, Followers, Grant, PartitionId, PartitionOwner, Zxid};
use tokio::task::{AbortHandle, Id, JoinSet};

use super::lines::{Event, Withdrawal};
use super::pipes::Pipes;

/// The list of one partition, as the command has it.
#[derive(Default)]
struct Sent {
    followers: Option<Followers>,
    /// The task that waits for the next change.
    watch: Option<AbortHandle>,
}

/// The result of a task.
pub(super) enum News {
    Changed(PartitionId),
    Withdrawn(Withdrawal, &'static str),
}

pub(super) struct FollowerEvents {
    owner: PartitionOwner,
    sent: BTreeMap<PartitionId, Sent>,
    tasks: JoinSet<News>,
}

impl FollowerEvents {
    pub(super) fn new(owner: PartitionOwner) -> Self {
        Self {
            owner,
            sent: BTreeMap::new(),
            tasks: JoinSet::new(),
        }
    }

    /// Sends the list of a partition, if it is new to the command, and waits for its next change.
    pub(super) fn refresh(&mut self, grant: &Grant, pipes: &mut Pipes) {
        let (partition, sent) = (
            grant.partition,
            self.sent.entry(grant.partition).or_default(),
        );
        if sent.watch.is_some() {
            return;
        }
        let present = self.owner.followers(partition);
        let Some(followers) = present.filter(|it| it.token == grant.token) else {
            return;
        };
        if sent.followers.as_ref() != Some(&followers) {
            for follower in &followers.list {
                pipes.push(Event::Follower(grant, follower));
            }
            pipes.push(Event::Followers(grant, followers.min_replicas));
            sent.followers = Some(followers.clone());
        }
        let owner = self.owner.clone();
        sent.watch = Some(self.tasks.spawn(async move {
            owner.followers_changed(partition, &followers).await;
            News::Changed(partition)
        }));
    }

    /// Forgets a partition that the command has released.
    pub(super) fn release(&mut self, partition: PartitionId) {
        if let Some(watch) = self.sent.remove(&partition).and_then(|it| it.watch) {
            watch.abort();
        }
    }

    pub(super) fn withdraw(&mut self, request: Withdrawal) {
        let owner = self.owner.clone();
        self.tasks.spawn(async move {
            let result = match withdraw(&owner, request).await {
                Ok(()) => "recorded",
                Err(FollowerError::TooFewReplicas { .. }) => "too-few-replicas",
                Err(FollowerError::NotOwner { .. }) => "not-owner",
                Err(_) => "failed",
            };
            News::Withdrawn(request, result)
        });
    }

    /// Waits for the result of a task, or forever if none runs. Cancel safe.
    pub(super) async fn next(&mut self) -> (Id, News) {
        while let Some(joined) = self.tasks.join_next_with_id().await {
            if let Ok(news) = joined {
                return news;
            }
        }
        std::future::pending().await
    }

    /// Handles a result of [`Self::next`], and all others that are there.
    pub(super) fn handle(&mut self, first: (Id, News), pipes: &mut Pipes) {
        let others = std::iter::from_fn(|| self.tasks.try_join_next_with_id()).flatten();
        for (task, news) in std::iter::once(first).chain(others) {
            match news {
                News::Changed(partition) => {
                    if let Some(sent) = self.sent.get_mut(&partition) {
                        sent.watch.take_if(|it| it.id() == task);
                    }
                }
                News::Withdrawn(request, result) => pipes.push(Event::Withdrawn(request, result)),
            }
        }
    }
}

async fn withdraw(owner: &PartitionOwner, request: Withdrawal) -> Result<(), FollowerError> {
    let (partition, token) = (request.partition, Zxid(request.token));
    let followers = owner.followers(partition).filter(|it| it.token == token);
    let list = followers.ok_or(FollowerError::NotOwner { partition })?.list;
    match list
        .iter()
        .find(|it| it.incarnation.0 == request.incarnation)
    {
        Some(follower) => owner.withdraw(partition, token, follower).await,
        // The line has crossed the list without that follower.
        None => Ok(()),
    }
}
