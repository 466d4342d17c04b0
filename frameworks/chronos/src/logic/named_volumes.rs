//! Derives from a job's definition what the placement rule of [`model::volumes`] needs to know.

use api::JobName;
use model::AgentId;
use model::volumes::{Demand, Terms, VolumeMap, named_in_parameters};
use scheduling::Agent;
use scheduling::container::Parameter;

use super::spec::Spec;
use super::state::View;

pub(super) fn demand(map: &VolumeMap, role: &str, name: &JobName, spec: &Spec) -> Demand {
    let Some(container) = &spec.task.container else { return Demand::default() };
    let mut volumes = named_in_parameters(container.parameters.iter().map(Parameter::as_pair));
    volumes.extend(container.volumes.iter().filter_map(|volume| volume.external.as_ref()?.named()));
    let mut demand = map.demand(&spec.path(name), role, &volumes, Terms::single());
    map.exclude(&mut demand, |copy| {
        let agent = Agent::new(AgentId::from(copy.agent_id.as_str()), copy.host.clone());
        spec.task
            .constraints
            .iter()
            .any(|one| one.items()[0].trim_start_matches('@') == "hostname" && !one.allows(&agent))
    });
    demand
}

impl View {
    /// Why a job's named volumes keep it from using the offers that it gets; `None` if they don't.
    pub fn volume_obstacle(&self, name: &JobName, spec: &Spec) -> Option<String> {
        match self.volumes.place(&demand(&self.volumes, self.settings.role_of(spec), name, spec)) {
            Ok(placement) if placement.only.is_none() => None,
            Ok(placement) => Some(format!("it needs room on {placement}, which has its named volumes")),
            Err(obstacle) => Some(obstacle.to_string()),
        }
    }
}
