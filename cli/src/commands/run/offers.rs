//! Chooses an offer for a task, and explains why no agent is large enough.

use model::random::SeededRng;
use model::resources::{Amount, Resource, Resources, parse};
use model::{Role, resources::Milli};
use security::access::Path;
use serde_json::Value;
use wire::v1::Offer;
use wire::v1::network_info::PortMapping;

use super::publish::{self, PublishedPort};
use crate::api;

/// The first offer that is large enough, the resources to use from it, and the host ports.
pub fn choose<'a>(
    offers: &'a [Offer],
    wanted: &Resources,
    ports: &[PublishedPort],
    random: &mut SeededRng,
) -> Option<(&'a Offer, Resources, Vec<PortMapping>)> {
    offers.iter().find_map(|offer| {
        let mut left = Resources::from_wire(&offer.resources).ok()?;
        let mut given = sdk::fit::pick(&left, wanted)?;
        left.subtract_up_to(&given);
        let (more, mappings) = publish::assign(ports, &left, random)?;
        given.add(&more);
        Some((offer, given, mappings))
    })
}

/// Explains why no agent in `/slaves` is large enough for a role, even if idle. None if one is.
pub fn explain_shortage(answer: &Value, wanted: &Resources, role: &Role) -> Option<String> {
    let agents: Vec<(&Value, Resources)> =
        api::list(answer, "slaves").iter().map(|agent| (agent, total(agent, role.as_str()))).collect();
    if agents.is_empty() {
        return Some("no agent is registered with the master".to_owned());
    }
    if agents.iter().any(|(_, total)| wanted.iter().all(|want| has(total, want))) {
        return None;
    }
    // Name a resource that no agent has enough of, or else the whole combination.
    let scarce = wanted.iter().find(|want| agents.iter().all(|(_, total)| !has(total, want)));
    let name = scarce.map_or("cpus", |want| &*want.name);
    let (largest, _) = agents.iter().max_by_key(|(_, total)| (!total.is_empty(), total.scalar(name)))?;
    let requested = scarce.map_or_else(|| wanted.to_string(), |want| single(want).to_string());
    let available: Vec<String> =
        parts(largest, role.as_str()).map(|part| api::resources(Some(part))).collect();
    let available = available.join(" ");
    let available = available.trim();
    Some(format!(
        "no agent offers {requested}; the largest is {} with {}{}",
        api::text(largest, "hostname"),
        if available.is_empty() { "nothing" } else { available },
        suggest_role(&agents, wanted)
    ))
}

/// A quota limit that keeps a task waiting.
pub struct QuotaShortage {
    pub text: String,
    /// Whether the task exceeds the limit even if nothing else runs.
    pub is_permanent: bool,
}

/// Finds a limit in `/roles`, of the role or one above it, that has no room for a task.
pub fn explain_quota(answer: &Value, wanted: &Resources, role: &Role) -> Option<QuotaShortage> {
    let amount = |value: &Value| value.as_f64().and_then(Milli::from_f64);
    let shortage = |row: &Value, resource: &str| {
        let limit = amount(&row["quota"]["limit"][resource])?;
        let used = amount(&row["quota"]["consumed"][resource]).unwrap_or_default();
        let needed = wanted.scalar(resource);
        let name = api::text(row, "name");
        let text = format!(
            "the task needs {resource}:{needed}, and the quota of the role {name} allows {limit}, of which {used} is in use"
        );
        (used + needed > limit).then_some(QuotaShortage { text, is_permanent: needed > limit })
    };
    let path = Path::of(role.as_str());
    let rows = api::list(answer, "roles").iter().filter(|row| Path::of(api::text(row, "name")).covers(&path));
    rows.flat_map(|row| wanted.iter().filter_map(move |want| shortage(row, &want.name)))
        .max_by_key(|shortage| shortage.is_permanent)
}

/// Names an agent that would be large enough with another role.
fn suggest_role(agents: &[(&Value, Resources)], wanted: &Resources) -> String {
    let found = agents.iter().find_map(|(agent, _)| {
        let mut roles = agent.get("reserved_resources")?.as_object()?.keys();
        let role = roles.find(|role| wanted.iter().all(|want| has(&total(agent, role), want)))?;
        Some(format!("; {} offers it to --role={role}", api::text(agent, "hostname")))
    });
    found.unwrap_or_default()
}

/// Names the frameworks in `/frameworks` that hold offers without using them; empty if there are none.
pub fn describe_holders(answer: &Value) -> String {
    let held = |framework: &Value| {
        let offered = api::resources(framework.get("offered_resources"));
        (!offered.is_empty()).then(|| format!("'{}' holds offers of {offered}", api::text(framework, "name")))
    };
    let all: Vec<String> = api::list(answer, "frameworks").iter().filter_map(held).collect();
    if all.is_empty() { String::new() } else { format!("; {}", all.join(", ")) }
}

fn single(resource: &Resource) -> Resources {
    let mut all = Resources::none();
    all.add_one(resource);
    all
}

fn has(total: &Resources, want: &Resource) -> bool {
    match &want.amount {
        Amount::Scalar(amount) => total.scalar(&want.name) >= *amount,
        _ => total.contains(&single(want)),
    }
}

/// The unreserved resources of an agent, and those that are reserved for a role.
fn parts<'a>(agent: &'a Value, role: &str) -> impl Iterator<Item = &'a Value> {
    let reserved = agent.get("reserved_resources").and_then(|reserved| reserved.get(role));
    agent.get("unreserved_resources").into_iter().chain(reserved)
}

/// All resources of an agent that a role can use.
fn total(agent: &Value, role: &str) -> Resources {
    let mut total = Resources::none();
    for (name, value) in parts(agent, role).filter_map(Value::as_object).flatten() {
        match value {
            Value::Number(number) => {
                if let Some(amount) = number.as_f64().and_then(Milli::from_f64) {
                    total.add_one(&Resource::scalar(name, amount));
                }
            }
            Value::String(text) => {
                if let Ok(read) = parse(&format!("{name}:{text}"), &Role::star()) {
                    total.add(&read);
                }
            }
            _ => {}
        }
    }
    total
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn who_keeps_offers_is_named() {
        let answer = json!({"frameworks": [
            {"name": "marathon", "offered_resources": {"cpus": 2.0, "mem": 512.0, "gpus": 0}},
            {"name": "idle", "offered_resources": {"cpus": 0}},
        ]});
        assert_eq!(describe_holders(&answer), "; 'marathon' holds offers of cpus:2 mem:512");
        assert_eq!(describe_holders(&Value::Null), "");
    }

    #[test]
    fn says_what_no_agent_has() {
        let answer = json!({"slaves": [
            {"hostname": "a", "unreserved_resources": {"cpus": 2.0, "mem": 512.0, "ports": "[31000-32000]"}},
            {"hostname": "b", "unreserved_resources": {"cpus": 4.0, "mem": 256.0, "gpus": 0.0}},
            {"hostname": "c", "reserved_resources": {"public": {"cpus": 1.0, "ports": "[443-443]"}}},
        ]});
        let of = |wanted: &str, role: &str| {
            explain_shortage(&answer, &parse(wanted, &Role::star()).unwrap(), &Role::new(role).unwrap())
        };
        let check = |wanted: &str, expect: Option<&str>| assert_eq!(of(wanted, "*").as_deref(), expect);
        check("cpus:2;mem:512;ports:[31000-31001]", None);
        check("cpus:99;mem:32", Some("no agent offers cpus:99; the largest is b with cpus:4 mem:256"));
        check(
            "mem:600",
            Some("no agent offers mem:600; the largest is a with cpus:2 mem:512 ports:[31000-32000]"),
        );
        check(
            "cpus:4;mem:512",
            Some("no agent offers cpus:4; mem:512; the largest is b with cpus:4 mem:256"),
        );
        check("ports:[80-80]", Some("no agent offers ports:[80-80]; the largest is b with cpus:4 mem:256"));
        check(
            "cpus:1;ports:[443-443]",
            Some(
                "no agent offers ports:[443-443]; the largest is b with cpus:4 mem:256; c offers it to --role=public",
            ),
        );
        assert_eq!(of("cpus:1;ports:[443-443]", "public"), None);
        let none = explain_shortage(&json!({"slaves": []}), &Resources::none(), &Role::star());
        assert_eq!(none.as_deref(), Some("no agent is registered with the master"));
    }
}
