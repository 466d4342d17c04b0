//! Gives apps a routed port, which some programs open late or never, and checks the port gate of updates.

use ::marathon::logic::spec::{Container, PortMapping};
use ::marathon::logic::{CheckEvent, Event, Instance, InstanceId, Launch, Spec};
use model::endpoints::READINESS_GATE;
use model::listeners::Listeners;
use wire::v1;

use super::apps::{Behaviour, NEVER_LISTENS, behaviour};
use super::cluster::Task;
use super::{MarathonEvent, Simulation};
use crate::framework::simulation::Simulation as _;

impl Simulation {
    /// Gives an app its port, in simulations that have them.
    pub(super) fn add_routed_port(&mut self, mut spec: Spec) -> Spec {
        if !self.has_routed_ports || spec.is_pod() {
            return spec;
        }
        let mapping = PortMapping { host_port: Some(0), ..PortMapping::default() };
        spec.container = Some(Container { port_mappings: Some(vec![mapping]), ..Container::default() });
        spec.port_definitions = None;
        if self.percent(30) {
            spec.cmd = Some(format!("run {NEVER_LISTENS}"));
        }
        spec
    }

    /// Whether a program has opened its port, which happens some time after it passes its health check.
    fn has_opened_port(&self, task: &Task) -> bool {
        behaviour(&task.spec) != Behaviour::NeverListens
            && task.ready_from.is_some_and(|from| from <= self.world.now)
    }

    /// Answers the leader's probes. Some requests fail.
    pub(super) fn poll_ports(&mut self) {
        self.schedule(1_000, MarathonEvent::PollPorts);
        let leader = self.store.epoch;
        let Some(process) = self.processes.get(&leader) else { return };
        let view = process.state.view();
        for probe in view.port_probes.values().flat_map(|probes| probes.iter()) {
            if self.is_chaotic() && self.percent(20) {
                continue;
            }
            let Some(instance) = view.instances.get(&probe.instance) else { continue };
            let Some(task) = self.tasks.get(&probe.instance).filter(|task| self.runs(task)) else { continue };
            if task.containers.as_ref().is_none_or(|(host, _)| self.hosts[*host].lost) {
                continue;
            }
            let mut listeners = Listeners::default();
            if self.has_opened_port(task) {
                listeners.open.push(([0, 0, 0, 0], instance.record.ports[0]).into());
            }
            self.deliver(
                leader,
                Event::Check(CheckEvent::Listeners(probe.instance.clone(), Some(listeners))),
            );
        }
    }

    /// Whether an instance is stored as one that has yet to open its port.
    pub(super) fn awaits_port(&self, id: &InstanceId) -> bool {
        self.store.instances.get(id).is_some_and(|instance| !instance.awaited_ports.is_empty())
    }

    /// Checks that the master withholds traffic from the start.
    pub(super) fn check_launched_gate(&mut self, launch: &Launch, task: &v1::Task) {
        if launch.instance.awaited_ports.is_empty() {
            return;
        }
        self.gated_launches += 1;
        if !task.labels.iter().flat_map(|labels| &labels.labels).any(|label| label.key == READINESS_GATE) {
            self.fail(format!("{:?} awaits a port, but is launched without a readiness gate", launch.id));
        }
    }

    /// Checks that an instance stops waiting only if its port is open, or as the result of a survey.
    pub(super) fn check_opened_gate(&mut self, id: &InstanceId, instance: &Instance) {
        let gate = self.store.apps.get(&id.app).and_then(|app| app.port_gate.as_ref());
        let is_surveying = gate.is_some_and(|gate| gate.is_surveying);
        let is_open = self.tasks.get(id).is_some_and(|task| self.has_opened_port(task));
        if self.awaits_port(id) && instance.awaited_ports.is_empty() && !is_surveying && !is_open {
            self.fail(format!("{id:?} no longer awaits its port, which is closed"));
        }
    }

    /// Checks that an instance gets traffic only after it has stopped waiting.
    pub(super) fn check_ready_report(&mut self, id: &InstanceId) {
        if self.awaits_port(id) {
            self.fail(format!("{id:?} is reported as ready, but awaits its port"));
        }
    }
}
