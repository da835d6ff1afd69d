//! A worker that has the values on its own disk. `docs/use/stores.md` explains the rules that it follows.
//!
//! All tasks run on one thread, and use the disk without an `await`. So the map cannot change between
//! the check of a token and the write that it permits. With more threads, one lock must cover both.

mod disk;
mod follower;
mod owner;
mod start;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Result;
use folkmoot_client::{
    MapChanges, Member, PartitionId, PartitionMap, PartitionOwner, ServiceError, Session, Stop,
    Zxid,
};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::JoinSet;

pub(crate) use self::disk::Disk;
use self::follower::Handler;
use self::owner::Shard;
pub(crate) use self::start::bind;
use crate::wire::{Lines, Request};

/// The time limit for another worker's answer, and the pause before the request is repeated.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
const AGAIN_AFTER: Duration = Duration::from_millis(20);
/// The time for which a request waits behind others of its partition.
const TURN_WITHIN: Duration = Duration::from_millis(500);

/// The state of one incarnation.
struct Store {
    id: String,
    incarnation: Zxid,
    disk: Disk,
    /// The session's copy of the map, from which the grants and the callbacks come too.
    map: MapChanges,
    /// As an owner: the locks under which the requests of a partition run one after the other.
    shards: Mutex<HashMap<PartitionId, Arc<tokio::sync::Mutex<Shard>>>>,
    /// As a follower: the token and the sequence number of each partition's last update.
    applied: Mutex<HashMap<PartitionId, (Zxid, u64)>>,
    /// Wakes the task that deletes the data of former replicas.
    has_garbage: Notify,
}

/// A partition under one owner.
struct Placement {
    movement: Option<Zxid>,
    /// The incarnations and addresses of the other live replicas. Those that are not ready count too,
    /// because their reports can be on the way.
    followers: HashMap<Zxid, String>,
}

impl Store {
    /// Returns `None` unless the map shows a live owner with exactly this token. Callers act on the result,
    /// so the directory records the map's zxid.
    fn placement(&self, partition: PartitionId, token: Zxid) -> Option<Placement> {
        let map = self.map.view().ok()?;
        let partition = map.partition(partition)?;
        let owner = partition.live_owner().filter(|it| it.token == token)?;
        self.disk.depend_on(map.zxid);
        let follows = |id: &str| {
            let mut replicas = partition.replicas.iter();
            id != owner.member && replicas.any(|it| it.member == id && it.lives)
        };
        let members = map.members.iter().filter(|it| follows(&it.id));
        let followers = members.filter_map(|it| Some((it.incarnation?, it.address.clone())));
        Some(Placement {
            movement: partition.movement.as_ref().map(|it| it.id),
            followers: followers.collect(),
        })
    }
}

/// Serves requests for as long as one session lasts.
pub(crate) async fn work(
    session: &Session,
    stop: Stop,
    listener: &TcpListener,
    group: &str,
    member: &Member,
    disk: &Disk,
) -> Result<(), ServiceError> {
    disk.record(&format!("incarnation {}", member.incarnation()), ());
    let map = PartitionMap::new(session, group);
    let store = Arc::new(Store {
        id: member.id().to_owned(),
        incarnation: member.incarnation(),
        disk: disk.clone(),
        map: map.watch().await?,
        shards: Mutex::default(),
        applied: Mutex::default(),
        has_garbage: Notify::new(),
    });
    let mut changes = map.watch().await?;
    let handler = Handler {
        store: Arc::clone(&store),
    };
    let owner = member.partitions(handler).await?;
    owner.record_key("", 0);
    println!("{} serves", member.id());
    let mut tasks = JoinSet::new();
    tasks.spawn(Arc::clone(&store).collect_garbage());
    loop {
        changes.view().iter().try_for_each(start::check_config)?;
        tokio::select! {
            accepted = listener.accept() => {
                tasks.spawn(serve(accepted?.0, owner.clone(), Arc::clone(&store)));
            }
            Some(_) = tasks.join_next() => {}
            changed = changes.changed() => changed?,
            ended = owner.ended() => return Err(ended.into()),
            () = stop.requested() => return Ok(session.close().await?),
        }
    }
}

/// Serves one connection. An error closes it, which means that the outcome is unknown.
async fn serve(stream: TcpStream, owner: PartitionOwner, store: Arc<Store>) -> Result<()> {
    let mut lines = Lines::new(stream);
    while let Some(request) = lines.receive().await? {
        let answer = match request {
            Request::Get { key } => store.execute(&owner, key, None).await?,
            Request::Put {
                key,
                value,
                expected,
            } => store.execute(&owner, key, Some((value, expected))).await?,
            Request::Copy(page) => store.send_page(&owner, &page).await?,
            Request::Replicate { follower, update } => store.apply(follower, &update),
        };
        lines.send(&answer).await?;
    }
    Ok(())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
