//! Writes a container's limits through the controllers of cgroups-rs, on v1 and v2.

use std::collections::BTreeSet;
use std::error::Error as _;
use std::io;
use std::path::{Path, PathBuf};

use cgroups_rs::fs::MaxValue;
use cgroups_rs::fs::blkio::BlkIoController;
use cgroups_rs::fs::cpu::CpuController;
use cgroups_rs::fs::cpuset::CpuSetController;
use cgroups_rs::fs::error::{Error as LibraryError, ErrorKind};
use cgroups_rs::fs::hugetlb::HugeTlbController;
use cgroups_rs::fs::memory::MemController;
use cgroups_rs::fs::pid::PidController;

use super::{Cgroups, Error, files, layout, needed};
use crate::spec::{Controller, Limits};

#[cfg(test)]
mod tests;

/// Mesos: minimum memory limit of a container, in bytes.
const MIN_MEMORY: u64 = 32 << 20;
/// Mesos: the CFS period in microseconds.
const PERIOD_US: u64 = 100_000;
/// The kernel's minimum CFS quota, in microseconds.
const MIN_QUOTA_US: u64 = 1_000;
/// The value that removes a limit in cgroups-rs.
const NO_LIMIT: i64 = -1;
const GROUP_KILL: &str = "memory.oom.group";
/// v1 shows "no limit" as the largest multiple of the page size that fits 63 bits.
pub(super) const V1_UNLIMITED: u64 = 1 << 62;

/// Whether the limits are a new cgroup's, or replace earlier ones.
#[derive(Clone, Copy)]
pub(super) enum Mode {
    Create,
    Update { memory_limit: Option<u64> },
}

impl Cgroups {
    /// Writes new limits, and removes those of CPU time, memory and processes that are `None`. The memory limit is only
    /// ever raised, as one below the current usage would kill processes (Mesos does the same).
    ///
    /// # Errors
    /// The first file that the kernel refused; earlier ones are written.
    pub fn update(&self, limits: &Limits, controllers: &BTreeSet<Controller>) -> Result<(), Error> {
        self.write_limits(limits, controllers, Mode::Update { memory_limit: self.memory_limit()? })
    }

    /// Lets an OOM kill take a single process, as in Docker. Only cgroup v2 has the setting.
    pub(crate) fn disable_group_kill(&self) -> Result<(), Error> {
        files::write_if_there(&self.v2_path().join(GROUP_KILL), "0")
    }

    /// The hard memory limit in bytes, if there is one.
    pub(crate) fn memory_limit(&self) -> Result<Option<u64>, Error> {
        let Some(dir) = self.controller_path("memory") else { return Ok(None) };
        let name = if self.layout.is_hybrid() { "memory.limit_in_bytes" } else { "memory.max" };
        Ok(files::read_number(&dir.join(name))?.filter(|limit| *limit < V1_UNLIMITED))
    }

    pub(super) fn write_limits(
        &self,
        limits: &Limits,
        controllers: &BTreeSet<Controller>,
        mode: Mode,
    ) -> Result<(), Error> {
        let hybrid = self.layout.is_hybrid();
        needed(limits, controllers).into_iter().try_for_each(|controller| {
            let dir = self.controller_path(layout::v1_names(controller)[0]);
            let dir = dir.ok_or(Error::Missing { controller, hybrid })?;
            Writer { dir, is_v2: !hybrid, limits, mode }.write(controller)
        })
    }
}

/// Writes the limits of one controller into a cgroup directory.
struct Writer<'a> {
    dir: PathBuf,
    is_v2: bool,
    limits: &'a Limits,
    mode: Mode,
}

impl Writer<'_> {
    fn write(&self, controller: Controller) -> Result<(), Error> {
        let written = match controller {
            Controller::Cpu => self.write_cpu(),
            Controller::Memory => self.write_memory(),
            Controller::Pids => self.write_pids(),
            Controller::Cpuset => self.write_cpuset(),
            Controller::Io => self.write_io_max(),
            Controller::Hugetlb => self.write_hugetlb(),
            Controller::Devices => Ok(()),
        };
        written.map_err(|error| convert_error(&self.dir, &error))?;
        match (controller, self.limits.io_weight) {
            // Mesos: an OOM kill takes the whole container, not a single process.
            (Controller::Memory, _) if self.is_v2 && matches!(self.mode, Mode::Create) => {
                files::write(&self.dir.join(GROUP_KILL), "1")
            }
            (Controller::Io, Some(weight)) => self.write_io_weight(weight),
            _ => Ok(()),
        }
    }

    /// Builds a controller of cgroups-rs for this directory. Its second argument, the hierarchy's root, stays empty.
    fn controller<C>(&self, new: fn(PathBuf, PathBuf, bool) -> C) -> C {
        new(self.dir.clone(), PathBuf::new(), self.is_v2)
    }

    /// Whether the kernel has a file that depends on its configuration.
    fn has_file(&self, v2_name: &str, v1_name: &str) -> bool {
        self.dir.join(if self.is_v2 { v2_name } else { v1_name }).exists()
    }

    /// The value to write for a limit, if any. It saturates: a cast would turn the largest limit into [`NO_LIMIT`].
    fn value(&self, limit: Option<u64>) -> Option<i64> {
        match (limit, self.mode) {
            (Some(limit), _) => Some(i64::try_from(limit).unwrap_or(i64::MAX)),
            (None, Mode::Update { .. }) => Some(NO_LIMIT),
            (None, Mode::Create) => None,
        }
    }

    fn write_cpu(&self) -> Result<(), LibraryError> {
        let cpu = self.controller(CpuController::new);
        if let Some(milli) = self.limits.cpu_request_milli {
            // Mesos: 100 per CPU on v2, 1024 on v1. The bounds are the kernel's.
            let weight = (milli / 10).clamp(1, 10_000);
            let shares = (milli.saturating_mul(1024) / 1000).clamp(2, 262_144);
            cpu.set_shares(if self.is_v2 { weight } else { shares })?;
        }
        let quota_us = |milli: u64| milli.saturating_mul(PERIOD_US / 1000).max(MIN_QUOTA_US);
        match self.value(self.limits.cpu_limit_milli.map(quota_us)) {
            Some(NO_LIMIT) if !self.has_file("cpu.max", "cpu.cfs_quota_us") => Ok(()),
            Some(quota) => cpu.set_cfs_quota_and_period(Some(quota), Some(PERIOD_US)),
            None => Ok(()),
        }
    }

    fn write_memory(&self) -> Result<(), LibraryError> {
        let memory = self.controller(MemController::new);
        let request = self.limits.memory_request_bytes.map(|bytes| bytes.max(MIN_MEMORY));
        // Real-time kernels have no soft limit.
        if let Some(bytes) = self.value(request)
            && self.has_file("memory.low", "memory.soft_limit_in_bytes")
        {
            // v2's `memory.low` is a protection, so "none" is 0.
            memory.set_soft_limit(if self.is_v2 && bytes == NO_LIMIT { 0 } else { bytes })?;
        }

        let new_limit = self.limits.memory_limit_bytes.map(|bytes| bytes.max(MIN_MEMORY));
        let Some(bytes) = self.value(new_limit) else { return Ok(()) };
        // Without this the container would swap instead of reaching its limit. v1 limits the sum of memory and swap.
        let limit_swap = || {
            if !self.has_file("memory.swap.max", "memory.memsw.limit_in_bytes") {
                return Ok(());
            }
            memory.set_memswap_limit(if self.is_v2 && bytes != NO_LIMIT { 0 } else { bytes })
        };

        // An existing limit is never lowered. The memory+swap limit can't be below the memory limit, so it is written first
        // when an existing limit is raised, and last when there was none.
        match self.mode {
            Mode::Update { memory_limit: Some(current) } if new_limit.is_some_and(|new| new < current) => {
                Ok(())
            }
            Mode::Update { memory_limit: Some(_) } => limit_swap().and_then(|()| memory.set_limit(bytes)),
            _ => memory.set_limit(bytes).and_then(|()| limit_swap()),
        }
    }

    fn write_pids(&self) -> Result<(), LibraryError> {
        let Some(max) = self.value(self.limits.pids_max) else { return Ok(()) };
        let max = if max == NO_LIMIT { MaxValue::Max } else { MaxValue::Value(max) };
        self.controller(PidController::new).set_pid_max(max)
    }

    fn write_cpuset(&self) -> Result<(), LibraryError> {
        let cpuset = self.controller(CpuSetController::new);
        self.limits.cpuset_cpus.iter().try_for_each(|cpus| cpuset.set_cpus(cpus))?;
        self.limits.cpuset_mems.iter().try_for_each(|mems| cpuset.set_mems(mems))
    }

    fn write_io_max(&self) -> Result<(), LibraryError> {
        let io = self.controller(BlkIoController::new);
        for max in &self.limits.io_max {
            let throttle = |set: fn(&BlkIoController, u64, u64, u64) -> _, rate: Option<u64>| {
                // On v2 a device's entry replaces all of its rates. The kernel reads the largest number as "max".
                let rate = rate.or(self.is_v2.then_some(u64::MAX));
                rate.map_or(Ok(()), |rate| set(&io, max.major.into(), max.minor.into(), rate))
            };
            throttle(BlkIoController::throttle_read_bps_for_device, max.read_bps)?;
            throttle(BlkIoController::throttle_write_bps_for_device, max.write_bps)?;
            throttle(BlkIoController::throttle_read_iops_for_device, max.read_iops)?;
            throttle(BlkIoController::throttle_write_iops_for_device, max.write_iops)?;
        }
        Ok(())
    }

    /// Writes the I/O weight to both of its files, as the disk's scheduler decides which takes effect, and cgroups-rs writes
    /// only one. At least one must exist.
    fn write_io_weight(&self, weight: u16) -> Result<(), Error> {
        // BFQ and v1 accept 1 to 1000, with the same default of 100.
        let clamped = weight.clamp(1, 1000).to_string();
        let weights = if self.is_v2 {
            [("io.weight", &format!("default {weight}")), ("io.bfq.weight", &clamped)]
        } else {
            [("blkio.bfq.weight", &clamped), ("blkio.weight", &clamped)]
        };
        let is_missing = |written: &Result<(), Error>| matches!(written, Err(Error::Write { source, .. }) if files::is_gone(source));
        match weights.map(|(name, value)| files::write(&self.dir.join(name), value)) {
            [missing, other] | [other, missing] if is_missing(&missing) => other,
            [first, second] => first.and(second),
        }
    }

    fn write_hugetlb(&self) -> Result<(), LibraryError> {
        let hugetlb = self.controller(HugeTlbController::new);
        self.limits.hugetlb.iter().try_for_each(|limit| {
            let page_size = match limit.page_bytes {
                bytes @ 0..0x10_0000 => format!("{}KB", bytes >> 10),
                bytes @ 0x10_0000..0x4000_0000 => format!("{}MB", bytes >> 20),
                bytes => format!("{}GB", bytes >> 30),
            };
            hugetlb.set_limit_in_bytes(&page_size, limit.limit_bytes)
        })
    }
}

/// Converts an error of cgroups-rs, whose own text has values and causes in their `Debug` form.
fn convert_error(dir: &Path, error: &LibraryError) -> Error {
    let errno = error.source().and_then(|source| source.downcast_ref::<io::Error>()?.raw_os_error());
    let source = errno.map_or_else(|| io::Error::other(error.to_string()), io::Error::from_raw_os_error);
    match error.kind() {
        // cgroups-rs tries to create a missing file, which fails with EACCES.
        ErrorKind::WriteFailed(file, _) | ErrorKind::ReadFailed(file) if !dir.join(file).exists() => {
            Error::Unsupported { path: dir.join(file) }
        }
        ErrorKind::WriteFailed(file, value) => {
            // Turn `Value(5)`, the `Debug` form of a `MaxValue`, into `5`.
            let value = value.trim_start_matches("Value(").trim_end_matches(')').to_owned();
            Error::Write { path: dir.join(file), value, source }
        }
        _ => Error::Read { path: dir.to_owned(), source },
    }
}
