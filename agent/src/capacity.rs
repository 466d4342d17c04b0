//! Reads how much memory and how many processes the host has for containers and agent together.

use runtime::cgroups::{Layout, Supply};

/// The kernel's limit, or a lower one of a cgroup around `cgroups_root`. `None` if it can't be read.
pub(crate) fn read(layout: &Layout, cgroups_root: &str, supply: Supply) -> Option<u64> {
    let total = match supply {
        Supply::Memory => serving::system::System::read().total_memory()?,
        Supply::Processes => kernel_setting("pid_max")?.min(kernel_setting("threads-max")?),
    };

    let inherited = layout.common_limit(cgroups_root, supply)?.inherited().ok()?;
    Some(inherited.map_or(total, |limit| limit.min(total)))
}

fn kernel_setting(name: &str) -> Option<u64> {
    std::fs::read_to_string(format!("/proc/sys/kernel/{name}")).ok()?.trim().parse().ok()
}
