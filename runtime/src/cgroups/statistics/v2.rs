//! Usage from a container's cgroup in the v2 tree.

use super::super::{Error, LEAF};
use super::{Directory, Statistics, io};

pub(super) fn read(directory: &mut Directory, statistics: &mut Statistics) -> Result<(), Error> {
    directory.each("cpu.stat", |key, value| match key {
        "user_usec" => statistics.cpu_user_us = Some(value),
        "system_usec" => statistics.cpu_system_us = Some(value),
        "nr_periods" => statistics.cpu_periods = Some(value),
        "nr_throttled" => statistics.cpu_throttled_periods = Some(value),
        "throttled_usec" => statistics.cpu_throttled_us = Some(value),
        _ => {}
    })?;
    memory(directory, statistics)?;
    statistics.pids_current = directory.number("pids.current")?;
    statistics.pids_limit = directory.number("pids.max")?;
    statistics.io = directory.text("io.stat")?.map(io::parse_v2);
    // The processes are one level below the limits.
    statistics.processes = directory.lines(&format!("{LEAF}/cgroup.procs"))?;
    statistics.threads = match statistics.pids_current {
        Some(threads) => Some(threads),
        None => directory.lines(&format!("{LEAF}/cgroup.threads"))?,
    };
    Ok(())
}

fn memory(directory: &mut Directory, statistics: &mut Statistics) -> Result<(), Error> {
    statistics.memory_current_bytes = directory.number("memory.current")?;
    if statistics.memory_current_bytes.is_none() {
        return Ok(());
    }

    statistics.memory_limit_bytes = directory.number("memory.max")?;
    statistics.memory_low_bytes = directory.number("memory.low")?;
    statistics.swap_bytes = directory.number("memory.swap.current")?;
    statistics.memory_and_swap_bytes =
        statistics.memory_current_bytes.zip(statistics.swap_bytes).map(|(memory, swap)| memory + swap);

    directory.each("memory.stat", |key, value| match key {
        "anon" => statistics.memory_anon_bytes = Some(value),
        "file" => statistics.memory_file_bytes = Some(value),
        "file_mapped" => statistics.memory_mapped_bytes = Some(value),
        "kernel" => statistics.memory_kernel_bytes = Some(value),
        "sock" => statistics.memory_sock_bytes = Some(value),
        "unevictable" => statistics.memory_unevictable_bytes = Some(value),
        _ => {}
    })?;

    directory.each("memory.events", |key, value| match key {
        "low" | "high" => *statistics.pressure_low.get_or_insert(0) += value,
        "max" => {
            *statistics.pressure_low.get_or_insert(0) += value;
            statistics.pressure_medium = Some(value);
        }
        "oom" => statistics.pressure_critical = Some(value),
        "oom_kill" => statistics.oom_kills = Some(value),
        _ => {}
    })
}
