//! A worker, which owns partitions and serves their keys. Here, the values are in nodes of the cluster.
//! With `--data`, [`crate::store`] does the work instead.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use anyhow::{Result, bail};
use folkmoot_client::{
    Client, Grant, Group, Member, MemberSpec, NodeKind, PartitionHandler, PartitionId,
    PartitionOwner, PrepareError, Put, ReadError, ReadRefusal, Refusal, ServiceError, Session,
    Stop, WriteError, Zxid, key_hash,
};
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;

use crate::store::{self, Disk, lock};
use crate::wire::{Answer, Lines, Request, Versioned};

/// The options of a worker.
#[derive(clap::Args)]
pub(crate) struct WorkerOptions {
    /// Id of this member in the group.
    #[arg(long)]
    id: String,
    /// Zone of this member.
    #[arg(long, default_value = "")]
    zone: String,
    /// Address to listen on.
    #[arg(long, default_value = "127.0.0.1:0")]
    listen: SocketAddr,
    /// Node below which the values are stored. Each group needs its own.
    #[arg(long, default_value = "/sharded-kv")]
    root: String,
    /// Store the values in this directory instead, and replicate them. Each worker needs its own.
    #[arg(long, value_name = "DIR", conflicts_with = "root")]
    data: Option<PathBuf>,
    /// Continue with the data after a restore of the cluster, with its `restored_zxid`.
    #[arg(long, value_name = "ZXID", requires = "data")]
    restored_zxid: Option<u64>,
    /// Session timeout in seconds, after which the partitions of a crashed worker go to others.
    #[arg(long, default_value_t = 10)]
    pub(crate) session_timeout: u64,
}

/// Serves requests until it is interrupted, with a new session whenever one expires.
pub(crate) async fn run(client: &Client, group: &str, options: &WorkerOptions) -> Result<()> {
    let disk = &options.data.as_deref().map(Disk::open).transpose()?;
    let store = match disk {
        Some(disk) => Some((disk, client.cluster_id().await?)),
        None => None,
    };
    let listener = &TcpListener::bind(options.listen).await?;
    let mut terminated = signal(SignalKind::terminate())?;
    let shutdown = async {
        tokio::select! {
            _ = terminated.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
        }
    };
    let service = client.run(shutdown, |session, stop| async move {
        let Some((disk, cluster)) = store else {
            return work(&session, stop, listener, group, options).await;
        };
        let user = (options.id.as_str(), group, cluster);
        store::bind(disk, &session, user, options.restored_zxid.map(Zxid)).await?;
        let member = join(&session, listener, group, options).await?;
        store::work(&session, stop, listener, group, &member, disk).await
    });
    service.await.map_err(|error| anyhow::anyhow!(error))
}

async fn join(
    session: &Session,
    listener: &TcpListener,
    group: &str,
    options: &WorkerOptions,
) -> Result<Member, ServiceError> {
    let spec = MemberSpec {
        zone: options.zone.clone(),
        ..MemberSpec::at(listener.local_addr()?.to_string())
    };
    Ok(Group::new(session, group).join(&options.id, spec).await?)
}

/// Joins the group, and serves requests for as long as one session lasts.
async fn work(
    session: &Session,
    stop: Stop,
    listener: &TcpListener,
    group: &str,
    options: &WorkerOptions,
) -> Result<(), ServiceError> {
    for byte in 0..=u8::MAX {
        let directory = format!("{}/{byte:02x}", options.root);
        if session.exists(&directory).await?.is_none() {
            let put = Put::new(&directory, "").with_parents();
            session.put_with(put).await?;
        }
    }
    let member = join(session, listener, group, options).await?;
    let shards = Arc::new(Shards {
        session: session.clone(),
        root: options.root.clone(),
        caches: Mutex::default(),
    });
    let owner = member.partitions(Handler(Arc::clone(&shards))).await?;
    // This begins the measurement, so that a worker without requests reports a load too.
    owner.record_key("", 0);
    println!("{} serves", options.id);
    let serving = async {
        // The connections end with the session, so that their clients reach the next one.
        let mut connections = JoinSet::new();
        loop {
            let (stream, _) = listener.accept().await?;
            connections.spawn(serve(stream, owner.clone(), Arc::clone(&shards)));
            while connections.try_join_next().is_some() {}
        }
    };
    tokio::select! {
        served = serving => served,
        ended = owner.ended() => Err(ended.into()),
        // The owner must live during the close, which calls `revoked`.
        () = stop.requested() => Ok(session.close().await?),
    }
}

/// Returns the node of a key. The key is encoded, because it can contain slashes.
fn path_of(root: &str, key: &str) -> String {
    let name: String = key.bytes().map(|byte| format!("{byte:02x}")).collect();
    format!("{root}/{:02x}/k{name}", key_hash(key.as_bytes()) >> 56)
}

/// The values of the partitions that this worker owns.
struct Shards {
    session: Session,
    root: String,
    caches: Mutex<HashMap<PartitionId, Cache>>,
}

/// The values that were read or written since one promotion. It begins empty, so that a range is served
/// at once after a move, a split or a merge, however many keys it has.
struct Cache {
    token: Zxid,
    values: HashMap<String, Versioned>,
}

impl Shards {
    /// Accesses the cache of this promotion. Returns `None` if it has none.
    fn look<T>(&self, grant: &Grant, at: impl FnOnce(&mut Cache) -> T) -> Option<T> {
        let mut caches = lock(&self.caches);
        let cache = caches.get_mut(&grant.partition)?;
        (cache.token == grant.token).then(|| at(cache))
    }

    /// Caches a value, unless a concurrent request has cached a later one.
    fn remember(&self, grant: &Grant, key: &str, new: Versioned) {
        self.look(grant, |Cache { values, .. }| {
            if values.get(key).is_none_or(|it| it.version < new.version) {
                values.insert(key.to_owned(), new);
            }
        });
    }

    /// Reads a value from the cluster into the cache.
    async fn fetch(&self, grant: &Grant, key: &str) -> Result<()> {
        let node = match self.session.get(&path_of(&self.root, key)).await {
            Err(ReadError::Refused(ReadRefusal::NoNode { .. })) => return Ok(()),
            node => node?,
        };
        let (value, version) = (String::from_utf8(node.data)?, node.stat.version);
        self.remember(grant, key, Versioned { value, version });
        Ok(())
    }

    /// Returns the grant of a key that this worker serves, and counts the request as load.
    fn admit(&self, owner: &PartitionOwner, key: &str) -> Option<Grant> {
        let grant = owner.owns_key(key)?;
        self.look(&grant, |_| ())?;
        owner.record_key(key, 1);
        Some(grant)
    }

    async fn get(&self, owner: &PartitionOwner, key: &str) -> Result<Answer> {
        let Some(grant) = self.admit(owner, key) else {
            return Ok(Answer::Moved);
        };
        if self.look(&grant, |cache| cache.values.contains_key(key)) == Some(false) {
            self.fetch(&grant, key).await?;
        }
        let value = self.look(&grant, |cache| cache.values.get(key).cloned());
        // The worker still owns the partition, so that nobody else had written before the value was
        // looked up.
        let value = value.filter(|_| owner.token(grant.partition) == Some(grant.token));
        Ok(value.map_or(Answer::Moved, Answer::Value))
    }

    async fn put(
        &self,
        owner: &PartitionOwner,
        key: String,
        value: String,
        expected: Option<u64>,
    ) -> Result<Answer> {
        let Some(grant) = self.admit(owner, &key) else {
            return Ok(Answer::Moved);
        };
        // The write takes effect only while this promotion is the current one, even if this process
        // is paused before it is sent.
        let session = self.session.guarded_by(grant.guard());
        let path = path_of(&self.root, &key);
        let written = match expected {
            None => {
                let created = session.create(&path, value.clone(), NodeKind::PERSISTENT);
                created.await.map(|_| 0)
            }
            Some(expected) => {
                let set = session.set(&path, value.clone(), Some(expected));
                set.await.map(|written| written.version)
            }
        };
        let version = match written {
            Ok(version) => version,
            Err(WriteError::Refused(Refusal::GuardFailed { .. })) => return Ok(Answer::Moved),
            Err(WriteError::Refused(
                Refusal::NodeExists { .. } | Refusal::BadVersion { .. } | Refusal::NoNode { .. },
            )) => {
                // An earlier write with an unknown outcome may have taken effect.
                self.fetch(&grant, &key).await?;
                return Ok(Answer::Conflict);
            }
            // The outcome is unknown. Close the connection, and the client will repeat the request.
            Err(error) => return Err(error.into()),
        };
        self.remember(&grant, &key, Versioned { value, version });
        Ok(Answer::Written { version })
    }
}

/// Creates and drops caches when partitions are assigned and taken away.
struct Handler(Arc<Shards>);

impl PartitionHandler for Handler {
    async fn try_assigned(&self, grant: &Grant) -> Result<(), PrepareError> {
        // Later reads reflect everything up to this call, which includes all writes of former owners.
        self.0.session.sync().await?;
        let (partition, token) = (grant.partition, grant.token);
        let values = HashMap::new();
        lock(&self.0.caches).insert(partition, Cache { token, values });
        println!("gained {partition} with token {token}");
        Ok(())
    }

    async fn revoked(&self, partition: PartitionId) {
        // Writes in progress either take effect before the next owner is promoted, or are refused.
        lock(&self.0.caches).remove(&partition);
        println!("released {partition}");
    }

    async fn lost(&self, partition: PartitionId) {
        lock(&self.0.caches).remove(&partition);
        println!("lost {partition}");
    }
}

/// Serves the requests of one client.
async fn serve(stream: TcpStream, owner: PartitionOwner, shards: Arc<Shards>) -> Result<()> {
    let mut lines = Lines::new(stream);
    while let Some(request) = lines.receive().await? {
        let answer = match request {
            Request::Get { key } => shards.get(&owner, &key).await?,
            Request::Put {
                key,
                value,
                expected,
            } => shards.put(&owner, key, value, expected).await?,
            Request::Replicate { .. } | Request::Copy(_) => {
                bail!("this worker runs without --data")
            }
        };
        lines.send(&answer).await?;
    }
    Ok(())
}
