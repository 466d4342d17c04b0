//! Chooses an offer for a task, and explains why no agent is large enough.

use client::{Agent, Framework, ResourceSummary, RoleQuota, RoleQuotas};
use model::Role;
use model::random::SeededRng;
use model::resources::{Amount, Milli, Resource, Resources, parse};
use security::access::Path;
use serde_json::Value;
use wire::v1::Offer;
use wire::v1::network_info::PortMapping;

use super::publish::{self, PublishedPort};

/// The first offer that is large enough, the resources to use from it, and the host ports. Offers with GPUs come last.
pub fn choose<'a>(
    offers: impl Iterator<Item = &'a Offer>,
    requested: &Resources,
    ports: &[PublishedPort],
    random: &mut SeededRng,
) -> Option<(&'a Offer, Resources, Vec<PortMapping>)> {
    let has_gpus = |offer: &&Offer| offer.resources.iter().any(|resource| resource.name == "gpus");
    let (with_gpus, without_gpus): (Vec<_>, Vec<_>) = offers.partition(has_gpus);
    without_gpus.into_iter().chain(with_gpus).find_map(|offer| {
        let mut unused = Resources::from_wire(&offer.resources).ok()?;
        let mut picked = sdk::fit::pick(&unused, requested)?;
        unused.subtract_up_to(&picked);
        let (port_resources, mappings) = publish::assign(ports, &unused, random)?;
        picked.add(&port_resources);
        Some((offer, picked, mappings))
    })
}

/// Explains why no agent in `/slaves` is large enough for a role, even if idle. None if one is.
pub fn explain_shortage(agents: &[Agent], wanted: &Resources, role: &Role) -> Option<String> {
    let agents: Vec<(&Agent, Resources)> =
        agents.iter().map(|agent| (agent, total(agent, role.as_str()))).collect();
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
    let available: Vec<String> = parts(largest, role.as_str()).map(ToString::to_string).collect();
    let available = available.join(" ");
    let available = available.trim();
    Some(format!(
        "no agent offers {requested}; the largest is {} with {}{}",
        largest.hostname,
        if available.is_empty() { "nothing" } else { available },
        suggest_role(&agents, wanted)
    ))
}

/// Explains why none of these agents takes tasks. None if one does.
pub fn explain_absence(agents: &[Agent], requested: &Resources) -> Option<String> {
    let describe = |agent: &Agent| match agent.problem.as_str() {
        "" if agent.deactivated => Some(format!("{} is deactivated", agent.hostname)),
        "" => None,
        // A full disk doesn't bar a task whose volume is there, so the lack of room may be all that is in the way.
        problem if !has_room(agent, requested) => Some(format!(
            "{} takes no tasks: {problem}; it also lacks the free resources for this one, so stop a workload there",
            agent.hostname
        )),
        problem => Some(format!("{} takes no tasks: {problem}", agent.hostname)),
    };
    // Collecting into an `Option` gives `None` as soon as one agent takes tasks.
    let mut causes = agents.iter().map(describe).collect::<Option<Vec<_>>>()?;
    causes.truncate(3);
    Some(causes.join("; "))
}

fn has_room(agent: &Agent, requested: &Resources) -> bool {
    let free = |name: &str| agent.resources.amount(name) - agent.used_resources.amount(name);
    requested.iter().all(|want| free(&want.name) >= requested.scalar(&want.name).as_f64())
}

/// A quota limit that keeps a task waiting.
pub struct QuotaShortage {
    pub text: String,
    /// Whether the task exceeds the limit even if nothing else runs.
    pub is_permanent: bool,
}

/// Finds a limit in `/roles`, of the role or one above it, that has no room for a task.
pub fn explain_quota(quotas: &RoleQuotas, requested: &Resources, role: &Role) -> Option<QuotaShortage> {
    let shortage = |row: &RoleQuota, resource: &str| {
        let limit = row.quota.limit.scalar(resource).and_then(Milli::from_f64)?;
        let used = row.quota.consumed.scalar(resource).and_then(Milli::from_f64).unwrap_or_default();
        let needed = requested.scalar(resource);
        let name = &row.name;
        let text = format!(
            "the task needs {resource}:{needed}, and the quota of the role {name} allows {limit}, of which {used} is in use"
        );
        (used + needed > limit).then_some(QuotaShortage { text, is_permanent: needed > limit })
    };
    let path = Path::of(role.as_str());
    let rows = quotas.roles.iter().filter(|row| Path::of(&row.name).covers(&path));
    rows.flat_map(|row| requested.iter().filter_map(move |want| shortage(row, &want.name)))
        .max_by_key(|shortage| shortage.is_permanent)
}

/// Explains a wait although an agent has room: a new master counts the agents that are not back against every quota.
pub fn explain_withheld_quota(
    agents: &[Agent],
    recovered: &[Agent],
    quotas: &RoleQuotas,
    requested: &Resources,
    role: &Role,
) -> Option<String> {
    let missing = recovered.first()?;
    let path = Path::of(role.as_str());
    let is_limited = |row: &&RoleQuota| {
        Path::of(&row.name).covers(&path)
            && requested.iter().any(|want| row.quota.limit.scalar(&want.name).is_some())
    };
    let limited = quotas.roles.iter().find(is_limited)?;

    if !agents.iter().any(|agent| has_room(agent, requested)) {
        return None;
    }

    let more = if recovered.len() > 1 { " and other hosts" } else { "" };
    Some(format!(
        "the quota of the role {} may be in use on {}{more}, whose agent is not back since the master's restart; \
         the master stops waiting for it after about a minute",
        limited.name, missing.hostname
    ))
}

/// A message suffix that names an agent that would be large enough with another role; empty if there is none.
fn suggest_role(agents: &[(&Agent, Resources)], requested: &Resources) -> String {
    let suggestion = agents.iter().find_map(|(agent, _)| {
        let mut roles = agent.reserved_resources.keys();
        let role = roles.find(|role| requested.iter().all(|want| has(&total(agent, role), want)))?;
        Some(format!("; {} offers it to --role={role}", agent.hostname))
    });
    suggestion.unwrap_or_default()
}

/// Names the frameworks in `/frameworks` that hold offers without using them; empty if there are none.
pub fn describe_holders(frameworks: &[Framework]) -> String {
    let held = |framework: &Framework| {
        let offered = framework.offered_resources.to_string();
        (!offered.is_empty()).then(|| format!("'{}' holds offers of {offered}", framework.name))
    };
    let holders: Vec<String> = frameworks.iter().filter_map(held).collect();
    if holders.is_empty() { String::new() } else { format!("; {}", holders.join(", ")) }
}

fn single(resource: &Resource) -> Resources {
    let mut resources = Resources::none();
    resources.add_one(resource);
    resources
}

/// Whether `total` has enough of one resource. Scalars are compared by name and amount only.
fn has(total: &Resources, want: &Resource) -> bool {
    match &want.amount {
        Amount::Scalar(amount) => total.scalar(&want.name) >= *amount,
        _ => total.contains(&single(want)),
    }
}

/// The unreserved resources of an agent, and those that are reserved for a role.
fn parts<'a>(agent: &'a Agent, role: &str) -> impl Iterator<Item = &'a ResourceSummary> {
    std::iter::once(&agent.unreserved_resources).chain(agent.reserved_resources.get(role))
}

/// All resources of an agent that a role can use.
fn total(agent: &Agent, role: &str) -> Resources {
    let mut total = Resources::none();
    for (name, value) in parts(agent, role).flat_map(|part| &part.0) {
        match value {
            Value::Number(number) => {
                if let Some(amount) = number.as_f64().and_then(Milli::from_f64) {
                    total.add_one(&Resource::scalar(name, amount));
                }
            }
            Value::String(text) => {
                if let Ok(parsed) = parse(&format!("{name}:{text}"), &Role::star()) {
                    total.add(&parsed);
                }
            }
            _ => {}
        }
    }
    total
}

#[cfg(test)]
mod tests {
    use client::{AgentList, FrameworkList, view};
    use serde_json::json;

    use super::*;

    #[test]
    fn frameworks_holding_offers_are_listed() {
        let answer = json!({"frameworks": [
            {"name": "marathon", "offered_resources": {"cpus": 2.0, "mem": 512.0, "gpus": 0}},
            {"name": "idle", "offered_resources": {"cpus": 0}},
        ]});
        assert_eq!(
            describe_holders(&view::<FrameworkList>(&answer).frameworks),
            "; 'marathon' holds offers of cpus:2 mem:512"
        );
        assert_eq!(describe_holders(&[]), "");
    }

    #[test]
    fn full_disk_does_not_hide_a_lack_of_room() {
        let agent = json!({"problem": "full", "resources": {"mem": 512}, "used_resources": {"mem": 480}});
        let cause =
            |wanted: &str| explain_absence(&[view(&agent)], &parse(wanted, &Role::star()).unwrap()).unwrap();
        assert!(cause("mem:32").ends_with("takes no tasks: full"));
        assert!(cause("mem:33").ends_with("stop a workload there"));
    }

    #[test]
    fn resources_that_no_agent_has_are_reported() {
        let answer = json!({"slaves": [
            {"hostname": "a", "unreserved_resources": {"cpus": 2.0, "mem": 512.0, "ports": "[31000-32000]"}},
            {"hostname": "b", "unreserved_resources": {"cpus": 4.0, "mem": 256.0, "gpus": 0.0}},
            {"hostname": "c", "reserved_resources": {"public": {"cpus": 1.0, "ports": "[443-443]"}}},
        ]});
        let of = |wanted: &str, role: &str| {
            explain_shortage(
                &view::<AgentList>(&answer).slaves,
                &parse(wanted, &Role::star()).unwrap(),
                &Role::new(role).unwrap(),
            )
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
        let none = explain_shortage(&[], &Resources::none(), &Role::star());
        assert_eq!(none.as_deref(), Some("no agent is registered with the master"));
    }
}
