//! Reads a container's resource usage from v2 or v1 files.
//!
//! Covers everything in Mesos' `ResourceStatistics` that cgroups provide. Each hierarchy's directory is opened once and
//! each file read once, so a container costs about twelve reads. A value that the kernel doesn't
//! provide (CFQ's statistics left Linux with 5.0; PSI may be off) is `None`, never 0.

use serde::{Deserialize, Serialize};

use super::{Cgroups, Error};

mod directory;
mod io;
mod pressure;
mod v1;
mod v2;

use directory::Directory;
pub use io::{DeviceIo, IoCounts};
pub(crate) use pressure::Counters;
pub use pressure::{Pressure, PressureLine};

/// Usage of a container. Figures that the host doesn't provide are `None`, never 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Statistics {
    /// CPU time in user mode, microseconds.
    pub cpu_user_us: Option<u64>,
    /// CPU time in the kernel, microseconds.
    pub cpu_system_us: Option<u64>,
    /// Periods in which a CPU quota was enforced.
    pub cpu_periods: Option<u64>,
    /// Periods in which the quota was used up.
    pub cpu_throttled_periods: Option<u64>,
    /// Time spent throttled, microseconds.
    pub cpu_throttled_us: Option<u64>,
    /// Memory in use, page cache included, bytes.
    pub memory_current_bytes: Option<u64>,
    /// Memory and swap in use together, bytes (Mesos: `mem_total_memsw_bytes`).
    pub memory_and_swap_bytes: Option<u64>,
    /// Hard limit of memory, bytes.
    pub memory_limit_bytes: Option<u64>,
    /// Protected (v2) or soft-limited (v1) memory, bytes.
    pub memory_low_bytes: Option<u64>,
    /// Anonymous memory, bytes (Mesos: `mem_anon_bytes`, `mem_rss_bytes`).
    pub memory_anon_bytes: Option<u64>,
    /// Page cache, bytes (Mesos: `mem_file_bytes`, `mem_cache_bytes`).
    pub memory_file_bytes: Option<u64>,
    /// Mapped files, bytes.
    pub memory_mapped_bytes: Option<u64>,
    /// Kernel memory, bytes.
    pub memory_kernel_bytes: Option<u64>,
    /// Network buffers, bytes (Mesos: `mem_kmem_tcp_usage_bytes`).
    pub memory_sock_bytes: Option<u64>,
    /// Memory that can't be reclaimed, bytes.
    pub memory_unevictable_bytes: Option<u64>,
    /// Swap in use, bytes.
    pub swap_bytes: Option<u64>,
    /// Times that memory had to be reclaimed (v1: pressure of level low and above, counted by the keeper since 100 ms
    /// after the start; v2: events low, high and max).
    pub pressure_low: Option<u64>,
    /// Serious events (v1: level medium and above; v2: events max).
    pub pressure_medium: Option<u64>,
    /// Events in which memory nearly or really ran out (v1: level critical; v2: events oom).
    pub pressure_critical: Option<u64>,
    /// Processes and threads.
    pub pids_current: Option<u64>,
    /// Limit of processes and threads.
    pub pids_limit: Option<u64>,
    pub processes: Option<u64>,
    /// Threads, including the main thread of each process.
    pub threads: Option<u64>,
    /// Processes killed because memory ran out.
    pub oom_kills: Option<u64>,
    /// Whether there were such kills although the container has never reached a memory limit of its own.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_host_oom_kills: bool,
    /// I/O of block devices, at most 64.
    pub io: Option<Vec<DeviceIo>>,
    /// Time in which processes waited for a CPU.
    pub psi_cpu: Option<Pressure>,
    /// Time in which processes waited for memory.
    pub psi_memory: Option<Pressure>,
    /// Time in which processes waited for block devices.
    pub psi_io: Option<Pressure>,
}

impl Cgroups {
    /// Reads the container's current usage.
    pub fn statistics(&self) -> Result<Statistics, Error> {
        let mut statistics = Statistics::default();
        let Some(mut v2_directory) = Directory::open(&self.v2_path())? else { return Ok(statistics) };
        if self.layout.is_hybrid() {
            self.read_v1(&mut statistics)?;
            statistics.processes = v2_directory.lines("cgroup.procs")?;
            // The pids controller counts threads. Without it, count the lines of `cgroup.threads`.
            statistics.threads = statistics
                .pids_current
                .map_or_else(|| v2_directory.lines("cgroup.threads"), |n| Ok(Some(n)))?;
        } else {
            v2::read(&mut v2_directory, &mut statistics)?;
        }
        pressure::read(&mut v2_directory, &mut statistics)?;

        statistics.has_host_oom_kills = statistics.oom_kills > Some(0)
            && matches!(self.reached_memory_limit(), Ok(false))
            && matches!(self.reached_shared_memory_limit(), Ok(None));
        Ok(statistics)
    }

    fn read_v1(&self, statistics: &mut Statistics) -> Result<(), Error> {
        for mount in self.layout.v1_mounts(v1::CONTROLLERS) {
            if let Some(mut directory) = Directory::open(&mount.join(&self.root).join(&self.id))? {
                v1::read(&mut directory, statistics)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
