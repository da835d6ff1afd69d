//! The resources that one call may use.

use folkmoot_core::plugin::{FUEL_MAX, HOST_CALLS_MAX, WRITE_BYTES_MAX};

/// The maximum size of what a guest passes in one host call, or as its result, before the host
/// examines it: a value of maximum size and its path, with room to spare. Wasmtime's default is 128
/// MiB.
pub const HOSTCALL_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The maximum length of a line in the server's log.
pub const LOG_LINE_BYTES_MAX: usize = 1024;
/// The maximum length of a fault's message, which is replicated with the reply.
pub const FAULT_MESSAGE_BYTES_MAX: usize = 2048;
/// The maximum length of a component's description.
pub const DESCRIPTION_BYTES_MAX: usize = 64 * 1024;

/// The CPU time of a recipe's call in a release build, in milliseconds.
pub(crate) const RELEASE_MILLIS_MAX: u64 = 10;

/// The maximum total size of a policy's linear memories.
pub const POLICY_MEMORY_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The limits of a recipe's call. Exceeding one of them is a plugin fault. A migration has more fuel,
/// time and host calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallLimits {
    /// Units of fuel: about one for each Wasm instruction, and one for each byte that `memory.copy` or
    /// `memory.fill` writes. Fuel is reproducible, but does not measure time. The creation and the
    /// configuration of a fresh instance each have the same amount in addition. An interpreter has
    /// [more](folkmoot_core::plugin::INTERPRETER_FUEL_FACTOR).
    pub fuel: u64,
    /// The CPU time of the thread in milliseconds, checked every millisecond. It covers the whole
    /// call, including the creation of a fresh instance. Time spent waiting for a core does not
    /// count, and no single piece of work counts for more than a third of the limit. A call that is
    /// repeated on a fresh instance has this time again. An interpreter has it once more for the creation.
    pub millis: u64,
    pub host_calls: u32,
    /// The total size of an instance's linear memories.
    pub memory_bytes: usize,
    /// The size of the result: a reply, a memo, or a rejection with its details.
    pub output_bytes: usize,
    /// The total size of what the call writes: paths, values, results of waits, and payloads of
    /// timers.
    pub write_bytes: usize,
}

impl Default for CallLimits {
    /// The output can be a value of maximum size, and the writes a transaction of maximum size.
    fn default() -> Self {
        Self {
            fuel: FUEL_MAX,
            // Host calls are several times slower in a debug build, and the same calls must fit.
            millis: RELEASE_MILLIS_MAX * if cfg!(debug_assertions) { 7 } else { 1 },
            host_calls: HOST_CALLS_MAX,
            memory_bytes: 16 * 1024 * 1024,
            output_bytes: 1024 * 1024,
            write_bytes: WRITE_BYTES_MAX,
        }
    }
}

impl CallLimits {
    /// The limits of `describe`, which runs off the hot path: a hundred times the fuel and time,
    /// for guests that start slowly. The memory is that of a call, because a component that needs
    /// more could never be called.
    #[must_use]
    pub fn for_examination() -> Self {
        Self {
            fuel: 1_000_000_000,
            millis: 1_000,
            ..Self::default()
        }
    }

    /// The default limits, with so much time that fuel always ends a call first. For simulators, in
    /// which a seed must produce the same fault on any machine.
    #[must_use]
    pub fn by_fuel_alone() -> Self {
        Self {
            millis: 600_000,
            ..Self::default()
        }
    }
}

/// The limits of a policy's call. Exceeding one of them is a fault. There is no fuel: counting it
/// makes tight loops three times as slow, and the calls of policies need not be reproducible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PolicyLimits {
    /// Measured as [`CallLimits::millis`].
    pub millis: u64,
    /// The total size of an instance's linear memories; at most [`POLICY_MEMORY_BYTES_MAX`].
    pub memory_bytes: usize,
    /// The size of the returned tables, as the host stores them: cells, names, and 24 bytes for
    /// each string.
    pub output_bytes: usize,
    /// The number of lines in the server's log.
    pub log_lines: u32,
}

impl Default for PolicyLimits {
    /// The output can be a plan that changes a million partitions.
    fn default() -> Self {
        Self {
            millis: 2_000,
            memory_bytes: POLICY_MEMORY_BYTES_MAX,
            output_bytes: 32 * 1024 * 1024,
            log_lines: 100,
        }
    }
}
