//! etcd, through its gRPC interface. The recipes are those of etcd's Go client: `concurrency.Mutex`,
//! `concurrency.Election` and `recipe.Queue`.

use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context as _, Result, bail, ensure};
use etcd_client::{
    Client, Compare, CompareOp, EventType, GetOptions, GetResponse, KeyValue, PutOptions,
    SortOrder, SortTarget, Txn, TxnOp, TxnOpResponse, TxnResponse, WatchOptions, WatchStream,
};
use folkmoot_bench::connection::{
    Connection, Consistency, Recipe, SESSION_TIMEOUT, Swap, Versioned, Watch, count_request,
};
use tokio::sync::{Mutex, OnceCell};
use tokio::task::JoinSet;

use crate::clients::Dial;
use crate::several_nodes::SeveralNodes;

/// The number of operations that a transaction can have by default.
const TRANSACTION: usize = 128;

/// A connection to one server.
#[derive(Clone)]
pub(crate) struct Etcd(Rc<Shared>);

struct Shared {
    client: Client,
    /// The lease that stands for the session, and the task that renews it.
    lease: OnceCell<(i64, JoinSet<()>)>,
    /// The stream for the watches of recipes, which use one at a time.
    events: Mutex<Option<WatchStream>>,
}

fn versioned(pair: &KeyValue) -> Versioned {
    (pair.value().to_vec(), pair.mod_revision())
}

fn is_missing(key: &str) -> Compare {
    Compare::create_revision(key, CompareOp::Equal, 0)
}

/// Selects the first or the last key that was created below a prefix.
fn one_by_creation(order: SortOrder) -> GetOptions {
    let below = GetOptions::new().with_prefix();
    below.with_sort(SortTarget::Create, order).with_limit(1)
}

impl Etcd {
    async fn lease(&self) -> Result<i64> {
        let lease = self.0.lease.get_or_try_init(|| async {
            let mut client = self.0.client.lease_client();
            let seconds = i64::try_from(SESSION_TIMEOUT.as_secs())?;
            let id = client.grant(seconds, None).await?.id();
            let (mut keeper, mut replies) = client.keep_alive(id).await?;
            let mut renewing = JoinSet::new();
            renewing.spawn_local(async move {
                let mut every = tokio::time::interval(SESSION_TIMEOUT / 3);
                loop {
                    every.tick().await;
                    let sent = keeper.keep_alive().await;
                    if sent.is_err() || !matches!(replies.message().await, Ok(Some(_))) {
                        return;
                    }
                }
            });
            anyhow::Ok((id, renewing))
        });
        Ok(lease.await?.0)
    }

    async fn range(&self, key: &str, options: Option<GetOptions>) -> Result<GetResponse> {
        count_request();
        Ok(self.0.client.kv_client().get(key, options).await?)
    }

    async fn transact(&self, transaction: Txn) -> Result<TxnResponse> {
        count_request();
        Ok(self.0.client.kv_client().txn(transaction).await?)
    }

    /// Waits for the first event of this kind from a revision on.
    async fn event(&self, key: &str, from: WatchOptions, kind: EventType) -> Result<KeyValue> {
        let mut events = self.0.events.lock().await;
        count_request();
        if let Some(events) = events.as_mut() {
            events.watch(key, Some(from)).await?;
        } else {
            let mut client = self.0.client.watch_client();
            *events = Some(client.watch(key, Some(from)).await?);
        }
        let events = events.as_mut().context("the stream was opened")?;
        let mut watch = None;
        loop {
            let message = events.message().await?.context("the stream ended")?;
            if message.created() {
                watch = Some(message.watch_id());
            }
            // Events of the last watch can arrive after it was cancelled.
            if watch != Some(message.watch_id()) {
                continue;
            }
            ensure!(!message.canceled(), "etcd ended the watch");
            let mut found = message
                .events()
                .iter()
                .filter(|event| event.event_type() == kind);
            if let Some(pair) = found.next().and_then(|event| event.kv()) {
                count_request();
                events.cancel(message.watch_id()).await?;
                return Ok(pair.clone());
            }
        }
    }

    /// Deletes an item, unless another worker was faster.
    async fn claim(&self, item: &KeyValue) -> Result<bool> {
        let unchanged = Compare::mod_revision(item.key(), CompareOp::Equal, item.mod_revision());
        let delete = TxnOp::delete(item.key(), None);
        let claim = Txn::new().when([unchanged]).and_then([delete]);
        Ok(self.transact(claim).await?.succeeded())
    }
}

impl Dial for Etcd {
    async fn connect(endpoint: &str) -> Result<Self> {
        let mut client = Client::connect([endpoint], None).await?;
        // The client connects only when it sends the first request.
        client.status().await?;
        Ok(Self(Rc::new(Shared {
            client,
            lease: OnceCell::new(),
            events: Mutex::default(),
        })))
    }

    async fn close(&self) {
        if let Some((lease, _)) = self.0.lease.get() {
            // Otherwise, the lease expires.
            let _ = self.0.client.lease_client().revoke(*lease).await;
        }
    }
}

impl Connection for Etcd {
    /// The key that stands for the grant.
    type Grant = String;
    type Watch = Changes;
    type Taken = ();

    async fn prepare(&self, _path: &str) -> Result<()> {
        Ok(())
    }

    async fn create(&self, path: &str, value: &[u8]) -> Result<()> {
        let put = TxnOp::put(path, value, None);
        let create = Txn::new().when([is_missing(path)]).and_then([put]);
        ensure!(self.transact(create).await?.succeeded(), "{path} exists");
        Ok(())
    }

    async fn create_all(&self, paths: &[String], value: &[u8]) -> Result<()> {
        for batch in paths.chunks(TRANSACTION) {
            let puts = batch
                .iter()
                .map(|path| TxnOp::put(path.as_str(), value, None));
            self.transact(Txn::new().and_then(puts.collect::<Vec<_>>()))
                .await?;
        }
        Ok(())
    }

    async fn set(&self, path: &str, value: &[u8]) -> Result<()> {
        count_request();
        self.0.client.kv_client().put(path, value, None).await?;
        Ok(())
    }

    async fn get(&self, path: &str, consistency: Consistency) -> Result<Versioned> {
        let options = match consistency {
            Consistency::Local => Some(GetOptions::new().with_serializable()),
            Consistency::Linearizable => None,
        };
        let range = self.range(path, options).await?;
        range.kvs().first().map(versioned).context("no such key")
    }

    async fn compare_and_set(&self, path: &str, value: &[u8], version: i64) -> Result<Swap> {
        let swap = Txn::new()
            .when([Compare::mod_revision(path, CompareOp::Equal, version)])
            .and_then([TxnOp::put(path, value, None)])
            .or_else([TxnOp::get(path, None)]);
        let reply = self.transact(swap).await?;
        if reply.succeeded() {
            return Ok(Swap::Done);
        }
        Ok(Swap::Conflict(match reply.op_responses().first() {
            Some(TxnOpResponse::Get(current)) => current.kvs().first().map(versioned),
            _ => None,
        }))
    }

    async fn watch(&self, path: &str) -> Result<Changes> {
        count_request();
        let mut events = self.0.client.watch_client().watch(path, None).await?;
        let first = events.message().await?.context("the stream ended")?;
        ensure!(first.created(), "etcd has refused the watch");
        Ok(Changes(events))
    }

    async fn acquire(&self, recipe: Recipe, path: &str) -> Result<String> {
        if recipe == Recipe::Semaphore {
            bail!("this recipe is not implemented");
        }
        let lease = self.lease().await?;
        let prefix = format!("{path}/");
        let own = format!("{prefix}{lease:x}");
        let put = PutOptions::new().with_lease(lease);
        let first = TxnOp::get(prefix.as_str(), Some(one_by_creation(SortOrder::Ascend)));
        let enter = Txn::new()
            .when([is_missing(&own)])
            .and_then([TxnOp::put(own.as_str(), "", Some(put)), first]);
        let entered = self.transact(enter).await?;
        ensure!(entered.succeeded(), "this session has the lock already");
        let revision = entered.header().context("no header")?.revision();
        if let Some(TxnOpResponse::Get(first)) = entered.op_responses().get(1)
            && first
                .kvs()
                .first()
                .is_some_and(|first| first.create_revision() == revision)
        {
            return Ok(own);
        }
        loop {
            let earlier = one_by_creation(SortOrder::Descend);
            let earlier = earlier.with_max_create_revision(revision - 1);
            let before = self.range(&prefix, Some(earlier)).await?;
            let Some(last) = before.kvs().first() else {
                return Ok(own);
            };
            // The Go client watches from this revision on. etcd then serves the watch from its
            // history, with a delay of up to 100 ms, which would distort the comparison.
            let next = before.header().context("no header")?.revision() + 1;
            let from = WatchOptions::new().with_start_revision(next);
            self.event(last.key_str()?, from, EventType::Delete).await?;
        }
    }

    async fn release(&self, grant: String) -> Result<()> {
        count_request();
        self.0.client.kv_client().delete(grant, None).await?;
        Ok(())
    }

    async fn put(&self, queue: &str, items: &[&str]) -> Result<()> {
        static ITEMS: AtomicU64 = AtomicU64::new(0);
        for item in items {
            let key = format!("{queue}/{}", ITEMS.fetch_add(1, Ordering::Relaxed));
            self.create(&key, item.as_bytes()).await?;
        }
        Ok(())
    }

    async fn take(&self, queue: &str, _max: u32, (): &mut ()) -> Result<()> {
        let prefix = format!("{queue}/");
        loop {
            let first = one_by_creation(SortOrder::Ascend);
            let listed = self.range(&prefix, Some(first)).await?;
            let item = match listed.kvs().first() {
                Some(item) => item.clone(),
                None => {
                    let next = listed.header().context("no header")?.revision() + 1;
                    let from = WatchOptions::new().with_prefix().with_start_revision(next);
                    self.event(&prefix, from, EventType::Put).await?
                }
            };
            if self.claim(&item).await? {
                return Ok(());
            }
        }
    }
}

impl SeveralNodes for Etcd {
    async fn read_below(&self, path: &str) -> Result<usize> {
        let below = GetOptions::new().with_prefix();
        let range = self.range(&format!("{path}/"), Some(below)).await?;
        Ok(range.kvs().iter().map(|pair| pair.value().len()).sum())
    }

    async fn put_if(&self, keys: &[String], revision: u64, value: &[u8]) -> Result<Option<u64>> {
        let revision = i64::try_from(revision)?;
        let keys = || keys.iter().map(String::as_str);
        let unchanged = keys().map(|key| Compare::mod_revision(key, CompareOp::Equal, revision));
        let puts = keys().map(|key| TxnOp::put(key, value, None));
        let gets = keys().map(|key| TxnOp::get(key, None));
        let txn = Txn::new()
            .when(Vec::from_iter(unchanged))
            .and_then(Vec::from_iter(puts))
            .or_else(Vec::from_iter(gets));
        let reply = self.transact(txn).await?;
        let written = u64::try_from(reply.header().context("no header")?.revision())?;
        Ok(reply.succeeded().then_some(written))
    }
}

pub(crate) struct Changes(WatchStream);

impl Watch for Changes {
    async fn changed(&mut self) -> Result<()> {
        loop {
            let message = self.0.message().await?.context("the stream ended")?;
            if !message.events().is_empty() {
                return Ok(());
            }
        }
    }
}
