//! The operations that clients repeat.

use std::cell::Cell;
use std::rc::Rc;

use anyhow::{Context as _, Result, ensure};
use clap::ValueEnum;
use futures_util::future::try_join_all;
use tokio::sync::Semaphore;

use crate::ClosedLoop;
use crate::connection::{Connection, Consistency, PERMITS, Recipe};

/// The number of items that a queue contains at most, unless it has many lanes.
const BACKLOG: usize = 256;
/// The number of items that a client of a queue handles at a time, if it uses batches.
const BATCH: u32 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    Write,
    Read,
    LocalRead,
    Mixed,
    Create,
    Counter,
    Lock,
    Semaphore,
    Election,
    Queue,
    QueueBatches,
    Barrier,
    Latch,
    RateLimit,
}

/// The clients of a workload, and what they work on.
pub struct Clients<C> {
    pub connections: Vec<C>,
    /// The number of lanes of each client, which is that of its outstanding requests.
    pub depth: usize,
    /// The node of a recipe. For [`Workload::Create`], it has a child with the number of each lane.
    pub path: Rc<str>,
    /// The nodes that are read and written.
    pub nodes: Rc<[String]>,
    /// The value of a node, or the item of a queue.
    pub value: Rc<str>,
}

impl<C: Connection> Clients<C> {
    /// Starts the clients.
    pub fn start(&self, workload: Workload) -> ClosedLoop {
        let mut running = ClosedLoop::default();
        let to = &mut running;
        match workload {
            Workload::Write => self.keyed(to, 0, Consistency::Local),
            Workload::Read => self.keyed(to, 100, Consistency::Linearizable),
            Workload::LocalRead => self.keyed(to, 100, Consistency::Local),
            Workload::Mixed => self.keyed(to, 90, Consistency::Linearizable),
            Workload::Create => self.create(to),
            Workload::Lock => self.grants(to, Recipe::Lock, 1),
            Workload::Semaphore => self.grants(to, Recipe::Semaphore, PERMITS),
            Workload::Election => self.grants(to, Recipe::Election, 1),
            Workload::Queue => self.queue(to, 1),
            Workload::QueueBatches => self.queue(to, BATCH),
            Workload::Barrier => self.rounds(to, pass_barrier),
            Workload::Latch => self.rounds(to, open_latch),
            Workload::Counter => self.calls(to, C::count),
            Workload::RateLimit => self.calls(to, C::take_permit),
        }
        running
    }

    fn lanes(&self, connections: &[C]) -> impl Iterator<Item = C> {
        let lanes = connections.len() * self.depth;
        connections.iter().cycle().take(lanes).cloned()
    }

    /// Reads and writes the nodes, different ones in each lane if there are enough.
    fn keyed(&self, running: &mut ClosedLoop, reads_percent: usize, consistency: Consistency) {
        let lanes = self.connections.len() * self.depth;
        for (lane, connection) in self.lanes(&self.connections).enumerate() {
            let (nodes, value) = (Rc::clone(&self.nodes), Rc::clone(&self.value));
            let own = (nodes.len() / lanes).max(1);
            running.add(async move |number| {
                let node = nodes.get((lane + number % own * lanes) % nodes.len());
                let node = node.context("there are nodes")?;
                // 37 spreads the writes of a lane over time.
                match (number * 37 + lane) % 100 < reads_percent {
                    true => connection.get(node, consistency).await.map(drop),
                    false => connection.set(node, value.as_bytes()).await,
                }
            });
        }
    }

    fn create(&self, running: &mut ClosedLoop) {
        for (lane, connection) in self.lanes(&self.connections).enumerate() {
            let (path, value) = (Rc::clone(&self.path), Rc::clone(&self.value));
            running.add(async move |number| {
                let node = format!("{path}/{lane}/{number}");
                connection.create(&node, value.as_bytes()).await
            });
        }
    }

    fn calls(
        &self,
        running: &mut ClosedLoop,
        call: impl AsyncFn(&C, &str) -> Result<()> + Copy + 'static,
    ) {
        for connection in self.lanes(&self.connections) {
            let path = Rc::clone(&self.path);
            running.add(async move |_| call(&connection, &path).await);
        }
    }

    /// Repeats an operation in which all clients take part.
    fn rounds(
        &self,
        running: &mut ClosedLoop,
        round: impl AsyncFn(&[C], &str) -> Result<()> + 'static,
    ) {
        let (connections, path) = (self.connections.clone(), Rc::clone(&self.path));
        running.add(async move |_| round(&connections, &path).await);
    }

    /// Acquires and releases, and checks that there are never too many grants. The lanes of a client
    /// use different names, so that it does not compete with itself.
    fn grants(&self, running: &mut ClosedLoop, recipe: Recipe, limit: usize) {
        for level in 0..self.depth {
            let granted = Rc::new(Cell::new(0));
            for connection in self.connections.clone() {
                let (path, granted) = (format!("{}-{level}", self.path), Rc::clone(&granted));
                running.add(async move |_| {
                    let grant = connection.acquire(recipe, &path).await?;
                    let grants = granted.get() + 1;
                    granted.set(grants);
                    // Others run now. They must not get a grant too many.
                    tokio::task::yield_now().await;
                    granted.set(granted.get() - 1);
                    connection.release(grant).await?;
                    ensure!(grants <= limit, "{grants} grants instead of {limit}");
                    Ok(())
                });
            }
        }
    }

    /// Takes the items that the first half of the clients puts, up to `batch` at a time.
    fn queue(&self, running: &mut ClosedLoop, batch: u32) {
        let (producers, workers) = self.connections.split_at(self.connections.len() / 2);
        let room = Rc::new(Semaphore::new(
            BACKLOG.max(self.connections.len() * self.depth),
        ));
        for producer in self.lanes(producers) {
            let (path, room) = (Rc::clone(&self.path), Rc::clone(&room));
            let item = Rc::clone(&self.value);
            running.support(async move || {
                // The workers of another run can take these items, and then make no room here.
                let patience = std::time::Duration::from_secs(1);
                let places = tokio::time::timeout(patience, room.acquire_many(batch)).await;
                producer.put(&path, &vec![&*item; batch as usize]).await?;
                if let Ok(places) = places {
                    places?.forget();
                }
                Ok(())
            });
        }
        for worker in self.lanes(workers) {
            let (path, room) = (Rc::clone(&self.path), Rc::clone(&room));
            let mut taken = C::Taken::default();
            running.add(async move |_| {
                worker.take(&path, batch, &mut taken).await?;
                room.add_permits(1);
                Ok(())
            });
        }
    }
}

async fn pass_barrier<C: Connection>(all: &[C], path: &str) -> Result<()> {
    let passing = all.iter().map(|one| one.pass_barrier(path, all.len()));
    try_join_all(passing).await.map(drop)
}

/// Closes a latch, and waits until all clients have counted it down.
async fn open_latch<C: Connection>(all: &[C], path: &str) -> Result<()> {
    let first = all.first().context("there are clients")?;
    first.close_latch(path, all.len()).await?;
    let counting = try_join_all(all.iter().map(|one| one.count_down(path)));
    tokio::try_join!(first.wait_for_latch(path), counting).map(drop)
}
