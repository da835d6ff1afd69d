//! Reads of a subtree and conditional transactions, beside etcd. ZooKeeper has neither.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use folkmoot_bench::connection::Consistency;
use folkmoot_bench::{ClosedLoop, Folkmoot, Measured};
use folkmoot_client::{Compare, Step, Subtree, Txn, Zxid};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::arguments::Arguments;
use crate::clients::{Dial, close, connect, context, new_node, new_path, replicated, use_context};
use crate::load::RAMP;
use crate::report::Figure;
use crate::servers::{SERVERS, Servers, System};

/// The figure by which the summary judges the task `beside-reads`.
pub(crate) const WRITES_BESIDE_READS: &str = "p99 of its writes beside reads of 10,000 nodes, ms";
/// The parent of the nodes that are read, and their number.
const SUBTREE: &str = "/compare/subtree";
const NODES: usize = 10_000;
const VALUE: [u8; 100] = [b'x'; 100];

/// The figures of transactions, and their numbers of clients.
const TRANSACTIONS: [(&str, usize); 2] = [
    ("transactions on three keys per second, 1 client", 1),
    ("transactions on three keys per second, 64 clients", 64),
];

/// A connection to a system that has both operations. Each takes one request.
pub(crate) trait SeveralNodes: Dial {
    /// Reads all nodes below a path linearizably. Returns the bytes of their values.
    async fn read_below(&self, path: &str) -> Result<usize>;

    /// Writes a value to the keys if all were last written at `revision`, and otherwise reads them. Missing
    /// keys have the revision 0. Returns the revision of the write, if there was one.
    async fn put_if(&self, keys: &[String], revision: u64, value: &[u8]) -> Result<Option<u64>>;
}

impl SeveralNodes for Folkmoot {
    async fn read_below(&self, path: &str) -> Result<usize> {
        let session = self.session.linearizable();
        let read = session.get_tree(Subtree::new(path)).await?;
        Ok(read.nodes.iter().map(|node| node.data.len()).sum())
    }

    async fn put_if(&self, keys: &[String], revision: u64, value: &[u8]) -> Result<Option<u64>> {
        let txn = keys.iter().fold(Txn::new(), |txn, key| {
            txn.when(Compare::mzxid(key, Zxid(revision)))
                .then(Step::put(key, value))
                .otherwise(Step::get(key))
        });
        let done = self.session.txn(txn).await?;
        Ok(done.succeeded.then_some(done.zxid.0))
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Measurement {
    Reads,
    Transactions,
    WritesBesideReads,
}

impl Measurement {
    /// Takes one sample of each figure, if the system has the operations.
    pub(crate) async fn sample(
        self,
        cluster: &dyn Servers,
        arguments: &Arguments,
    ) -> Result<Vec<Figure>> {
        let duration = Duration::from_secs(arguments.seconds);
        match cluster.system() {
            System::Folkmoot | System::Baseline if !arguments.gateway => {
                self.run::<Folkmoot>(cluster, duration).await
            }
            #[cfg(feature = "etcd")]
            System::Etcd => self.run::<crate::etcd::Etcd>(cluster, duration).await,
            _ => Ok(Vec::new()),
        }
    }

    async fn run<C: SeveralNodes>(
        self,
        cluster: &dyn Servers,
        duration: Duration,
    ) -> Result<Vec<Figure>> {
        // As for the loads, the leader comes last, so that a single client uses a follower.
        let mut endpoints = cluster.endpoints();
        endpoints.swap(cluster.leader(), SERVERS - 1);
        match self {
            Self::Reads => reads::<C>(&endpoints[0], duration).await,
            Self::Transactions => transactions::<C>(&endpoints, duration).await,
            Self::WritesBesideReads => beside_reads::<C>(&endpoints[SERVERS - 1], duration).await,
        }
    }
}

async fn reads<C: SeveralNodes>(endpoint: &str, duration: Duration) -> Result<Vec<Figure>> {
    let reader = C::connect(endpoint).await?;
    create_subtree(&reader).await?;
    let measured = measure(keep_reading(&reader), duration).await;
    reader.close().await;
    let latency = measured?.latency().context("no read has ended")?;
    let name = "time to read 10,000 nodes of 100 bytes, ms";
    Ok(vec![(name, latency.p50 as f64 / 1000.0)])
}

/// Each client has its own keys, so that no comparison fails.
async fn transactions<C: SeveralNodes>(
    endpoints: &[String],
    duration: Duration,
) -> Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for (name, count) in TRANSACTIONS {
        let clients = connect::<C>(endpoints, count).await?;
        let parent = new_path();
        clients[0].prepare(&parent).await?;
        let mut running = ClosedLoop::default();
        for (number, client) in clients.iter().cloned().enumerate() {
            let keys = ["a", "b", "c"].map(|key| format!("{parent}/{number}-{key}"));
            let mut revision = 0;
            running.add(async move |_| {
                let written = client.put_if(&keys, revision, &VALUE).await?;
                revision = written.context("a comparison has failed")?;
                Ok(())
            });
        }
        let measured = measure(running, duration).await;
        close(&clients).await;
        figures.push((name, measured?.per_second()));
    }
    Ok(figures)
}

/// Measures a writer beside a reader, between two measurements without one, because the machine drifts.
/// Both use the leader, where they compete most.
async fn beside_reads<C: SeveralNodes>(leader: &str, duration: Duration) -> Result<Vec<Figure>> {
    let writer = C::connect(leader).await?;
    create_subtree(&writer).await?;
    let path = new_node(std::slice::from_ref(&writer)).await?;
    let before = p99_of_writes(&writer, &path, duration).await?;

    let (stop, stopped) = oneshot::channel();
    let (began, has_begun) = oneshot::channel();
    let endpoint = leader.to_owned();
    let context = context();
    // On this thread, the decoding of replies would delay the writer itself.
    let reader = std::thread::spawn(move || {
        use_context(context);
        folkmoot_bench::block_on(read_until::<C>(&endpoint, began, stopped))
    });
    // If the reader has failed, its thread returns the reason.
    let _ = has_begun.await;
    let beside = p99_of_writes(&writer, &path, duration).await;
    let _ = stop.send(());
    let reads = tokio::task::spawn_blocking(|| reader.join()).await?;
    let reads = reads.ok().context("the reader has panicked")???;
    let beside = beside?;

    let after = p99_of_writes(&writer, &path, duration).await?;
    writer.close().await;
    let alone = f64::midpoint(before, after);
    Ok(vec![
        ("p99 of one client's writes alone, ms", alone),
        (WRITES_BESIDE_READS, beside),
        ("the same, against its p99 alone, ratio", beside / alone),
        ("reads per second meanwhile", reads.per_second()),
    ])
}

async fn p99_of_writes<C: Dial>(writer: &C, path: &str, duration: Duration) -> Result<f64> {
    let writer = writer.clone();
    let path = path.to_owned();
    let mut running = ClosedLoop::default();
    running.add(async move |_| writer.set(&path, &VALUE).await);
    let latency = measure(running, duration).await?.latency();
    Ok(latency.context("no write has ended")?.p99 as f64 / 1000.0)
}

async fn read_until<C: SeveralNodes>(
    endpoint: &str,
    began: oneshot::Sender<()>,
    stopped: oneshot::Receiver<()>,
) -> Result<Measured> {
    let reader = C::connect(endpoint).await?;
    let running = keep_reading(&reader);
    let _ = began.send(());
    let _ = stopped.await;
    let measured = running.finish().await;
    reader.close().await;
    without_errors(measured)
}

/// Creates the nodes, unless an earlier measurement has.
async fn create_subtree<C: Dial>(client: &C) -> Result<()> {
    let paths = Vec::from_iter((0..NODES).map(|node| format!("{SUBTREE}/{node}")));
    let last = &paths[NODES - 1];
    if client.get(last, Consistency::Linearizable).await.is_err() {
        client.prepare(SUBTREE).await?;
        client.create_all(&paths, &VALUE).await?;
    }
    replicated(last, std::slice::from_ref(client)).await
}

fn keep_reading<C: SeveralNodes>(reader: &C) -> ClosedLoop {
    let reader = reader.clone();
    let mut running = ClosedLoop::default();
    running.add(async move |_| {
        let bytes = reader.read_below(SUBTREE).await?;
        ensure!(bytes == NODES * VALUE.len(), "a read has {bytes} bytes");
        Ok(())
    });
    running
}

/// Measures clients after a while, and ends them.
async fn measure(running: ClosedLoop, duration: Duration) -> Result<Measured> {
    sleep(RAMP).await;
    without_errors(running.take())?;
    sleep(duration).await;
    without_errors(running.finish().await)
}

fn without_errors(measured: Measured) -> Result<Measured> {
    match &measured.first_error {
        Some(error) => bail!("{error}"),
        None => Ok(measured),
    }
}
