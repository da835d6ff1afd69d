//! The threads on which clients run. With many clients, a single thread can limit a measurement.

use anyhow::{Context as _, Result};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::clients::{context, use_context};

/// The fewest clients that are also measured on two threads.
pub(crate) const MANY_CLIENTS: usize = 8;

/// The part of the clients, or of their nodes, that belongs to one thread.
#[derive(Clone, Copy)]
pub(crate) struct Share {
    number: usize,
    pub(crate) threads: usize,
}

impl Share {
    pub(crate) const ALL: Self = Self {
        number: 0,
        threads: 1,
    };

    pub(crate) fn select<T>(self, items: impl Iterator<Item = T>) -> impl Iterator<Item = T> {
        items.skip(self.number).step_by(self.threads)
    }

    /// Returns the endpoint of each of this thread's clients. All `clients` together use the endpoints in turn.
    pub(crate) fn endpoints(self, endpoints: &[String], clients: usize) -> Vec<String> {
        let all = endpoints.iter().cycle().take(clients);
        self.select(all).cloned().collect()
    }
}

/// Threads that each have their own runtime and clients, and work in common steps. Dropping this cancels them.
pub(crate) struct Generators<T> {
    starts: Vec<UnboundedSender<()>>,
    results: Vec<UnboundedReceiver<Result<T>>>,
}

/// One thread's connection to its [`Generators`].
pub(crate) struct Steps<T> {
    starts: UnboundedReceiver<()>,
    results: UnboundedSender<Result<T>>,
}

impl<T> Steps<T> {
    /// Ends a step with its result, and waits for the next step. Returns false if none follows.
    pub(crate) async fn report(&mut self, result: T) -> bool {
        self.results.send(Ok(result)).is_ok() && self.starts.recv().await.is_some()
    }
}

impl<T: Send + 'static> Generators<T> {
    /// Runs `work` on each thread until its first report, whose result is discarded. The threads start one after
    /// the other, so that only the first creates the nodes that all need.
    pub(crate) async fn start<F: Future<Output = Result<()>> + 'static>(
        threads: usize,
        work: impl FnOnce(Share, Steps<T>) -> F + Clone + Send + 'static,
    ) -> Result<Self> {
        let mut all = Self {
            starts: Vec::new(),
            results: Vec::new(),
        };
        for number in 0..threads {
            let (start, starts) = unbounded_channel();
            let (sender, mut results) = unbounded_channel::<Result<T>>();
            let steps = Steps {
                starts,
                results: sender.clone(),
            };
            let (work, context) = (work.clone(), context());
            std::thread::spawn(move || {
                use_context(context);
                let ended = folkmoot_bench::block_on(async {
                    tokio::select! {
                        result = work(Share { number, threads }, steps) => result,
                        () = sender.closed() => Ok(()),
                    }
                });
                if let Err(error) = ended.unwrap_or_else(|error| Err(error.into())) {
                    // An error means that the measurement has ended already.
                    let _ = sender.send(Err(error));
                }
            });
            receive(&mut results).await?;
            all.starts.push(start);
            all.results.push(results);
        }
        Ok(all)
    }

    /// Starts the next step on all threads at the same time, and returns their results.
    pub(crate) async fn step(&mut self) -> Result<Vec<T>> {
        for start in &self.starts {
            // If the thread has ended, its result has the reason.
            let _ = start.send(());
        }
        let mut all = Vec::new();
        for results in &mut self.results {
            all.push(receive(results).await?);
        }
        Ok(all)
    }

    /// Waits until all threads have closed their clients.
    pub(crate) async fn end(self) -> Result<()> {
        drop(self.starts);
        for mut results in self.results {
            while let Some(result) = results.recv().await {
                result?;
            }
        }
        Ok(())
    }
}

async fn receive<T>(results: &mut UnboundedReceiver<Result<T>>) -> Result<T> {
    results.recv().await.context("a generator has panicked")?
}

#[cfg(test)]
mod tests {
    use anyhow::ensure;

    use super::*;

    #[test]
    fn two_threads_use_the_endpoints_like_one() {
        let endpoints = ["a", "b", "c"].map(String::from);
        let shares = [0, 1].map(|number| Share { number, threads: 2 });
        assert_eq!(Share::ALL.endpoints(&endpoints, 8).concat(), "abcabcab");
        assert_eq!(
            shares.map(|share| share.endpoints(&endpoints, 8).concat()),
            ["acba", "bacb"]
        );
    }

    /// Reports the number of its thread and of each step. The second thread fails in step 3.
    async fn count(share: Share, mut steps: Steps<(usize, u32)>) -> Result<()> {
        let mut step = 0;
        while steps.report((share.number, step)).await {
            step += 1;
            ensure!((share.number, step) != (1, 3), "a defect");
        }
        Ok(())
    }

    #[tokio::test]
    async fn a_step_has_the_result_of_each_thread_or_an_error() {
        let mut generators = Generators::start(2, count).await.unwrap();
        assert_eq!(generators.step().await.unwrap(), [(0, 1), (1, 1)]);
        assert_eq!(generators.step().await.unwrap(), [(0, 2), (1, 2)]);
        let error = generators.step().await.unwrap_err();
        assert_eq!(error.to_string(), "a defect");
        generators.end().await.unwrap();
    }
}
