//! Compose services, whose replicas keep their room and their files. Only some simulations have them.
//!
//! The invariants: only its replica uses a hold, within quota. A root serves one replica and one program on one host. In
//! the end no record, hold or root is left over. The master's audit checks the sums of each agent, and
//! [`crate::kept_roots`] the containers of each root. `episodes` checks what must survive each operation and fault.

pub(super) mod episodes;

use std::collections::{BTreeMap, BTreeSet};

use ::marathon::logic::{InstanceId, Launch, PathId, Spec};
use master::logic::{MOVES_TASKS_LABEL, ReplicaId, SchedulerAction, State};
use model::replicas::{KEPT_ROOT_LABEL, REPLICA_LABEL, ROOT_LABEL, Replica, ReplicaKey, WATCH_LABEL};
use model::services::{STACK_LABEL, label};
use model::{Milli, Resources, TaskId};
use wire::link::ADOPTS_TASKS_LABEL;
use wire::v1;

use super::mutations::Mutation;
use super::{MarathonEvent, Simulation};
use crate::framework::simulation::Simulation as _;

pub(super) const FORMAT_LABEL: &str = "tepui.stack.format";
pub(super) const STOPPED_LABEL: &str = "tepui.stack.stopped";
/// Number of events between two audits of the master. Most holds last only for a few.
const AUDIT_EVERY: u64 = 3;

type Holds = BTreeMap<ReplicaId, Resources>;

/// What a root was created for.
#[derive(Clone, PartialEq, Debug)]
struct RootOwner {
    key: ReplicaKey,
    agent: String,
    command: Option<String>,
}

#[derive(Default)]
pub(super) struct Replicas {
    /// Whether Marathon asks for records. Otherwise it acts like a version that doesn't know them.
    pub are_recorded: bool,
    owners: BTreeMap<String, RootOwner>,
    pub roots: BTreeMap<InstanceId, String>,
    pub used_holds: u64,
    pub reused_roots: u64,
}

/// The same definition as a Compose service.
pub(super) fn as_service(mut spec: Spec, keeps_roots: bool) -> Spec {
    spec.labels.insert(STACK_LABEL.to_owned(), "shop".to_owned());
    spec.labels.insert(FORMAT_LABEL.to_owned(), "2".to_owned());
    if keeps_roots {
        spec.labels.insert(KEPT_ROOT_LABEL.to_owned(), "true".to_owned());
    }
    spec
}

/// Checks that no role holds a resource of which it has more than its limit.
fn check_quota(master: &State) -> Result<(), String> {
    for (role, config) in master.roles.stored.iter() {
        for (name, limit) in config.quota.iter().flat_map(|quota| &quota.limits) {
            let add = |sum: Milli, part: &Resources| {
                sum + part.filter(|resource| resource.kind.allocated_to.as_ref() == Some(role)).scalar(name)
            };
            let held = master.agents.values().flat_map(|agent| agent.holds.values()).fold(Milli::ZERO, add);
            let used = master.agents.values().flat_map(|agent| agent.used.values()).fold(Milli::ZERO, add);

            if held > Milli::ZERO && (held + used).as_f64() > *limit {
                return Err(format!("{role} holds {held} {name} and uses {used}, but its limit is {limit}"));
            }
        }
    }
    Ok(())
}

impl Simulation {
    pub(super) fn with_replicas(seed: u64, mutation: Option<Mutation>) -> Simulation {
        let mut sim = Simulation::new(seed, mutation);
        sim.replicas.are_recorded = true;
        sim.world.audit_every = AUDIT_EVERY;
        sim.schedule_within(200_000, MarathonEvent::ToggleDrain);
        sim
    }

    /// Makes an app a Compose service. Some are written for Swarm, and keep no files.
    pub(super) fn add_service_labels(&mut self, spec: Spec) -> Spec {
        if self.replicas.are_recorded && spec.pod.is_none() {
            as_service(spec, self.percent(80))
        } else {
            spec
        }
    }

    pub(super) fn framework_labels(&self) -> v1::Labels {
        let mut keys = vec![MOVES_TASKS_LABEL];
        if self.replicas.are_recorded {
            keys.push(WATCH_LABEL);
        }
        if self.store.restore_point.is_some() {
            keys.push(ADOPTS_TASKS_LABEL);
        }

        let flag = |key: &str| v1::Label { key: key.to_owned(), value: Some("true".to_owned()) };
        v1::Labels { labels: keys.into_iter().map(flag).collect() }
    }

    /// Removes the labels that an older Marathon wouldn't send.
    pub(super) fn adapt_to_version(&self, action: &mut SchedulerAction) {
        if let SchedulerAction::Accept { operations, .. } = action
            && !self.replicas.are_recorded
        {
            let launches = operations.iter_mut().filter_map(|operation| operation.launch.as_mut());
            for labels in
                launches.flat_map(|launch| &mut launch.task_infos).filter_map(|task| task.labels.as_mut())
            {
                labels.labels.retain(|label| label.key != REPLICA_LABEL);
            }
        }
    }

    pub(super) fn holds(&self) -> Holds {
        let agents = self.world.leader().into_iter().flat_map(|master| master.state.agents.values());
        agents.flat_map(|agent| agent.holds.clone()).collect()
    }

    /// Checks that the launch of these tasks has left the holds of all other replicas.
    pub(super) fn check_holds(&mut self, before: &Holds, launched: &[TaskId]) {
        for (id, held) in before {
            match self.world.leader().and_then(|master| master.state.replicas.get(id)) {
                Some(replica) if launched.contains(&replica.record.task) => self.replicas.used_holds += 1,
                Some(replica) if replica.held.contains(held) => {}
                _ => self.fail(format!("{id:?} loses its hold to {launched:?}")),
            }
        }
    }

    pub(super) fn check_held_quota(&mut self) {
        if let Some(Err(why)) = self.world.leader().map(|master| check_quota(&master.state)) {
            self.fail(why);
        }
    }

    /// Checks that a task gets only files that its own replica has written with the same program.
    pub(super) fn check_launched_root(&mut self, launch: &Launch, task: &v1::Task) {
        let labels = task.labels.as_ref();
        let (Some(root), Some(replica)) = (label(labels, ROOT_LABEL), Replica::from_labels(labels)) else {
            return;
        };
        let command = launch.spec.cmd.clone();
        let owner = RootOwner { key: replica.key, agent: task.agent_id.value.clone(), command };

        self.replicas.roots.insert(launch.id.clone(), root.to_owned());
        match self.replicas.owners.insert(root.to_owned(), owner.clone()) {
            Some(earlier) if earlier == owner => self.replicas.reused_roots += 1,
            Some(earlier) => self.fail(format!("{owner:?} gets the root of {earlier:?}")),
            None => {}
        }
    }

    /// Lets the roots without a record expire now, as on a full disk. A failover may have lost their release.
    pub(super) fn expire_roots(&mut self) {
        for index in 0..self.hosts.len() {
            if !self.world.agents[index].host.roots.present.is_empty() {
                for used in [1.0, 0.0] {
                    self.world.step_agent(index, agent::logic::Event::DiskUsage { used });
                }
            }
        }
    }

    fn is_stopped(&self, app: &str) -> bool {
        let goal = self.store.apps.get(&PathId::new(app)).and_then(|app| app.desired.as_ref());
        goal.is_some_and(|goal| goal.spec.labels.contains_key(STOPPED_LABEL))
    }

    /// Checks that exactly the running and the stopped replicas have records and roots, and that nothing is held.
    pub(super) fn check_final_replicas(&self) -> Result<(), String> {
        if !self.replicas.are_recorded {
            return Ok(());
        }
        let master = &self.world.leader().ok_or("no master leads")?.state;
        if let Some((_, replica)) = master.replicas.iter().find(|(_, replica)| !replica.held.is_empty()) {
            return Err(format!("a hold is left over: {replica:?}"));
        }

        let records = || self.world.registry.contents.replicas.values().map(|stored| &stored.record);
        let started = records().filter(|record| !self.is_stopped(&record.key.app));
        let recorded: BTreeSet<TaskId> = started.map(|record| record.task.clone()).collect();
        let services = self.tasks.iter().filter(|(_, task)| task.spec.labels.contains_key(FORMAT_LABEL));
        let running: BTreeSet<TaskId> =
            services.filter(|(_, task)| self.runs(task)).map(|(id, _)| id.task_id()).collect();
        if recorded != running {
            let differing = Vec::from_iter(recorded.symmetric_difference(&running));
            return Err(format!("records of replicas are missing or left over: {differing:?}"));
        }

        for node in self.world.agents.iter().filter(|node| !self.is_partitioned(node.index)) {
            let agent = node.host.agent_id();
            let local = records().filter(|record| Some(&record.agent) == agent.as_ref());
            let wanted: BTreeSet<&String> = local.filter_map(|record| record.root.as_ref()).collect();
            let present: BTreeSet<&String> = node.host.roots.present.keys().collect();
            if present != wanted {
                return Err(format!("host {} has the roots {present:?} instead of {wanted:?}", node.index));
            }
        }
        Ok(())
    }
}
