//! The commands about the followers of an owned partition.

use std::time::Duration;

use folkmoot_client::{Follower, Followers, PartitionId};
use serde::Deserialize;
use serde_json::{Value, json};

use super::owner::Owner;
use super::protocol::Error;
use super::{Adapter, emit};

/// The arguments of all these commands.
#[derive(Debug, Deserialize)]
pub(super) struct Replicas {
    of: u64,
    partition: PartitionId,
    known: Option<u64>,
    ticket: Option<String>,
    member: Option<String>,
    patience_ms: Option<u64>,
    #[serde(default)]
    failing: Vec<String>,
    #[serde(default)]
    hanging: Vec<String>,
}

fn describe(follower: &Follower) -> Value {
    json!({
        "member": follower.member,
        "address": follower.address,
        "incarnation": follower.incarnation,
        "copies": follower.preparation.is_some(),
    })
}

fn listed(followers: Option<&Followers>) -> Value {
    let followers = followers.map(|it| {
        let list = Vec::from_iter(it.list.iter().map(describe));
        json!({"token": it.token, "list": list, "min_replicas": it.min_replicas, "enough": it.are_enough()})
    });
    json!({"followers": followers})
}

impl Replicas {
    pub(super) fn list(&self, id: u64, adapter: &Adapter) -> Value {
        let owner = adapter.object::<Owner>(self.of);
        let followers = owner.owner.followers(self.partition);
        let reply = listed(followers.as_ref());
        if let Some(followers) = followers {
            adapter.store(id, followers);
        }
        reply
    }

    pub(super) async fn changed(&self, adapter: &Adapter) -> Value {
        let owner = &adapter.object::<Owner>(self.of).owner;
        let known = adapter.object::<Followers>(self.known.expect("`known`"));
        let followers = owner.followers_changed(self.partition, &known).await;
        listed(followers.as_ref())
    }

    pub(super) async fn admit_copy(&self, adapter: &Adapter) -> Result<Value, Error> {
        let owner = &adapter.object::<Owner>(self.of).owner;
        let ticket = self.ticket.as_ref().expect("`ticket`");
        let follower = owner.admit_copy(self.partition, ticket).await?;
        Ok(json!({"follower": describe(&follower)}))
    }

    pub(super) async fn withdraw(&self, adapter: &Adapter) -> Result<(), Error> {
        let owner = &adapter.object::<Owner>(self.of).owner;
        let followers = owner.followers(self.partition).expect("an owned partition");
        let is_named = |it: &&Follower| Some(&it.member) == self.member.as_ref();
        let follower = followers.list.iter().find(is_named).expect("a follower");
        let withdrawn = owner.withdraw(self.partition, followers.token, follower);
        Ok(withdrawn.await?)
    }

    pub(super) async fn replicate(&self, id: u64, adapter: &Adapter) -> Result<(), Error> {
        let owner = adapter.object::<Owner>(self.of);
        let grant = owner.grants.lock().expect("no earlier panic")[&self.partition.0].clone();
        let patience = Duration::from_millis(self.patience_ms.expect("`patience_ms`"));
        let send = |follower| self.send(id, follower);
        let replicated = owner.owner.replicate_with_patience(&grant, patience, send);
        Ok(replicated.await?)
    }

    async fn send(&self, id: u64, follower: Follower) -> Result<(), &'static str> {
        emit(&json!({"event": "send", "of": id, "member": follower.member}));
        if self.hanging.contains(&follower.member) {
            std::future::pending::<()>().await;
        }
        match self.failing.contains(&follower.member) {
            true => Err("the case has asked for a failure"),
            false => Ok(()),
        }
    }
}
