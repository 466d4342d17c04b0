//! What a client can tell about one agent before a scheduler decides: whether it meets constraints, and what it
//! holds. No I/O.

use std::collections::BTreeSet;

use api::constraints::{Rule, is_hostname, number_text};
use model::overview::{NamedAmounts, amounts_text};
use model::resources::Ranges;
use serde_json::Value;

use crate::mesos::Agent;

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

    /// The ports that new tasks can get.
    pub fn free_ports(&self) -> Ranges {
        let mut ports = self.resources.port_ranges();
        ports.subtract(&self.used_resources.port_ranges());
        ports
    }

    /// The amount that this app's replicas can get in addition to the agent's [room](crate::room).
    pub fn held_for(&self, app: &str, resource: &str) -> f64 {
        self.holds.iter().filter(|hold| hold.app == app).map(|hold| hold.resources.amount(resource)).sum()
    }
}

/// A message suffix that names what these agents hold for replicas; empty if they hold nothing.
pub fn describe_holds<'a>(agents: impl IntoIterator<Item = &'a Agent>) -> String {
    let mut amounts = NamedAmounts::new();
    let mut apps = BTreeSet::new();
    for agent in agents {
        let held = &agent.used_by_holds;
        for name in held.0.keys().filter(|name| held.amount(name) > 0.0) {
            *amounts.entry(name.clone()).or_default() += held.amount(name);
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
    fn holds_are_room_only_for_their_apps() {
        let mut agent: Agent = view(&json!({
            "resources": {"mem": 100, "ports": "[80-81]"}, "used_resources": {"mem": 70, "ports": "[80-80]"},
            "used_by_holds": {"mem": 60, "gpus": 0, "ports": "[80-80]"},
            "holds": [{"app": "/shop/db", "resources": {"mem": 60}}],
        }));
        assert_eq!(["/shop/db", "/shop"].map(|app| agent.held_for(app, "mem")), [60.0, 0.0]);
        assert_eq!(agent.free_ports(), Ranges::one(81, 81));

        assert_eq!(describe_holds([&agent, &agent]), "; 120 MiB mem are held for /shop/db");
        agent.holds.clear();
        assert_eq!(describe_holds([&agent]), "; 60 MiB mem are held for other apps");
        assert_eq!(describe_holds([&Agent::default()]), "");
    }
}
