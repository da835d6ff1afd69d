//! The memory that the process can still use, by the tightest of the host's limits.

use std::path::Path;

use rustix::process::{Resource, getrlimit};

use super::files;

/// The memory that is kept free for everything but the state, unless an eighth of all is more, or
/// half of it less. It holds buffers, recent entries, checkpoints and compilations.
const RESERVE_BYTES: u64 = 192 << 20;
/// The reserve is divided by this number for the allowance. Seven allowances can be in use at once: recent
/// entries, the history for watches, the leader's queue, and two copies of a checkpoint of two allowances.
const ALLOWANCE_DIVISOR: u64 = 12;
/// The memory that a further connection is expected to take, with its session.
pub(super) const CONNECTION_BYTES: u64 = 64 << 10;
/// The connections that a server takes without any free memory.
const CONNECTIONS_MIN: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Memory {
    /// Bytes until the limit.
    pub(super) free: u64,
    /// The limit, as operators know it.
    pub(super) limited_by: &'static str,
}

impl Memory {
    /// Reads the limits. `reusable` bytes were freed: the allocator keeps their addresses, which
    /// resource limits count as used.
    pub(super) fn read(reusable: u64) -> Option<Self> {
        let machine = files::read("/proc/meminfo")?;
        let groups = files::read("/proc/self/cgroup").unwrap_or_default();
        let kib = |text: &str, name: &str| Some(field(text, name)? * 1024);
        let under_limit = |resource, name| {
            let free = getrlimit(resource)
                .current?
                .saturating_sub(kib(&files::read("/proc/self/status")?, name)?);
            Some(free.saturating_add(reusable))
        };
        let of_cgroup = free_in_cgroups(Path::new("/sys/fs/cgroup"), &groups);
        let limits = [
            (kib(&machine, "MemAvailable:"), "the memory of the machine"),
            (of_cgroup, "the memory limit of the cgroup or container"),
            (
                under_limit(Resource::Data, "VmData:"),
                "LimitDATA or ulimit -d",
            ),
            (under_limit(Resource::As, "VmSize:"), "LimitAS or ulimit -v"),
        ];
        let limits = limits.into_iter();
        let limits = limits.filter_map(|(free, limited_by)| Some((free?, limited_by)));
        let (free, limited_by) = limits.min()?;
        Some(Self { free, limited_by })
    }

    /// Returns the size up to which a state of `size` bytes can grow.
    ///
    /// Only half of the spare memory is granted at a time, because a write takes more than its size
    /// until it is in a checkpoint. The limit approaches the reserve as the state grows.
    pub(super) fn state_bytes_max(self, size: u64) -> u64 {
        let (all, reserve) = (self.free.saturating_add(size), self.reserve(size));
        match self.free.checked_sub(reserve) {
            Some(spare) => size + spare / 2,
            None => all - reserve,
        }
    }

    /// Returns the number up to which the `open` connections can grow. They may take half of the
    /// reserve, so that a server with a full state still takes the clients of one that has failed.
    pub(super) fn connections_max(self, size: u64, open: usize) -> usize {
        let reserve = self.reserve(size.saturating_add(open as u64 * CONNECTION_BYTES));
        let more = self.free.saturating_sub(reserve / 2) / CONNECTION_BYTES;
        let more = usize::try_from(more).unwrap_or(usize::MAX);
        open.saturating_add(more).max(CONNECTIONS_MIN)
    }

    /// Returns the bytes for each cache and queue that a write passes through. They are whole MiB, so
    /// that they seldom change.
    pub(super) fn allowance(self, size: u64) -> usize {
        let mib = (self.reserve(size) / ALLOWANCE_DIVISOR) >> 20;
        usize::try_from(mib.max(1) << 20).unwrap_or(usize::MAX)
    }

    /// Returns whether work that can be given up must end, before the system kills the process.
    pub(super) fn is_exhausted(self) -> bool {
        self.free < RESERVE_BYTES / 4
    }

    fn reserve(self, size: u64) -> u64 {
        let all = self.free.saturating_add(size);
        RESERVE_BYTES.max(all / 8).min(all / 2)
    }
}

/// Returns the bytes of memory that this process can still use, if the system reports them.
#[must_use]
pub fn free_memory() -> Option<u64> {
    Memory::read(0).map(|memory| memory.free)
}

pub(super) fn resident_bytes() -> Option<u64> {
    Some(field(&files::read("/proc/self/status")?, "VmRSS:")? * 1024)
}

/// The files of a version of cgroups.
struct Version {
    limits: &'static [&'static str],
    usage: &'static str,
    /// The fields of `memory.stat` with the memory that the system frees before it ends a process.
    reclaimable: &'static [&'static str],
}

const V1: Version = Version {
    limits: &["memory.limit_in_bytes"],
    usage: "memory.usage_in_bytes",
    reclaimable: &["total_active_file", "total_inactive_file"],
};
const V2: Version = Version {
    limits: &["memory.max", "memory.high"],
    usage: "memory.current",
    reclaimable: &["active_file", "inactive_file", "slab_reclaimable"],
};
/// Version 1 writes a number above this one for "no limit".
const NO_LIMIT: u64 = 1 << 60;

/// Returns the least free memory of the process's cgroups and their ancestors. In a container, only
/// some of their directories exist.
fn free_in_cgroups(root: &Path, groups: &str) -> Option<u64> {
    let in_group = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (root, version) = match controllers {
            "" => (root.to_owned(), V2),
            _ if controllers.split(',').any(|name| name == "memory") => (root.join("memory"), V1),
            _ => return None,
        };
        let levels = Path::new(path.trim_start_matches('/')).ancestors();
        let free = levels.filter_map(|level| free_in_cgroup(&root.join(level), &version));
        free.min()
    };
    groups.lines().filter_map(in_group).min()
}

fn free_in_cgroup(directory: &Path, version: &Version) -> Option<u64> {
    let read = |name: &str| files::read(directory.join(name));
    let number = |name: &&str| read(name)?.trim().parse::<u64>().ok();
    let limit = version.limits.iter().filter_map(number).min();
    let limit = limit.filter(|limit| *limit < NO_LIMIT)?;
    let (usage, stat) = (number(&version.usage)?, read("memory.stat")?);
    let reclaimable = version.reclaimable.iter();
    let reclaimable = reclaimable.filter_map(|name| field(&stat, name)).sum();
    Some(limit.saturating_sub(usage.saturating_sub(reclaimable)))
}

/// Returns the number in the line that begins with the word `name`.
fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        words.next().filter(|word| *word == name)?;
        words.next()?.parse().ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Returns the size in MiB at which a state stops growing, if each byte takes `cost` of memory.
    fn final_size(memory_mib: u64, cost: u64) -> u64 {
        let mut size = 0;
        for _ in 0..100 {
            let free = (memory_mib * MIB).checked_sub(cost * size);
            let memory = Memory {
                free: free.expect("the memory is not exhausted"),
                limited_by: "",
            };
            size = size.max(memory.state_bytes_max(size));
        }
        size.div_ceil(MIB)
    }

    #[test]
    fn the_state_gets_all_memory_but_a_reserve() {
        assert_eq!(final_size(100, 1), 50);
        assert_eq!(final_size(1024, 1), 1024 - 192);
        assert_eq!(final_size(8192, 1), 7168);
        assert_eq!(final_size(1024, 2), (1024 - 192) / 2);
    }

    #[test]
    fn connections_leave_half_of_the_reserve() {
        let most = |memory_mib: u64, state_mib: u64| {
            let mut open = 0;
            for _ in 0..100 {
                let used = state_mib * MIB + open as u64 * CONNECTION_BYTES;
                let memory = Memory {
                    free: (memory_mib * MIB).saturating_sub(used),
                    limited_by: "",
                };
                open = memory.connections_max(state_mib * MIB, open);
            }
            open
        };
        assert_eq!(most(1024, 0), (1024 - 96) * 16);
        assert_eq!(most(1024, 1024 - 192), 96 * 16);
        assert_eq!(most(1024, 1024), CONNECTIONS_MIN);
        assert!(most(4096, 0) > 50_000);
    }

    #[test]
    fn the_tightest_cgroup_counts_without_its_page_cache() {
        let root = tempfile::tempdir().unwrap();
        let write = |directory: &str, files: &[(&str, &str)]| {
            let directory = root.path().join(directory);
            std::fs::create_dir_all(&directory).unwrap();
            for (name, content) in files {
                std::fs::write(directory.join(name), content).unwrap();
            }
        };
        let free = |groups| free_in_cgroups(root.path(), groups);
        let stat = (
            "memory.stat",
            "anon 300\nactive_file 100\ninactive_file 500\n",
        );
        let usage = ("memory.current", "900\n");
        write("slice/unit", &[("memory.max", "max\n"), usage, stat]);
        assert_eq!(free("0::/slice/unit\n"), None);
        write("slice", &[("memory.max", "1000\n"), usage, stat]);
        assert_eq!(free("0::/slice/unit\n"), Some(700));

        let first_version = [
            ("memory.limit_in_bytes", "500\n"),
            ("memory.usage_in_bytes", "400\n"),
            ("memory.stat", "total_inactive_file 50\n"),
        ];
        write("memory", &first_version);
        assert_eq!(free("5:cpu:/\n4:memory:/container/hidden\n"), Some(150));
    }
}
