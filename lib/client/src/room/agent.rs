//! The free resources of one agent, by the role that they are reserved for.

use model::resources::Ranges;

use super::{Amounts, Demand};
use crate::mesos::{Agent, ListedResource};

#[derive(Clone, Debug)]
pub struct AgentRoom<'a> {
    pub agent: &'a Agent,
    /// Reservations come first, since they are used first. The last pool is unreserved.
    pools: Vec<Pool<'a>>,
    ports: Ranges,
}

#[derive(Clone, Debug)]
struct Pool<'a> {
    role: &'a str,
    free: Amounts,
    /// What tasks may give back.
    used: Amounts,
}

/// The sum of a resource without the reservations with labels, each of which belongs to one instance.
fn shared_amount<'a>(listed: impl IntoIterator<Item = &'a ListedResource>, resource: &str) -> f64 {
    let is_shared = |listed: &&ListedResource| listed.name == resource && listed.reservation.labels.is_none();
    listed.into_iter().filter(is_shared).map(|listed| listed.scalar.value).sum()
}

impl<'a> Pool<'a> {
    fn reserved(agent: &Agent, role: &'a str) -> Pool<'a> {
        let reserved = agent.reserved_resources_full.get(role).map(Vec::as_slice).unwrap_or_default();
        let used =
            |name| shared_amount(agent.used_resources_full.iter().filter(|used| used.role == role), name);
        let free = Amounts::from_fn(|name| (shared_amount(reserved, name) - used(name)).max(0.0));
        Pool { role, free, used: Amounts::from_fn(used) }
    }

    fn unreserved(agent: &Agent) -> Pool<'a> {
        let free = Amounts::from_fn(|name| {
            let reserved: f64 = agent.reserved_resources.values().map(|reserved| reserved.amount(name)).sum();
            let used = agent.used_resources_full.iter().filter(|used| used.name == name);
            let used_reservations = used.filter(|used| agent.reserved_resources.contains_key(&used.role));
            let overlap: f64 = used_reservations.map(|used| used.scalar.value).sum();
            (agent.resources.amount(name) - reserved - agent.used_resources.amount(name) + overlap).max(0.0)
        });
        Pool { role: "*", free, used: Amounts::from_fn(|_| f64::MAX) }
    }
}

impl<'a> AgentRoom<'a> {
    pub fn new(agent: &'a Agent) -> AgentRoom<'a> {
        let reserved = agent.reserved_resources.keys().map(|role| Pool::reserved(agent, role));
        AgentRoom {
            agent,
            pools: reserved.chain([Pool::unreserved(agent)]).collect(),
            ports: agent.free_ports(),
        }
    }

    pub fn free_for(&self, demand: &Demand) -> Amounts {
        let mut free = Amounts::default();
        for pool in self.pools.iter().filter(|pool| demand.accepts(pool.role)) {
            free.add(pool.free);
        }
        free
    }

    /// The number of instances for which the amounts suffice, whatever their ports.
    pub fn places_for(&self, demand: &Demand) -> u32 {
        self.free_for(demand).places_for(demand.amounts)
    }

    /// Takes the amounts of `count` instances.
    pub fn take_amounts(&mut self, demand: &Demand, count: u32) {
        let mut needs = demand.amounts.times(count);
        for pool in self.pools.iter_mut().filter(|pool| demand.accepts(pool.role)) {
            pool.free.take(&mut needs);
        }
    }

    /// Adds what the instances of a role give back when they stop.
    pub fn release(&mut self, role: &str, mut amounts: Amounts) {
        let owner = Demand::of_role(role);
        for pool in self.pools.iter_mut().filter(|pool| owner.accepts(pool.role)) {
            pool.free.add(pool.used.take(&mut amounts));
        }
    }

    pub(super) fn fits(&self, demand: &Demand) -> bool {
        self.places_for(demand) > 0
            && demand.fixed_ports().all(|port| self.ports.contains(&Ranges::one(port.into(), port.into())))
            && self.ports.numbers().take(demand.ports.len()).count() == demand.ports.len()
    }

    /// Takes the amounts and ports of one instance.
    pub(super) fn take(&mut self, demand: &Demand) {
        self.take_amounts(demand, 1);
        for port in &demand.ports {
            // Marathon picks at random. The middle of a range is the least likely to be another app's fixed port.
            let any_port = self.ports.pairs().last().map_or(0, |(first, last)| first.midpoint(*last));
            let number = if *port == 0 { any_port } else { u64::from(*port) };
            self.ports.subtract(&Ranges::one(number, number));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::view;

    fn free_mem(room: &AgentRoom<'_>, role: &str) -> f64 {
        room.free_for(&Demand::of_role(role)).get("mem").as_f64()
    }

    fn mem(role: &str, value: f64) -> Value {
        json!({"name": "mem", "role": role, "scalar": {"value": value}})
    }

    /// 100 MB, of which `db` has reserved 40, and one of its instances 20. 10 unreserved and 5 of the 40 are in use.
    fn agent() -> Agent {
        let mut resident = mem("db", 20.0);
        resident["reservation"] = json!({"labels": {"labels": []}});
        view(&json!({
            "resources": {"mem": 100}, "used_resources": {"mem": 15}, "reserved_resources": {"db": {"mem": 60}},
            "reserved_resources_full": {"db": [mem("db", 40.0), resident]},
            "used_resources_full": [mem("*", 10.0), mem("db", 5.0)],
        }))
    }

    #[test]
    fn idle_reservations_are_room_only_for_their_role_and_its_children() {
        let agent = agent();
        let room = AgentRoom::new(&agent);

        assert_eq!(["web", "db", "db/eu"].map(|role| free_mem(&room, role)), [30.0, 65.0, 65.0]);
    }

    #[test]
    fn released_amounts_return_to_the_reservation_that_they_came_from() {
        let agent = agent();
        let mut room = AgentRoom::new(&agent);

        room.release("db", Amounts::from_fn(|_| 8.0));

        assert_eq!(["web", "db"].map(|role| free_mem(&room, role)), [33.0, 73.0]);
    }

    #[test]
    fn holds_are_not_room() {
        let agent =
            json!({"resources": {"mem": 100}, "used_resources": {"mem": 70}, "used_by_holds": {"mem": 60}});

        assert_eq!(free_mem(&AgentRoom::new(&view(&agent)), "*"), 30.0);
    }
}
