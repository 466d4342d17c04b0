//! Detects the host's resources that the operator doesn't set.
//!
//! Mesos: all CPUs; memory less 1 GB, or half of it when there is little; disk less 5 GB, or half; the ports 31000 to
//! 32000.

use std::path::Path;

use model::resources::parse;
use model::{Resources, Role};
use wire::v1;

use crate::config::ConfiguredResources;

const GB: u64 = 1 << 30;
/// The first and last port that an agent offers by default.
pub const TASK_PORTS: (u16, u16) = (31_000, 32_000);

/// Adds detected amounts of cpus, mem, disk and ports where they are missing. Mesos: `cpus:0` is not missing.
pub(crate) fn complete(configured: &ConfiguredResources, work_dir: &Path) -> Resources {
    let mut resources = configured.resources.clone();
    let detected = [
        ("cpus", std::thread::available_parallelism().map_or(1, usize::from).to_string()),
        ("mem", megabytes(serving::system::System::read().total_memory(), GB, GB).to_string()),
        ("disk", megabytes(disk(work_dir), 5 * GB, 10 * GB).to_string()),
        ("ports", format!("[{}-{}]", TASK_PORTS.0, TASK_PORTS.1)),
    ];
    let role = configured.role.clone().unwrap_or_else(Role::star);
    for (name, amount) in detected.iter().filter(|(name, _)| !configured.names.contains(*name)) {
        if let Ok(missing) = parse(&format!("{name}:{amount}"), &role) {
            resources.add(&missing);
        }
    }
    resources
}

/// As [`complete`], for an agent with a `previous` registration. Earlier versions didn't reserve the resources that they
/// detected; these stay unreserved, because tasks use them.
pub(crate) fn complete_as(
    previous: Option<&v1::AgentInfo>,
    configured: &ConfiguredResources,
    work_dir: &Path,
) -> Resources {
    let reserved = complete(configured, work_dir);
    let registered =
        previous.and_then(|previous| Resources::from_wire(&previous.resources).ok()).unwrap_or_default();
    if configured.role.is_none() || reserved.contains(&registered) {
        return reserved;
    }
    let unreserved = complete(&ConfiguredResources { role: None, ..configured.clone() }, work_dir);
    if !unreserved.contains(&registered) {
        return reserved;
    }
    tracing::warn!(
        "--default_role doesn't apply to detected resources, because this agent previously offered them \
         unreserved. To reserve them, stop the agent with SIGUSR1, which kills its tasks, and start it \
         again"
    );
    unreserved
}

/// The MB that are left for tasks: `total` bytes less `reserve`, but at least half. `fallback` if the total is unknown.
fn megabytes(total: Option<u64>, reserve: u64, fallback: u64) -> u64 {
    let left = total.map_or(fallback, |total| if total > 2 * reserve { total - reserve } else { total / 2 });
    left >> 20
}

/// Total size in bytes of the filesystem that contains the work directory.
fn disk(work_dir: &Path) -> Option<u64> {
    let stat = rustix::fs::statvfs(work_dir).ok()?;
    Some(stat.f_blocks.saturating_mul(stat.f_frsize))
}

/// Used share of the disk that contains `path`, from 0 to 1. Mesos: space reserved for root counts as free.
pub(crate) fn disk_usage(path: &Path) -> Option<f64> {
    let stat = rustix::fs::statvfs(path).ok()?;
    if stat.f_blocks == 0 {
        return None;
    }
    #[allow(clippy::cast_precision_loss)]
    Some(1.0 - stat.f_bfree as f64 / stat.f_blocks as f64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::Milli;

    #[test]
    fn given_resources_are_kept_and_missing_ones_detected() {
        let text = "cpus(web):1;mem:100;ports:[1-2];gpus:0";
        let resources = model::resources::parse(text, &Role::star()).unwrap();
        let given = ConfiguredResources { resources, names: model::resources::names(text), role: None };
        let all = complete(&given, Path::new("/"));
        assert_eq!(all.filter(|r| &*r.name != "disk"), given.resources);
        assert!(all.scalar("disk") > Milli::ZERO);
        let detected = complete(&ConfiguredResources::default(), Path::new("/"));
        assert_eq!(detected.ports().to_string(), "[31000-32000]");
        assert!(detected.cpus() >= Milli::from_millis(1000) && detected.mem() > Milli::ZERO);
        let reserved = ConfiguredResources { role: Some(Role::new("web").unwrap()), ..given };
        let disk = complete(&reserved, Path::new("/")).filter(|r| &*r.name == "disk");
        assert!(disk.to_string().starts_with("disk(web):"), "{disk}");
        // An earlier version offered the disk to all roles.
        let before = v1::AgentInfo { resources: all.to_wire(), ..Default::default() };
        assert_eq!(complete_as(Some(&before), &reserved, Path::new("/")), all);
        for other in [None, Some(&v1::AgentInfo::default())] {
            assert_eq!(complete_as(other, &reserved, Path::new("/")), complete(&reserved, Path::new("/")));
        }
        let nothing = ConfiguredResources {
            names: ["cpus", "mem", "disk", "ports"].map(str::to_owned).into(),
            ..ConfiguredResources::default()
        };
        assert!(complete(&nothing, Path::new("/")).is_empty());
    }

    #[test]
    fn detected_resources_leave_a_reserve_for_the_host() {
        assert_eq!(megabytes(Some(8 * GB), GB, GB), 7 * 1024);
        assert_eq!(megabytes(Some(GB), GB, GB), 512);
        assert_eq!(megabytes(None, 5 * GB, 10 * GB), 10 * 1024);
    }
}
