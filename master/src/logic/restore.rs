//! A registry that was restored from a backup is older than what agents run. Its orders are not repeated, and
//! schedulers learn enough about running tasks to adopt them. See also `networks/adoption.rs`.

use std::sync::Arc;
use std::time::Duration;

use api::labels::DEFINITION_LABEL;
use model::{AgentId, ExecutorId, Timestamp};
use prost::Message as _;
use wire::link::{ADOPTS_TASKS_LABEL, TaskFacts};
use wire::v1;

use super::maintenance::Schedule;
use super::registry::{RegistryOperation, RegistryState};
use super::state::State;
use super::tables::{ExecutorKey, Framework, Task};
use super::volumes::{BackupEntry, demand_of};

/// How long after a restore agents are expected back. With a new server address each needs a restart by hand.
const RETURN_PERIOD: Duration = Duration::from_secs(86_400);

impl RegistryState {
    /// Adapts the contents of a backup for its restore.
    pub(crate) fn prepare_restore(&mut self, now: Timestamp) {
        // Maintenance that had begun may be over, and would now kill newer tasks.
        self.maintenance.deactivated.values_mut().for_each(|deactivation| *deactivation = Arc::default());
        // Only windows that start in the future stay, and no machine is down.
        let mut windows = self.maintenance.schedule.to_wire().windows;
        windows.retain(|window| window.unavailability.start.nanoseconds / 1000 > now.micros());
        self.maintenance.schedule = Schedule::new(windows, &[]).unwrap_or_default().into();
        self.volumes.unlisted = None;
        self.volumes.records.values_mut().for_each(|record| record.taken_over_by.clear());
        let seconds = now.micros().unsigned_abs() / 1_000_000;
        Arc::make_mut(&mut self.grants).mark_restored(seconds);
    }

    /// Marks all agents gone, since they stay with production. Their tasks can't write to the volumes of a rehearsal, so
    /// no host is fenced.
    pub(crate) fn prepare_rehearsal(&mut self, now: Timestamp) {
        for agent in Vec::from_iter(self.admitted.keys().chain(self.unreachable.keys()).cloned()) {
            self.apply(&RegistryOperation::MarkGone(agent, now));
        }
        self.volumes.backups.retain(|_, entry| !matches!(entry, BackupEntry::RemovedWriter(_)));
    }
}

impl State {
    /// The time of the last restore in seconds since 1970, or 0.
    pub(super) fn restored_at(&self) -> u64 {
        self.policy.grants.restored_at.unwrap_or(0)
    }

    /// Whether an agent of the backup has not reported to any leader since the restore.
    pub(super) fn is_known_only_from_backup(&self, agent: &AgentId) -> bool {
        self.restored_at() > 0 && self.volumes.unlisted.contains(agent)
    }

    /// Whether agents may still return with addresses and networks that the restored registry lacks.
    pub(super) fn is_recently_restored(&self) -> bool {
        let age = |seconds| self.age_of(Timestamp::ZERO + Duration::from_secs(seconds));
        self.policy.grants.restored_at.is_some_and(|seconds| age(seconds) < RETURN_PERIOD)
    }
}

impl Framework {
    /// Whether the framework has asked, by a label, to be told about running tasks that it may have no record of.
    pub(super) fn adopts_tasks(&self) -> bool {
        self.info.labels.iter().flat_map(|labels| &labels.labels).any(|label| label.key == ADOPTS_TASKS_LABEL)
    }
}

/// Adds [`TaskFacts`] to the status of a task that its framework may have no record of.
pub(super) fn add_facts(state: &State, framework: &Framework, task: &Task, status: &mut v1::TaskStatus) {
    if !task.is_reported || task.latest_state.is_terminal() || !framework.adopts_tasks() {
        return;
    }
    let Some(agent) = state.agents.get(&task.agent) else { return };

    let mut labels = task.info.labels.iter().flat_map(|list| &list.labels);
    let mut facts = TaskFacts {
        definition: labels.rfind(|label| label.key == DEFINITION_LABEL).and_then(|label| label.value.clone()),
        is_stand_in: task.stand_in().is_some(),
        agent: Some(agent.facts.info.clone()),
        since: task.statuses.first().and_then(|status| status.timestamp),
        ..TaskFacts::default()
    };

    // The facts cover all live tasks of the same executor.
    let mut group = vec![task];
    if let Some(executor) = &task.info.executor_id {
        let key = ExecutorKey {
            framework: task.framework.clone(),
            agent: task.agent.clone(),
            id: ExecutorId::from(executor.value.as_str()),
        };
        facts.resources.extend(state.executors.get(&key).iter().flat_map(|row| row.resources.to_wire()));
        group = state.tasks.on(&task.agent).map(|other| &**other).collect();
        group.retain(|other| {
            other.framework == task.framework && other.info.executor_id == task.info.executor_id
        });
    }

    for member in group.into_iter().filter(|member| !member.latest_state.is_terminal()) {
        facts.group.push(member.id.to_string());
        facts.resources.extend(member.resources.to_wire());
        let ports = member.info.discovery.iter().flat_map(|discovery| &discovery.ports);
        facts.ports.extend(ports.flat_map(|list| list.ports.iter().cloned()));
        facts.images.extend(image_of(&member.info));
        let demand = demand_of(&state.volumes.map, member, framework);
        facts.volumes.extend(demand.into_iter().flat_map(|demand| demand.mounts.into_keys()));
    }

    status.data = Some(facts.encode_to_vec().into());
}

fn image_of(task: &v1::Task) -> Option<String> {
    let container = task.container.as_ref()?;
    let mesos = || Some(container.mesos.as_ref()?.image.as_ref()?.docker.as_ref()?.name.clone());
    container.docker.as_ref().map(|docker| docker.image.clone()).or_else(mesos)
}

#[cfg(test)]
mod tests {
    use model::volumes::RemovedWriter;

    use super::*;
    use crate::logic::{Deactivation, Drain, DrainPhase};

    #[test]
    fn a_rehearsal_has_no_former_agent_and_fences_no_host() {
        let mut contents = RegistryState::default();
        contents.admitted.insert("up".into(), Arc::default());
        contents.unreachable.insert("down".into(), Arc::default());
        let writer = BackupEntry::RemovedWriter(RemovedWriter {
            agent_id: "removed".to_owned(),
            host: "a3".to_owned(),
            address: Some([10, 0, 0, 3].into()),
            volumes: Vec::new(),
        });
        contents.volumes.backups.insert(writer.key(), writer);
        contents.prepare_rehearsal(Timestamp::from_micros(5));
        assert!(contents.admitted.is_empty() && contents.unreachable.is_empty());
        assert_eq!(Vec::from_iter(contents.gone.keys().map(|agent| agent.as_str())), ["down", "up"]);
        assert!(contents.volumes.backups.is_empty());
    }

    #[test]
    fn restore_keeps_only_maintenance_that_has_not_begun() {
        let machine = |name: &str| v1::MachineId { hostname: Some(name.to_owned()), ip: None };
        let window = |name: &str, nanoseconds| v1::maintenance::Window {
            machine_ids: vec![machine(name)],
            unavailability: v1::Unavailability { start: v1::TimeInfo { nanoseconds }, duration: None },
        };
        let mut contents = RegistryState::default();
        let windows = vec![window("begun", 1_000), window("planned", 9_000)];
        contents.maintenance.schedule = Schedule::new(windows, &[machine("begun")]).unwrap().into();
        let drain = Drain { phase: DrainPhase::Drained, config: Default::default(), since: Timestamp::ZERO };
        contents.maintenance.deactivated.insert("a".into(), Deactivation { drain: Some(drain) }.into());
        contents.prepare_restore(Timestamp::from_micros(5));
        assert_eq!(
            *contents.maintenance.schedule,
            Schedule::new(vec![window("planned", 9_000)], &[]).unwrap()
        );
        let drains: Vec<_> =
            contents.maintenance.deactivated.values().map(|deactivation| deactivation.drain).collect();
        assert_eq!(drains, [None]);
    }
}
