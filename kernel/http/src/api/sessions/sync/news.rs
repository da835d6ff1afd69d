//! The body of a response.

use std::collections::BTreeMap;

use axum::response::Response;
use folkmoot_admin::nodes::{At, Change, Changes};
#[cfg(test)]
use folkmoot_client::schemas;
use folkmoot_proto::client::{FoundNode, SnapshotNode};
use folkmoot_proto::partition::PartitionId;
use folkmoot_proto::{RequestId, Zxid};
use folkmoot_relay::{self as relay, WishState};
use serde::Serialize;
use serde_json::value::RawValue;

use super::writes::Writes;
use crate::api::error::ApiError;
use crate::api::sessions::heartbeat::{Idle, Lease, Listed, idle_replica, listed};
use crate::api::watch::{self, Existing};

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(in crate::api) struct Synced {
    #[serde(flatten)]
    lease: Lease,
    /// The last version that has taken effect, and whose news you have.
    #[cfg_attr(test, schemars(with = "u64"))]
    answered: RequestId,
    /// The last transaction that the response can reflect.
    #[cfg_attr(test, schemars(with = "schemas::Large"))]
    seen: Zxid,
    /// The wishes that have news.
    wishes: Vec<News>,
    watches: Vec<WatchNews>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(title = "WishNews"))]
struct News {
    id: u64,
    #[cfg_attr(test, schemars(with = "schemas::ByHand"))]
    state: &'static str,
    /// Send it with the wish from now on.
    mark: String,
    /// Give the wish the next version.
    again: bool,
    /// Delete the wish.
    forget: bool,
    /// The status with which an ordinary request would have got the result of a step.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(default, with = "u16"))]
    status: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(default, with = "schemas::ByHand"))]
    body: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(default, with = "schemas::Large"))]
    incarnation: Option<Zxid>,
    /// Present if the response extends the leases of the member's partitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(default, with = "Partitions"))]
    partitions: Option<Partitions>,
    /// The reason why the session cannot follow the member's map.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(default, with = "String"))]
    refused: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct Partitions {
    /// The zxid of the map's layout, or 0 without a map.
    #[cfg_attr(test, schemars(with = "schemas::Large"))]
    layout: Zxid,
    /// Whether `changed` replaces your list.
    complete: bool,
    #[cfg_attr(test, schemars(with = "schemas::ByHand"))]
    changed: Vec<Entry>,
    #[cfg_attr(test, schemars(with = "Vec<u32>"))]
    removed: Vec<PartitionId>,
    /// With `followers` in the wish, the number of ready replicas that a write needs, including the owner's.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(default, with = "u32"))]
    min_replicas: Option<u32>,
}

#[derive(Serialize)]
struct Follower {
    member: String,
    address: String,
    incarnation: Zxid,
    #[serde(skip_serializing_if = "Option::is_none")]
    r#move: Option<Zxid>,
}

impl From<relay::Follower> for Follower {
    fn from(follower: relay::Follower) -> Self {
        Self {
            member: follower.member,
            address: follower.address,
            incarnation: follower.incarnation,
            r#move: follower.preparation,
        }
    }
}

#[derive(Serialize)]
#[serde(untagged)]
enum Entry {
    Task {
        #[serde(flatten)]
        task: Listed,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        followers: Vec<Follower>,
    },
    Idle {
        state: &'static str,
        #[serde(flatten)]
        replica: Idle,
    },
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(title = "WatchNews"))]
struct WatchNews {
    id: u64,
    /// Send it with the watch from now on.
    mark: String,
    /// You have all changes up to this transaction.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(default, with = "schemas::Large"))]
    zxid: Option<Zxid>,
    /// Whether further changes can follow immediately.
    behind: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(default, with = "schemas::ByHand"))]
    snapshot: Option<Snapshot>,
    #[cfg_attr(test, schemars(with = "schemas::ByHand"))]
    transactions: Vec<Transaction>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(default, with = "schemas::ByHand"))]
    error: Option<ApiError>,
}

struct Snapshot {
    first: bool,
    last: bool,
    nodes: Vec<SnapshotNode>,
    changes: Vec<folkmoot_client::Change>,
    with_data: bool,
}

struct Transaction {
    zxid: Zxid,
    changes: Vec<folkmoot_client::Change>,
    with_data: bool,
}

impl Serialize for Snapshot {
    fn serialize<S: serde::Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let nodes = self.nodes.iter().map(|it| Existing {
            node: Change::from_snapshot(it, self.with_data),
            stat: Some(it.stat),
        });
        let changes = self.changes.iter().map(|it| Existing {
            node: Change::new(it, self.with_data),
            stat: None,
        });
        let chunk = watch::Chunk {
            changes: &Vec::from_iter(nodes.chain(changes)),
            first: self.first,
            last: self.last,
        };
        chunk.serialize(out)
    }
}

impl Serialize for Transaction {
    fn serialize<S: serde::Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let changes = self
            .changes
            .iter()
            .map(|it| Change::new(it, self.with_data));
        let changes = &Vec::from_iter(changes);
        let zxid = self.zxid;
        let facts = Changes { changes };
        At { zxid, facts }.serialize(out)
    }
}

impl Synced {
    /// `with_data` says for each watch whether it has values.
    pub(super) async fn new(
        synced: relay::Synced,
        mut writes: Writes,
        with_data: &BTreeMap<u64, bool>,
    ) -> Self {
        let mut wishes = Vec::new();
        for mut news in synced.wishes {
            let response = match news.result.take() {
                Some(result) => Some(writes.respond(news.id, result).await),
                None => None,
            };
            wishes.push(News::new(news, response).await);
        }
        let watch = |news: relay::WatchNews| {
            let with_data = with_data.get(&news.id) == Some(&true);
            WatchNews::new(news, with_data)
        };
        Self {
            lease: synced.terms.into(),
            answered: synced.answered,
            seen: synced.seen,
            wishes,
            watches: synced.watches.into_iter().map(watch).collect(),
        }
    }
}

impl News {
    async fn new(news: relay::News, response: Option<Response>) -> Self {
        let status = response.as_ref().map(|it| it.status().as_u16());
        let body = match response {
            Some(response) => Some(json_of(response).await),
            None => None,
        };
        Self {
            id: news.id,
            state: match news.state {
                WishState::Waiting => "waiting",
                WishState::Held => "held",
                WishState::Revoked => "revoked",
                WishState::Lost => "lost",
                WishState::Ending => "ending",
                WishState::Ended => "ended",
            },
            mark: text_of(&news.mark),
            again: news.needs_version,
            forget: news.is_forgotten,
            status,
            body,
            incarnation: news.incarnation,
            partitions: news.partitions.map(Partitions::from),
            refused: news.refusal,
        }
    }
}

impl From<relay::Difference> for Partitions {
    fn from(mut difference: relay::Difference) -> Self {
        let tasks = difference.changed.into_iter().map(|it| {
            let followers = difference.followers.remove(&it.id).unwrap_or_default();
            Entry::Task {
                task: listed(it),
                followers: followers.into_iter().map(Follower::from).collect(),
            }
        });
        let idle = difference.idle.into_iter().map(|it| Entry::Idle {
            state: "idle",
            replica: idle_replica(it),
        });
        Self {
            layout: difference.layout,
            complete: difference.is_complete,
            changed: tasks.chain(idle).collect(),
            removed: difference.removed,
            min_replicas: difference.min_replicas,
        }
    }
}

impl WatchNews {
    fn new(news: relay::WatchNews, with_data: bool) -> Self {
        let snapshot = news.snapshot.map(|part| {
            let node = |it: FoundNode| SnapshotNode {
                path: it.path,
                data: it.data,
                stat: it.stat,
            };
            Snapshot {
                first: part.is_first,
                last: part.is_last,
                nodes: part.nodes.into_iter().map(node).collect(),
                changes: part.changes,
                with_data,
            }
        });
        let transaction = |(zxid, changes)| Transaction {
            zxid,
            changes,
            with_data,
        };
        Self {
            id: news.id,
            mark: text_of(&news.mark),
            zxid: news.mark.position(),
            behind: news.mark.is_behind(),
            snapshot,
            transactions: news.transactions.into_iter().map(transaction).collect(),
            error: news.end.map(|end| watch::ended(end.into())),
        }
    }
}

fn text_of(mark: &impl Serialize) -> String {
    match serde_json::to_string(mark) {
        Ok(text) => text,
        Err(error) => panic!("a mark is no JSON: {error}"),
    }
}

async fn json_of(response: Response) -> Box<RawValue> {
    let body = axum::body::to_bytes(response.into_body(), usize::MAX).await;
    let json = body.ok().and_then(|it| serde_json::from_slice(&it).ok());
    json.unwrap_or_else(|| panic!("the response to a write is no JSON"))
}
