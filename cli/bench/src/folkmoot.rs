//! Folkmoot, through its Rust client and the standard plugins.

use std::rc::Rc;

use anyhow::{Context as _, Result, ensure};
use folkmoot_client::{
    Barrier, CallError, Client, Counter, Delivery, Election, GrantGuard, Latch, Lock, Multi,
    NodeKind, PutOptions, Queue, RateLimit, Refusal, Semaphore, Session, WatchOptions, WriteError,
};
use tokio::task::JoinSet;

use crate::connection::{Connection, Consistency, Recipe, Swap, Versioned, Watch, count_request};

/// The number of operations in one `multi`.
const MULTI: usize = 500;

/// The paths of the recipes that `folkmoot bench` calls. The others have their standard paths.
pub struct Mounts {
    pub locks: String,
    pub counter: String,
    pub queues: String,
}

/// A session, and the connection on which it is.
#[derive(Clone)]
pub struct Folkmoot {
    pub client: Client,
    pub session: Session,
    pub mounts: Rc<Mounts>,
}

/// The items of a worker.
#[derive(Default)]
pub struct Taken {
    waiting: Vec<Delivery>,
    acknowledging: JoinSet<Result<(), CallError>>,
}

impl Folkmoot {
    /// The session, for sending one request.
    fn session(&self) -> &Session {
        count_request();
        &self.session
    }
}

/// The name of a lock, a queue and so on: the last part of its path.
fn name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

impl Connection for Folkmoot {
    type Grant = GrantGuard;
    type Watch = folkmoot_client::Watch;
    type Taken = Taken;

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
            Recipe::Lock => Lock::new(session, &self.mounts.locks, name).acquire().await,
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

    async fn put(&self, queue: &str, items: &[&str]) -> Result<()> {
        let queue = Queue::new(self.session(), &self.mounts.queues, name(queue));
        Ok(queue.put_all(items, PutOptions::default()).await?)
    }

    async fn take(&self, queue: &str, max: u32, taken: &mut Taken) -> Result<()> {
        let queue = || Queue::new(self.session(), &self.mounts.queues, name(queue));
        if max == 1 {
            // One request acknowledges the last item and takes the next one.
            let (queue, last) = (queue(), taken.waiting.pop());
            taken.waiting.push(match last {
                Some(last) => last.next().await?,
                None => queue.take().await?,
            });
            return Ok(());
        }
        if taken.waiting.is_empty() {
            taken.waiting = queue().take_up_to(max).await?;
            while let Some(acknowledged) = taken.acknowledging.join_next().await {
                acknowledged??;
            }
        }
        let delivery = taken.waiting.pop().context("a reply without an item")?;
        count_request();
        taken.acknowledging.spawn_local(delivery.ack());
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
        Counter::new(self.session(), &self.mounts.counter)
            .add(1)
            .await?;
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
