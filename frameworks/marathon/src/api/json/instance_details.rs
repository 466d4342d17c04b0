//! The parts of `/overview/apps?id=…` about single instances: those that have terminated, and the ports on which the
//! running ones should listen.

use model::Moment;
use model::overview::{EndedInstance, ExpectedPorts};

use crate::logic::{self, InstanceState, PathId, STABLE_AFTER, View};

impl View {
    pub(super) fn ended_rows(&self, now: Moment, id: &PathId) -> Vec<EndedInstance> {
        let Some(app) = self.apps.get(id) else { return Vec::new() };
        let rollout = app.record.rollout.as_ref();
        let row = |ended: &logic::EndedInstance| EndedInstance {
            tasks: ended.tasks.clone(),
            agent_id: ended.agent.id.to_string(),
            host: ended.agent.host.clone(),
            version: ended.config.to_string(),
            state: ended.state.clone(),
            message: ended.message.clone(),
            is_failure: ended.is_failure,
            is_recent: now.wall.since(ended.at.time()) < STABLE_AFTER
                || rollout.is_some_and(|rollout| ended.at >= rollout.version),
            at: ended.at.time().as_secs_f64(),
        };
        app.ended_instances().map(row).collect()
    }

    /// The ports of the oldest running instance of the current definition; `None` if it needn't listen on any.
    pub(super) fn expected_ports(&self, id: &PathId) -> Option<ExpectedPorts> {
        let (_, goal) = self.run_spec(id)?;
        let is_current = |instance: &InstanceState| {
            instance.record.config == goal.config && instance.has_started() && !instance.record.is_stopping()
        };
        let current = self.counted_instances(id).filter(|(_, instance)| is_current(instance));
        let (id, instance) = current.min_by_key(|(_, instance)| instance.record.launched)?;
        let ports = instance.spec.served_ports(&instance.record.ports);
        // The containers of a pod share their network, but some may have finished.
        let mut containers =
            instance.spec.tasks().map(|container| container.map(|container| &container.name));
        let container =
            containers.find(|name| name.is_none_or(|name| !instance.record.finished.contains(name)))?;
        let task = id.task_id_of(container.map(String::as_str)).as_str().to_owned();
        (!ports.is_empty()).then_some(ExpectedPorts { task, ports })
    }
}
