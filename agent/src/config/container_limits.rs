//! Flags for limits of every container, whatever its task requests: user ids, CPUs, I/O of disks.

use std::os::unix::fs::{FileTypeExt, MetadataExt};

use model::flags::{BadFlag, Setting, invalid_flag};
use model::size::{parse_bytes, parse_bytes_or_number};
use model::{Milli, Resources, Role};
use runtime::cgroups::{Layout, Supply};
use runtime::{Controller, HugetlbLimit, IdRange, IoMax, Limits};

use crate::isolation::Isolators;
use crate::logic::host_share::{MAX_DEFAULT_PROCESSES, default_processes};
use crate::{Flags, capacity};

/// Limits with nothing set, not even the default limit of processes.
fn no_limits() -> Limits {
    Limits { pids_max: None, ..Limits::default() }
}

/// The limits that one flag sets.
#[derive(Clone, Debug)]
pub(crate) struct FlagLimits {
    pub(crate) flag: &'static str,
    pub(crate) value: String,
    pub(crate) limits: Limits,
    /// Advice for hosts that can't apply the limits.
    pub(crate) remedy: &'static str,
}

impl FlagLimits {
    /// Returns `None` if the flag was not given.
    fn new<T>(flag: &Setting<T>, limits: Limits, remedy: &'static str) -> Option<FlagLimits> {
        Some(FlagLimits { flag: flag.name(), value: flag.given()?.to_owned(), limits, remedy })
    }

    pub(super) fn needs_controller(&self) -> bool {
        !self.limits.needed_controllers().is_empty()
    }
}

/// Splits the limits by the flags that set them.
pub(super) fn limits_by_flag(flags: &Flags, limits: &Limits) -> impl Iterator<Item = FlagLimits> + use<> {
    let parts = [
        FlagLimits::new(
            &flags.container_cpuset_cpus,
            Limits { cpuset_cpus: limits.cpuset_cpus.clone(), ..no_limits() },
            "specify CPUs of this host (lscpu shows them)",
        ),
        FlagLimits::new(
            &flags.container_cpuset_mems,
            Limits { cpuset_mems: limits.cpuset_mems.clone(), ..no_limits() },
            "specify memory nodes of this host (lscpu shows them)",
        ),
        FlagLimits::new(
            &flags.container_io_weight,
            Limits { io_weight: limits.io_weight, ..no_limits() },
            "enable the bfq I/O scheduler (echo bfq >/sys/block/DISK/queue/scheduler), or use a kernel \
             with CONFIG_BLK_CGROUP_IOCOST and pure cgroup v2",
        ),
        FlagLimits::new(
            &flags.container_io_max,
            Limits { io_max: limits.io_max.clone(), ..no_limits() },
            "specify whole disks, not partitions (lsblk shows them), and non-zero limits",
        ),
        FlagLimits::new(
            &flags.container_hugetlb,
            Limits { hugetlb: limits.hugetlb.clone(), ..no_limits() },
            "specify sizes listed in /sys/kernel/mm/hugepages, on a host with pure cgroup v2 or the v1 \
             controller hugetlb",
        ),
    ];
    parts.into_iter().flatten()
}

/// Values that `pids.max` accepts and with which a container can start.
const PIDS_MAX_RANGE: std::ops::RangeInclusive<u64> = 10..=4_194_304;

fn pids_max(flags: &Flags, isolators: &Isolators) -> Result<u64, BadFlag> {
    let Some(text) = flags.container_pids_max.text() else { return Ok(MAX_DEFAULT_PROCESSES) };
    let refuse = |why: &str| flags.container_pids_max.invalid(why);
    if !isolators.runtime.controllers.contains(&Controller::Pids) {
        return Err(refuse("it needs cgroups/pids in --isolation"));
    }
    let limit = text.parse().ok().filter(|limit_value| PIDS_MAX_RANGE.contains(limit_value));
    limit.ok_or_else(|| refuse("expected a number from 10 to 4194304"))
}

/// What the defaults of containers take from the host's size, as far as that is known.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HostDefaults {
    /// The bytes to which OOM scores are relative.
    pub(crate) memory: Option<u64>,
    /// The process limit of a container that sets none. `--container_pids_max` replaces it.
    pub(crate) processes: Option<u64>,
}

impl HostDefaults {
    pub(super) fn read(flags: &Flags, cgroups_root: &str) -> HostDefaults {
        let Ok(layout) = Layout::host() else { return HostDefaults::default() };

        let read = |supply| capacity::read(&layout, cgroups_root, supply);
        let processes =
            if flags.container_pids_max.text().is_some() { None } else { read(Supply::Processes) };
        HostDefaults { memory: read(Supply::Memory), processes: processes.map(default_processes) }
    }

    /// Lowers the process limit to the default. Containers without one stay unlimited.
    pub(crate) fn limit_processes(self, limits: &mut Limits) {
        limits.pids_max = limits.pids_max.map(|max| max.min(self.processes.unwrap_or(max)));
    }
}

/// Resources that containers get beyond their tasks' requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Overhead {
    pub cpus: Milli,
    /// MB of memory.
    pub mem: Milli,
}

/// Reads `--task_overhead`.
pub(super) fn overhead(flags: &Flags) -> Result<Overhead, BadFlag> {
    let text = flags.task_overhead.text().unwrap_or_default();
    let refuse = |why: &str| flags.task_overhead.invalid(why);
    let resources = model::resources::parse(text, &Role::star()).map_err(|why| refuse(&why.to_string()))?;
    let overhead = Overhead { cpus: resources.cpus(), mem: resources.mem() };
    let other_resources: Resources = resources.filter(|resource| !matches!(&*resource.name, "cpus" | "mem"));
    if other_resources.is_empty() {
        Ok(overhead)
    } else {
        Err(refuse("expected cpus and mem, such as cpus:0.1;mem:32"))
    }
}

/// Reads the limits for every container, and checks that they are valid and that `--isolation` has their controllers.
pub(super) fn limits(flags: &Flags, isolators: &Isolators) -> Result<Limits, BadFlag> {
    let limits = Limits {
        cpuset_cpus: flags.container_cpuset_cpus.get()?,
        cpuset_mems: flags.container_cpuset_mems.get()?,
        io_weight: flags.container_io_weight.get()?,
        io_max: read(&flags.container_io_max, ';', io_max)?,
        hugetlb: read(&flags.container_hugetlb, ',', hugetlb)?,
        pids_max: Some(pids_max(flags, isolators)?),
        ..Limits::default()
    };
    for FlagLimits { flag, value, limits: part, .. } in limits_by_flag(flags, &limits) {
        part.check().map_err(|why| invalid_flag(flag, &value, &why.to_string()))?;
        let is_missing = |controller: &&Controller| !isolators.runtime.controllers.contains(controller);
        if let Some(controller) = part.needed_controllers().iter().find(is_missing) {
            let why = format!("it needs cgroups/{} in --isolation", controller.as_str());
            return Err(invalid_flag(flag, &value, &why));
        }
    }
    Ok(limits)
}

/// Parses a flag whose value is a list. The list is empty if the flag is not set.
fn read<T>(
    flag: &Setting<Option<String>>,
    separator: char,
    parse_part: impl Fn(&str) -> Result<T, String>,
) -> Result<Vec<T>, BadFlag> {
    let values = flag
        .parse(|text| text.split(separator).map(|part| parse_part(part.trim())).collect::<Result<_, _>>())?;
    Ok(values.unwrap_or_default())
}

/// Parses the limits of one disk, such as `/dev/sda rbps=10MB wiops=100`.
fn io_max(text: &str) -> Result<IoMax, String> {
    let mut words = text.split_whitespace();
    let (major, minor) = device(words.next().unwrap_or_default())?;
    let mut max = IoMax { major, minor, ..IoMax::default() };
    for word in words {
        let (slot, value) = match word.split_once('=') {
            Some(("rbps", value)) => (&mut max.read_bps, parse_bytes_or_number(value)),
            Some(("wbps", value)) => (&mut max.write_bps, parse_bytes_or_number(value)),
            Some(("riops", value)) => (&mut max.read_iops, value.parse().ok()),
            Some(("wiops", value)) => (&mut max.write_iops, value.parse().ok()),
            _ => return Err(format!("expected rbps=, wbps=, riops= or wiops=, not '{word}'")),
        };
        let value = value.filter(|value| *value > 0);
        *slot =
            Some(value.ok_or_else(|| format!("'{word}' needs a number above 0, or a size such as 10MB"))?);
    }
    if max == (IoMax { major, minor, ..IoMax::default() }) {
        return Err("expected limits after the device: rbps=10MB wbps=10MB riops=100 wiops=100".to_owned());
    }
    Ok(max)
}

/// Major and minor number of a block device, given as such or by its path.
fn device(text: &str) -> Result<(u32, u32), String> {
    let numbers =
        text.split_once(':').and_then(|(major, minor)| Some((major.parse().ok()?, minor.parse().ok()?)));
    match numbers {
        Some(numbers) => Ok(numbers),
        None if text.starts_with('/') => {
            let metadata = std::fs::metadata(text).map_err(|error| format!("can't stat {text}: {error}"))?;
            let number = metadata.rdev();
            let is_block_device = metadata.file_type().is_block_device();
            let numbers = (rustix::fs::major(number), rustix::fs::minor(number));
            is_block_device.then_some(numbers).ok_or_else(|| format!("{text} is not a block device"))
        }
        None => Err(format!("expected a disk such as /dev/sda or 8:0 first, not '{text}'")),
    }
}

/// Parses `PAGE_SIZE=LIMIT`, such as `2MB=64MB`.
fn hugetlb(text: &str) -> Result<HugetlbLimit, String> {
    let sizes = text
        .split_once('=')
        .and_then(|(page_size, limit)| Some((parse_bytes(page_size)?, parse_bytes(limit)?)));
    let usable = sizes.filter(|(page_size, _)| page_size.is_power_of_two() && *page_size >= 1 << 10);
    let (page_bytes, limit_bytes) =
        usable.ok_or_else(|| format!("expected sizes such as 2MB=64MB, not '{text}'"))?;
    Ok(HugetlbLimit { page_bytes, limit_bytes })
}

/// Reads `--user_namespace_ids`.
pub(super) fn user_ids(flags: &Flags) -> Result<IdRange, BadFlag> {
    let text = flags.user_namespace_ids.text();
    let numbers =
        text.split_once(':').and_then(|(base, length)| Some((base.parse().ok()?, length.parse().ok()?)));
    let ids = numbers.map(|(base, length)| IdRange { base, length }).filter(|ids| ids.is_usable());
    let why = "expected FIRST:COUNT such as 1879048192:65536, with ids of 1000 and above that are unused on this host";
    ids.ok_or_else(|| flags.user_namespace_ids.invalid(why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn io_limits_of_devices_are_parsed() {
        let want = IoMax {
            major: 254,
            minor: 16,
            read_bps: Some(10 << 20),
            write_iops: Some(7),
            ..IoMax::default()
        };
        assert_eq!(io_max("254:16 rbps=10MB wiops=7"), Ok(want));
        assert_eq!(
            io_max("254:16 wbps=5 riops=1").map(|max| (max.write_bps, max.read_iops)),
            Ok((Some(5), Some(1)))
        );
        for (text, word) in [
            ("", "a disk"),
            ("sda rbps=1", "a disk"),
            ("/dev/null rbps=1", "not a block device"),
            ("/does/not/exist rbps=1", "can't stat"),
            ("8:0", "limits after"),
            ("8:0 rbps=0", "above 0"),
            ("8:0 riops=1MB", "'riops=1MB'"),
            ("8:0 speed=1", "'speed=1'"),
        ] {
            let why = io_max(text).unwrap_err();
            assert!(why.contains(word), "{text}: {why}");
        }
    }

    #[test]
    fn hugetlb_limits_are_parsed() {
        assert_eq!(hugetlb("2MB=64MB"), Ok(HugetlbLimit { page_bytes: 2 << 20, limit_bytes: 64 << 20 }));
        for text in ["", "2MB", "2MB=", "3MB=3MB", "0B=1MB", "1GB:0B"] {
            assert!(hugetlb(text).is_err(), "{text}");
        }
    }
}
