//! Owners of partitions. Their callbacks reach Python as the items of a stream.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use folkmoot_client::{
    Grant, Member, PartitionHandler, PartitionId, PartitionKey, PartitionOwner, Preparation,
    PrepareError, Zxid,
};
use pyo3::prelude::*;
use tokio::sync::{Notify, OwnedMutexGuard, oneshot};

use crate::error::{Result, duration};
use crate::followers::{self, Followers, not_owner};
use crate::local::{Local, lock};
use crate::operation::Operation;
use crate::recipes::pair;
use crate::stream::{Sink, Stream};

/// The id of a partition, with its name or its range of hashes.
type Partition = (u32, Option<String>, Option<(u64, u64)>);
/// A partition, and the path and the token of its guard.
type Owned = (Partition, (String, u64));
/// The state of a replica's data, the id, the address and the token of its source, and its ticket.
type Facts = (&'static str, Option<(String, String, u64)>, Option<String>);
/// The name of a callback, or `abort` for the running one, and its arguments.
type Event = (
    &'static str,
    Partition,
    Option<(String, u64)>,
    Vec<Partition>,
    Option<Callback>,
);

fn partition(id: PartitionId, key: &PartitionKey) -> Partition {
    match key {
        PartitionKey::Name(name) => (id.0, Some(name.clone()), None),
        PartitionKey::Range { first, last } => (id.0, None, Some((*first, *last))),
    }
}

fn owned(grant: &Grant) -> Owned {
    (partition(grant.partition, &grant.key), pair(grant.guard()))
}

fn facts(preparation: Preparation) -> Facts {
    let source = preparation
        .source
        .map(|it| (it.member, it.address, it.token.0));
    (preparation.data.as_str(), source, preparation.ticket)
}

pub(crate) async fn begin(member: &Member) -> Result<(Owner, Stream)> {
    let sink = Sink::default();
    let handler = Handler {
        sink: sink.clone(),
        turns: Mutex::default(),
    };
    let owner = member.partitions(handler).await?;
    let stop = Arc::new(Notify::new());
    let (ending, stopped) = (owner.clone(), Arc::clone(&stop));
    let events = Stream::new(sink, |_| async move {
        tokio::select! {
            biased;
            () = stopped.notified() => ending.stop().await,
            error = ending.ended() => return Err(error.into()),
        }
        Ok(())
    });
    Ok((Owner(Local::new(owner), Local::new(stop)), events))
}

struct Handler {
    sink: Sink,
    /// Python cannot abort a thread. So a callback keeps the turn of its partition until it has
    /// really returned, and the next one waits for that.
    turns: Mutex<HashMap<u32, Arc<tokio::sync::Mutex<()>>>>,
}

impl Handler {
    /// Returns whether Python's callback has succeeded.
    async fn call(&self, name: &'static str, of: Partition, guard: Option<(String, u64)>) -> bool {
        self.call_with(name, of, guard, Vec::new()).await
    }

    /// Runs a callback, and then frees its turn.
    async fn call_once(
        &self,
        name: &'static str,
        of: Partition,
        heirs: &[(PartitionId, PartitionKey)],
    ) -> bool {
        let id = of.0;
        let heirs = heirs.iter().map(|(id, key)| partition(*id, key)).collect();
        let result = self.call_with(name, of, None, heirs).await;
        lock(&self.turns).remove(&id);
        result
    }

    async fn call_with(
        &self,
        name: &'static str,
        of: Partition,
        guard: Option<(String, u64)>,
        parts: Vec<Partition>,
    ) -> bool {
        let id = of.0;
        let turns = Arc::clone(lock(&self.turns).entry(id).or_default());
        let _turn = turns.lock_owned().await;
        let (sender, result) = oneshot::channel();
        let callback = Callback(Local::new(Running {
            result: Mutex::new(Some(sender)),
            preparation: Preparation::deferred(),
            _turn,
        }));
        let event: Event = (name, of, guard, parts, Some(callback));
        self.sink.push(event);
        let mut abort = Abort(Some((&self.sink, id)));
        let succeeded = result.await.unwrap_or(false);
        abort.0.take();
        succeeded
    }
}

/// Reports that the client has dropped the future of a callback.
struct Abort<'a>(Option<(&'a Sink, u32)>);

impl Drop for Abort<'_> {
    fn drop(&mut self) {
        if let Some((sink, id)) = self.0 {
            let event: Event = ("abort", (id, None, None), None, Vec::new(), None);
            sink.push(event);
        }
    }
}

impl PartitionHandler for Handler {
    async fn started(&self, replicas: &[(PartitionId, PartitionKey)]) {
        // No other callback runs meanwhile, so any partition can lend its turn.
        let is_overridden = self.call_once("replicas_at_start", (0, None, None), replicas);
        if !is_overridden.await {
            self.ignore_started();
        }
    }

    async fn prepare(
        &self,
        id: PartitionId,
        key: &PartitionKey,
    ) -> std::result::Result<(), PrepareError> {
        match self.call("prepare", partition(id, key), None).await {
            true => Ok(()),
            false => Err("`prepare` has raised an exception".into()),
        }
    }

    async fn try_assigned(&self, grant: &Grant) -> std::result::Result<(), PrepareError> {
        let (partition, guard) = owned(grant);
        match self.call("assigned", partition, Some(guard)).await {
            true => Ok(()),
            false => Err("`assigned` has raised an exception".into()),
        }
    }

    async fn keep_following(&self, id: PartitionId, key: &PartitionKey) {
        self.call("keep_following", partition(id, key), None).await;
    }

    async fn replica_dropped(&self, id: PartitionId, key: &PartitionKey) {
        self.call_once("replica_dropped", partition(id, key), &[])
            .await;
    }

    async fn replica_split(
        &self,
        id: PartitionId,
        key: &PartitionKey,
        parts: &[(PartitionId, PartitionKey)],
    ) {
        self.call_once("replica_split", partition(id, key), parts)
            .await;
    }

    async fn replica_merged(
        &self,
        id: PartitionId,
        key: &PartitionKey,
        whole: &(PartitionId, PartitionKey),
    ) {
        self.call_once(
            "replica_merged",
            partition(id, key),
            std::slice::from_ref(whole),
        )
        .await;
    }

    async fn revoked(&self, id: PartitionId) {
        self.call("revoked", (id.0, None, None), None).await;
    }

    async fn lost(&self, id: PartitionId) {
        self.call("lost", (id.0, None, None), None).await;
    }
}

/// A callback that Python has to run.
#[pyclass(frozen, module = "folkmoot._native")]
pub(crate) struct Callback(Local<Running>);

struct Running {
    result: Mutex<Option<oneshot::Sender<bool>>>,
    preparation: Option<Arc<dyn Fn() -> Preparation + Send + Sync>>,
    _turn: OwnedMutexGuard<()>,
}

#[pymethods]
impl Callback {
    fn preparation(&self) -> Result<Option<Facts>> {
        let preparation = self.0.read(|running| running.preparation.clone())?;
        Ok(preparation.flatten().map(|read| facts(read())))
    }

    fn is_aborted(&self) -> Result<bool> {
        let is_closed = |running: &Running| {
            let result = lock(&running.result);
            result.as_ref().is_none_or(oneshot::Sender::is_closed)
        };
        Ok(self.0.read(is_closed)?.unwrap_or(true))
    }

    fn finish(&self, succeeded: bool) -> Result<()> {
        if let Some(result) = self
            .0
            .read(|running| lock(&running.result).take())?
            .flatten()
        {
            let _ = result.send(succeeded);
        }
        self.0.close()
    }
}

/// After it was closed, it owns nothing.
#[pyclass(frozen, module = "folkmoot._native")]
pub(crate) struct Owner(Local<PartitionOwner>, Local<Arc<Notify>>);

#[pymethods]
impl Owner {
    fn grant(&self, id: u32) -> Result<Option<Owned>> {
        let grant = self.0.read(|owner| owner.grant(PartitionId(id)))?;
        Ok(grant.flatten().as_ref().map(owned))
    }

    fn owns_key(&self, key: &[u8]) -> Result<Option<Owned>> {
        let grant = self.0.read(|owner| owner.owns_key(key))?;
        Ok(grant.flatten().as_ref().map(owned))
    }

    fn owned(&self) -> Result<Vec<Owned>> {
        let grants = self.0.read(PartitionOwner::owned)?;
        Ok(grants.iter().flatten().map(owned).collect())
    }

    fn preparation(&self, id: u32) -> Result<Option<Facts>> {
        let preparation = self.0.read(|owner| owner.preparation(PartitionId(id)))?;
        Ok(preparation.flatten().map(facts))
    }

    fn followers(&self, id: u32) -> Result<Option<Followers>> {
        let followers = self.0.read(|owner| owner.followers(PartitionId(id)))?;
        Ok(followers.flatten().map(followers::list))
    }

    fn followers_changed(&self, id: u32, known: Followers) -> Result<Operation> {
        self.0.start_or(Ok(None), |owner| async move {
            Ok(followers::changed(&owner, PartitionId(id), &known).await)
        })
    }

    fn withdraw(&self, id: u32, token: u64, incarnation: u64) -> Result<Operation> {
        let id = PartitionId(id);
        self.0.start_or(Err(not_owner(id)), |owner| async move {
            followers::withdraw(&owner, (id, Zxid(token)), Zxid(incarnation)).await?;
            Ok(true)
        })
    }

    /// Returns the steps of a write. Closing the stream ends it.
    fn replicate(&self, id: u32, token: u64, patience: f64) -> PyResult<Stream> {
        let (id, patience) = (PartitionId(id), duration(patience)?);
        let owner = self.0.read(PartitionOwner::clone)?;
        let owner = owner.ok_or_else(|| not_owner(id))?;
        let steps = |sink| followers::replicate(owner, (id, Zxid(token)), patience, sink);
        Ok(Stream::start(steps)?)
    }

    fn admit_copy(&self, id: u32, ticket: String) -> Result<Operation> {
        let id = PartitionId(id);
        self.0.start_or(Err(not_owner(id)), |owner| async move {
            Ok(followers::follower(owner.admit_copy(id, &ticket).await?))
        })
    }

    fn layout(&self) -> Result<u64> {
        Ok(self.0.read(PartitionOwner::layout)?.unwrap_or_default().0)
    }

    fn report_load(&self, id: u32, load: u64) -> Result<()> {
        let report = |owner: &PartitionOwner| owner.report_load(PartitionId(id), load);
        self.0.read(report).map(drop)
    }

    fn fail(&self, id: u32) -> Result<()> {
        self.0.read(|owner| owner.fail(PartitionId(id))).map(drop)
    }

    fn give_back(&self, id: u32) -> Result<()> {
        self.0
            .read(|owner| owner.give_back(PartitionId(id)))
            .map(drop)
    }

    fn unready(&self, id: u32) -> Result<()> {
        self.0
            .read(|owner| owner.unready(PartitionId(id)))
            .map(drop)
    }

    fn record_key(&self, key: &[u8], cost: u64) -> Result<()> {
        self.0.read(|owner| owner.record_key(key, cost)).map(drop)
    }

    fn report_member_load(&self, load: u64) -> Result<()> {
        self.0
            .read(|owner| owner.report_member_load(load))
            .map(drop)
    }

    /// Revokes all partitions. The stream of callbacks ends when they have returned.
    fn stop(&self) -> Result<()> {
        self.1.read(|stop| stop.notify_one()).map(drop)
    }

    fn close(&self) -> Result<()> {
        self.0.close()
    }
}
