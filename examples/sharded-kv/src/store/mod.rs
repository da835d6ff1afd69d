//! A worker that has the values on its own disk. `docs/use/stores.md` explains the rules that it follows.
//!
//! All tasks run on one thread, and use the disk without an `await`. So nothing comes between the check
//! of a stamp and the access that it permits. With more threads, one lock must cover both.

mod disk;
mod follower;
mod owner;
mod stamps;
mod start;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Result;
use folkmoot_client::{
    MapChanges, Member, PartitionId, PartitionKey, PartitionMap, PartitionOwner, ServiceError,
    Session, Stop, Zxid,
};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::JoinSet;

pub(crate) use self::disk::Disk;
use self::follower::Handler;
use self::owner::Shard;
use self::stamps::Stamps;
pub(crate) use self::start::bind;
use crate::wire::{Answer, Hashes, Lines, Request, Update};

/// The time limit for another worker's answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// The time for which a request waits behind others of its partition.
const TURN_WITHIN: Duration = Duration::from_millis(500);

/// The state of one incarnation.
struct Store {
    id: String,
    incarnation: Zxid,
    session: Session,
    disk: Disk,
    /// Replication does not need the map. It serves to free data, and to detect a wrong directory.
    map: MapChanges,
    shards: Mutex<HashMap<PartitionId, Arc<Shard>>>,
    stamps: Mutex<Stamps>,
    /// Wakes the task that deletes the data of former replicas.
    has_garbage: Notify,
}

impl Store {
    /// Stores an update as the owner or as a follower, unless it is late.
    fn apply(&self, update: &Update) -> Result<()> {
        lock(&self.stamps).raise(&update.range, update.stamp)?;
        self.disk.depend_on(update.stamp.0);
        self.disk.replace(&update.hashes, &update.buckets);
        Ok(())
    }

    /// Records that the data reflects the present map, so that a restored cluster must have that too.
    fn depend_on_map(&self) {
        if let Ok(map) = self.map.view() {
            self.disk.depend_on(map.zxid);
        }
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
        session: session.clone(),
        disk: disk.clone(),
        map: map.watch().await?,
        shards: Mutex::default(),
        stamps: Mutex::default(),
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
            Request::Replicate { follower, update } => {
                let last = *update.hashes.end();
                match follower == store.incarnation && store.apply(&update).is_ok() {
                    true => Answer::Stored { last },
                    false => Answer::Moved,
                }
            }
        };
        lines.send(&answer).await?;
    }
    Ok(())
}

fn hashes(key: &PartitionKey) -> Option<Hashes> {
    match *key {
        PartitionKey::Range { first, last } => Some(first..=last),
        PartitionKey::Name(_) => None,
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
