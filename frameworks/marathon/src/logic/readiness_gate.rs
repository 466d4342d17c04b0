//! Tells the master which instances may get traffic, according to the checks that Marathon runs itself. The master
//! knows only the results of the agent's check.

use api::InstanceId;

use super::Effect;
use super::spec::Spec;
use super::state::{Instance, InstanceState, Phase, State};

impl Spec {
    /// Whether instances get no traffic before their readiness check passes. DC/OS: the check of a framework's scheduler
    /// passes only when its plan is complete, and the tasks of that plan must reach the scheduler.
    pub(super) fn is_gated_by_readiness(&self) -> bool {
        !self.readiness_checks.is_empty() && !self.labels.contains_key("DCOS_PACKAGE_FRAMEWORK_NAME")
    }
}

impl Instance {
    /// Indexes of the health checks that Marathon runs.
    fn own_checks<'a>(&'a self, spec: &'a Spec) -> impl Iterator<Item = usize> + 'a {
        let checks = spec.health_checks.iter().enumerate();
        checks
            .filter(|(i, check)| spec.has_port_of(check) && !self.is_checked_by_agent(spec, *i))
            .map(|(i, _)| i)
    }

    /// Whether the instance's task gets traffic only while Marathon reports it as ready.
    pub fn has_readiness_gate(&self, spec: &Spec) -> bool {
        !spec.is_pod()
            && (self.has_port_gate || spec.is_gated_by_readiness() || self.own_checks(spec).next().is_some())
    }
}

impl InstanceState {
    /// Whether all of Marathon's checks pass; `None` while results are missing, as after an election.
    fn readiness(&self) -> Option<bool> {
        // An instance that is drained was reported as not ready, which a later status must not undo.
        let is_drained = self.record.is_stopping() && self.is_balanced();
        if is_drained || !self.record.awaited_ports.is_empty() {
            return Some(false);
        }
        if self.record.awaits_readiness && self.spec.is_gated_by_readiness() {
            // The record is written with a delay, so the check may have passed under another leader.
            return self.readiness_observed.then_some(false);
        }
        let mut readiness = Some(true);
        for index in self.record.own_checks(&self.spec) {
            match self.checks.get(index).filter(|check| check.has_result()) {
                None => readiness = None,
                Some(check) if !check.is_alive() => return Some(false),
                Some(_) => {}
            }
        }
        readiness
    }
}

impl State {
    /// Reports an instance's readiness if the master doesn't have it yet.
    pub(super) fn report_readiness(&mut self, id: &InstanceId, out: &mut Vec<Effect>) {
        let Some(instance) = self.instances.get(id) else { return };
        if instance.phase != Phase::Running || !instance.record.has_readiness_gate(&instance.spec) {
            return;
        }
        if let Some(is_ready) =
            instance.readiness().filter(|is_ready| instance.reported_readiness != Some(*is_ready))
            && let Some(instance) = self.instances.get_mut(id)
        {
            instance.reported_readiness = Some(is_ready);
            let agent = instance.record.agent.id.clone();
            out.push(Effect::ReportReadiness { task: id.task_id_of(None), agent, is_ready });
        }
    }
}
