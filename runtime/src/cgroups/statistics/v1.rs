//! Usage from a container's cgroups in the v1 hierarchies. A file that one controller's directory lacks is read from
//! another's.

use super::super::Error;
use super::super::limits::V1_UNLIMITED;
use super::{Directory, Statistics, io};

/// Controllers whose directories are read.
pub(super) const CONTROLLERS: [&str; 5] = ["cpuacct", "cpu", "memory", "pids", "blkio"];

/// Fills in the figures whose files this hierarchy's directory has. Called once for each hierarchy.
pub(super) fn read(directory: &mut Directory, statistics: &mut Statistics) -> Result<(), Error> {
    let microseconds = |nanoseconds: u64| nanoseconds / 1000;
    if let Some(user) = directory.number("cpuacct.usage_user")? {
        statistics.cpu_user_us = Some(microseconds(user));
        statistics.cpu_system_us = directory.number("cpuacct.usage_sys")?.map(microseconds);
    }
    directory.each("cpu.stat", |key, value| match key {
        "nr_periods" => statistics.cpu_periods = Some(value),
        "nr_throttled" => statistics.cpu_throttled_periods = Some(value),
        "throttled_time" => statistics.cpu_throttled_us = Some(microseconds(value)),
        _ => {}
    })?;

    if let Some(current) = directory.number("memory.usage_in_bytes")? {
        statistics.memory_current_bytes = Some(current);
        memory(directory, statistics)?;
    }

    if let Some(current) = directory.number("pids.current")? {
        statistics.pids_current = Some(current);
        statistics.pids_limit = directory.number("pids.max")?;
    }

    if let Some(bytes) = directory.text("blkio.throttle.io_service_bytes")? {
        let mut devices = io::parse_v1(bytes);
        io::add_operations(&mut devices, directory.text("blkio.throttle.io_serviced")?.unwrap_or_default());
        statistics.io = Some(devices);
    }
    Ok(())
}

fn memory(directory: &mut Directory, statistics: &mut Statistics) -> Result<(), Error> {
    statistics.memory_limit_bytes =
        directory.number("memory.limit_in_bytes")?.filter(|bytes| *bytes < V1_UNLIMITED);
    let soft = directory.number("memory.soft_limit_in_bytes")?;
    statistics.memory_low_bytes = soft.filter(|bytes| *bytes < V1_UNLIMITED);
    statistics.memory_and_swap_bytes = directory.number("memory.memsw.usage_in_bytes")?;
    statistics.memory_kernel_bytes = directory.number("memory.kmem.usage_in_bytes")?;
    statistics.memory_sock_bytes = directory.number("memory.kmem.tcp.usage_in_bytes")?;
    directory.each("memory.stat", |key, value| match key {
        "total_rss" => statistics.memory_anon_bytes = Some(value),
        "total_cache" => statistics.memory_file_bytes = Some(value),
        "total_mapped_file" => statistics.memory_mapped_bytes = Some(value),
        "total_unevictable" => statistics.memory_unevictable_bytes = Some(value),
        "total_swap" => statistics.swap_bytes = Some(value),
        _ => {}
    })?;
    directory.each("memory.oom_control", |key, value| {
        if key == "oom_kill" {
            statistics.oom_kills = Some(value);
        }
    })
}
