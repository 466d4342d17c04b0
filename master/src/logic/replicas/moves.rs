//! Takes replicas to the agent that gets their volume.
//!
//! The old hold ends and the new one begins in one step, so no offer ever contains a replica's share of its quota.

use model::replicas::{Need, ReplicaRecord, Slot, replica_of};
use model::resources::Amount;
use model::volumes::VolumeRecord;
use model::{AgentId, Resources};

use super::{growth, has_live_task, holds, publish, table};
use crate::logic::state::State;

/// Moves the room of the replicas that wait for a copy of a volume. Their roots can't follow.
pub(in crate::logic) fn follow_volume(state: &mut State, copy: &VolumeRecord, destination: &AgentId) {
    let source = AgentId::from(copy.agent_id.as_str());
    if source == *destination {
        return;
    }

    let mut followers = Vec::new();
    for (id, row) in state.replicas.on(&source) {
        let record = &row.state.record;
        if record.need.is_some() && mounts(record, copy) && !has_live_task(state, &id.framework, record) {
            followers.push((id.clone(), record.clone()));
        }
    }

    for (id, old) in followers {
        let record = ReplicaRecord {
            agent: destination.clone(),
            host: state.agents.display_name(destination),
            definition: None,
            root: None,
            resources: equivalent_room(state, &old.resources, destination).unwrap_or(old.resources),
            ..old
        };
        table::put(state, &id, record);
        holds::settle(state, destination);
    }

    // A scheduler that first learned of the volume's new place would give up the room.
    publish(state);
}

/// Whether a replica goes where a copy goes. That of an app on all agents never moves.
fn mounts(record: &ReplicaRecord, copy: &VolumeRecord) -> bool {
    let Slot::Number(number) = record.key.slot else { return false };
    copy.tied_workloads().any(|workload| *workload == record.key.app)
        && replica_of(&copy.path).is_none_or(|owner| owner == number)
}

/// The same amounts on another agent, with the same ports where those are free; `None` if it has too little.
fn equivalent_room(state: &State, resources: &Resources, agent: &AgentId) -> Option<Resources> {
    let role = resources.allocated_role()?;
    let row = state.agents.get(agent)?;
    let mut free = row.unused();
    free.subtract_up_to(&row.held().allocated_to(None));

    let mut need = Need { roles: ["*".to_owned()].into(), ..Need::default() };
    for resource in resources {
        need.roles.insert(resource.reserved_for().as_str().to_owned());
        if let Amount::Scalar(amount) = &resource.amount {
            *need.scalars.entry(resource.name.to_string()).or_default() += amount.millis();
        }
    }

    let mut ports = resources.ports();
    need.port_count = ports.numbers().count();
    let mut taken = ports.clone();
    taken.subtract(&free.ports());
    ports.subtract(&taken);
    need.ports = ports.numbers().collect();

    Some(growth::choose(&need, role, &Resources::none(), &free)?.allocate(role))
}
