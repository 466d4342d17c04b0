//! Flags for the disk space of tasks: rotation of their output, quotas, and free space of the disk.

use std::time::Duration;

use model::flags::{BadFlag, invalid_flag};
use model::size::parse_bytes;

use crate::Flags;
use crate::rotation::{self, InvalidSetting};

/// Mesos' name of the logger that rotates, and its short name.
const LOGROTATE_NAMES: [&str; 2] = ["org_apache_mesos_LogrotateContainerLogger", "logrotate"];

/// Rotation of the tasks' output.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Logger {
    /// Default rotation; without one, the files grow as long as their task lives.
    pub rotation: Option<runtime::Rotation>,
    /// Prefix of the environment variables with which a task overrides the rotation.
    pub prefix: String,
}

/// Reads `--container_logger` and the flags of rotation. The logger `sandbox` doesn't rotate.
pub(super) fn logger(flags: &Flags) -> Result<Logger, BadFlag> {
    let logger = flags.container_logger.text();
    let default_rotation = match logger {
        "sandbox" => None,
        "rotate" => Some(rotation::WITH_OFFSETS),
        _ if LOGROTATE_NAMES.contains(&logger) => Some(rotation::DEFAULT),
        _ => {
            let why = "expected sandbox, rotate or logrotate; modules can't be loaded";
            return Err(flags.container_logger.invalid(why));
        }
    };

    // Tasks override these settings by name, so `rotation` looks them up by name.
    let flag_values = [
        (flags.max_stdout_size.name(), Some(flags.max_stdout_size.text())),
        (flags.max_stderr_size.name(), Some(flags.max_stderr_size.text())),
        (flags.logrotate_stdout_options.name(), flags.logrotate_stdout_options.given()),
        (flags.logrotate_stderr_options.name(), flags.logrotate_stderr_options.given()),
    ];
    let setting = |name: &str| flag_values.iter().find(|(flag, _)| *flag == name)?.1;

    // Validated even when rotation is off.
    let (rotation, ignored) = rotation::read(default_rotation.unwrap_or(rotation::DEFAULT), &setting)
        .map_err(|InvalidSetting { name, value, why }| invalid_flag(name, &value, &why))?;
    for option in ignored {
        tracing::warn!(option, "ignoring an unsupported logrotate option");
    }

    let prefix = flags.environment_variable_prefix.text();
    if prefix.is_empty() || prefix.contains(['=', '\0']) {
        return Err(flags.environment_variable_prefix.invalid("expected an environment variable prefix"));
    }

    Ok(Logger { rotation: default_rotation.and(Some(rotation)), prefix: prefix.to_owned() })
}

/// Measuring and enforcement of the tasks' disk usage. Mesos: the isolator `disk/du`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DiskQuota {
    /// Measure the disk usage.
    pub measured: bool,
    /// Kill a task that uses more disk than it requested.
    pub enforced: bool,
    /// Interval between measurements of all tasks. Mesos: 15 s.
    pub interval: Duration,
}

/// Free space below which a disk counts as full. If both limits are set, the lower one counts.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct MinFreeDisk {
    /// In percent of the disk.
    pub percent: Option<f64>,
    pub bytes: Option<u64>,
}

impl MinFreeDisk {
    /// Maximum number of free files that are required, whatever the disk's size.
    const MAX_FILES: u64 = 10_000;
    /// Free files that are required in percent, if only bytes are set.
    const FILES_PERCENT: f64 = 5.0;

    pub fn is_off(self) -> bool {
        self.percent == Some(0.0) || self.bytes == Some(0)
    }

    /// The bytes that must stay free on a disk of `total` bytes: the lower of the two limits.
    pub fn of_bytes(self, total: u64) -> u64 {
        let share = self.percent.map(|percent| share(percent, total));
        share.into_iter().chain(self.bytes).min().unwrap_or(0)
    }

    /// The limit of free files for a disk with `total` inodes.
    pub fn of_files(self, total: u64) -> u64 {
        share(self.percent.unwrap_or(Self::FILES_PERCENT), total).min(Self::MAX_FILES)
    }
}

#[allow(clippy::cast_precision_loss, clippy::cast_possible_truncation, clippy::cast_sign_loss)]
fn share(percent: f64, total: u64) -> u64 {
    (total as f64 * percent / 100.0) as u64
}

/// Reads `--min_free_disk`: a size, a percentage, or one of each.
pub(super) fn min_free_disk(flags: &Flags) -> Result<MinFreeDisk, BadFlag> {
    let text = flags.min_free_disk.text();
    let invalid = || {
        let why = "expected a size such as 500MB, a percentage such as 5%, or both with a comma between; 0 turns the check off";
        flags.min_free_disk.invalid(why)
    };
    let mut limit = MinFreeDisk { percent: None, bytes: None };
    for part in text.split(',').map(str::trim) {
        // `replace` returns the earlier value, so a second percentage or size is refused.
        let is_accepted = if let Some(percent) = part.strip_suffix('%') {
            let percent: f64 = percent.trim_end().parse().map_err(|_| invalid())?;
            (0.0..=100.0).contains(&percent) && limit.percent.replace(percent).is_none()
        } else {
            limit.bytes.replace(parse_bytes(part).ok_or_else(invalid)?).is_none()
        };
        if !is_accepted {
            return Err(invalid());
        }
    }
    Ok(limit)
}

/// Reads the flags of disk quotas. `has_isolator` says whether `--isolation` has `disk/du`.
pub(super) fn disk_quota(flags: &Flags, has_isolator: bool) -> Result<DiskQuota, BadFlag> {
    let enforced = flags.enforce_container_disk_quota.get()?;
    let interval = flags.container_disk_watch_interval.get()?;
    if interval.is_zero() {
        return Err(flags.container_disk_watch_interval.invalid_value("0", "expected a time such as 15secs"));
    }
    // Mesos enforces nothing when the isolator isn't named; here the flag alone turns the limit on.
    Ok(DiskQuota { measured: has_isolator || enforced, enforced, interval })
}

#[cfg(test)]
mod tests {
    use model::flags::FlagValues;

    use super::*;

    #[test]
    fn min_free_disk_accepts_sizes_and_percentages() {
        let read = |text: &str| {
            let mut values = FlagValues::default();
            if !text.is_empty() {
                values.set("min_free_disk", text);
            }
            min_free_disk(&Flags::from(&values))
                .map(|limit| (limit.of_bytes(10 << 30) >> 20, limit.of_files(1000), limit.is_off()))
        };
        assert_eq!(read("").unwrap(), (512, 50, false));
        assert_eq!(read(" 100 mb ").unwrap(), (100, 50, false));
        assert_eq!(read("2GB, 10 %").unwrap(), (1024, 100, false));
        for off in ["0", "0%", "0B"] {
            assert!(read(off).unwrap().2, "{off}");
        }
        for bad in ["1", "x", "5%,6%", "101%", "-1%", "NaN%", "1GB,", ","] {
            assert!(read(bad).unwrap_err().to_string().contains("5%"), "{bad}");
        }
    }
}
