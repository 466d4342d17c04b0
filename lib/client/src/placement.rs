//! What a client can tell about one agent before a scheduler decides: whether it meets constraints, and how much room it
//! has. No I/O.

use std::collections::BTreeSet;

use api::constraints::{Rule, is_hostname, number_text};
use model::overview::{NamedAmounts, amounts_text};
use model::resources::Ranges;
use serde_json::Value;

use crate::mesos::{Agent, ListedResource};

/// Maximum number of apps that the description of holds names.
const MAX_NAMED_APPS: usize = 3;

impl Agent {
    /// Whether the agent meets a constraint. What only a scheduler can decide counts as allowed.
    pub fn meets(&self, constraint: &[String]) -> bool {
        let [field, operator, value @ ..] = constraint else { return true };
        let Ok(rule) = Rule::parse(operator, value.first().map_or("", String::as_str)) else { return true };
        if is_hostname(field) {
            return rule.allows(Some(&self.hostname));
        }
        // The master keeps no attributes of a lost agent, and clients don't read fault domains.
        let is_lost = !self.address.is_empty();
        if is_lost || field.starts_with('@') {
            return true;
        }
        match self.attributes.get(field) {
            None => rule.allows(None),
            Some(Value::Number(number)) => rule.allows(Some(&number_text(&number.to_string()))),
            Some(Value::String(text)) if !text.starts_with(['[', '{']) => rule.allows(Some(text)),
            // Schedulers write ranges and sets in another way.
            Some(_) => true,
        }
    }

    /// Whether the agent meets all of these constraints.
    pub fn meets_all(&self, constraints: &[Vec<String>]) -> bool {
        constraints.iter().all(|constraint| self.meets(constraint))
    }

    /// The agent's value for the field of a constraint; `None` if it has none, or clients don't know it.
    pub fn value_of(&self, field: &str) -> Option<String> {
        if is_hostname(field) {
            return Some(self.hostname.clone());
        }
        self.attributes.get(field).map(Value::to_string)
    }

    /// The amount that tasks use, or that is held for replicas.
    pub fn taken(&self, resource: &str) -> f64 {
        self.used_resources.amount(resource) + self.held_resources.amount(resource)
    }

    /// Whether a task uses the port, or it is held for a replica.
    pub fn is_port_taken(&self, port: u16) -> bool {
        self.used_resources.has_port(port) || self.held_resources.has_port(port)
    }

    /// The ports that new tasks can get.
    pub fn free_ports(&self) -> Ranges {
        let mut ports = self.resources.port_ranges();
        ports.subtract(&self.used_resources.port_ranges());
        ports.subtract(&self.held_resources.port_ranges());
        ports
    }

    /// The amount that this app's replicas can get in addition to the agent's [`room`](Self::room).
    pub fn held_for(&self, app: &str, resource: &str) -> f64 {
        self.holds.iter().filter(|hold| hold.app == app).map(|hold| hold.resources.amount(resource)).sum()
    }

    /// The unused amount that is reserved for exactly this role, or unreserved if that is `*`. A reservation with labels
    /// belongs to one instance, and doesn't count.
    pub fn unused(&self, resource: &str, role: &str) -> f64 {
        let used = self.used_resources_full.iter().filter(|used| used.name == resource);
        if role == "*" {
            let reserved: f64 =
                self.reserved_resources.values().map(|reserved| reserved.amount(resource)).sum();
            let used_reservations = used.filter(|used| self.reserved_resources.contains_key(&used.role));
            let overlap: f64 = used_reservations.map(|used| used.scalar.value).sum();
            return (self.resources.amount(resource) - reserved - self.taken(resource) + overlap).max(0.0);
        }
        let shared_amount = |listed: &ListedResource| {
            if listed.name == resource && listed.reservation.labels.is_none() {
                listed.scalar.value
            } else {
                0.0
            }
        };
        let reserved: f64 =
            self.reserved_resources_full.get(role).into_iter().flatten().map(shared_amount).sum();
        (reserved - used.filter(|used| used.role == role).map(shared_amount).sum::<f64>()).max(0.0)
    }

    /// The amount of a resource that new tasks of these roles can get.
    pub fn room(&self, resource: &str, roles: &[&str]) -> f64 {
        // A role may also use the reservations of its ancestors. `Path` compares whole components.
        let is_usable =
            |reserved: &str| roles.iter().any(|role| std::path::Path::new(role).starts_with(reserved));
        let unusable = self.reserved_resources.iter().filter(|(role, _)| !is_usable(role));
        let reserved: f64 = unusable.map(|(_, resources)| resources.amount(resource)).sum();
        // Usage and other roles' reservations may overlap, so only the larger of the two is subtracted.
        (self.resources.amount(resource) - self.taken(resource).max(reserved)).max(0.0)
    }
}

/// A message suffix that names what these agents hold for replicas; empty if they hold nothing.
pub fn describe_holds<'a>(agents: impl IntoIterator<Item = &'a Agent>) -> String {
    let mut amounts = NamedAmounts::new();
    let mut apps = BTreeSet::new();
    for agent in agents {
        for held in [&agent.used_by_holds, &agent.held_resources] {
            for name in held.0.keys().filter(|name| held.amount(name) > 0.0) {
                *amounts.entry(name.clone()).or_default() += held.amount(name);
            }
        }
        apps.extend(agent.holds.iter().map(|hold| hold.app.escape_debug().to_string()));
    }
    if amounts.is_empty() {
        return String::new();
    }

    let more = if apps.len() > MAX_NAMED_APPS { " and others" } else { "" };
    let named: Vec<String> = apps.into_iter().take(MAX_NAMED_APPS).collect();
    let owners = if named.is_empty() { "other apps".to_owned() } else { named.join(", ") };
    format!("; {} are held for {owners}{more}", amounts_text(&amounts))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use testkit::constraints::{CASES, HOST};

    use super::*;
    use crate::view;

    #[test]
    fn constraints_are_decided_as_in_the_schedulers() {
        let agent: Agent = view(&json!({"hostname": HOST, "attributes": {"rack": "r1", "level": 2.5}}));
        for (constraint, expected) in CASES {
            assert_eq!(agent.meets(&constraint.map(str::to_owned)), expected, "{constraint:?}");
        }
        for open in ["rack UNIQUE", "rack MAX_PER 1", "@zone IS z1", "rack LIKE ("] {
            assert!(agent.meets(&Vec::from_iter(open.split(' ').map(str::to_owned))), "{open}");
        }
    }

    #[test]
    fn unused_amounts_are_told_apart_by_role() {
        let mem = |role: &str, value: f64| json!({"name": "mem", "role": role, "scalar": {"value": value}});
        let mut resident = mem("db", 20.0);
        resident["reservation"] = json!({"labels": {"labels": []}});
        let agent: Agent = view(&json!({
            "resources": {"mem": 100}, "used_resources": {"mem": 15}, "reserved_resources": {"db": {"mem": 60}},
            "reserved_resources_full": {"db": [mem("db", 40.0), resident]},
            "used_resources_full": [mem("*", 10.0), mem("db", 5.0)],
        }));
        assert_eq!(["*", "db", "web"].map(|role| agent.unused("mem", role)), [30.0, 35.0, 0.0]);
    }

    #[test]
    fn holds_are_room_only_for_their_apps() {
        let mut agent: Agent = view(&json!({
            "resources": {"mem": 100, "ports": "[80-81]"}, "used_resources": {"mem": 10},
            "held_resources": {"mem": 60, "gpus": 0, "ports": "[80-80]"},
            "holds": [{"app": "/shop/db", "resources": {"mem": 60}}],
        }));
        assert_eq!([agent.room("mem", &["*"]), agent.unused("mem", "*")], [30.0, 30.0]);
        assert_eq!(["/shop/db", "/shop"].map(|app| agent.held_for(app, "mem")), [60.0, 0.0]);
        assert_eq!(agent.free_ports(), Ranges::one(81, 81));

        assert_eq!(describe_holds([&agent, &agent]), "; 120 MiB mem are held for /shop/db");
        let newer: Agent = crate::view(&json!({
            "resources": {"mem": 100}, "used_resources": {"mem": 70}, "used_by_holds": {"mem": 60},
        }));
        assert_eq!([newer.room("mem", &["*"]), newer.unused("mem", "*")], [30.0, 30.0]);
        assert_eq!(describe_holds([&newer]), "; 60 MiB mem are held for other apps");
        agent.holds.clear();
        assert_eq!(describe_holds([&agent]), "; 60 MiB mem are held for other apps");
        assert_eq!(describe_holds([&Agent::default()]), "");
    }

    #[test]
    fn reservations_of_other_roles_are_not_room() {
        let agent: Agent = view(&json!({
            "resources": {"mem": 100}, "used_resources": {"mem": 10}, "reserved_resources": {"db": {"mem": 60}},
        }));
        assert_eq!([["web"], ["db"], ["db/eu"]].map(|roles| agent.room("mem", &roles)), [40.0, 90.0, 90.0]);
    }
}
