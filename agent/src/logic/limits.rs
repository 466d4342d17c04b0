//! Validates a task's resource limits, and kills containers that exceed their disk quota.

use std::time::Duration;

use model::resources::Amount;
use model::size::format_bytes;
use model::{ContainerId, Milli, Resources};
use wire::v1;
use wire::v1::task_status::Reason;

use super::containers::within;
use super::effect::Effect;
use super::kills::grace_of;
use super::state::{Stage, State};
use super::status::StatusDraft;

/// Mesos: only these can have their own limit.
pub(super) const LIMITED: [&str; 2] = ["cpus", "mem"];

/// Checks a task's limits against its requests.
///
/// # Errors
/// Mesos: only cpus and mem, each not below its request; infinity is a limit.
pub(super) fn check(task: &v1::TaskInfo, requests: &Resources) -> Result<(), String> {
    for (name, &v1::value::Scalar { value: limit }) in &task.limits {
        if !LIMITED.contains(&name.as_str()) {
            return Err(format!("The task has a limit of '{name}'; only cpus and mem can have one"));
        }
        let request = requests.scalar(name);
        if request == Milli::ZERO {
            return Err(format!("The task has a limit on '{name}' but no request for it"));
        }
        let unlimited = limit.is_infinite() && limit > 0.0;
        if !unlimited && Milli::from_f64(limit).is_none_or(|limit| limit < request) {
            return Err(format!("The task's limit of {limit} {name} is below its request of {request}"));
        }
    }
    Ok(())
}

/// The disk quota of a task's sandbox in bytes; none if it requests no disk.
///
/// Mesos: disk with a source or a volume on it has its own quota.
pub fn disk_quota(resources: &Resources) -> Option<u64> {
    let sandbox_disks = resources.iter().filter(|r| &*r.name == "disk" && r.kind.disk.is_none());
    let amounts =
        sandbox_disks.filter_map(|r| if let Amount::Scalar(amount) = r.amount { Some(amount) } else { None });
    amounts.reduce(|a, b| a + b).map(to_bytes)
}

/// The quota of a persistent volume in bytes. Mesos: one on a MOUNT disk has none but the size of its filesystem.
pub fn volume_quota(volume: &model::Resource) -> Option<u64> {
    (!volume.is_on_mount_disk()).then(|| to_bytes(volume.size()))
}

/// Converts an amount in MB to bytes.
pub fn to_bytes(megabytes: Milli) -> u64 {
    let bytes = u128::try_from(megabytes.millis()).unwrap_or(0) * (1 << 20) / 1000;
    u64::try_from(bytes).unwrap_or(u64::MAX)
}

impl State {
    /// Kills a container that exceeds its disk quota. Mesos: at once, as `disk/du` does.
    pub(super) fn over_disk_quota(&mut self, id: &ContainerId, why: String) {
        self.evict(id, why, Duration::ZERO);
    }

    /// Stops each task of an executor with its own signal and grace period. A custom executor gets the signal instead.
    pub(super) fn stop_disk_writer(&mut self, id: &ContainerId, why: &str) {
        let mut graces = Vec::new();
        for container in within(&self.containers, id) {
            if let Some(task) = self.task_in(&container.id).and_then(|key| self.task(&key)) {
                graces.push((container.id.clone(), grace_of(&task.info, &self.settings)));
            }
        }
        if graces.is_empty() {
            graces.push((id.clone(), self.settings.shutdown_grace));
        }

        for (container, grace) in graces {
            self.evict(&container, why.to_owned(), grace);
        }
    }

    /// Kills a container for its disk usage. A repetition can only shorten the grace period.
    fn evict(&mut self, id: &ContainerId, why: String, grace: Duration) {
        let task = self.task_in(id).and_then(|key| self.task(&key));
        let is_being_killed = task.is_some_and(|task| task.stage != Stage::Running || task.kill.is_some());
        let Some(container) = self.container_mut(id) else { return };
        // If it is being killed already, the first reason counts.
        let is_needed = container.eviction_grace.map_or(!is_being_killed, |earlier| grace < earlier);
        if !is_needed || !container.is_running() {
            return;
        }

        container.over_quota.get_or_insert(why);
        container.eviction_grace = Some(grace);
        self.effects.push(Effect::Evict { container: id.clone(), grace });
    }
}

/// The last update of a task that was killed for its disk usage. Mesos: the limitation contains the quota.
/// `why` is the message with the usage, which is lost if the agent restarts before the update.
pub(super) fn of_disk(why: Option<String>, resources: &Resources) -> StatusDraft {
    let quota = format_bytes(disk_quota(resources).unwrap_or(0));
    let why = why.unwrap_or_else(|| format!("Disk usage exceeds quota ({quota})"));
    let disk = resources.filter(|r| r.kind.disk.is_none()).scalar("disk").as_f64();
    StatusDraft::limitation(Reason::ContainerLimitationDisk, why, "disk", disk)
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::Role;

    fn requests() -> Resources {
        model::resources::parse("cpus:1;mem:64;disk:10;disk(web):0.5", &Role::star()).unwrap()
    }

    #[test]
    fn only_cpu_and_memory_limits_above_the_request_are_accepted() {
        let check = |limits: &[(&str, f64)]| {
            let limit =
                |(name, value): &(&str, f64)| ((*name).to_owned(), v1::value::Scalar { value: *value });
            let task = v1::TaskInfo { limits: limits.iter().map(limit).collect(), ..Default::default() };
            super::check(&task, &requests())
                .map_err(|why| why.replace("The task", ""))
                .err()
                .unwrap_or_default()
        };
        for fine in [&[][..], &[("cpus", 1.0)], &[("cpus", 2.5), ("mem", 64.0)], &[("mem", f64::INFINITY)]] {
            assert_eq!(check(fine), "");
        }
        assert_eq!(check(&[("cpus", 0.5)]), "'s limit of 0.5 cpus is below its request of 1");
        assert_eq!(check(&[("mem", f64::NEG_INFINITY)]), "'s limit of -inf mem is below its request of 64");
        assert_eq!(check(&[("mem", f64::NAN)]), "'s limit of NaN mem is below its request of 64");
        assert_eq!(check(&[("mem", 1e300)]), format!("'s limit of {} mem is below its request of 64", 1e300));
        assert_eq!(check(&[("disk", 20.0)]), " has a limit of 'disk'; only cpus and mem can have one");
        assert_eq!(check(&[("gpus", 1.0)]), " has a limit of 'gpus'; only cpus and mem can have one");
        let none = v1::TaskInfo {
            limits: [("mem".to_owned(), v1::value::Scalar { value: 9.0 })].into(),
            ..Default::default()
        };
        assert!(super::check(&none, &Resources::none()).unwrap_err().contains("no request for it"));
    }

    #[test]
    fn disk_quota_excludes_persistent_volumes() {
        assert_eq!(disk_quota(&requests()), Some((10 << 20) + (1 << 19)));
        assert_eq!(disk_quota(&Resources::none()), None);
        let mut volume = model::resources::parse("disk(web):100", &Role::star()).unwrap().to_wire();
        volume[0].disk = Some(Box::new(v1::resource::DiskInfo {
            persistence: Some(v1::resource::disk_info::Persistence { id: "v".to_owned(), principal: None }),
            ..Default::default()
        }));
        assert_eq!(disk_quota(&Resources::from_wire(&volume).unwrap()), None);
    }
}
