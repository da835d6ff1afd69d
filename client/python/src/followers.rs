//! The followers of owned partitions. The sends of a write reach Python as the items of a stream.

use std::sync::Mutex;
use std::time::Duration;

use folkmoot_client as client;
use folkmoot_client::{FollowerError, PartitionId, PartitionOwner, Zxid};
use pyo3::prelude::*;
use tokio::sync::oneshot;

use crate::error::{Error, Result};
use crate::local::{Local, lock};
use crate::stream::Sink;

/// The member, the address, the incarnation and the preparation of a follower.
pub(crate) type Follower = (String, String, u64, Option<u64>);
/// The token, the list, the least number of replicas, and whether the partition has that.
pub(crate) type Followers = (u64, Vec<Follower>, u32, bool);
/// `send` with its request, `abandon` after a send is no longer awaited, or `done` after the success.
type Step = (&'static str, Option<(Follower, Sending)>);

pub(crate) fn follower(it: client::Follower) -> Follower {
    let preparation = it.preparation.map(|id| id.0);
    (it.member, it.address, it.incarnation.0, preparation)
}

pub(crate) fn list(it: client::Followers) -> Followers {
    let are_enough = it.are_enough();
    let list = it.list.into_iter().map(follower).collect();
    (it.token.0, list, it.min_replicas, are_enough)
}

pub(crate) fn not_owner(partition: PartitionId) -> Error {
    FollowerError::NotOwner { partition }.into()
}

pub(crate) async fn changed(
    owner: &PartitionOwner,
    partition: PartitionId,
    known: &Followers,
) -> Option<Followers> {
    let present = owner.followers(partition)?;
    match list(present.clone()) {
        other if other != *known => Some(other),
        _ => owner.followers_changed(partition, &present).await.map(list),
    }
}

pub(crate) async fn withdraw(
    owner: &PartitionOwner,
    (partition, token): (PartitionId, Zxid),
    incarnation: Zxid,
) -> Result<()> {
    let followers = owner.followers(partition).filter(|it| it.token == token);
    let list = followers.ok_or_else(|| not_owner(partition))?.list;
    match list.iter().find(|it| it.incarnation == incarnation) {
        Some(follower) => Ok(owner.withdraw(partition, token, follower).await?),
        // The map already records that this replica is outdated.
        None => Ok(()),
    }
}

pub(crate) async fn replicate(
    owner: PartitionOwner,
    (partition, token): (PartitionId, Zxid),
    patience: Duration,
    sink: Sink,
) -> Result<()> {
    let grant = owner.grant(partition).filter(|it| it.token == token);
    let grant = grant.ok_or_else(|| not_owner(partition))?;
    owner
        .replicate_with_patience(&grant, patience, |to| send(&sink, to))
        .await?;
    // The mere end of the stream must not count as a success.
    push(&sink, ("done", None));
    Ok(())
}

fn push(sink: &Sink, step: Step) {
    sink.push(step);
}

async fn send(sink: &Sink, to: client::Follower) -> std::result::Result<(), &'static str> {
    let (sender, result) = oneshot::channel();
    let sending = Sending(Local::new(Mutex::new(Some(sender))));
    push(sink, ("send", Some((follower(to), sending))));
    let mut awaited = Awaited {
        sink: Some(sink),
        result,
    };
    let succeeded = (&mut awaited.result).await.unwrap_or(false);
    awaited.sink = None;
    succeeded.then_some(()).ok_or("`send` has failed")
}

/// Reports that the client has dropped the future of a send.
struct Awaited<'a> {
    sink: Option<&'a Sink>,
    result: oneshot::Receiver<bool>,
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        // Python looks for the closed channel as soon as it has the item.
        self.result.close();
        if let Some(sink) = self.sink {
            push(sink, ("abandon", None));
        }
    }
}

/// A send that Python has to run.
#[pyclass(frozen, module = "folkmoot._native")]
pub(crate) struct Sending(Local<Mutex<Option<oneshot::Sender<bool>>>>);

#[pymethods]
impl Sending {
    fn is_awaited(&self) -> Result<bool> {
        let result = self.0.get()?;
        Ok(lock(&result).as_ref().is_some_and(|it| !it.is_closed()))
    }

    fn finish(&self, succeeded: bool) -> Result<()> {
        let result = self.0.get()?;
        if let Some(result) = lock(&result).take() {
            let _ = result.send(succeeded);
        }
        Ok(())
    }
}
