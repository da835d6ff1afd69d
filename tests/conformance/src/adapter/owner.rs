//! The owner of partitions, whose callbacks write events.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use folkmoot_client::{
    DataState, Grant, PartitionHandler, PartitionId, PartitionKey, PartitionOwner, Preparation,
    PrepareError, Session,
};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::emit;

/// The last assignment of each partition.
pub(super) type Grants = Arc<Mutex<HashMap<u32, Grant>>>;

pub(super) struct Owner {
    pub(super) owner: PartitionOwner,
    pub(super) proceed: watch::Sender<bool>,
    pub(super) grants: Grants,
}

pub(super) struct Handler {
    pub(super) id: u64,
    pub(super) may_proceed: watch::Receiver<bool>,
    pub(super) is_slow: bool,
    pub(super) prepares_slowly: bool,
    /// The only partition whose work ends slowly.
    pub(super) only: Option<u32>,
    /// The session with which a busy `assigned` reads.
    pub(super) busy: Option<Session>,
    pub(super) failures: u32,
    pub(super) calls: AtomicU32,
    pub(super) grants: Grants,
}

impl Handler {
    async fn end_work(&self, partition: PartitionId) {
        if self.is_slow && self.only.is_none_or(|only| only == partition.0) {
            let _ = self.may_proceed.clone().wait_for(|may| *may).await;
        }
    }
}

impl PartitionHandler for Handler {
    async fn started(&self, replicas: &[(PartitionId, PartitionKey)]) {
        let partitions = Vec::from_iter(replicas.iter().map(|(partition, _)| partition));
        emit(&json!({"event": "started", "of": self.id, "partitions": partitions}));
    }

    async fn prepare(&self, partition: PartitionId, _: &PartitionKey) -> Result<(), PrepareError> {
        let preparation = Preparation::current().expect("a preparation");
        let mut event = json!({"event": "prepare", "of": self.id, "partition": partition});
        event["data"] = match preparation.data {
            DataState::Empty => "empty".into(),
            DataState::Behind => "behind".into(),
            DataState::Current => "current".into(),
            _ => Value::Null,
        };
        if let Some(it) = preparation.source {
            event["source"] =
                json!({"member": it.member, "address": it.address, "token": it.token});
        }
        event["ticket"] = preparation.ticket.into();
        emit(&event);
        if self.prepares_slowly {
            let _ = self.may_proceed.clone().wait_for(|may| *may).await;
        }
        Ok(())
    }

    async fn keep_following(&self, partition: PartitionId, _: &PartitionKey) {
        emit(&json!({"event": "follow", "of": self.id, "partition": partition}));
    }

    async fn replica_dropped(&self, partition: PartitionId, _: &PartitionKey) {
        emit(&json!({"event": "dropped", "of": self.id, "partition": partition}));
    }

    async fn replica_split(
        &self,
        partition: PartitionId,
        _: &PartitionKey,
        parts: &[(PartitionId, PartitionKey)],
    ) {
        let parts = Vec::from_iter(parts.iter().map(|(part, _)| part));
        emit(&json!({"event": "split", "of": self.id, "partition": partition, "parts": parts}));
    }

    async fn replica_merged(
        &self,
        partition: PartitionId,
        _: &PartitionKey,
        (whole, _): &(PartitionId, PartitionKey),
    ) {
        emit(&json!({"event": "merged", "of": self.id, "partition": partition, "whole": whole}));
    }

    async fn try_assigned(&self, grant: &Grant) -> Result<(), PrepareError> {
        if let Some(session) = &self.busy {
            session.get("/").await?;
        }
        self.assigned(grant).await;
        if self.calls.fetch_add(1, Ordering::Relaxed) < self.failures {
            return Err("the case has asked for a failure".into());
        }
        if self.is_slow && self.busy.is_some() {
            let _ = self.may_proceed.clone().wait_for(|may| *may).await;
        }
        Ok(())
    }

    async fn assigned(&self, grant: &Grant) {
        let Grant {
            partition, token, ..
        } = grant;
        let mut grants = self.grants.lock().expect("no earlier panic");
        grants.insert(partition.0, grant.clone());
        emit(&json!({"event": "assigned", "of": self.id, "partition": partition, "token": token}));
    }

    async fn revoked(&self, partition: PartitionId) {
        emit(&json!({"event": "revoked", "of": self.id, "partition": partition}));
        self.end_work(partition).await;
    }

    async fn lost(&self, partition: PartitionId) {
        emit(&json!({"event": "lost", "of": self.id, "partition": partition}));
        self.end_work(partition).await;
    }
}
