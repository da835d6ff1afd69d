//! Examines and compiles components, on threads of its own. Code from the disk waits for no compilation,
//! and a small component for no large one.
//!
//! If this machine is at fault, for example because its disk is full or the child process was
//! killed, the job is retried after increasing pauses. A result about the component itself is
//! final.

mod queue;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use folkmoot_proto::{Digest, Ticket};

use self::queue::{Interruption, Job, Lane, Queue, Urgency, Work};
use crate::STACK_BYTES_MIN;
use crate::compile::CompileError;
use crate::components::Components;
use crate::examine::{ExamineError, Manifest};

/// The size from which a component is large. Those with an interpreter are, and those in Rust are not.
const LARGE_BYTES: usize = 2 * 1024 * 1024;

/// The stack of each thread, which calls `describe`: twice what a guest needs.
const STACK_BYTES: usize = 2 * STACK_BYTES_MIN;

/// The time for which an examination is retried. An installation waits for it as long.
const EXAMINATION: Duration = Duration::from_secs(300);

/// The pauses between attempts.
#[derive(Clone, Copy, Debug)]
pub struct Retries {
    /// The pause after the first failure. It doubles after each further one.
    pub pause: Duration,
    /// The maximum pause.
    pub pause_max: Duration,
}

impl Default for Retries {
    /// Begins with a second, for a child process that was killed by chance, and ends with 5
    /// minutes, for a disk that is full until an operator frees space.
    fn default() -> Self {
        Self {
            pause: Duration::from_secs(1),
            pause_max: Duration::from_secs(300),
        }
    }
}

/// A completed job of the service.
#[derive(Debug)]
pub enum Completion {
    /// A component was examined and, if it can be a plugin, also compiled. Execution's
    /// `handle_examined` receives the manifest's `json`, or the error as text. A fault of this
    /// machine is reported only after it has lasted for 5 minutes.
    Examined {
        digest: Digest,
        ticket: Ticket,
        result: Result<Manifest, ExamineError>,
    },
    /// A component was compiled and can be called, or it can never be.
    Compiled {
        digest: Digest,
        result: Result<(), CompileError>,
    },
}

/// Examines and compiles components. Dropping it stops the current jobs and waits for the threads.
#[derive(Debug)]
pub struct PluginService {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    components: Arc<Components>,
    /// The components that had files at the start, until they are swept.
    inherited: BTreeSet<Digest>,
}

/// The components that this machine cannot run, each with the number of attempts and the last error.
pub type Failures = BTreeMap<Digest, (u64, String)>;

#[derive(Debug, Default)]
struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
    is_stopped: AtomicBool,
    failures: Mutex<Failures>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Shared {
    fn change(&self, change: impl FnOnce(&mut Queue)) {
        change(&mut lock(&self.queue));
        self.changed.notify_all();
    }

    fn stop(&self) {
        self.change(|_| self.is_stopped.store(true, Ordering::Relaxed));
    }

    /// Returns the next job of a lane, or `None` once the service stops.
    fn next(&self, lane: Lane, components: &Components) -> Option<Job> {
        let mut queue = lock(&self.queue);
        while !self.is_stopped.load(Ordering::Relaxed) {
            for digest in components.take_early_calls() {
                queue.hasten(digest);
            }
            let now = Instant::now();
            if let Some(job) = queue.take(lane, now) {
                return Some(job);
            }
            let wait = (queue.due(lane, now)).map_or(Duration::MAX, |due| due.duration_since(now));
            let woken = self.changed.wait_timeout(queue, wait);
            queue = woken.unwrap_or_else(PoisonError::into_inner).0;
        }
        None
    }
}

impl PluginService {
    /// Starts the threads, which call `on_done` with each completion. It must not wait, or use the service.
    /// The completions of one component are in the order of the submissions. Components above `component_bytes_max` are refused.
    pub fn start(
        components: Arc<Components>,
        component_bytes_max: usize,
        retries: Retries,
        on_done: impl Fn(Completion) + Send + 'static,
    ) -> std::io::Result<Self> {
        let mut service = Self {
            shared: Arc::default(),
            threads: Vec::new(),
            components: Arc::clone(&components),
            inherited: components.stored().map(|(digest, _)| digest).collect(),
        };
        let on_done = Arc::new(Mutex::new(on_done));
        for lane in [Lane::Quick, Lane::Small, Lane::Large] {
            let worker = Worker {
                lane,
                shared: Arc::clone(&service.shared),
                components: Arc::clone(&components),
                component_bytes_max,
                retries,
            };
            let on_done = Arc::clone(&on_done);
            let thread = thread::Builder::new()
                .name("plugin-compiler".to_owned())
                .stack_size(STACK_BYTES)
                .spawn(move || worker.run(&|completion| lock(&on_done)(completion)))?;
            service.threads.push(thread);
        }
        Ok(service)
    }

    /// Returns the components whose last compilation has failed.
    #[must_use]
    pub fn failures(&self) -> Failures {
        lock(&self.shared.failures).clone()
    }

    /// Returns the components that were submitted for compilation, until their first attempt has ended.
    #[must_use]
    pub fn loading(&self) -> Vec<Digest> {
        lock(&self.shared.queue).loading()
    }

    /// Submits a component for examination. If it can be a plugin, it is also compiled. The
    /// completion has the same ticket. `limits_code` refuses machine code that is far larger than `bytes`.
    pub fn submit_examine(&self, digest: Digest, ticket: Ticket, bytes: Bytes, limits_code: bool) {
        let until = Instant::now() + EXAMINATION;
        let work = Work::Examine {
            ticket,
            bytes,
            until,
            limits_code,
        };
        self.submit(digest, work, Urgency::Needed);
    }

    /// Submits a component for compilation.
    pub fn submit_compile(&self, digest: Digest, bytes: Bytes) {
        self.submit(digest, Work::Compile { bytes }, Urgency::Needed);
    }

    /// Does the same for one that nothing uses. It goes after the others.
    pub fn submit_unused(&self, digest: Digest, bytes: Bytes) {
        self.submit(digest, Work::Compile { bytes }, Urgency::Unused);
    }

    /// Submits a component for removal from memory and disk. This has no completion, and neither have
    /// the jobs of the component that it ends.
    pub fn submit_forget(&self, digest: Digest) {
        self.submit(digest, Work::Forget, Urgency::Needed);
    }

    /// Removes the code of earlier runs whose components were not submitted in this one.
    pub fn sweep(&mut self) {
        for digest in std::mem::take(&mut self.inherited) {
            self.shared.change(|queue| {
                // Without a job, this means that no attempt was made.
                if queue.first(digest).is_none() && self.components.is_compiling(digest) {
                    queue.push(digest, Work::Forget, Urgency::Unused);
                }
            });
        }
    }

    /// Lets a component that still waits go before the unused ones.
    pub fn prefer(&self, digest: Digest) {
        self.shared.change(|queue| queue.need(digest));
    }

    fn submit(&self, digest: Digest, work: Work, urgency: Urgency) {
        (self.shared).change(|queue| queue.push(digest, work, urgency));
    }
}

impl Drop for PluginService {
    fn drop(&mut self) {
        self.shared.stop();
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a thread that compiles components has panicked");
            }
        }
    }
}

struct Worker {
    lane: Lane,
    shared: Arc<Shared>,
    components: Arc<Components>,
    component_bytes_max: usize,
    retries: Retries,
}

/// A panic ends all threads, so that the owner of `on_done` notices it.
impl Drop for Worker {
    fn drop(&mut self) {
        self.shared.stop();
    }
}

impl Worker {
    fn run(self, on_done: &dyn Fn(Completion)) {
        while let Some(job) = self.shared.next(self.lane, &self.components) {
            let digest = job.digest;
            if let Work::Examine { bytes, .. } | Work::Compile { bytes } = &job.work
                && self.lane == Lane::Quick
                && !self.components.load(digest, bytes)
            {
                let is_large = bytes.len() >= LARGE_BYTES;
                let lane = if is_large { Lane::Large } else { Lane::Small };
                self.shared.change(|queue| queue.pass(digest, lane));
                continue;
            }
            let (began, interruption) = (Instant::now(), Cell::new(None));
            let attempt = self.attempt(&job, &|| {
                interruption.set(lock(&self.shared.queue).interruption(&job, began.elapsed()));
                interruption.get().is_some() || self.shared.is_stopped.load(Ordering::Relaxed)
            });
            if let Some(interruption) = interruption.get() {
                self.shared.change(|queue| match interruption {
                    Interruption::Removed => queue.end(digest, None),
                    Interruption::Slow => queue.pass(digest, Lane::Large),
                });
                continue;
            }
            let mut retry = None;
            match &attempt {
                Err(error) => {
                    self.failed(digest, error);
                    let doubled = |(_, pause): (_, Duration)| self.retries.pause_max.min(2 * pause);
                    let pause = job.retry.map_or(self.retries.pause, doubled);
                    tracing::warn!(%digest, %error, ?pause, "a component is not compiled yet: retrying after a pause");
                    retry = Some((Instant::now() + pause, pause));
                }
                Ok(Some(Completion::Compiled {
                    result: Err(error), ..
                })) => self.failed(digest, error),
                Ok(_) => _ = lock(&self.shared.failures).remove(&digest),
            }
            // Under the lock, so that the completion neither finds the job loading nor follows a later one.
            self.shared.change(|queue| {
                queue.end(digest, retry);
                if let Ok(Some(completion)) = attempt {
                    on_done(completion);
                }
            });
        }
    }

    /// Returns `None` for a removal, and an error for a job that must be retried.
    fn attempt(&self, job: &Job, stop: &dyn Fn() -> bool) -> Result<Option<Completion>, String> {
        let (digest, limit) = (job.digest, self.component_bytes_max);
        match &job.work {
            &Work::Examine {
                ticket,
                ref bytes,
                until,
                limits_code,
            } => match self
                .components
                .examine_within(digest, bytes, (limit, limits_code), stop)
            {
                Err(error) if error.is_transient() && Instant::now() < until => {
                    Err(error.to_string())
                }
                result => Ok(Some(Completion::Examined {
                    digest,
                    ticket,
                    result,
                })),
            },
            Work::Compile { bytes } => {
                let prepared = self.components.prepare(digest, bytes, stop);
                match prepared.inspect_err(|_| self.components.record_failure(digest)) {
                    Err(error) if error.is_transient() => Err(error.to_string()),
                    result => Ok(Some(Completion::Compiled { digest, result })),
                }
            }
            Work::Forget => {
                self.components.forget(digest);
                Ok(None)
            }
        }
    }

    fn failed(&self, digest: Digest, error: &dyn core::fmt::Display) {
        let mut failures = lock(&self.shared.failures);
        let (attempts, last) = failures.entry(digest).or_default();
        (*attempts, *last) = (*attempts + 1, error.to_string());
    }
}
