//! Derives from a job's definition what the placement rule of [`model::volumes`] needs to know.

use api::JobName;
use api::constraints::{is_host_pin, is_hostname};
use api::labels::PROJECT_PATHS_LABEL;
use model::AgentId;
use model::named_volumes::{NamedVolume, VolumePath};
use model::volumes::{Demand, Terms, VolumeMap, named_in_parameters};
use scheduling::Agent;
use scheduling::container::Parameter;

use super::spec::{Constraint, Spec};
use super::state::{State, View};
use super::{Definition, Effect, Time};

fn named_volumes(spec: &Spec) -> Vec<NamedVolume> {
    let Some(container) = &spec.task.container else { return Vec::new() };
    let mut volumes = named_in_parameters(container.parameters.iter().map(Parameter::as_pair));
    volumes.extend(container.volumes.iter().filter_map(|volume| volume.external.as_ref()?.named()));
    volumes
}

impl View {
    /// See [`VolumeMap::beyond_reach`].
    pub fn volumes_beyond_reach(
        &self,
        name: &JobName,
        spec: &Spec,
        may_edit: &dyn Fn(&str) -> bool,
    ) -> Vec<VolumePath> {
        self.volumes.beyond_reach(
            &spec.path(name),
            self.settings.role_of(spec),
            &named_volumes(spec),
            may_edit,
        )
    }
}

/// What the job's named volumes require of its placement. Copies on hosts that its hostname constraints forbid are excluded.
pub(super) fn demand(map: &VolumeMap, role: &str, name: &JobName, spec: &Spec) -> Demand {
    if spec.task.container.is_none() {
        return Demand::default();
    }
    let terms = Terms { is_in_place: spec.about.labels.contains_key(PROJECT_PATHS_LABEL), ..Terms::single() };
    let mut demand = map.demand(&spec.path(name), role, &named_volumes(spec), terms);
    map.exclude(&mut demand, |copy| {
        let agent = Agent::new(AgentId::from(copy.agent_id.as_str()), copy.host.clone());
        spec.task
            .constraints
            .iter()
            .any(|constraint| is_hostname(constraint.items()[0]) && !constraint.allows(&agent))
    });
    demand
}

impl State {
    /// Pins the jobs whose volumes the master has moved to their new host.
    pub(super) fn follow_volumes(&mut self, now: Time, out: &mut Vec<Effect>) {
        if self.volumes.map.context.arrivals.is_empty() {
            return;
        }

        for (name, job) in self.jobs.clone().iter() {
            let demand = demand(&self.volumes.map, self.settings.role_of(&job.spec), name, &job.spec);
            let Some(host) = self.volumes.map.destination(&demand) else { continue };

            let mut spec = Spec::clone(&job.spec);
            for constraint in &mut spec.task.constraints {
                let [field, operator, value] = constraint.items();
                if is_host_pin(field, operator, value)
                    && let Ok(pin) = Constraint::new(field, operator, host)
                {
                    *constraint = pin;
                }
            }

            if spec != *job.spec {
                let definition = Definition {
                    spec,
                    disabled: job.record.disabled,
                    resumes: false,
                    counters: Default::default(),
                };
                self.put_job(now, name, definition, out);
            }
        }
    }
}

impl View {
    /// Why a job's named volumes keep it from using the offers that it gets; `None` if they don't.
    pub fn volume_obstacle(&self, name: &JobName, spec: &Spec) -> Option<String> {
        match self.volumes.place(&demand(&self.volumes, self.settings.role_of(spec), name, spec)) {
            Ok(placement) if placement.only.is_none() => None,
            Ok(placement) => Some(format!(
                "it waits for {placement}, which has its named volumes, but is down, deactivated or full"
            )),
            Err(obstacle) => Some(obstacle.to_string()),
        }
    }
}
