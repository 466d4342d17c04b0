//! Converts the usage of a container to Mesos' message.

use runtime::Statistics;
use wire::v1;
use wire::v1::cgroup_info::blkio::{self, Operation, throttling};

/// Adds a nested container's usage to its executor's, except for I/O and pressure. Mesos: they share a cgroup.
pub(super) fn add(total: &mut Statistics, nested: &Statistics) {
    for (sum, addend) in [
        (&mut total.cpu_user_us, nested.cpu_user_us),
        (&mut total.cpu_system_us, nested.cpu_system_us),
        (&mut total.cpu_periods, nested.cpu_periods),
        (&mut total.cpu_throttled_periods, nested.cpu_throttled_periods),
        (&mut total.cpu_throttled_us, nested.cpu_throttled_us),
        (&mut total.memory_current_bytes, nested.memory_current_bytes),
        (&mut total.memory_and_swap_bytes, nested.memory_and_swap_bytes),
        (&mut total.memory_anon_bytes, nested.memory_anon_bytes),
        (&mut total.memory_file_bytes, nested.memory_file_bytes),
        (&mut total.memory_mapped_bytes, nested.memory_mapped_bytes),
        (&mut total.memory_kernel_bytes, nested.memory_kernel_bytes),
        (&mut total.memory_sock_bytes, nested.memory_sock_bytes),
        (&mut total.memory_unevictable_bytes, nested.memory_unevictable_bytes),
        (&mut total.swap_bytes, nested.swap_bytes),
        (&mut total.processes, nested.processes),
        (&mut total.threads, nested.threads),
    ] {
        if let Some(addend) = addend {
            *sum = Some(sum.unwrap_or(0) + addend);
        }
    }
}

#[allow(clippy::cast_precision_loss)]
pub(super) fn seconds(microseconds: Option<u64>) -> Option<f64> {
    microseconds.map(|us| us as f64 / 1e6)
}

/// Narrows a count to the `u32` of Mesos' message, saturating.
fn small(count: Option<u64>) -> Option<u32> {
    count.map(|count| u32::try_from(count).unwrap_or(u32::MAX))
}

/// Converts the cgroups' statistics to Mesos' message.
/// Mesos: numbers of processes and threads are reported only with `--cgroups_cpu_enable_pids_and_tids_count`.
pub(super) fn of_cgroups(measured: &Statistics, counts_processes: bool) -> v1::ResourceStatistics {
    v1::ResourceStatistics {
        processes: if counts_processes { small(measured.processes) } else { None },
        threads: if counts_processes { small(measured.threads) } else { None },
        cpus_user_time_secs: seconds(measured.cpu_user_us),
        cpus_system_time_secs: seconds(measured.cpu_system_us),
        cpus_nr_periods: small(measured.cpu_periods),
        cpus_nr_throttled: small(measured.cpu_throttled_periods),
        cpus_throttled_time_secs: seconds(measured.cpu_throttled_us),
        mem_total_bytes: measured.memory_current_bytes,
        mem_total_memsw_bytes: measured.memory_and_swap_bytes,
        mem_kmem_usage_bytes: measured.memory_kernel_bytes,
        mem_kmem_tcp_usage_bytes: measured.memory_sock_bytes,
        mem_file_bytes: measured.memory_file_bytes,
        mem_cache_bytes: measured.memory_file_bytes,
        mem_anon_bytes: measured.memory_anon_bytes,
        mem_rss_bytes: measured.memory_anon_bytes,
        mem_mapped_file_bytes: measured.memory_mapped_bytes,
        mem_swap_bytes: measured.swap_bytes,
        mem_unevictable_bytes: measured.memory_unevictable_bytes,
        mem_low_pressure_counter: measured.pressure_low,
        mem_medium_pressure_counter: measured.pressure_medium,
        mem_critical_pressure_counter: measured.pressure_critical,
        blkio_statistics: measured.io.as_deref().map(blkio),
        ..v1::ResourceStatistics::default()
    }
}

/// Reports block I/O as Mesos' throttling statistics, which count all I/O of a device. Mesos' CFQ statistics stay
/// empty, since CFQ was removed from Linux.
fn blkio(devices: &[runtime::DeviceIo]) -> blkio::Statistics {
    let throttling = devices.iter().map(|device| throttling::Statistics {
        device: Some(v1::device::Number {
            major_number: device.major.into(),
            minor_number: device.minor.into(),
        }),
        io_serviced: values(&device.operations),
        io_service_bytes: values(&device.bytes),
    });

    // Mesos: the last entry has no device, and holds the totals of all of them.
    let all_devices = throttling::Statistics {
        device: None,
        io_serviced: total_of(devices.iter().map(|device| device.operations)),
        io_service_bytes: total_of(devices.iter().map(|device| device.bytes)),
    };
    blkio::Statistics {
        throttling: throttling.chain([all_devices]).collect(),
        ..blkio::Statistics::default()
    }
}

fn total_of(counts: impl Iterator<Item = runtime::IoCounts>) -> Vec<blkio::Value> {
    let total = counts.filter_map(|counts| counts.total).fold(0, u64::saturating_add);
    vec![blkio::Value { op: Some(Operation::Total.into()), value: Some(total) }]
}

/// One value for each type of operation that has a count.
fn values(counts: &runtime::IoCounts) -> Vec<blkio::Value> {
    let by_operation = [
        (Operation::Read, counts.read),
        (Operation::Write, counts.write),
        (Operation::Sync, counts.sync),
        (Operation::Async, counts.r#async),
        (Operation::Discard, counts.discard),
        (Operation::Total, counts.total),
    ];
    let counted = by_operation.into_iter().filter(|(_, value)| value.is_some());
    counted.map(|(op, value)| blkio::Value { op: Some(op.into()), value }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn block_io_ends_with_the_total_of_all_devices() {
        let counts = |total| runtime::IoCounts { total: Some(total), ..Default::default() };
        let device = runtime::DeviceIo { major: 8, minor: 0, bytes: counts(512), operations: counts(3) };

        let last = blkio(&[device, runtime::DeviceIo { minor: 16, ..device }]).throttling.pop().unwrap();
        assert_eq!(last.device, None);
        assert_eq!(last.io_service_bytes, values(&counts(1024)));
        assert_eq!(last.io_serviced, values(&counts(6)));
    }

    #[test]
    fn unknown_statistics_are_not_reported_as_zero() {
        let mut all = Statistics { cpu_user_us: Some(2), memory_limit_bytes: Some(9), ..Default::default() };
        let inner = Statistics {
            cpu_user_us: Some(3),
            threads: Some(4),
            memory_limit_bytes: Some(1),
            ..Default::default()
        };
        add(&mut all, &inner);
        let expected = Statistics {
            cpu_user_us: Some(5),
            threads: Some(4),
            memory_limit_bytes: Some(9),
            ..Default::default()
        };
        assert_eq!(all, expected);
    }
}
