//! The resources that a call has used: time, memory and host calls. Shared by all worlds.

use std::time::Duration;

use folkmoot_core::plugin::{MIGRATION_HOST_CALLS_MAX, MIGRATION_MILLIS_MAX};
use folkmoot_core::state::progress;
use wasmtime::{ResourceLimiter, Store, Trap, UpdateDeadline};

use crate::limits::LOG_LINE_BYTES_MAX;
use crate::state::Stop;

/// The number of ticks between two checks of a call's time. It is one, because a single piece of
/// work counts only up to a limit.
const TICKS_TO_LOOK: u64 = 1;

/// Counts the resources that the calls of one instance use.
pub(crate) struct Meter {
    host_calls: u32,
    host_calls_max: u32,
    is_migration: bool,
    /// The last line that the call has logged. After a panic, this is its message.
    last_line: Option<String>,
    time: CallTime,
    time_max: Duration,
    pub(crate) memory: MemoryLimit,
}

impl Meter {
    /// Starts the time of the first call.
    pub(crate) fn new(millis: u64, memory_bytes: usize, host_calls: u32) -> Self {
        let time_max = Duration::from_millis(millis);
        Self {
            host_calls: 0,
            host_calls_max: host_calls,
            is_migration: false,
            last_line: None,
            time: CallTime::begin(time_max),
            time_max,
            memory: MemoryLimit {
                bytes: 0,
                bytes_max: memory_bytes,
                denied: false,
            },
        }
    }

    /// Begins a call of the guest: resets everything except its time.
    pub(crate) fn begin(&mut self) {
        self.host_calls = 0;
        self.is_migration = false;
        self.last_line = None;
        self.memory.denied = false;
    }

    /// Gives the call that has just begun the time and the host calls of a migration.
    pub(crate) fn allow_migration(&mut self) {
        self.is_migration = true;
        let limit = Duration::from_millis(MIGRATION_MILLIS_MAX);
        self.time.renew(limit.max(self.time_max));
    }

    /// Gives the call its whole time again, after its instance was created and configured.
    pub(crate) fn renew_time(&mut self) {
        self.time.renew(self.time_max);
    }

    pub(crate) fn host_calls(&self) -> u32 {
        self.host_calls
    }

    /// Returns the CPU time of the thread at the beginning of the call.
    pub(crate) fn began(&self) -> Duration {
        self.time.began
    }

    /// Returns whether the call has time left. Called at each tick of the engine.
    fn has_time_left(&mut self) -> bool {
        if self.is_migration {
            progress::report_migration();
        }
        self.time.look(thread_time())
    }

    pub(crate) fn count_host_call(&mut self) -> Result<(), Stop> {
        self.host_calls += 1;
        let limit = match self.is_migration {
            true => MIGRATION_HOST_CALLS_MAX,
            false => self.host_calls_max,
        };
        if self.host_calls > limit {
            return Err(Stop::HostCalls(limit));
        }
        Ok(())
    }

    /// Counts a line for the server's log, and cuts it to its limit.
    pub(crate) fn take_line(&mut self, mut line: String) -> Result<&str, Stop> {
        self.count_host_call()?;
        line.truncate(line.floor_char_boundary(LOG_LINE_BYTES_MAX));
        Ok(self.last_line.insert(line))
    }

    pub(crate) fn last_line(&self) -> Option<&str> {
        self.last_line.as_deref()
    }
}

/// The data of a store whose calls are metered.
pub(crate) trait Metered: 'static {
    fn meter(&mut self) -> &mut Meter;

    /// Returns whether the call must end although it has time left.
    fn is_stopped(&self) -> bool {
        false
    }
}

/// Applies the meter's limits on memory and time to a store.
pub(crate) fn limit<T: Metered>(store: &mut Store<T>, hostcall_bytes_max: usize) {
    store.limiter(|state| &mut state.meter().memory);
    store.set_hostcall_fuel(hostcall_bytes_max);
    // Set before instantiation, because a component's start function is guest code too.
    store.set_epoch_deadline(TICKS_TO_LOOK);
    store.epoch_deadline_callback(|mut store| {
        let state = store.data_mut();
        if state.meter().has_time_left() && !state.is_stopped() {
            Ok(UpdateDeadline::Continue(TICKS_TO_LOOK))
        } else {
            Err(Trap::Interrupt.into())
        }
    });
}

/// Starts the time of a call to a warm instance.
pub(crate) fn begin_time<T: Metered>(store: &mut Store<T>) {
    let meter = store.data_mut().meter();
    meter.time = CallTime::begin(meter.time_max);
    store.set_epoch_deadline(TICKS_TO_LOOK);
}

/// Limits the total size of an instance's linear memories.
pub(crate) struct MemoryLimit {
    bytes: usize,
    bytes_max: usize,
    /// Whether growth was denied during this call. If the guest then aborts, it has run out of
    /// memory.
    denied: bool,
}

impl MemoryLimit {
    pub(crate) fn was_denied(&self) -> bool {
        self.denied
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl ResourceLimiter for MemoryLimit {
    fn memory_growing(
        &mut self,
        current: usize,
        desired: usize,
        _maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        let bytes = self.bytes.saturating_add(desired.saturating_sub(current));
        if bytes > self.bytes_max {
            self.denied = true;
            return Ok(false);
        }
        self.bytes = bytes;
        Ok(true)
    }

    fn table_growing(
        &mut self,
        _current: usize,
        desired: usize,
        _maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        // The pool has the same limit, but there is no pool under valgrind.
        Ok(desired <= crate::engine::TABLE_ELEMENTS_MAX)
    }
}

/// The remaining time of a call.
///
/// Only the CPU time of its thread counts, because a call that waits for a core has done nothing
/// wrong. If a virtual machine is paused, the thread is charged for the pause as if it had worked,
/// in one piece between two checks. A piece therefore counts for at most a third of the limit, and
/// no single one ends a call. A guest that loops is checked at every tick.
struct CallTime {
    began: Duration,
    left: Duration,
    piece_max: Duration,
    looked: Duration,
}

impl CallTime {
    fn begin(limit: Duration) -> Self {
        let began = thread_time();
        Self {
            began,
            left: limit,
            piece_max: limit / 3,
            looked: began,
        }
    }

    /// Sets the time that is left. The mount still pays for the time since the beginning.
    fn renew(&mut self, limit: Duration) {
        *self = Self {
            began: self.began,
            ..Self::begin(limit)
        };
    }

    /// Subtracts the CPU time since the last check. Returns whether any time is left.
    fn look(&mut self, worked: Duration) -> bool {
        let piece = worked.saturating_sub(self.looked).min(self.piece_max);
        self.looked = worked;
        self.left = self.left.saturating_sub(piece);
        !self.left.is_zero()
    }
}

/// Returns the CPU time of the calling thread.
pub(crate) fn thread_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::try_from(time).unwrap_or_default()
}

pub(crate) fn thread_time_since(began: Duration) -> Duration {
    thread_time().saturating_sub(began)
}

pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_piece_of_time_does_not_end_a_call() {
        let mut time = CallTime::begin(Duration::from_millis(9));
        let begun = time.looked;
        let after = |millis| begun + Duration::from_millis(millis);
        assert!(time.look(after(10_000)), "the machine was stopped");
        assert!(time.look(after(10_005)));
        assert!(!time.look(after(10_009)));
    }

    #[test]
    fn r69_only_a_migration_reports_progress_and_has_its_budget() {
        let reports = std::rc::Rc::new(std::cell::Cell::new(0));
        let counter = reports.clone();
        progress::observe(move || counter.set(counter.get() + 1));
        let mut meter = Meter::new(0, 0, 0);
        meter.allow_migration();
        assert!(meter.has_time_left());
        assert!((0..MIGRATION_HOST_CALLS_MAX).all(|_| meter.count_host_call().is_ok()));
        assert!(meter.count_host_call().is_err());
        meter.begin();
        meter.has_time_left();
        assert_eq!(meter.count_host_call(), Err(Stop::HostCalls(0)));
        assert_eq!(reports.get(), 1);
    }

    #[test]
    fn renewed_time_is_whole_and_is_charged_from_the_beginning() {
        let limit = Duration::from_millis(9);
        let mut time = CallTime::begin(limit);
        let began = time.began;
        assert!(time.look(began + limit));
        assert!(time.left < limit);
        time.renew(limit);
        assert_eq!(time.left, limit);
        assert_eq!(time.began, began);
    }

    #[test]
    fn a_call_ends_at_its_time_limit() {
        let mut time = CallTime::begin(Duration::from_millis(10));
        let begun = time.looked;
        let stopped = (1..).find(|millis| !time.look(begun + Duration::from_millis(*millis)));
        assert_eq!(stopped, Some(10));
    }
}
