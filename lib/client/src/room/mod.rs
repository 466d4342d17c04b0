//! The one rule for "does it fit?", for `apply`, `volume move` and `migrate`. No I/O.
//!
//! A [`Room`] places the instances of one workload after the other, each into an [`AgentRoom`].
//! It chooses agents as Marathon does, since a cleverer packing would promise room that the scheduler doesn't find.

mod agent;
mod amounts;
pub mod demand;

use std::collections::{BTreeMap, BTreeSet};

pub use self::agent::AgentRoom;
pub use self::amounts::{Amounts, RESOURCES, milli};
pub use self::demand::Demand;
use crate::{Agent, RoleQuotas};

/// The number of instances on each host.
pub type Places = BTreeMap<String, u32>;

#[derive(Debug, thiserror::Error)]
pub enum NoRoom {
    #[error("the quota of {role} has room for only {fitting} of its {count} instances ({each} each){}; raise it", beside(*.earlier))]
    Quota { role: String, fitting: u32, count: u32, each: String, earlier: usize },
    #[error("only {fitting} of its {count} instances ({each} each) fit on the agents{}; add an agent that suits it", beside(*.earlier))]
    Agents { fitting: u32, count: u32, each: String, earlier: usize },
}

fn beside(earlier: usize) -> String {
    match earlier {
        0 => String::new(),
        1 => " beside the workload that moves before it".to_owned(),
        _ => format!(" beside the {earlier} workloads that move before it"),
    }
}

#[derive(Clone)]
pub struct Room<'a> {
    agents: Vec<AgentRoom<'a>>,
    /// What is left of each role's quota.
    quotas: BTreeMap<String, Amounts>,
    placed_workloads: usize,
}

/// A constraint that relates the instances of a workload to each other.
struct Spread<'a> {
    field: &'a str,
    /// The most instances with the same value.
    limit: u32,
    is_cluster: bool,
    is_grouping: bool,
    /// The placed instances by their agents' values.
    counts: BTreeMap<String, u32>,
}

impl<'a> Spread<'a> {
    fn of(constraint: &'a [String], instances: u32) -> Option<Spread<'a>> {
        let [field, operator, value @ ..] = constraint else { return None };
        let number: Option<u32> = value.first().and_then(|text| text.trim().parse().ok());
        let operator = operator.trim().to_ascii_uppercase();
        let limit = match operator.as_str() {
            "UNIQUE" => 1,
            "MAX_PER" => number?,
            "GROUP_BY" => instances.div_ceil(number.unwrap_or(1).max(1)),
            "CLUSTER" => instances,
            _ => return None,
        };
        let is_cluster = operator == "CLUSTER";
        Some(Spread {
            field,
            limit,
            is_cluster,
            is_grouping: operator == "GROUP_BY",
            counts: BTreeMap::new(),
        })
    }

    fn count_at(&self, agent: &Agent) -> u32 {
        agent.value_of(self.field).and_then(|value| self.counts.get(&value).copied()).unwrap_or(0)
    }

    fn allows(&self, agent: &Agent) -> bool {
        let count = self.count_at(agent);
        count < self.limit && (!self.is_cluster || self.counts.is_empty() || count > 0)
    }
}

impl<'a> Room<'a> {
    pub fn new(agents: &'a [Agent], quotas: &RoleQuotas) -> Room<'a> {
        Room {
            agents: agents.iter().map(AgentRoom::new).collect(),
            quotas: quotas.roles.iter().map(|role| (role.name.clone(), Amounts::left_of(role))).collect(),
            placed_workloads: 0,
        }
    }

    /// Takes room for all instances on the agents with these ids, or for none.
    pub fn place(
        &mut self,
        demand: &Demand,
        count: u32,
        agents: &BTreeSet<String>,
    ) -> Result<Places, NoRoom> {
        let mut after = self.clone();
        let earlier = self.placed_workloads;
        let mut each = demand.amounts.describe();
        if let Some(quota) = after.quotas.get_mut(&demand.role) {
            let fitting = quota.places_for(demand.amounts);
            if fitting < count {
                return Err(NoRoom::Quota { role: demand.role.clone(), fitting, count, each, earlier });
            }
            quota.take(&mut demand.amounts.times(count));
        }

        let places = after.fill(demand, count, agents);
        let fitting = places.values().sum();
        if fitting < count {
            each.extend(demand.fixed_ports().map(|port| format!(", port {port}")));
            return Err(NoRoom::Agents { fitting, count, each, earlier });
        }

        *self = Room { placed_workloads: earlier + usize::from(count > 0), ..after };
        Ok(places)
    }

    /// Takes room for up to `count` instances, regardless of quotas.
    pub fn fill(&mut self, demand: &Demand, count: u32, agents: &BTreeSet<String>) -> Places {
        let mut spreads: Vec<Spread<'_>> =
            demand.constraints.iter().filter_map(|constraint| Spread::of(constraint, count)).collect();
        let mut candidates: Vec<&mut AgentRoom<'_>> =
            self.agents.iter_mut().filter(|room| agents.contains(&room.agent.id)).collect();
        let mut places = Places::new();

        for _ in 0..count {
            candidates
                .retain(|room| room.fits(demand) && spreads.iter().all(|spread| spread.allows(room.agent)));
            let crowding = |agent: &Agent| {
                let groups = spreads.iter().filter(|spread| spread.is_grouping);
                (
                    groups.map(|spread| spread.count_at(agent)).sum::<u32>(),
                    places.get(&agent.hostname).copied(),
                )
            };
            let best = candidates.iter_mut().min_by(|room, other| {
                let by_cpus = || other.free_for(demand).get("cpus").cmp(&room.free_for(demand).get("cpus"));
                crowding(room.agent).cmp(&crowding(other.agent)).then_with(by_cpus)
            });
            let Some(room) = best else { break };

            room.take(demand);
            *places.entry(room.agent.hostname.clone()).or_default() += 1;
            for spread in &mut spreads {
                if let Some(value) = room.agent.value_of(spread.field) {
                    *spread.counts.entry(value).or_default() += 1;
                }
            }
        }
        places
    }
}

#[cfg(test)]
mod tests {
    use api::definition::{Definition, PodDefinition};
    use serde_json::{Value, json};

    use super::*;
    use crate::view;

    /// Places the workloads in order on two agents. Returns the hosts of each, or `-`.
    fn plan(workloads: &[Value]) -> Vec<String> {
        let agent = |host: &str| -> Agent {
            view(&json!({
                "id": host, "hostname": host, "attributes": {"rack": "r1"},
                "resources": {"cpus": 8, "mem": 1100, "disk": 100, "ports": "[80-81, 31000-31003]"},
                "used_resources": {"mem": 100, "ports": "[81-81]"},
            }))
        };
        let agents = [agent("a"), agent("b")];
        let quota = json!({"limit": {"mem": 400}, "consumed": {"mem": 100}});
        let mut room = Room::new(&agents, &view(&json!({"roles": [{"name": "team", "quota": quota}]})));
        let place = |workload: &Value| {
            let mut json = workload.clone();
            json["id"] = "/app".into();
            let definition = if json["containers"].is_array() {
                Definition::Pod(Box::new(PodDefinition::from_json(&json)))
            } else {
                Definition::of_app(&json)
            };
            let count = definition.count().number().unwrap();
            match room.place(&Demand::of(&definition, "*"), count, &["a", "b"].map(str::to_owned).into()) {
                Ok(places) => places.iter().map(|(host, count)| host.repeat(*count as usize)).collect(),
                Err(_) => "-".to_owned(),
            }
        };
        workloads.iter().map(place).collect()
    }

    #[test]
    fn workloads_share_the_room_and_a_refused_one_takes_none() {
        let app = |mem: u32, count: u32| json!({"mem": mem, "instances": count});
        assert_eq!(plan(&[app(600, 1), app(600, 2), app(600, 1), app(600, 1)]), ["a", "-", "b", "-"]);
        assert_eq!(plan(&[app(400, 2), app(700, 1)]), ["ab", "-"], "Marathon spreads the first");
        let in_team = json!({"role": "team", "mem": 200});
        assert_eq!(plan(&[in_team.clone(), in_team]), ["a", "-"]);
    }

    #[test]
    fn ports_volumes_and_executors_take_room() {
        let fixed = |port: u16| json!({"ports": [port], "requirePorts": true});
        let mapped = json!({"container": {"docker": {"portMappings": [{"hostPort": 80}]}}});
        assert_eq!(plan(&[fixed(80), mapped, fixed(80), fixed(81)]), ["a", "b", "-", "-"]);
        assert_eq!(plan(&[json!({"ports": [0, 0, 0], "instances": 3})]), ["-"]);
        let volumes = json!([{"containerPath": "data", "persistent": {"size": 60}}]);
        assert_eq!(plan(&[json!({"disk": 50, "container": {"volumes": volumes}})]), ["-"]);
        let pod = |mem: u32| json!({"containers": [{"resources": {"mem": mem}}]});
        assert_eq!(plan(&[pod(969), pod(968)]), ["-", "a"]);
        assert_eq!(plan(&[json!({"acceptedResourceRoles": ["edge"]})]), ["-"]);
    }

    #[test]
    fn constraints_between_instances_hold() {
        for (constraint, count, expected) in [
            ("hostname UNIQUE", 2, "ab"),
            ("hostname UNIQUE", 3, "-"),
            ("rack UNIQUE", 2, "-"),
            ("hostname MAX_PER 2", 4, "aabb"),
            ("rack MAX_PER 2", 3, "-"),
            ("rack GROUP_BY", 2, "ab"),
            ("rack GROUP_BY 2", 2, "-"),
            ("hostname CLUSTER", 2, "aa"),
        ] {
            let parts: Vec<&str> = constraint.split(' ').collect();
            let rule = json!({"fieldName": parts[0], "operator": parts[1], "value": parts.get(2)});
            let pod = json!({
                "containers": [], "scaling": {"instances": count}, "scheduling": {"placement": {"constraints": [rule]}},
            });
            assert_eq!(
                plan(&[json!({"instances": count, "constraints": [parts]})]),
                [expected],
                "{constraint}"
            );
            assert_eq!(plan(&[pod]), [expected], "{constraint}");
        }
    }
}
