//! Examines and compiles components one after the other, on a thread of its own.
//!
//! If this machine is at fault, for example because its disk is full or the child process was
//! killed, the job is retried after increasing pauses. A result about the component itself is
//! final.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use folkmoot_proto::{Digest, Ticket};

use crate::STACK_BYTES_MIN;
use crate::compile::CompileError;
use crate::components::Components;
use crate::examine::{ExamineError, Manifest};

/// The stack of the thread, which calls `describe`: twice what a guest needs.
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

/// Examines and compiles components. Dropping it stops the current job and waits for the thread.
#[derive(Debug)]
pub struct PluginService {
    jobs: Option<Sender<Job>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
    failures: Arc<Mutex<Failures>>,
}

/// The components that this machine cannot run, each with the number of attempts and the last error.
pub type Failures = BTreeMap<Digest, (u64, String)>;

#[derive(Debug)]
struct Job {
    digest: Digest,
    work: Work,
}

#[derive(Debug)]
enum Work {
    Examine {
        ticket: Ticket,
        bytes: Bytes,
        until: Instant,
    },
    Compile {
        bytes: Bytes,
    },
    Forget,
}

impl PluginService {
    /// Starts the thread, which calls `on_done` with each completion. Completions are in the order
    /// of the submissions, except for jobs that are retried. `component_bytes_max` is the cluster's
    /// limit.
    pub fn start(
        components: Arc<Components>,
        component_bytes_max: usize,
        retries: Retries,
        on_done: impl Fn(Completion) + Send + 'static,
    ) -> std::io::Result<Self> {
        let (jobs, queue) = crossbeam_channel::unbounded();
        let stop = Arc::new(AtomicBool::new(false));
        let failures = Arc::default();
        let worker = Worker {
            failures: Arc::clone(&failures),
            components,
            component_bytes_max,
            retries,
            waiting: Vec::new(),
            stop: Arc::clone(&stop),
        };
        let thread = thread::Builder::new()
            .name("plugin-compiler".to_owned())
            .stack_size(STACK_BYTES)
            .spawn(move || worker.run(&queue, &on_done))?;
        Ok(Self {
            jobs: Some(jobs),
            stop,
            thread: Some(thread),
            failures,
        })
    }

    /// Returns the components whose last compilation has failed.
    #[must_use]
    pub fn failures(&self) -> Failures {
        let failures = self.failures.lock();
        failures.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Submits a component for examination. If it can be a plugin, it is also compiled. The
    /// completion has the same ticket.
    pub fn submit_examine(&self, digest: Digest, ticket: Ticket, bytes: Bytes) {
        let until = Instant::now() + EXAMINATION;
        self.submit(
            digest,
            Work::Examine {
                ticket,
                bytes,
                until,
            },
        );
    }

    /// Submits a component for compilation.
    pub fn submit_compile(&self, digest: Digest, bytes: Bytes) {
        self.submit(digest, Work::Compile { bytes });
    }

    /// Submits a component for removal from memory and disk. This has no completion.
    pub fn submit_forget(&self, digest: Digest) {
        self.submit(digest, Work::Forget);
    }

    fn submit(&self, digest: Digest, work: Work) {
        let job = Job { digest, work };
        let sent = self.jobs.as_ref().map(|jobs| jobs.send(job));
        assert!(
            matches!(sent, Some(Ok(()))),
            "the thread accepts jobs until the service is dropped, unless it has panicked"
        );
    }
}

impl Drop for PluginService {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.jobs = None;
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the thread that compiles components has panicked");
        }
    }
}

struct Worker {
    components: Arc<Components>,
    component_bytes_max: usize,
    retries: Retries,
    /// The jobs that will be retried, at most one for each component.
    waiting: Vec<Waiting>,
    failures: Arc<Mutex<Failures>>,
    stop: Arc<AtomicBool>,
}

/// A job that failed because of this machine.
struct Waiting {
    job: Job,
    due: Instant,
    pause: Duration,
}

impl Worker {
    fn run(mut self, queue: &Receiver<Job>, on_done: &dyn Fn(Completion)) {
        while let Some((job, pause)) = self.next(queue) {
            let digest = job.digest;
            let completion = self.attempt(job, pause);
            match &completion {
                Some(Completion::Compiled {
                    result: Err(error), ..
                }) => self.failed(digest, error),
                _ if self.waiting.iter().any(|other| other.job.digest == digest) => {}
                _ => _ = self.lock_failures().remove(&digest),
            }
            if let Some(completion) = completion {
                on_done(completion);
            }
        }
    }

    /// Returns the next job and the pause after it if it fails, or `None` once the service stops.
    fn next(&mut self, queue: &Receiver<Job>) -> Option<(Job, Duration)> {
        let due = self.waiting.iter().map(|waiting| waiting.due).min();
        let job = match due {
            Some(due) => queue.recv_deadline(due),
            None => queue.recv().map_err(|_| RecvTimeoutError::Disconnected),
        };
        let next = match job {
            Ok(job) => {
                // A new job replaces a waiting one for the same component. A removal thus ends all
                // attempts.
                self.waiting
                    .retain(|waiting| waiting.job.digest != job.digest);
                Some((job, self.retries.pause))
            }
            Err(RecvTimeoutError::Timeout) => {
                let at = self.waiting.iter().position(|job| Some(job.due) == due)?;
                let waiting = self.waiting.swap_remove(at);
                let pause = (waiting.pause * 2).min(self.retries.pause_max);
                Some((waiting.job, pause))
            }
            Err(RecvTimeoutError::Disconnected) => None,
        };
        next.filter(|_| !self.stop.load(Ordering::Relaxed))
    }

    /// Returns `None` if there is nothing to report: for removals, and for jobs that will be
    /// retried.
    fn attempt(&mut self, job: Job, pause: Duration) -> Option<Completion> {
        let stop = || self.stop.load(Ordering::Relaxed);
        let (digest, limit) = (job.digest, self.component_bytes_max);
        match &job.work {
            Work::Examine {
                ticket,
                bytes,
                until,
            } => match self.components.examine(digest, bytes, limit, &stop) {
                Err(error) if error.is_transient() && Instant::now() < *until => {
                    self.try_again(job, pause, &error)
                }
                result => {
                    let ticket = *ticket;
                    return Some(Completion::Examined {
                        digest,
                        ticket,
                        result,
                    });
                }
            },
            Work::Compile { bytes } => {
                let prepared = self.components.prepare(digest, bytes, &stop);
                match prepared.inspect_err(|_| self.components.record_failure(digest)) {
                    Err(error) if error.is_transient() => self.try_again(job, pause, &error),
                    result => return Some(Completion::Compiled { digest, result }),
                }
            }
            Work::Forget => self.components.forget(digest),
        }
        None
    }

    fn failed(&self, digest: Digest, error: &dyn core::fmt::Display) {
        let mut failures = self.lock_failures();
        let (attempts, last) = failures.entry(digest).or_default();
        (*attempts, *last) = (*attempts + 1, error.to_string());
    }

    fn lock_failures(&self) -> MutexGuard<'_, Failures> {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn try_again(&mut self, job: Job, pause: Duration, error: &dyn core::fmt::Display) {
        let digest = job.digest;
        self.failed(digest, error);
        tracing::warn!(%digest, %error, ?pause, "a component is not compiled yet: retrying after a pause");
        self.waiting.push(Waiting {
            job,
            due: Instant::now() + pause,
            pause,
        });
    }
}
