//! Finds the owner of a key.

use std::time::Duration;

use folkmoot_client_core::{MapCopy, Routed, RoutingMap, SharedCopy};
use folkmoot_proto::Zxid;
use folkmoot_proto::partition::{MapDetail, PartitionId, PartitionKey};
use tokio::sync::watch;

use crate::error::MapError;
use crate::groups::group::Group;
use crate::partitions::map_watch::MapWatch;
#[cfg(feature = "_schemas")]
use crate::schemas;
use crate::service::copy::{Feed, LocalCopy, Origin};
use crate::{CacheError, Client, Session};

/// A member that has a replica of a partition.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "_schemas", schemars(title = "RouteMember"))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct RouteMember {
    /// The id of the member.
    pub id: String,
    /// The address that the member has published.
    pub address: String,
    /// The zone of the member, or an empty string.
    pub zone: String,
}

/// The partition of a key, and the members that have it.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Route {
    /// The id of the partition.
    #[cfg_attr(feature = "_schemas", schemars(with = "u32"))]
    pub partition: PartitionId,
    /// The range of hashes, or the name, that defines the partition.
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::PartitionKey"))]
    pub key: PartitionKey,
    /// The owner. `None` while the partition has none.
    pub owner: Option<RouteMember>,
    /// The other members that have a ready replica.
    pub followers: Vec<RouteMember>,
    /// The zxid of the map's layout. Send it with each request: an owner with another layout can
    /// then answer that the key has moved (rule R39).
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::Large"))]
    pub layout: Zxid,
}

/// Finds the owner of a key, in a local copy of the group's partition map. The copy is kept up to
/// date until this is dropped.
///
/// While the cluster is unreachable, the router keeps the last copy and reports its age. A route
/// can always be outdated. The member that receives a request must therefore check that it owns the
/// partition ([`PartitionOwner::owns`]), and reject the request otherwise.
///
/// ```no_run
/// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
/// use folkmoot_client::Group;
/// let router = Group::new(&session, "shards").router().await?;
/// match router.route("user:17").and_then(|route| route.owner) {
///     Some(owner) => println!("{} at {}", owner.id, owner.address),
///     None => println!("no owner at the moment; the map is {:?} old", router.age()),
/// }
/// # Ok(()) }
/// ```
///
/// [`PartitionOwner::owns`]: crate::PartitionOwner::owns
#[derive(Debug)]
pub struct Router(LocalCopy<SharedCopy>);

impl Feed for MapWatch {
    type View = SharedCopy;

    async fn open(session: &Session, group: &str) -> Result<(Self, SharedCopy), CacheError> {
        let begun = Self::begin(session, group, MapDetail::Routing).await;
        begun.map_err(CacheError::Map)
    }

    async fn follow(mut self, view: &watch::Sender<SharedCopy>) -> CacheError {
        loop {
            match self.changed().await {
                // The session's task has already changed the copy.
                Ok(()) => view.send_modify(|_| {}),
                Err(error) => return CacheError::Map(error),
            }
        }
    }
}

impl Client {
    /// Does the same as [`Group::router`], but the copy outlives sessions, like [`Client::cache`].
    ///
    /// # Errors
    ///
    /// See [`CacheError`].
    pub async fn router(&self, group: &str) -> Result<Router, CacheError> {
        let origin = Origin::Client(self.clone());
        Ok(Router(LocalCopy::start::<MapWatch>(origin, group).await?))
    }
}

impl Group {
    /// Watches the group's partition map, to find owners of keys. Returns once the server has sent
    /// the map, or has reported that there is none yet.
    ///
    /// # Errors
    ///
    /// The server refused to send the map, it did not arrive within
    /// [`ClientConfig::request_timeout`](crate::ClientConfig::request_timeout), or the session
    /// ended.
    pub async fn router(&self) -> Result<Router, MapError> {
        let origin = Origin::Session(self.session().clone());
        let copy = LocalCopy::start::<MapWatch>(origin, self.name()).await;
        copy.map(Router).map_err(CacheError::into_map)
    }
}

impl Router {
    /// Returns the route for a key, or `None` if no partition contains it. This does not ask the
    /// cluster.
    ///
    /// In a map of ranges, a key belongs to the range that contains its hash
    /// ([`key_hash`](crate::key_hash)). In a map of names, it belongs to the partition with that
    /// name. A partition that is being dropped has a route until it is removed.
    #[must_use]
    pub fn route(&self, key: impl AsRef<[u8]>) -> Option<Route> {
        self.with_map(|map| Some(route(map, map.partition_of(key.as_ref())?)))
            .flatten()
    }

    /// Returns the routes for all partitions, ordered by partition id.
    #[must_use]
    pub fn routes(&self) -> Vec<Route> {
        self.with_map(|map| {
            map.partitions()
                .map(|partition| route(map, partition))
                .collect()
        })
        .unwrap_or_default()
    }

    /// Returns the number of partitions.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        // The iterator of a map has an exact size.
        let count = self.with_map(|map| map.partitions().size_hint().0);
        count.unwrap_or_default()
    }

    /// Returns the zxid of the map's layout, or zero if the group has no map.
    #[must_use]
    pub fn layout(&self) -> Zxid {
        self.with_map(|map| map.layout).unwrap_or_default()
    }

    /// Returns the last transaction that the copy reflects.
    #[must_use]
    pub fn zxid(&self) -> Zxid {
        self.with_map(|map| map.through).unwrap_or_default()
    }

    /// Returns how old the copy may be, as [`Watch::age`](crate::Watch::age) does. It also grows once
    /// the server has stopped sending the map.
    #[must_use]
    pub fn age(&self) -> Duration {
        self.0.age_reader()()
    }

    /// Waits until the map has changed since the last call. Cancel safe.
    ///
    /// # Errors
    ///
    /// The client is closed, or bound to a former cluster. For [`Group::router`], the session ended, or
    /// the server stopped sending the map, which the router then requests again. It keeps the last copy.
    pub async fn changed(&mut self) -> Result<(), MapError> {
        self.0.changed().await.map_err(CacheError::into_map)
    }

    fn with_map<T>(&self, read: impl FnOnce(&RoutingMap) -> T) -> Option<T> {
        let shared = self.0.view.borrow();
        let copy = shared.read();
        MapCopy::routing(&copy).map(read)
    }
}

fn route(map: &RoutingMap, (partition, of): (PartitionId, &Routed)) -> Route {
    let member = |number| {
        let member = map.members.get(number)?;
        // A member without an incarnation has gone, and owns nothing.
        member.incarnation?;
        Some(RouteMember {
            id: member.id.clone(),
            address: member.address.clone(),
            zone: member.zone.clone(),
        })
    };
    Route {
        partition,
        key: of.key.clone(),
        owner: of.owner.as_ref().and_then(member),
        followers: of.followers.iter().filter_map(member).collect(),
        layout: map.layout,
    }
}
