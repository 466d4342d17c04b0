//! Takes replicas to the agent that gets their volume.
//!
//! While the data is on its way, such a *follower* has a second hold on the destination. That one is allocated to no role,
//! since the replica's room on its own agent still counts against quota. At the switch the old hold ends and the new one
//! takes its place in one step, so no offer ever contains the replica's room or its share of the quota.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use model::replicas::{Need, ReplicaRecord, Slot, is_per_replica, replica_of};
use model::resources::Amount;
use model::volumes::VolumeRecord;
use model::{AgentId, Resources};

use super::{growth, has_live_task, holds, publish, table};
use crate::logic::state::State;
use crate::logic::tables::ReplicaId;

/// The followers of one destination, each with its room there if it has any.
pub(super) type Rooms = BTreeMap<ReplicaId, Option<Resources>>;

/// The replicas on `source` that go where a copy goes. A stopped one has no room to take along.
pub(in crate::logic) fn find_followers(
    state: &State,
    copy: &VolumeRecord,
    source: &AgentId,
) -> Vec<ReplicaId> {
    let mut followers = Vec::new();
    for (id, row) in state.replicas.on(source) {
        if row.state.record.need.is_some() && mounts(&row.state.record, copy) {
            followers.push(id.clone());
        }
    }
    followers
}

/// Whether a replica goes where a copy goes. That of an app on all agents never moves.
fn mounts(record: &ReplicaRecord, copy: &VolumeRecord) -> bool {
    let Slot::Number(number) = record.key.slot else { return false };
    copy.tied_workloads().any(|workload| *workload == record.key.app)
        && (!is_per_replica(&copy.path, &record.key.app) || replica_of(&copy.path) == Some(number))
}

/// Holds room for exactly these followers, by destination.
pub(in crate::logic) fn set_followers(state: &mut State, wanted: &BTreeMap<AgentId, BTreeSet<ReplicaId>>) {
    let mut earlier = take(&mut state.replicas.followers);
    let mut outdated = BTreeSet::new();
    for (destination, ids) in wanted {
        let mut rooms = earlier.remove(destination).unwrap_or_default();
        let sources = ids.iter().filter_map(|id| state.replicas.get(id)).map(|replica| &replica.record.agent);
        if !rooms.keys().eq(ids) || sources.chain([destination]).any(|id| state.changed_agents.contains(id)) {
            outdated.insert(destination.clone());
        }

        let rooms = ids.iter().map(|id| (id.clone(), rooms.remove(id).flatten())).collect();
        state.replicas.followers.insert(destination.clone(), rooms);
    }

    for destination in outdated.iter().chain(earlier.keys()) {
        holds::settle(state, destination);
    }
    for destination in earlier.keys() {
        state.allocator.plan_early_round(destination, state.now.instant);
    }
}

/// Takes the rooms of an agent's followers from its unused resources. Those that have one keep it, and those that are
/// waiting anyway come last.
pub(super) fn choose_rooms(state: &State, agent: &AgentId, mut unused: Option<&mut Resources>) -> Rooms {
    let mut followers = Vec::from_iter(state.replicas.followers.get(agent).into_iter().flatten());
    followers.sort_by_key(|(id, room)| (!has_own_room(state, id), room.is_none()));

    let mut rooms = Rooms::new();
    for (id, previous) in followers {
        let mut room = None;
        if let (Some(replica), Some(unused)) = (state.replicas.get(id), unused.as_deref_mut()) {
            let kept = previous.as_ref().filter(|previous| unused.contains(previous));
            room = kept.into_iter().chain([&*unused]).find_map(|source| room_for(&replica.record, source));
            room.iter().for_each(|room| unused.subtract_up_to(room));
        }
        rooms.insert(id.clone(), room);
    }
    rooms
}

/// The part of `source` that a replica's next task needs; `None` if it has too little.
fn room_for(record: &ReplicaRecord, source: &Resources) -> Option<Resources> {
    match (&record.need, record.resources.allocated_role()) {
        (Some(need), Some(role)) if *need != Need::default() => {
            growth::choose(need, role, &Resources::none(), source)
        }
        _ => equivalent_room(&record.resources, source),
    }
}

/// The amounts of a task's resources in `source`, with the same ports where it has those; `None` if it has too little.
pub(in crate::logic) fn equivalent_room(resources: &Resources, source: &Resources) -> Option<Resources> {
    let Some(role) = resources.allocated_role() else { return Some(Resources::none()) };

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
    taken.subtract(&source.usable_by(role).ports());
    ports.subtract(&taken);
    need.ports = ports.numbers().collect();

    // The task may not accept reservations of a kind that it hasn't used, so those come last.
    let choose = |need: &Need| growth::choose(need, role, &Resources::none(), source);
    choose(&need).or_else(|| choose(&Need { roles: BTreeSet::new(), ..need }))
}

/// Whether a replica runs on its agent, or holds what it needs to.
pub(in crate::logic) fn has_own_room(state: &State, id: &ReplicaId) -> bool {
    state.replicas.rows.get(id).is_some_and(|row| row.has_base)
}

/// Whether room is held for a follower.
pub(in crate::logic) fn has_room_on(state: &State, id: &ReplicaId, destination: &AgentId) -> bool {
    state.replicas.followers.get(destination).and_then(|rooms| rooms.get(id)).is_some_and(Option::is_some)
}

/// Moves the records of the followers that have no task, into the rooms that are held for them. Their roots can't follow.
pub(in crate::logic) fn move_followers(state: &mut State, ids: &BTreeSet<ReplicaId>, destination: &AgentId) {
    if ids.is_empty() {
        return;
    }

    for id in ids {
        let Some(old) = state.replicas.get(id).map(|replica| replica.record.clone()) else { continue };
        if has_live_task(state, &id.framework, &old) {
            continue;
        }

        let room = state.replicas.followers.get_mut(destination).and_then(|rooms| rooms.remove(id)).flatten();
        let record = ReplicaRecord {
            agent: destination.clone(),
            host: state.agents.display_name(destination),
            definition: None,
            root: None,
            resources: room.as_ref().unwrap_or(&old.resources).allocated_to(old.resources.allocated_role()),
            ..old
        };
        table::put(state, id, record);
    }
    holds::settle(state, destination);

    // A scheduler that first learned of the volume's new place would give up the room.
    publish(state);
}

#[cfg(test)]
mod tests {
    use model::Role;

    use super::*;

    fn parse(text: &str) -> Resources {
        model::resources::parse(text, &Role::star()).unwrap()
    }

    #[test]
    fn room_is_that_of_the_last_task_unless_the_next_needs_more() {
        let mut record = ReplicaRecord {
            key: model::replicas::ReplicaKey { app: "/shop/db".to_owned(), slot: Slot::Number(1) },
            agent: "a1".into(),
            host: "a1".to_owned(),
            role: "shop".to_owned(),
            task: "db.1".into(),
            definition: None,
            root: None,
            resources: parse("mem:100;ports:[80-80]").allocate(&Role::new("shop").unwrap()),
            need: Some(Need::default()),
        };
        for (source, expected) in [
            ("mem:200;mem(shop):200;ports:[80-89]", Some("mem:100;ports:[80-80]")),
            ("mem(shop):200;ports:[81-89]", Some("mem(shop):100;ports:[89-89]")),
            ("mem:99;mem(blog):200;ports:[80-89]", None),
        ] {
            assert_eq!(room_for(&record, &parse(source)), expected.map(parse), "{source}");
        }

        record.need = Some(Need { scalars: [("mem".to_owned(), 150_000)].into(), ..Need::default() });
        assert_eq!(room_for(&record, &parse("mem:200")), Some(parse("mem:150")));
        assert_eq!(room_for(&record, &parse("mem:149;ports:[80-89]")), None);
    }
}
