//! The interleavings of the protocol. A job that nobody runs ends as a deadlock.

use std::sync::Arc;

use loom::sync::Condvar;

use super::*;

const ONE: Kind = Kind::Brief(NonZeroUsize::MIN);

type Job = fn(&World) -> Owed;

#[derive(Default)]
struct State {
    /// Like an edge of `epoll`, it does not count.
    is_called: bool,
    calls: usize,
    finished: usize,
    has_ended: bool,
}

struct World {
    scheduler: Scheduler<Job>,
    state: Mutex<State>,
    called: Condvar,
    finished: Condvar,
    /// The free places of each stage, and the time. Loom need not explore these.
    places: std::sync::Mutex<Vec<usize>>,
    now: std::sync::Mutex<Instant>,
}

impl Threads<Job> for World {
    fn run(&self, stage: usize, job: Job) -> Owed {
        let free = self.places.lock().unwrap()[stage].checked_sub(1);
        self.places.lock().unwrap()[stage] = free.expect("too many threads in a stage");
        let owed = job(self);
        self.places.lock().unwrap()[stage] += 1;
        owed
    }

    fn wake_one(&self) {
        let mut state = self.state.lock().unwrap();
        state.is_called = true;
        state.calls += 1;
        self.called.notify_one();
    }

    fn now(&self) -> Instant {
        *self.now.lock().unwrap()
    }
}

impl World {
    fn idle(&self) {
        let mut state = self.state.lock().unwrap();
        while !state.has_ended {
            if std::mem::take(&mut state.is_called) {
                drop(state);
                self.scheduler.answer();
                self.scheduler.carry(self.scheduler.all(), self);
                state = self.state.lock().unwrap();
            } else {
                state = self.called.wait(state).unwrap();
            }
        }
    }

    fn wake(&self, jobs: &[(usize, Job)]) -> Owed {
        let vacant = jobs
            .iter()
            .filter(|(stage, job)| self.scheduler.push(*stage, *job));
        vacant.fold(Owed::NONE, |owed, (stage, _)| owed.with(*stage))
    }

    /// Wakes tasks as a packet does.
    fn receive(&self, jobs: &[(usize, Job)]) {
        self.scheduler.carry(self.wake(jobs), self);
    }

    /// Wakes a task from a thread outside the pool.
    fn send(&self, stage: usize, job: Job) {
        if self.scheduler.push(stage, job) {
            self.scheduler.call(self);
        }
    }

    fn finish(&self) -> Owed {
        self.state.lock().unwrap().finished += 1;
        self.finished.notify_all();
        Owed::NONE
    }

    fn wait_for(&self, finished: usize) -> Owed {
        let mut state = self.state.lock().unwrap();
        while state.finished < finished {
            state = self.finished.wait(state).unwrap();
        }
        Owed::NONE
    }

    fn hang(&self) -> Owed {
        self.wait_for(1)
    }

    fn linger(&self) -> Owed {
        *self.now.lock().unwrap() += LINGER;
        Owed::NONE
    }
}

/// Runs a scenario beside idle threads, until this number of jobs have finished.
fn explore<const N: usize>(kinds: [Kind; N], idle: usize, finished: usize, scenario: fn(&World)) {
    let mut model = loom::model::Builder::new();
    model.preemption_bound = Some(if idle > 1 { 2 } else { 4 });
    model.check(move || {
        let world = Arc::new(World {
            scheduler: Scheduler::new(kinds),
            state: Mutex::default(),
            called: Condvar::new(),
            finished: Condvar::new(),
            places: kinds.map(Kind::width).to_vec().into(),
            now: Instant::now().into(),
        });
        let start = |world: Arc<World>| loom::thread::spawn(move || world.idle());
        let threads = Vec::from_iter(std::iter::repeat_n(world.clone(), idle).map(start));
        scenario(&world);
        world.wait_for(finished);
        world.state.lock().unwrap().has_ended = true;
        world.called.notify_all();
        threads
            .into_iter()
            .for_each(|thread| thread.join().unwrap());
    });
}

#[test]
fn a_lone_request_calls_no_second_thread() {
    let wide = Kind::Brief(4.try_into().unwrap());
    explore([ONE, Kind::Blocking, wide], 1, 2, |world| {
        fn write(world: &World) -> Owed {
            world.wake(&[(0, |world| world.wake(&[(2, World::finish)]))])
        }
        fn propose(world: &World) -> Owed {
            world.wake(&[(1, write), (0, World::finish)])
        }
        world.receive(&[(2, |world| world.wake(&[(0, propose)]))]);
        assert_eq!(world.state.lock().unwrap().calls, 0);
    });
}

#[test]
fn no_job_is_lost_while_a_thread_leaves_its_stage() {
    explore([ONE, Kind::Blocking], 1, 4, |world| {
        world.send(0, World::finish);
        world.send(1, World::finish);
        world.receive(&[(1, World::finish)]);
        world.send(0, World::finish);
    });
}

#[test]
fn r7_a_job_that_hangs_delays_no_stage_that_its_thread_has_woken() {
    explore([ONE, Kind::Blocking], 1, 1, |world| {
        world.receive(&[(1, |world| {
            world.wake(&[(0, World::finish), (1, World::hang)])
        })]);
    });
}

#[test]
fn r7_one_call_serves_a_stage_behind_one_that_hangs() {
    explore([Kind::Blocking, ONE], 2, 1, |world| {
        world.send(0, World::hang);
        world.send(1, World::finish);
    });
}

#[test]
fn r7_a_flood_of_brief_jobs_delays_no_other_stage() {
    explore([ONE, ONE], 1, 1, |world| {
        world.receive(&[(0, World::linger), (0, World::hang), (1, World::finish)]);
    });
}

#[test]
fn a_wide_stage_gets_more_threads_under_load() {
    explore([Kind::Brief(2.try_into().unwrap())], 1, 1, |world| {
        world.receive(&[(0, World::linger), (0, World::hang), (0, World::finish)]);
    });
}
