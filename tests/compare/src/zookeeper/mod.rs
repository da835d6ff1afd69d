//! ZooKeeper, through its client protocol.

mod pipeline;
mod recipes;
pub(crate) mod tls;

use std::rc::Rc;

use anyhow::{Context as _, Result, ensure};
use bytes::{Buf as _, Bytes};
use folkmoot_bench::connection::{self, Connection, Consistency, Recipe, Swap, Versioned};
use folkmoot_e2e::zookeeper::{
    BAD_VERSION, CLOSE, CREATE, DELETE, EXISTS, GET_CHILDREN_2, GET_DATA, MULTI, NO_NODE,
    NODE_EXISTS, SET_DATA, SYNC,
};
use tokio::sync::oneshot;

use crate::clients::Dial;
pub(crate) use pipeline::take_text;
use pipeline::{Code, Pipeline, take_bytes};

/// The number of operations in one `multi`. The default limit is 1 MiB.
const BATCH: usize = 500;
const ANY_VERSION: i32 = -1;

#[derive(Clone, Copy)]
enum Mode {
    Persistent = 0,
    Ephemeral = 1,
    PersistentSequential = 2,
    EphemeralSequential = 3,
}

/// A session on a connection to one server.
#[derive(Clone)]
pub(crate) struct ZooKeeper(Rc<Pipeline>);

impl ZooKeeper {
    /// Creates a node, and returns its path. If its parents are missing, this creates them first,
    /// as Curator does.
    async fn make(&self, path: &str, value: &[u8], mode: Mode) -> Result<String, Code> {
        let create = || {
            self.0
                .ask(CREATE, |to| to.node_with(path, value, mode as i32))
        };
        let mut created = create().await;
        if created == Err(Code(NO_NODE)) {
            for (end, _) in path.match_indices('/').skip(1) {
                self.ensure(&path[..end]).await?;
            }
            created = create().await;
        }
        Ok(take_text(&mut created?))
    }

    /// Creates a node, if it does not exist.
    async fn ensure(&self, path: &str) -> Result<(), Code> {
        match self.0.ask(CREATE, |to| to.node(path, 0)).await {
            Ok(_) | Err(Code(NODE_EXISTS)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn delete(&self, path: &str) -> Result<(), Code> {
        let delete = self.0.ask(DELETE, |to| to.text(path).int(ANY_VERSION));
        delete.await.map(drop)
    }

    /// Sends a request that concerns a node, and can leave a watch there.
    async fn look(&self, operation: i32, path: &str, watch: bool) -> Result<Bytes, Code> {
        self.0.ask(operation, |to| to.text(path).flag(watch)).await
    }

    /// Returns whether a node exists.
    pub(crate) async fn has_node(&self, path: &str) -> Result<bool> {
        Ok(self.exists(path, false).await?)
    }

    /// Returns whether a node exists, and can leave a watch there.
    async fn exists(&self, path: &str, watch: bool) -> Result<bool, Code> {
        match self.look(EXISTS, path, watch).await {
            Ok(_) => Ok(true),
            Err(Code(NO_NODE)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn read(&self, path: &str, watch: bool) -> Result<Versioned, Code> {
        let mut reply = self.look(GET_DATA, path, watch).await?;
        let value = take_bytes(&mut reply).unwrap_or_default().to_vec();
        reply.advance(32); // two transactions and two times
        Ok((value, reply.get_i32().into()))
    }

    async fn write(&self, path: &str, value: &[u8], version: i32) -> Result<(), Code> {
        let write = self
            .0
            .ask(SET_DATA, |to| to.text(path).text(value).int(version));
        write.await.map(drop)
    }

    /// Returns the names of a node's children in their order.
    async fn children(&self, path: &str, watch: bool) -> Result<Vec<String>, Code> {
        let mut reply = self.look(GET_CHILDREN_2, path, watch).await?;
        let count = reply.get_i32();
        let mut names: Vec<_> = (0..count).map(|_| take_text(&mut reply)).collect();
        names.sort_unstable();
        Ok(names)
    }
}

impl Dial for ZooKeeper {
    async fn connect(endpoint: &str) -> Result<Self> {
        Ok(Self(Rc::new(Pipeline::connect(endpoint).await?)))
    }

    async fn close(&self) {
        // An error means that the connection is closed already.
        let _ = self.0.ask(CLOSE, |close| close).await;
    }
}

impl Connection for ZooKeeper {
    /// The path of the node that stands for the grant.
    type Grant = String;
    type Watch = Watch;
    type Taken = ();

    async fn prepare(&self, path: &str) -> Result<()> {
        match self.make(path, b"", Mode::Persistent).await {
            Ok(_) | Err(Code(NODE_EXISTS)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    async fn create(&self, path: &str, value: &[u8]) -> Result<()> {
        self.make(path, value, Mode::Persistent).await?;
        Ok(())
    }

    async fn create_all(&self, paths: &[String], value: &[u8]) -> Result<()> {
        for batch in paths.chunks(BATCH) {
            let multi = self.0.ask(MULTI, |to| {
                let paths = batch.iter();
                let parts = paths.fold(to, |to, path| to.part(CREATE).node_with(path, value, 0));
                parts.end()
            });
            // The reply is a success even if the operations have failed: their results then begin
            // with an error.
            let first = multi.await?.get_i32();
            ensure!(first != -1, "cannot create {} nodes", batch.len());
        }
        Ok(())
    }

    async fn set(&self, path: &str, value: &[u8]) -> Result<()> {
        Ok(self.write(path, value, ANY_VERSION).await?)
    }

    async fn get(&self, path: &str, consistency: Consistency) -> Result<Versioned> {
        if consistency == Consistency::Local {
            return Ok(self.read(path, false).await?);
        }
        // The server answers requests in their order, so that both can be sent at once.
        let sync = self.0.ask(SYNC, |to| to.text(path));
        let read = self.read(path, false);
        let (synced, read) = tokio::join!(sync, read);
        synced?;
        Ok(read?)
    }

    async fn compare_and_set(&self, path: &str, value: &[u8], version: i64) -> Result<Swap> {
        match self.write(path, value, i32::try_from(version)?).await {
            Ok(()) => Ok(Swap::Done),
            Err(Code(BAD_VERSION)) => Ok(Swap::Conflict(None)),
            Err(error) => Err(error.into()),
        }
    }

    async fn watch(&self, path: &str) -> Result<Watch> {
        let mut watch = Watch {
            connection: self.clone(),
            path: path.to_owned(),
            event: None,
        };
        connection::Watch::renew(&mut watch).await?;
        Ok(watch)
    }

    async fn acquire(&self, recipe: Recipe, path: &str) -> Result<String> {
        match recipe {
            // Curator's `LeaderLatch` orders its candidates like the holders of a lock.
            Recipe::Lock | Recipe::Election => self.stand_in_line(path).await,
            Recipe::Semaphore => self.acquire_permit(path).await,
        }
    }

    async fn release(&self, grant: String) -> Result<()> {
        Ok(self.delete(&grant).await?)
    }

    async fn put(&self, queue: &str, items: &[&str]) -> Result<()> {
        let path = format!("{queue}/item-");
        for item in items {
            self.make(&path, item.as_bytes(), Mode::PersistentSequential)
                .await?;
        }
        Ok(())
    }

    async fn take(&self, queue: &str, _max: u32, (): &mut ()) -> Result<()> {
        self.take_first(queue).await
    }

    async fn pass_barrier(&self, path: &str, participants: usize) -> Result<()> {
        let own = self.enter_barrier(path, participants).await?;
        self.leave_barrier(path, own).await
    }

    async fn close_latch(&self, path: &str, count: usize) -> Result<()> {
        self.set(path, count.to_string().as_bytes()).await
    }

    async fn count_down(&self, path: &str) -> Result<()> {
        connection::change(self, path, -1).await
    }

    async fn wait_for_latch(&self, path: &str) -> Result<()> {
        loop {
            let changed = self.0.next_event(path);
            if self.read(path, true).await?.0 == b"0" {
                return Ok(());
            }
            changed.await?;
        }
    }
}

/// A watch of a node's value. ZooKeeper removes it after the first event.
pub(crate) struct Watch {
    connection: ZooKeeper,
    path: String,
    event: Option<oneshot::Receiver<()>>,
}

impl connection::Watch for Watch {
    async fn changed(&mut self) -> Result<()> {
        Ok(self
            .event
            .take()
            .context("the watch was not renewed")?
            .await?)
    }

    async fn renew(&mut self) -> Result<()> {
        self.event = Some(self.connection.0.next_event(&self.path));
        self.connection.read(&self.path, true).await?;
        Ok(())
    }
}
