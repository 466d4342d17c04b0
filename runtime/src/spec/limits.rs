//! Resource limits and shares of a container.

use serde::{Deserialize, Serialize};

use super::Controller;

/// Longest list of CPUs or memory nodes.
const MAX_LIST: usize = 4096;

/// Maximum number of devices, or sizes of huge pages, with limits.
const MAX_LIMITS: usize = 256;

/// Fewest processes and threads: PID 1, the command, and one that it starts.
const MIN_PIDS: u64 = 3;

/// Shares of block devices.
const IO_WEIGHTS: std::ops::RangeInclusive<u16> = 1..=10_000;

/// Limits of a container; `None`, or an empty list, means unlimited.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// Share of the CPU in thousandths of one CPU.
    pub cpu_request_milli: Option<u64>,
    /// Hard limit of CPU time in thousandths of one CPU.
    pub cpu_limit_milli: Option<u64>,
    /// Memory that is protected from reclaim, in bytes.
    pub memory_request_bytes: Option<u64>,
    /// Hard limit of memory in bytes; above it the OOM killer acts.
    pub memory_limit_bytes: Option<u64>,
    /// Maximum number of processes and threads.
    pub pids_max: Option<u64>,
    /// The CPUs it may run on, as the kernel lists them: `0-3,5`.
    #[serde(default)]
    pub cpuset_cpus: Option<String>,
    /// The memory nodes it may use, likewise.
    #[serde(default)]
    pub cpuset_mems: Option<String>,
    /// Share of block devices, 1 to 10000; the default is 100.
    #[serde(default)]
    pub io_weight: Option<u16>,
    /// Hard limits of block devices, at most one entry a device.
    #[serde(default)]
    pub io_max: Vec<IoMax>,
    /// Hard limits of huge pages, at most one entry a size.
    #[serde(default)]
    pub hugetlb: Vec<HugetlbLimit>,
}

impl Default for Limits {
    /// No limits except 4096 processes (a fork bomb must not take the host down).
    fn default() -> Self {
        Self {
            cpu_request_milli: None,
            cpu_limit_milli: None,
            memory_request_bytes: None,
            memory_limit_bytes: None,
            pids_max: Some(4096),
            cpuset_cpus: None,
            cpuset_mems: None,
            io_weight: None,
            io_max: Vec::new(),
            hugetlb: Vec::new(),
        }
    }
}

/// Limits that no host would accept.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidLimits {
    #[error("{shown:?} is not a list of {name}; write it as 0-3,5")]
    List { shown: String, name: &'static str },
    #[error("the I/O weight must be 1 to 10000, not {0}")]
    IoWeight(u16),
    #[error("the limit of {0} processes and threads is too low for a container, give at least {MIN_PIDS}")]
    TooFewPids(u64),
    #[error("there are limits for more than {MAX_LIMITS} devices or page sizes")]
    TooManyLimits,
}

impl Limits {
    /// The controllers that these limits need, beyond the default limit that every container has.
    #[must_use]
    pub fn needed_controllers(&self) -> Vec<Controller> {
        let cpuset = self.cpuset_cpus.is_some() || self.cpuset_mems.is_some();
        let io = self.io_weight.is_some() || !self.io_max.is_empty();
        let candidates = [
            (Controller::Cpuset, cpuset),
            (Controller::Io, io),
            (Controller::Hugetlb, !self.hugetlb.is_empty()),
        ];
        candidates.into_iter().filter_map(|(controller, is_needed)| is_needed.then_some(controller)).collect()
    }

    /// Refuses limits that no kernel accepts.
    pub fn check(&self) -> Result<(), InvalidLimits> {
        for (name, list) in [("CPUs", &self.cpuset_cpus), ("memory nodes", &self.cpuset_mems)] {
            let is_valid_list = |list: &&String| {
                !list.is_empty()
                    && list.len() <= MAX_LIST
                    && list.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-' || byte == b',')
            };
            if let Some(list) = list.as_ref().filter(|list| !is_valid_list(list)) {
                let shown: String = list.chars().take(80).collect();
                return Err(InvalidLimits::List { shown, name });
            }
        }
        if let Some(weight) = self.io_weight.filter(|weight| !IO_WEIGHTS.contains(weight)) {
            return Err(InvalidLimits::IoWeight(weight));
        }
        if let Some(pids_max) = self.pids_max.filter(|max| *max < MIN_PIDS) {
            return Err(InvalidLimits::TooFewPids(pids_max));
        }
        if self.io_max.len() > MAX_LIMITS || self.hugetlb.len() > MAX_LIMITS {
            return Err(InvalidLimits::TooManyLimits);
        }
        Ok(())
    }
}

/// Hard limits of one block device (a whole disk, not a partition).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IoMax {
    pub major: u32,
    pub minor: u32,
    /// Bytes read a second.
    pub read_bps: Option<u64>,
    /// Bytes written a second.
    pub write_bps: Option<u64>,
    /// Reads a second.
    pub read_iops: Option<u64>,
    /// Writes a second.
    pub write_iops: Option<u64>,
}

/// A hard limit of huge pages of one size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HugetlbLimit {
    /// Size of a page in bytes: 2 MiB, 1 GiB, …
    pub page_bytes: u64,
    /// Maximum number of bytes of such pages.
    pub limit_bytes: u64,
}
