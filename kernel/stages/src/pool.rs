//! The threads, and the `epoll` in which the idle ones wait.

use std::cell::{Cell, RefCell};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use async_task::Runnable;
use nix::errno::Errno;
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use nix::sys::eventfd::{EfdFlags, EventFd};

use crate::preemption::Preemption;
use crate::readiness::Sockets;
use crate::scheduler::{Kind, Owed, Scheduler, Threads};
use crate::stage::{OwnedStage, Stage, Tasks};
use crate::timers::Timers;

/// The keys of events. Smaller ones are those of sockets.
const CALL: u64 = u64::MAX;
const ALARM: u64 = u64::MAX - 1;
/// An edge wakes one thread, and the source need not be read for the next one.
pub(crate) const EDGE: EpollFlags = EpollFlags::EPOLLIN.union(EpollFlags::EPOLLET);

thread_local! {
    /// The pool to which this thread belongs, and the stage that it runs.
    static POOL: RefCell<Option<Arc<Shared>>> = const { RefCell::new(None) };
    static STAGE: Cell<usize> = const { Cell::new(0) };
    /// The stages that the present task or event has woken.
    static WOKEN: Cell<Owed> = const { Cell::new(Owed::NONE) };
}

/// The threads' side of some stages. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Pool(Arc<Shared>);

#[derive(Debug)]
pub(crate) struct Shared {
    scheduler: Scheduler<Runnable>,
    stages: Vec<Tasks>,
    /// The number of stages that are open or still have tasks.
    unfinished: AtomicUsize,
    call: EventFd,
    preemption: Preemption,
    pub(crate) epoll: Epoll,
    pub(crate) sockets: Sockets,
    pub(crate) timers: Timers,
}

impl Pool {
    /// Creates stages with these names. A thread that has woken several continues with the first.
    ///
    /// # Errors
    ///
    /// The process has no descriptors left.
    pub fn new<const N: usize>(
        stages: [(&'static str, Kind); N],
    ) -> io::Result<(Self, [OwnedStage; N])> {
        let shared = Arc::new(Shared {
            scheduler: Scheduler::new(stages.map(|(_, kind)| kind)),
            stages: stages.map(|(name, kind)| Tasks::new(name, kind)).into(),
            unfinished: AtomicUsize::new(N),
            call: EventFd::from_flags(EfdFlags::EFD_CLOEXEC)?,
            preemption: Preemption::default(),
            epoll: Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?,
            sockets: Sockets::default(),
            timers: Timers::new()?,
        });
        shared
            .epoll
            .add(&shared.call, EpollEvent::new(EDGE, CALL))?;
        shared
            .epoll
            .add(&shared.timers.alarm, EpollEvent::new(EDGE, ALARM))?;
        let stages = std::array::from_fn(|position| {
            OwnedStage(Stage {
                pool: shared.clone(),
                position,
            })
        });
        Ok((Self(shared), stages))
    }

    /// Returns the number of threads that must call [`Pool::run`].
    #[must_use]
    pub fn threads(&self) -> usize {
        1 + self
            .0
            .stages
            .iter()
            .map(|stage| stage.kind.width())
            .sum::<usize>()
    }

    /// Runs the stages on this thread, until all are closed and their tasks are dropped.
    pub fn run(&self) {
        let pool = &*self.0;
        POOL.set(Some(self.0.clone()));
        pool.preemption.enter();
        let mut events = [EpollEvent::empty(); 8];
        while pool.unfinished.load(Ordering::Acquire) > 0 {
            pool.timers.postpone();
            let count = match pool.epoll.wait(&mut events, EpollTimeout::NONE) {
                Err(Errno::EINTR) => continue,
                count => count.unwrap_or_else(|error| panic!("cannot wait for events: {error}")),
            };
            for event in events.iter().take(count) {
                match event.data() {
                    CALL => pool.scheduler.answer(),
                    ALARM => pool.timers.ring(),
                    _ => pool.sockets.wake(event),
                }
            }
            // A task that is awake already reports no stage, and the thread that owes it may be slow.
            WOKEN.take();
            pool.scheduler.carry(pool.scheduler.all(), pool);
        }
        pool.preemption.leave();
        POOL.set(None);
        pool.wake_one();
    }

    /// Sets whether the threads interrupt running ones if they wake up while no core is idle. At first, they
    /// do. Otherwise, they find more work for each wake-up, but can wait for a time slice.
    pub fn set_preempts(&self, preempts: bool) {
        self.0.preemption.set(preempts);
    }
}

impl Shared {
    #[expect(
        clippy::indexing_slicing,
        reason = "each position comes from this list"
    )]
    pub(crate) fn tasks(&self, stage: usize) -> &Tasks {
        &self.stages[stage]
    }

    pub(crate) fn schedule(self: &Arc<Self>, stage: usize, task: Runnable) {
        if self.scheduler.push(stage, task) {
            // A thread that ends can wake a task after its variables are gone.
            let is_own = POOL.try_with(|own| {
                own.borrow()
                    .as_ref()
                    .is_some_and(|own| Arc::ptr_eq(own, self))
            });
            match is_own {
                Ok(true) => WOKEN.set(WOKEN.get().with(stage)),
                _ => self.scheduler.call(&**self),
            }
        }
    }

    /// Records that a stage is closed, and has no tasks left.
    pub(crate) fn finish_stage(&self) {
        if self.unfinished.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.wake_one();
        }
    }
}

impl Threads<Runnable> for Shared {
    fn run(&self, stage: usize, task: Runnable) -> Owed {
        STAGE.set(stage);
        if self.tasks(stage).is_closed() {
            drop(task);
        } else {
            // A panic drops its task. The others must continue, so that the server can stop in order.
            let _ = std::panic::catch_unwind(|| task.run());
        }
        WOKEN.take()
    }

    fn wake_one(&self) {
        assert!(self.call.write(1).is_ok(), "cannot wake a thread");
    }

    fn now(&self) -> Instant {
        Instant::now()
    }
}

pub(crate) fn current() -> Option<Stage> {
    let pool = POOL.with_borrow(Clone::clone)?;
    Some(Stage {
        pool,
        position: STAGE.get(),
    })
}

/// Leaves the stages that this task has woken to another thread, because it is about to block. Does
/// nothing outside a stage.
pub fn hand_off() {
    if let Some(Stage { pool, .. }) = current() {
        pool.scheduler.hand_off(WOKEN.take(), &*pool);
    }
}
