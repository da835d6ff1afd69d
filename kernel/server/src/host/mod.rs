//! The limits of the host, and a thread that compares the server with them.

mod files;
mod memory;

use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

pub use self::memory::free_memory;
use self::memory::{CONNECTION_BYTES, Memory};
use crate::config;
use crate::metrics::{Metrics, Process};
use crate::problems::ProblemKind;
use crate::services::Services;
use crate::views::{Fault, Service, StateLimit};

/// The time between two looks at the server.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// The looks for each reading of the memory, while the server is idle and has ample room.
const IDLE_LOOKS: u64 = 4;
/// The room for the state that counts as ample: more than clients write between two looks.
const AMPLE_BYTES: u64 = 256 << 20;
/// The looks with room after which a full memory is over. The free memory varies from one to the next.
const FULL_LOOKS: u32 = 12;
/// The number of these looks for each count of the open files.
const LOOKS_PER_COUNT: u64 = 8;
/// The number of looks after which crowded buffers cost the largest connection its place. Until
/// then, clients have time to read a burst of events.
const CROWDED_LOOKS_MAX: u32 = 20;
/// The bounds of the default budget for buffers. The smallest holds a few frames of any size.
const BUFFER_BYTES: (u64, u64) = (32 << 20, 512 << 20);

/// Raises the limit of open files as far as permitted.
pub(crate) fn raise_files_max() {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    // The server also works with the lower limit, and warns before it is reached.
    let _ = setrlimit(Resource::Nofile, raised);
}

/// Returns the limit that is nearly reached, if there is one. A compilation or a snapshot must then end.
pub(crate) fn exhausted_memory() -> Option<&'static str> {
    // Resource limits also count freed memory, and a child process has its own.
    let memory = Memory::read(u64::MAX).filter(|memory| memory.is_exhausted())?;
    Some(memory.limited_by)
}

/// Returns the budget for the buffers of all clients.
pub(crate) fn buffer_bytes_max(config: &config::Memory, state_bytes: u64) -> usize {
    let default = || {
        let free = Memory::read(0).map_or(u64::MAX, |memory| memory.free);
        (free.saturating_add(state_bytes) / 16).min(BUFFER_BYTES.1)
    };
    let bytes = config.buffer_bytes_max.unwrap_or_else(default);
    usize::try_from(bytes.max(BUFFER_BYTES.0)).unwrap_or(usize::MAX)
}

/// Compares the server with the limits of its host.
pub(crate) struct HostThread {
    configured: Option<u64>,
    limit: StateLimit,
    services: Services,
    /// The most that the state and the connections have taken together in this process.
    used_bytes_most: u64,
    /// The looks for which the problem of a full memory remains.
    full_looks: u32,
}

impl HostThread {
    pub(crate) fn new(config: &config::Memory, services: &Services) -> (Self, StateLimit) {
        let configured = config.state_bytes_max;
        let limit = StateLimit::new(configured.unwrap_or(u64::MAX));
        let mut thread = Self {
            configured,
            limit: limit.clone(),
            services: services.clone(),
            used_bytes_most: 0,
            full_looks: 0,
        };
        thread.set_limits();
        (thread, limit)
    }

    /// Runs until the server stops.
    pub(crate) fn run(mut self) {
        let mut crowded_looks = 0;
        let mut seen = None;
        for look in 0.. {
            if self.services.fatal.stops_within(LOOK_EVERY) {
                return;
            }
            // A network stage that hangs cannot send its clients away itself.
            if self.services.watchdog.look() {
                tracing::warn!(
                    "this server sends its clients away, because {}",
                    Fault::Network
                );
                self.services
                    .service
                    .send_replace(Service::SendsAway(Fault::Network));
            }
            let status = self.services.view.status();
            let activity = (status.applied_index, self.services.buffers.connections());
            let is_active = seen.replace(activity) != Some(activity);
            let room = self.limit.bytes().saturating_sub(status.state_bytes);
            if is_active || room < AMPLE_BYTES || self.full_looks > 0 || look % IDLE_LOOKS == 0 {
                self.set_limits();
            }
            if look % LOOKS_PER_COUNT == 0 {
                self.count_files();
                self.services
                    .metrics
                    .iter()
                    .for_each(Metrics::review_trends);
            }
            crowded_looks = match self.services.buffers.are_crowded() {
                true => crowded_looks + 1,
                false => 0,
            };
            if crowded_looks >= CROWDED_LOOKS_MAX {
                self.services.buffers.evict_largest();
            }
        }
    }

    /// Sets the limits of the state, the connections, and the caches and queues.
    fn set_limits(&mut self) {
        let size = self.services.view.status().state_bytes;
        let connections = self.services.buffers.connections();
        // A connection frees at least half of what it is expected to take.
        let used = size + connections as u64 * CONNECTION_BYTES / 2;
        self.used_bytes_most = self.used_bytes_most.max(used);
        // Without a reading, the last limit stays.
        let Some(memory) = Memory::read(self.used_bytes_most - used) else {
            return;
        };
        let buffers = &self.services.buffers;
        buffers.set_connections_max(memory.connections_max(size, connections));
        self.services.view.set_allowance(memory.allowance(size));
        let of_host = memory.state_bytes_max(size);
        let (limit, remedy) = match self.configured {
            Some(limit) if limit <= of_host => (limit, "memory.state_bytes_max in server.toml"),
            _ => (of_host, memory.limited_by),
        };
        let is_hard = self.configured == Some(limit) || memory.is_exhausted();
        // Since the last look, the former limit can have refused writes.
        let least = limit.min(self.limit.bytes());
        self.limit.set(limit, is_hard);
        // Writes of the largest size are refused first.
        let margin = (least / 2).min(4 << 20).max(least / 20);
        let was_full = self.full_looks > 0;
        self.full_looks = match size + margin > least {
            true => FULL_LOOKS,
            false => self.full_looks.saturating_sub(1),
        };
        let is_full = self.full_looks > 0;
        if is_full == was_full {
            return;
        }
        if is_full {
            let message = format!(
                "the state has little or no room to grow, so writes can fail with memory-full, or this \
                 server stops if a majority has more: delete nodes, move clients to other servers, or raise {remedy}"
            );
            tracing::warn!(size, limit, "{message}");
            self.services
                .problems
                .begin(ProblemKind::Memory, "", message);
        } else {
            tracing::warn!(size, limit, "the state has room to grow again");
            self.services.problems.end(ProblemKind::Memory, "");
        }
    }

    fn count_files(&self) {
        let Some(limit) = getrlimit(Resource::Nofile).current else {
            return;
        };
        let open = match files::count_descriptors() {
            Ok(open) => open,
            Err(error) if folkmoot_storage::lacks_files(&error) => limit,
            Err(_) => return,
        };
        if let Some(metrics) = &self.services.metrics {
            let process = Process {
                resident_bytes: memory::resident_bytes(),
                open_files: open,
                files_max: limit,
            };
            metrics.figures().process = Some(process);
        }
        if open + (limit / 8).min(16) < limit {
            self.services.problems.end(ProblemKind::OpenFiles, "");
            return;
        }
        let message = format!(
            "the server has nearly all of its {limit} files open, and its disk waits when none is \
             left: raise the limit, with LimitNOFILE or ulimit -n"
        );
        if self
            .services
            .problems
            .begin(ProblemKind::OpenFiles, "", &message)
        {
            tracing::warn!("{message}");
        }
    }
}
