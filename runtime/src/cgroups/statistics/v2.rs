//! Usage from a container's cgroup in the v2 tree.

use super::super::{Error, LEAF};
use super::{Directory, Statistics, io};

pub(super) fn read(directory: &mut Directory, all: &mut Statistics) -> Result<(), Error> {
    directory.each("cpu.stat", |key, value| match key {
        "user_usec" => all.cpu_user_us = Some(value),
        "system_usec" => all.cpu_system_us = Some(value),
        "nr_periods" => all.cpu_periods = Some(value),
        "nr_throttled" => all.cpu_throttled_periods = Some(value),
        "throttled_usec" => all.cpu_throttled_us = Some(value),
        _ => {}
    })?;
    memory(directory, all)?;
    all.pids_current = directory.number("pids.current")?;
    all.pids_limit = directory.number("pids.max")?;
    all.io = directory.text("io.stat")?.map(io::parse_v2);
    // The processes are one level below the limits.
    all.processes = directory.lines(&format!("{LEAF}/cgroup.procs"))?;
    all.threads = match all.pids_current {
        Some(threads) => Some(threads),
        None => directory.lines(&format!("{LEAF}/cgroup.threads"))?,
    };
    Ok(())
}

fn memory(directory: &mut Directory, all: &mut Statistics) -> Result<(), Error> {
    all.memory_current_bytes = directory.number("memory.current")?;
    if all.memory_current_bytes.is_none() {
        return Ok(());
    }
    all.memory_limit_bytes = directory.number("memory.max")?;
    all.memory_low_bytes = directory.number("memory.low")?;
    all.swap_bytes = directory.number("memory.swap.current")?;
    all.memory_and_swap_bytes =
        all.memory_current_bytes.zip(all.swap_bytes).map(|(memory, swap)| memory + swap);
    directory.each("memory.stat", |key, value| match key {
        "anon" => all.memory_anon_bytes = Some(value),
        "file" => all.memory_file_bytes = Some(value),
        "file_mapped" => all.memory_mapped_bytes = Some(value),
        "kernel" => all.memory_kernel_bytes = Some(value),
        "sock" => all.memory_sock_bytes = Some(value),
        "unevictable" => all.memory_unevictable_bytes = Some(value),
        _ => {}
    })?;
    directory.each("memory.events", |key, value| match key {
        "low" | "high" => *all.pressure_low.get_or_insert(0) += value,
        "max" => {
            *all.pressure_low.get_or_insert(0) += value;
            all.pressure_medium = Some(value);
        }
        "oom" => all.pressure_critical = Some(value),
        "oom_kill" => all.oom_kills = Some(value),
        _ => {}
    })
}
