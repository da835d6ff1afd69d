//! A worker, which owns partitions and serves their keys.

use std::collections::HashMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Result;
use folkmoot_client::{
    Client, Grant, Group, MemberSpec, NodeKind, PartitionHandler, PartitionId, PartitionKey,
    PartitionOwner, Refusal, ServiceError, Session, Stop, WriteError, Zxid, key_hash,
};
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;

use crate::wire::{Answer, Lines, Request, Versioned};

/// The parent of all values. They are stored below 256 nodes, by the first byte of the key's hash,
/// so that a worker can find the values of a range regardless of partition ids.
const ROOT: &str = "/sharded-kv";

/// The interval at which the worker reports the loads of its partitions.
const REPORT_EVERY: Duration = Duration::from_secs(10);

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
    /// Session timeout in seconds, after which the partitions of a crashed worker go to others.
    #[arg(long, default_value_t = 10)]
    pub(crate) session_timeout: u64,
}

/// Serves requests until it is interrupted, with a new session whenever one expires.
pub(crate) async fn run(client: &Client, group: &str, options: &WorkerOptions) -> Result<()> {
    let listener = &TcpListener::bind(options.listen).await?;
    let mut terminated = signal(SignalKind::terminate())?;
    let shutdown = async {
        tokio::select! {
            _ = terminated.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
        }
    };
    let service = client.run(shutdown, |session, stop| async move {
        work(&session, stop, listener, group, options).await
    });
    service.await.map_err(|error| anyhow::anyhow!(error))
}

/// Joins the group, and serves requests for as long as one session lasts.
async fn work(
    session: &Session,
    stop: Stop,
    listener: &TcpListener,
    group: &str,
    options: &WorkerOptions,
) -> Result<(), ServiceError> {
    create_directories(session).await?;
    let spec = MemberSpec {
        zone: options.zone.clone(),
        ..MemberSpec::at(listener.local_addr()?.to_string())
    };
    let member = Group::new(session, group).join(&options.id, spec).await?;
    let shards = Arc::new(Shards {
        session: session.clone(),
        loaded: Mutex::default(),
    });
    let owner = member.partitions(Handler(Arc::clone(&shards))).await?;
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
        never = report_loads(&owner, &shards) => match never {},
        ended = owner.ended() => Err(ended.into()),
        // The owner must live during the close, which calls `revoked`.
        () = stop.requested() => Ok(session.close().await?),
    }
}

/// Reports the number of requests for each partition, for policies that balance the load.
async fn report_loads(owner: &PartitionOwner, shards: &Shards) -> Infallible {
    loop {
        tokio::time::sleep(REPORT_EVERY).await;
        for (partition, of) in shards.loaded().iter_mut() {
            owner.report_load(*partition, std::mem::take(&mut of.served));
        }
    }
}

/// Creates the parent nodes of the values, if they do not exist.
async fn create_directories(session: &Session) -> Result<(), ServiceError> {
    let there = |created| match created {
        Ok(_) | Err(WriteError::Refused(Refusal::NodeExists { .. })) => Ok(()),
        Err(error) => Err(error),
    };
    there(session.create(ROOT, "", NodeKind::PERSISTENT).await)?;
    for byte in 0..=u8::MAX {
        let directory = format!("{ROOT}/{byte:02x}");
        if session.exists(&directory).await?.is_none() {
            there(session.create(&directory, "", NodeKind::PERSISTENT).await)?;
        }
    }
    Ok(())
}

/// Returns the node of a key. The key is encoded, because it can contain slashes.
fn path_of(key: &str) -> String {
    let name: String = key.bytes().map(|byte| format!("{byte:02x}")).collect();
    format!("{ROOT}/{:02x}/k{name}", key_hash(key.as_bytes()) >> 56)
}

/// Returns the key for the name of a node.
fn key_of(name: &str) -> Option<String> {
    let digits = name.strip_prefix('k')?.as_bytes();
    let bytes = digits.chunks(2).map(|pair| {
        let pair = std::str::from_utf8(pair).ok()?;
        u8::from_str_radix(pair, 16).ok()
    });
    String::from_utf8(bytes.collect::<Option<_>>()?).ok()
}

/// The values of the partitions that this worker owns.
struct Shards {
    session: Session,
    loaded: Mutex<HashMap<PartitionId, Loaded>>,
}

/// The values of a partition, as loaded after one promotion and written since.
struct Loaded {
    token: Zxid,
    values: HashMap<String, Versioned>,
    /// The number of requests since the last report of the load.
    served: u64,
}

impl Shards {
    fn loaded(&self) -> MutexGuard<'_, HashMap<PartitionId, Loaded>> {
        self.loaded.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Accesses the values that were loaded after this promotion. Returns `None` if they are not
    /// loaded.
    fn look<T>(&self, grant: &Grant, at: impl FnOnce(&mut Loaded) -> T) -> Option<T> {
        let mut loaded = self.loaded();
        let of = loaded.get_mut(&grant.partition)?;
        (of.token == grant.token).then(|| at(of))
    }

    /// Reads the values of a partition from the cluster.
    async fn load(&self, key: &PartitionKey) -> Result<HashMap<String, Versioned>> {
        let PartitionKey::Range { first, last } = *key else {
            anyhow::bail!("the partition map has names, but this store needs ranges");
        };
        // The following reads reflect everything up to this call, which includes the promotion.
        self.session.sync().await?;
        let mut values = HashMap::new();
        for byte in (first >> 56)..=(last >> 56) {
            let directory = format!("{ROOT}/{byte:02x}");
            for name in self.session.children(&directory).await?.names {
                let Some(key) = key_of(&name) else { continue };
                if !(first..=last).contains(&key_hash(key.as_bytes())) {
                    continue;
                }
                let node = self.session.get(&format!("{directory}/{name}")).await?;
                let value = Versioned {
                    value: String::from_utf8(node.data)?,
                    version: node.stat.version,
                };
                values.insert(key, value);
            }
        }
        Ok(values)
    }

    fn get(&self, owner: &PartitionOwner, key: &str) -> Answer {
        let Some(grant) = owner.owns_key(key) else {
            return Answer::Moved;
        };
        let value = self.look(&grant, |of| {
            of.served += 1;
            of.values.get(key).cloned()
        });
        let Some(value) = value else {
            return Answer::Moved;
        };
        // The worker still owns the partition, so that nobody else had written before the value was
        // looked up.
        if owner.token(grant.partition) == Some(grant.token) {
            Answer::Value(value)
        } else {
            Answer::Moved
        }
    }

    async fn put(
        &self,
        owner: &PartitionOwner,
        key: String,
        value: String,
        expected: Option<u64>,
    ) -> Result<Answer> {
        let Some(grant) = owner.owns_key(&key) else {
            return Ok(Answer::Moved);
        };
        // While the values are loading, a concurrent write could be missing from them.
        if self.look(&grant, |of| of.served += 1).is_none() {
            return Ok(Answer::Moved);
        }
        // The write takes effect only while this promotion is the current one, even if this process
        // is paused before it is sent.
        let session = self.session.guarded_by(grant.guard());
        let path = path_of(&key);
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
            )) => return Ok(Answer::Conflict),
            // The outcome is unknown. Close the connection, and the client will repeat the request.
            Err(error) => return Err(error.into()),
        };
        self.look(&grant, |Loaded { values, .. }| {
            if values.get(&key).is_none_or(|it| it.version < version) {
                values.insert(key, Versioned { value, version });
            }
        });
        Ok(Answer::Written { version })
    }
}

/// Loads and drops values when partitions are assigned and taken away.
struct Handler(Arc<Shards>);

impl PartitionHandler for Handler {
    async fn assigned(&self, grant: &Grant) {
        let (partition, token) = (grant.partition, grant.token);
        match self.0.load(&grant.key).await {
            Ok(values) => {
                println!(
                    "gained {partition} with token {token}: {} keys",
                    values.len()
                );
                let loaded = Loaded {
                    token,
                    values,
                    served: 0,
                };
                self.0.loaded().insert(partition, loaded);
            }
            // Requests for its keys are answered with `Moved`. Most likely, the session is about to
            // end.
            Err(error) => println!("cannot load partition {partition}: {error}"),
        }
    }

    async fn revoked(&self, partition: PartitionId) {
        // Writes in progress either take effect before the next owner is promoted, or are refused.
        self.0.loaded().remove(&partition);
        println!("released {partition}");
    }

    async fn lost(&self, partition: PartitionId) {
        self.0.loaded().remove(&partition);
        println!("lost {partition}");
    }
}

/// Serves the requests of one client.
async fn serve(stream: TcpStream, owner: PartitionOwner, shards: Arc<Shards>) -> Result<()> {
    let mut lines = Lines::new(stream);
    while let Some(request) = lines.receive().await? {
        let answer = match request {
            Request::Get { layout, .. } | Request::Put { layout, .. }
                if layout != owner.layout() =>
            {
                Answer::Moved
            }
            Request::Get { key, .. } => shards.get(&owner, &key),
            Request::Put {
                key,
                value,
                expected,
                ..
            } => shards.put(&owner, key, value, expected).await?,
        };
        lines.send(&answer).await?;
    }
    Ok(())
}
