//! Wasmtime's engines, and the ticks that measure the time of calls.
//!
//! There are two engines. The one for recipes counts fuel, so that a call costs the same on every
//! machine. The one for policies does not, because that would make them three times as slow.
//! Neither can run what was compiled for the other.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use wasmtime::{
    Config, Engine, InstanceAllocationStrategy, OptLevel, PoolingAllocationConfig,
    WasmBacktraceDetails,
};

use crate::contents;
use crate::limits::POLICY_MEMORY_BYTES_MAX;
use crate::policies::WARM_POLICIES_MAX;
use crate::world::World;

/// The part of a thread's stack that Wasm can use.
const WASM_STACK_BYTES: usize = 256 * 1024;
/// The maximum size of a recipe's linear memory. The limits of calls are lower.
const RECIPE_MEMORY_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The address space that a policy's memory reserves. A 32-bit address cannot leave it, so that
/// memory accesses need no checks.
const POLICY_RESERVATION_BYTES: u64 = 4 * 1024 * 1024 * 1024;
/// The unmapped address space after each memory.
const GUARD_BYTES: u64 = 32 * 1024 * 1024;
/// The maximum number of recipe instances: twice the warm ones of a runtime. Their memories reserve
/// 72 GiB of address space.
const RECIPE_INSTANCES_MAX: u32 = 256;
/// The maximum number of policy instances: the warm ones and a new one for each of a server's three
/// threads, and one that is examined. Their memories reserve 194 GiB of address space.
const POLICY_INSTANCES_MAX: u32 = 3 * (WARM_POLICIES_MAX + 1) + 1;
/// The maximum number of entries in a table. Python's interpreter has about 10,000 functions in
/// one.
pub(crate) const TABLE_ELEMENTS_MAX: usize = 40_000;
/// The length of a tick. Shorter ones would gain nothing, because the scheduler's delays are as
/// long.
const TICK: Duration = Duration::from_millis(1);
/// The number of ticks without a call after which the ticking thread sleeps until the next call.
const IDLE_TICKS: u32 = 100;

/// The engines and the thread that ticks them. Clones share both.
#[derive(Clone)]
pub struct Sandbox {
    recipes: Engine,
    policies: Engine,
    ticker: Arc<Ticker>,
}

/// Why the sandbox cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum SandboxError {
    #[error(
        "the WebAssembly engine cannot be created ({0:#}): it reserves 270 GiB of address space, \
         which takes no memory, so remove limits such as LimitAS, LimitDATA, ulimit -v and \
         vm.overcommit_memory = 2"
    )]
    Engine(#[source] wasmtime::Error),
    #[error("the thread that times plugins cannot be started")]
    Thread(#[source] std::io::Error),
}

impl Sandbox {
    /// Creates the engines, and starts the thread that ticks them. A process needs only one
    /// sandbox.
    pub fn new() -> Result<Self, SandboxError> {
        let engine = |world, pool| {
            let mut config = config_of(world);
            // Valgrind gives a process less address space than the pools reserve. Each instance then maps
            // its own memory, which is slower, but runs the same code. Nothing then limits how often
            // a component instantiates its modules, so this is only for measurements.
            if !folkmoot_io::valgrind::is_running() {
                config.allocation_strategy(InstanceAllocationStrategy::Pooling(pool));
            }
            Engine::new(&config).map_err(SandboxError::Engine)
        };
        let recipes = pool(RECIPE_INSTANCES_MAX, RECIPE_MEMORY_BYTES_MAX);
        let recipes = engine(World::Recipe, recipes)?;
        let policies = pool(POLICY_INSTANCES_MAX, POLICY_MEMORY_BYTES_MAX);
        let policies = engine(World::Rebalancer, policies)?;
        let ticker = Ticker::start([recipes.clone(), policies.clone()]);
        Ok(Self {
            recipes,
            policies,
            ticker: Arc::new(ticker.map_err(SandboxError::Thread)?),
        })
    }

    /// Returns the engine that runs components of this world.
    #[must_use]
    pub fn engine(&self, world: World) -> &Engine {
        match world {
            World::Recipe => &self.recipes,
            World::Rebalancer | World::FailureDetector => &self.policies,
        }
    }

    /// Advances the epoch of the engines for as long as the guard exists.
    #[must_use]
    pub(crate) fn tick_during_call(&self) -> TickGuard<'_> {
        self.ticker.begin_call();
        TickGuard(&self.ticker)
    }
}

impl core::fmt::Debug for Sandbox {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Sandbox").finish_non_exhaustive()
    }
}

/// Creates an engine that compiles the same code as a [`Sandbox`]'s, but cannot run it. It reserves
/// no address space.
pub(crate) fn compiling_engine(world: World) -> Result<Engine, wasmtime::Error> {
    Engine::new(&config_of(world))
}

/// The environment variable by which a server under valgrind tells its compiler, which runs without it.
pub(crate) const PARENT_UNDER_VALGRIND: &str = "PARENT_UNDER_VALGRIND";

/// Returns the configuration that determines the compiled code of a world.
fn config_of(world: World) -> Config {
    let (fuel, reservation) = match world {
        World::Recipe => (true, RECIPE_MEMORY_BYTES_MAX as u64),
        World::Rebalancer | World::FailureDetector => (false, POLICY_RESERVATION_BYTES),
    };
    let mut config = Config::new();
    // Valgrind hides some of the processor's features, so the server would refuse code that uses them.
    // With a named target, the compiler uses none.
    if std::env::var_os(PARENT_UNDER_VALGRIND).is_some() {
        let target = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
        let is_known = config.target(&target).is_ok();
        assert!(is_known, "the compiler lacks the target {target}");
    }
    config
        .consume_fuel(fuel)
        .epoch_interruption(true)
        // NaNs have the same bits on every machine, so that a recording can be replayed on any.
        .cranelift_nan_canonicalization(true)
        .cranelift_opt_level(OptLevel::Speed)
        .wasm_relaxed_simd(false)
        .wasm_memory64(false)
        // During an upgrade, a server of an earlier release could not compile a plugin that uses these.
        .wasm_wide_arithmetic(false)
        .wasm_component_model_map(false)
        // Values that nested components exchange are copied by modules that use both memories.
        .wasm_multi_memory(true)
        .max_wasm_stack(WASM_STACK_BYTES)
        .memory_reservation(reservation)
        .memory_guard_size(GUARD_BYTES)
        .memory_may_move(false)
        .memory_init_cow(true)
        .native_unwind_info(false)
        // Backtraces contain function names. Lines would need wasmtime's feature `addr2line`.
        .wasm_backtrace_details(WasmBacktraceDetails::Enable)
        // If another crate enabled wasmtime's concurrency support, host calls would be 2 to 3 times
        // slower.
        .concurrency_support(false);
    config
}

/// Returns a pool in which every instance can have the maximum of everything. A component that
/// needs more is refused when it is loaded, and no other one finds the pool exhausted.
fn pool(instances_max: u32, memory_bytes_max: usize) -> PoolingAllocationConfig {
    let mut pool = PoolingAllocationConfig::new();
    pool.max_core_instances_per_component(contents::MODULE_INSTANCES_MAX)
        .max_memories_per_component(contents::MEMORIES_MAX)
        .max_tables_per_component(contents::TABLES_MAX)
        .max_tables_per_module(contents::TABLES_MAX)
        .total_component_instances(instances_max)
        .total_core_instances(instances_max * contents::MODULE_INSTANCES_MAX)
        .total_memories(instances_max * contents::MEMORIES_MAX)
        .total_tables(instances_max * contents::TABLES_MAX)
        .max_memory_size(memory_bytes_max)
        .table_elements(TABLE_ELEMENTS_MAX)
        // Memory that an instance of a Rust component touches stays mapped for the next one.
        .linear_memory_keep_resident(64 * 1024)
        .table_keep_resident(16 * 1024);
    pool
}

/// Advances the epoch of the engines once per tick while calls run, on a thread of its own.
struct Ticker {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    /// The number of calls that run now.
    running: AtomicUsize,
    /// The number of calls since the start.
    begun: AtomicU64,
    sleeping: AtomicBool,
    stop: AtomicBool,
}

pub(crate) struct TickGuard<'a>(&'a Ticker);

impl Drop for TickGuard<'_> {
    fn drop(&mut self) {
        self.0.shared.running.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Ticker {
    fn start(engines: [Engine; 2]) -> std::io::Result<Self> {
        let shared = Arc::new(Shared::default());
        let thread = thread::Builder::new()
            .name("plugin-ticks".to_owned())
            .spawn({
                let shared = Arc::clone(&shared);
                move || shared.tick(&engines)
            })?;
        Ok(Self {
            shared,
            thread: Some(thread),
        })
    }

    fn begin_call(&self) {
        self.shared.running.fetch_add(1, Ordering::SeqCst);
        self.shared.begun.fetch_add(1, Ordering::Relaxed);
        // Sequentially consistent with `tick`: either this thread sees that the ticker sleeps, or
        // the ticker sees the call.
        if self.shared.sleeping.load(Ordering::SeqCst) {
            self.wake();
        }
    }

    fn wake(&self) {
        if let Some(thread) = &self.thread {
            thread.thread().unpark();
        }
    }
}

impl Drop for Ticker {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::SeqCst);
        self.wake();
        if let Some(thread) = self.thread.take() {
            // The thread cannot have panicked: it only counts and sleeps.
            let _ = thread.join();
        }
    }
}

impl Shared {
    fn tick(&self, engines: &[Engine]) {
        let (mut idle_ticks, mut begun_before) = (0, 0);
        while !self.stop.load(Ordering::SeqCst) {
            let begun = self.begun.load(Ordering::Relaxed);
            let idle = begun == begun_before && self.running.load(Ordering::SeqCst) == 0;
            idle_ticks = if idle { idle_ticks + 1 } else { 0 };
            begun_before = begun;
            if idle_ticks >= IDLE_TICKS {
                self.sleep_until_a_call();
                idle_ticks = 0;
            }
            thread::sleep(TICK);
            engines.iter().for_each(Engine::increment_epoch);
        }
    }

    fn sleep_until_a_call(&self) {
        self.sleeping.store(true, Ordering::SeqCst);
        while self.running.load(Ordering::SeqCst) == 0 && !self.stop.load(Ordering::SeqCst) {
            thread::park();
        }
        self.sleeping.store(false, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use wasmparser::WasmFeatures;

    use super::*;

    /// A new version of wasmtime can enable further proposals. They need a feature level, because the servers
    /// of a cluster must all be able to compile its plugins.
    #[test]
    fn plugins_can_use_only_the_proposals_of_earlier_releases() {
        let released = (WasmFeatures::WASM3 | WasmFeatures::COMPONENT_MODEL)
            - (WasmFeatures::RELAXED_SIMD | WasmFeatures::MEMORY64 | WasmFeatures::THREADS)
            - (WasmFeatures::GC_TYPES | WasmFeatures::EXCEPTIONS);
        let engine = compiling_engine(World::Recipe).unwrap();
        assert_eq!(engine.get_wasm_features(), released);
    }
}
