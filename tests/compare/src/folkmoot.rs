//! Folkmoot, through its Rust client and the standard plugins.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::OnceLock;

use anyhow::{Context as _, Result, ensure};
use folkmoot_client::{
    Barrier, CallError, Client, ContextChoice, Counter, Delivery, Election, GrantGuard, Latch,
    Lock, Multi, NodeKind, PutOptions, Queue, RateLimit, Refusal, Semaphore, Session, WatchOptions,
    WriteError,
};
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use crate::connection::{
    Connection, Consistency, PERMITS, Recipe, SESSION_TIMEOUT, Swap, Versioned, Watch,
    count_request,
};

/// The context file with the certificates of the cluster.
pub(crate) static CONTEXT: OnceLock<PathBuf> = OnceLock::new();

/// The number of operations in one `multi`.
const MULTI: usize = 500;

/// Returns the plugins that the recipes need: name, mount and configuration.
pub(crate) fn mounts() -> [(&'static str, &'static str, String); 8] {
    let plain = |name, mount| (name, mount, String::new());
    let permits = format!(r#"{{"permits": {PERMITS}}}"#);
    [
        plain("lock", "/locks"),
        plain("election", "/elections"),
        plain("queue", "/queues"),
        plain("barrier", "/barriers"),
        plain("latch", "/latches"),
        plain("counter", "/counter"),
        ("semaphore", "/semaphores", permits),
        // A limit that is never reached.
        (
            "rate-limit",
            "/rate-limits",
            r#"{"permits": 1000000000}"#.to_owned(),
        ),
    ]
}

/// A session on a connection to one server.
#[derive(Clone)]
pub(crate) struct Folkmoot(Rc<Shared>);

struct Shared {
    client: Client,
    session: Session,
    /// The item that this worker has taken last.
    delivery: Mutex<Option<Delivery>>,
    batch: Mutex<Batch>,
}

/// The items that a worker has taken together.
#[derive(Default)]
struct Batch {
    waiting: Vec<Delivery>,
    acknowledging: JoinSet<Result<(), CallError>>,
}

impl Folkmoot {
    async fn open(client: Client) -> Result<Self> {
        let session = client.open_session().await?;
        Ok(Self(Rc::new(Shared {
            client,
            session,
            delivery: Mutex::default(),
            batch: Mutex::default(),
        })))
    }

    /// The session, for sending one request.
    fn session(&self) -> &Session {
        count_request();
        &self.0.session
    }
}

/// The name of a lock, a queue and so on: the last part of its path.
fn name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

impl Connection for Folkmoot {
    type Grant = GrantGuard;
    type Watch = folkmoot_client::Watch;

    async fn connect(endpoint: &str) -> Result<Self> {
        let choice = ContextChoice {
            endpoints: vec![endpoint.to_owned()],
            context: CONTEXT.get().cloned(),
            ..ContextChoice::default()
        };
        let mut config = choice.resolve()?.session_timeout(SESSION_TIMEOUT);
        config.learn_servers = false;
        Self::open(Client::connect(config).await?).await
    }

    async fn another_session(&self, _endpoint: &str) -> Result<Self> {
        Self::open(self.0.client.clone()).await
    }

    async fn close(&self) {
        // An error means that the session has ended already.
        let _ = self.0.session.close().await;
        self.0.client.close().await;
    }

    async fn prepare(&self, path: &str) -> Result<()> {
        let parents = path.match_indices('/').skip(1).map(|(end, _)| end);
        for end in parents.chain([path.len()]) {
            let create = self
                .session()
                .create(&path[..end], "", NodeKind::PERSISTENT);
            match create.await {
                Ok(_) | Err(WriteError::Refused(Refusal::NodeExists { .. })) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    async fn create(&self, path: &str, value: &[u8]) -> Result<()> {
        self.session()
            .create(path, value, NodeKind::PERSISTENT)
            .await?;
        Ok(())
    }

    async fn create_all(&self, paths: &[String], value: &[u8]) -> Result<()> {
        for batch in paths.chunks(MULTI) {
            let multi = batch.iter().fold(Multi::new(), |multi, path| {
                multi.create(path, value, NodeKind::PERSISTENT)
            });
            self.session().multi(multi).await?;
        }
        Ok(())
    }

    async fn set(&self, path: &str, value: &[u8]) -> Result<()> {
        self.session().set(path, value, None).await?;
        Ok(())
    }

    async fn get(&self, path: &str, consistency: Consistency) -> Result<Versioned> {
        let node = match consistency {
            Consistency::Local => self.session().get(path).await?,
            Consistency::Linearizable => self.session().linearizable().get(path).await?,
        };
        Ok((node.data, i64::try_from(node.stat.version)?))
    }

    async fn compare_and_set(&self, path: &str, value: &[u8], version: i64) -> Result<Swap> {
        let set = self
            .session()
            .set(path, value, Some(u64::try_from(version)?));
        match set.await {
            Ok(_) => Ok(Swap::Done),
            Err(WriteError::Refused(Refusal::BadVersion { .. })) => Ok(Swap::Conflict(None)),
            Err(error) => Err(error.into()),
        }
    }

    async fn watch(&self, path: &str) -> Result<folkmoot_client::Watch> {
        Ok(self.session().watch(WatchOptions::node(path)).await?)
    }

    async fn acquire(&self, recipe: Recipe, path: &str) -> Result<GrantGuard> {
        let (session, name) = (self.session(), name(path));
        let grant = match recipe {
            Recipe::Lock => Lock::new(session, "/locks", name).acquire().await,
            Recipe::Semaphore => Semaphore::new(session, "/semaphores", name).acquire().await,
            Recipe::Election => {
                let election = Election::new(session, "/elections", name);
                election.campaign("candidate", "").await
            }
        };
        Ok(grant?)
    }

    async fn release(&self, grant: GrantGuard) -> Result<()> {
        count_request();
        Ok(grant.release().await?)
    }

    async fn put(&self, queue: &str, item: &[u8]) -> Result<()> {
        self.put_all(queue, &[item]).await
    }

    async fn put_all(&self, queue: &str, items: &[&[u8]]) -> Result<()> {
        let queue = Queue::new(self.session(), "/queues", name(queue));
        let items = items.iter().map(|item| str::from_utf8(item));
        let items = items.collect::<Result<Vec<_>, _>>()?;
        Ok(queue.put_all(&items, PutOptions::default()).await?)
    }

    async fn take_from_batch(&self, queue: &str, max: u32) -> Result<()> {
        let mut batch = self.0.batch.lock().await;
        if batch.waiting.is_empty() {
            let queue = Queue::new(self.session(), "/queues", name(queue));
            batch.waiting = queue.take_up_to(max).await?;
            while let Some(acknowledged) = batch.acknowledging.join_next().await {
                acknowledged??;
            }
        }
        let delivery = batch.waiting.pop().context("a reply without an item")?;
        count_request();
        batch.acknowledging.spawn_local(delivery.ack());
        Ok(())
    }

    async fn take(&self, queue: &str) -> Result<()> {
        let mut delivery = self.0.delivery.lock().await;
        let queue = Queue::new(self.session(), "/queues", name(queue));
        *delivery = Some(match delivery.take() {
            Some(last) => last.next().await?,
            None => queue.take().await?,
        });
        Ok(())
    }

    async fn pass_barrier(&self, path: &str, participants: usize) -> Result<()> {
        let barrier = Barrier::new(self.session(), "/barriers", name(path));
        let participant = barrier.enter(u32::try_from(participants)?).await?;
        count_request();
        Ok(participant.leave().await?)
    }

    async fn close_latch(&self, path: &str, count: usize) -> Result<()> {
        let latch = Latch::new(self.session(), "/latches", name(path));
        let closed = latch.close(count as u64).await?;
        ensure!(closed == count as u64, "the latch was not open");
        Ok(())
    }

    async fn count_down(&self, path: &str) -> Result<()> {
        let latch = Latch::new(self.session(), "/latches", name(path));
        latch.count_down().await?;
        Ok(())
    }

    async fn wait_for_latch(&self, path: &str) -> Result<()> {
        let latch = Latch::new(self.session(), "/latches", name(path));
        Ok(latch.wait().await?)
    }

    async fn count(&self, _path: &str) -> Result<()> {
        Counter::new(self.session(), "/counter").add(1).await?;
        Ok(())
    }

    async fn take_permit(&self, path: &str) -> Result<()> {
        let limit = RateLimit::new(self.session(), "/rate-limits", name(path));
        Ok(limit.take(1).await?)
    }
}

impl Watch for folkmoot_client::Watch {
    async fn changed(&mut self) -> Result<()> {
        self.next().await.context("the watch ended")??;
        Ok(())
    }
}
