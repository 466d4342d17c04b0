//! Changes the limits of a running container.

use std::collections::BTreeSet;

use super::values::Setting;
use super::{Cgroups, Error, files};
use crate::spec::{Controller, Limits};

/// v1's limit of memory and swap together, which can't be below that of memory.
const MEMORY_AND_SWAP: &str = "memory.memsw.limit_in_bytes";

/// Hard limits of memory, in v2 and in v1.
const HARD_LIMITS: [&str; 3] = ["memory.max", "memory.limit_in_bytes", MEMORY_AND_SWAP];

/// v1 shows "no limit" as the largest multiple of the page size that fits 63 bits.
const UNLIMITED: u64 = 1 << 62;

impl Cgroups {
    /// Writes new limits, and removes those of CPU time, memory and processes that are `None`. The memory limit is only
    /// ever raised, as one below the current usage would kill processes (Mesos does the same).
    ///
    /// # Errors
    /// The first file that the kernel refused; earlier ones are written.
    pub fn update(&self, limits: &Limits, controllers: &BTreeSet<Controller>) -> Result<(), Error> {
        let wanted = self.settings(limits, controllers);
        // Not only those of the last update: a failed one may have written some of its limits.
        let absent = self.settings(&removable(), controllers).into_iter();
        let absent = absent.filter(|one| wanted.iter().all(|other| other.file != one.file));
        let removed: Vec<Setting> = absent.filter_map(Setting::removed).collect();
        let mut settings = Vec::new();
        for setting in wanted.into_iter().chain(removed) {
            if !self.would_lower(&setting)? {
                settings.push(setting);
            }
        }
        // The sum of memory and swap must be raised before the memory in it, but limited after it.
        if self.memory_limit()?.is_some() {
            settings.sort_by_key(|setting| setting.file != MEMORY_AND_SWAP);
        }
        settings.iter().try_for_each(|setting| self.apply(setting))
    }

    /// The hard limit of memory in bytes, if there is one.
    pub(crate) fn memory_limit(&self) -> Result<Option<u64>, Error> {
        let Some(directory) = self.controller_path("memory") else { return Ok(None) };
        let name = if self.layout.is_hybrid() { "memory.limit_in_bytes" } else { "memory.max" };
        Ok(files::read_number(&directory.join(name))?.filter(|limit| *limit < UNLIMITED))
    }

    fn would_lower(&self, setting: &Setting) -> Result<bool, Error> {
        if !HARD_LIMITS.contains(&&*setting.file) {
            return Ok(false);
        }
        let current = files::read_number(&self.setting_dir(setting)?.join(&*setting.file))?;
        // A value that is no number removes the limit.
        let wanted: Option<u64> = setting.value.parse().ok();
        // No current number means "max" (v2). Any limit would lower that, but it is the first limit and so is written.
        Ok(current.zip(wanted).is_some_and(|(current, wanted)| current < UNLIMITED && wanted < current))
    }
}

/// Limits with a value for each one that can be removed.
fn removable() -> Limits {
    Limits {
        cpu_limit_milli: Some(0),
        memory_request_bytes: Some(0),
        memory_limit_bytes: Some(0),
        pids_max: Some(0),
        ..Limits::default()
    }
}
