//! `/overview/reservations`: the reservations and persistent volumes of registered agents.

use std::collections::BTreeMap;

use model::overview::{ListQuery, Reservation, Reservations};
use model::{AgentId, Resource, Resources};
use wire::query::Query;

use crate::logic::{Agent, operations_on};
use crate::view::ClientView;

/// A volume, or all other resources of an agent with the same reservation.
struct Group<'a> {
    id: String,
    agent: &'a Agent,
    /// Never empty.
    resources: Vec<&'a Resource>,
}

impl Group<'_> {
    /// Whether a resource has this group's volume and reservations.
    fn has(&self, resource: &Resource) -> bool {
        let first = self.resources[0];
        first.volume_id() == resource.volume_id() && first.kind.reservations == resource.kind.reservations
    }
}

/// Lists the reservations of all agents or of `agent_id`, or the one with an `id`.
pub fn list(view: &ClientView<'_>, query: &Query) -> Reservations {
    let list_query = ListQuery::new(|name| query.get(name));
    // A parameter that is missing or empty matches every value.
    let is_wanted =
        |name: &str, value: &str| query.get(name).is_none_or(|wanted| wanted.is_empty() || wanted == value);

    let agents = view.agents.values().filter(|agent| is_wanted("agent_id", agent.facts.id.as_str()));
    let mut matches: Vec<Group<'_>> = agents.flat_map(|agent| groups(agent)).collect();
    matches.retain(|group| {
        let first = group.resources[0];
        let host = &group.agent.facts.info.hostname;
        is_wanted("id", &group.id) && list_query.matches(|| format!("{host} {}", first.mesos_text()))
    });
    matches.sort_by_cached_key(|group| {
        let first = group.resources[0];
        (&group.agent.facts.info.hostname, first.reserved_for(), first.volume_id(), group.id.clone())
    });

    let (offset, page) = list_query.page(&matches);
    let users = users(view, page);
    let row_with_users = |group: &Group<'_>| {
        let users = users.get(&group.agent.facts.id).into_iter().flatten();
        let users = users.filter(|(_, resources)| resources.iter().any(|resource| group.has(resource)));
        Reservation { used_by: users.map(|(id, _)| (*id).to_owned()).collect(), ..row(view, group) }
    };
    Reservations { found: matches.len(), offset, reservations: page.iter().map(row_with_users).collect() }
}

/// Groups the reserved resources of an agent by reservation and volume.
fn groups(agent: &Agent) -> Vec<Group<'_>> {
    let mut groups: BTreeMap<String, Vec<&Resource>> = BTreeMap::new();
    for resource in agent.total.iter().filter(|resource| !resource.kind.reservations.is_empty()) {
        groups.entry(id_of(&agent.facts.id, resource)).or_default().push(resource);
    }
    groups.into_iter().map(|(id, resources)| Group { id, agent, resources }).collect()
}

/// Twelve hexadecimal digits of a hash (FNV-1a) over agent, reservations and volume, the same under each leader.
fn id_of(agent: &AgentId, resource: &Resource) -> String {
    let mut parts = vec![agent.to_string(), resource.volume_id().unwrap_or_default().to_owned()];
    for reservation in &resource.kind.reservations {
        let role = &reservation.role;
        let principal = &reservation.principal;
        let mut labels = labels(reservation);
        labels.sort();
        parts.push(format!(
            "{} {role} {principal:?} {} {labels:?}",
            reservation.dynamic,
            reservation.labels.is_some()
        ));
    }
    let hash = const_fnv1a_hash::fnv1a_hash_str_64(&parts.join("\n"));
    // Folds the top 16 bits into the 48 that are kept.
    format!("{:012x}", (hash ^ hash >> 48) & 0xffff_ffff_ffff)
}

fn labels(reservation: &model::resources::Reservation) -> Vec<String> {
    let labels = reservation.labels.iter().flat_map(|labels| &labels.labels);
    labels.map(|label| format!("{}={}", label.key, label.value())).collect()
}

/// Ids and resources of the live tasks and executors on the agents of some groups.
fn users<'a>(
    view: &'a ClientView<'_>,
    groups: &[Group<'_>],
) -> BTreeMap<AgentId, Vec<(&'a str, &'a Resources)>> {
    let mut users: BTreeMap<AgentId, Vec<_>> =
        groups.iter().map(|group| (group.agent.facts.id.clone(), Vec::new())).collect();
    if users.is_empty() {
        return users;
    }
    let tasks = view.tasks.values().filter(|task| !task.latest_state.is_terminal());
    let tasks = tasks.map(|task| (&task.agent, task.id.as_str(), &task.resources));
    let executors = view.executors.iter().map(|(key, row)| (&key.agent, key.id.as_str(), &row.resources));
    for (agent, id, resources) in tasks.chain(executors) {
        users.get_mut(agent).into_iter().for_each(|list| list.push((id, resources)));
    }
    users
}

/// Builds the entry of a group. The caller fills in `used_by`.
fn row(view: &ClientView<'_>, Group { id, agent, resources }: &Group<'_>) -> Reservation {
    let first = resources[0];
    let reservation = first.kind.reservations.last();
    let kind = match first.volume_id() {
        Some(_) => "volume",
        None if first.is_dynamically_reserved() => "dynamic",
        None => "static",
    };
    let amounts = resources.iter().map(|resource| format!("{}:{}", resource.name, resource.amount));
    let json = |resource: &&Resource| wire::json::to_string(&resource.to_wire());
    let mut operations = operations_on(&view.whole.operations, &agent.facts.id);

    Reservation {
        id: id.clone(),
        agent: agent.facts.id.to_string(),
        hostname: agent.facts.info.hostname.clone(),
        role: first.reserved_for().to_string(),
        kind: kind.to_owned(),
        principal: reservation.and_then(|reservation| reservation.principal.clone()),
        labels: reservation.map(labels).unwrap_or_default(),
        amounts: amounts.collect::<Vec<_>>().join("; "),
        volume: first.volume_id().map(str::to_owned),
        is_shared: first.kind.shared,
        used_by: Vec::new(),
        is_pending: agent.link.is_none() || operations.any(|(_, operation)| operation.is_pending()),
        resources: format!("[{}]", resources.iter().map(json).collect::<Vec<_>>().join(",")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_never_change() {
        let resources = model::resources::parse("cpus:1", &model::Role::star()).unwrap();
        assert_eq!(id_of(&AgentId::from("S0"), resources.iter().next().unwrap()), "2319fa01f224");
    }
}
