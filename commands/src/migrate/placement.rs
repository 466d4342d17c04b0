//! What a workload of the old cluster needs from an agent, and which agents have it. No I/O.

use api::admission::Needs;
use api::constraints::is_hostname;
use api::definition::Definition;
use client::{Agent, view};
use command_line::print::plain;

api::responses! {
    /// The fields of apps, pods and jobs that [`Definition`] doesn't have.
    #[serde(rename_all = "camelCase")]
    struct Extras {
        uris: Vec<String>,
        fetch: Vec<Artifact>,
        user: String,
        run_as_user: String,
        containers: Vec<PodContainer>,
    }
    struct Artifact { uri: String }
    struct PodContainer { artifacts: Vec<Artifact> }
}

/// What an agent must allow for the workload: its privileges, host paths, fetched URIs and user.
pub(super) fn needs(definition: &Definition) -> Needs {
    let Extras { uris, fetch, user, run_as_user, containers } = view(&definition.to_json());
    let artifacts = fetch.into_iter().chain(containers.into_iter().flat_map(|container| container.artifacts));
    let mut uris: Vec<String> = artifacts.map(|artifact| artifact.uri).chain(uris).collect();
    uris.sort();
    uris.dedup();
    let mut needs = Needs {
        host_paths: definition.host_paths().map(|(path, _)| path.to_owned()).collect(),
        uris,
        user: if user.is_empty() { run_as_user } else { user },
        ..Needs::of_privileges(definition)
    };
    if let Definition::Pod(_) = definition {
        // One container without an image is enough for a refusal, and `min` picks its empty name.
        needs.image = images(definition).into_iter().map(|(image, _)| image).min().unwrap_or_default();
    }
    needs
}

/// The image of each container, which is empty if it has none, and the secret with its registry credentials.
pub(super) fn images(definition: &Definition) -> Vec<(String, Option<String>)> {
    match definition {
        Definition::Pod(pod) => {
            let images = pod
                .containers
                .items()
                .iter()
                .map(|container| container.image.get().cloned().unwrap_or_default());
            let source = |name: &str| pod.secrets.get()?.get(name)?.source.get().cloned();
            images
                .map(|image| {
                    (
                        image.id.text(),
                        image.pull_config.get().and_then(|config| source(config.secret.as_str())),
                    )
                })
                .collect()
        }
        Definition::App(app) => {
            let name = app.docker().and_then(|docker| docker.pull_config.get());
            let secret =
                name.and_then(|name| app.secrets.get()?.get(name.secret.as_str())?.source.get().cloned());
            // Marathon 0.6: `docker:///ubuntu`.
            let image = definition.image();
            vec![(
                image.strip_prefix("docker://").map_or(image, |name| name.trim_start_matches('/')).to_owned(),
                secret,
            )]
        }
        Definition::Job(job) => {
            let secret = job.secrets.items().iter().find(|secret| secret.pull_config.get() == Some(&true));
            vec![(job.image().to_owned(), secret.map(|secret| secret.source.text()))]
        }
        Definition::Network(_) => Vec::new(),
    }
}

/// The specific host ports that an app needs: those of its port mappings, or else the defined ones with `requirePorts`.
fn fixed_ports(definition: &Definition) -> Vec<u16> {
    let Some(app) = definition.app() else { return Vec::new() };
    let is_required = app.require_ports.get() == Some(&true);
    let old_mappings = app.docker().map_or(&[][..], |docker| docker.port_mappings.items());
    let mut mappings = app.port_mappings().iter().chain(old_mappings).peekable();
    let is_mapped = mappings.peek().is_some();
    let mut ports: Vec<u16> = mappings.filter_map(|port| port.host_port.get().copied()).collect();
    if is_required && !is_mapped {
        ports.extend(app.port_definitions.items().iter().filter_map(|port| port.port.get()));
    }
    ports.retain(|port| *port != 0);
    ports
}

/// How many instances fit on an agent by this one resource; infinite if they don't need it.
/// Apps need free resources, while a job can wait for them.
fn places(definition: &Definition, agent: &Agent, resource: &str) -> f64 {
    let Some(amount) = definition.amount(resource).filter(|amount| *amount > 0.0) else {
        return f64::INFINITY;
    };
    // Only Marathon knows which reservations an app may use.
    let roles: Vec<&str> = agent.reserved_resources.keys().map(String::as_str).collect();
    let room = if definition.job().is_some() {
        agent.resources.amount(resource)
    } else {
        agent.room(resource, &roles)
    };
    // Resources have three decimals, so half a thousandth absorbs rounding errors.
    ((room + 0.0005) / amount).floor()
}

const RESOURCES: [&str; 4] = ["cpus", "mem", "disk", "gpus"];

/// The agents that could run an instance, or the first requirement that leaves none. `count` instances must fit.
pub(super) fn candidates<'a>(
    definition: &Definition,
    count: u32,
    agents: &'a [Agent],
) -> Result<Vec<&'a Agent>, String> {
    let mut remaining: Vec<&Agent> = agents.iter().collect();
    // Drops the agents that fail a requirement, and fails if none is left.
    let mut narrow = |keeps: &dyn Fn(&Agent) -> bool, requirement: &str, remedy: &str| {
        let among = if remaining.len() < agents.len() { "agent that suits it otherwise" } else { "agent" };
        remaining.retain(|agent| keeps(agent));
        if remaining.is_empty() { Err(format!("no {among} {requirement}; {remedy}")) } else { Ok(()) }
    };
    // Fails only if there is no agent at all.
    narrow(&|_| true, "is active", "see `tepui agents list`")?;
    for constraint in definition.constraints() {
        let flag = if constraint.first().is_some_and(|field| is_hostname(field)) {
            "hostname"
        } else {
            "attributes"
        };
        let requirement = format!("meets the constraint {}", constraint.join(":"));
        narrow(&|agent| agent.meets(constraint), &requirement, &format!("start one with matching --{flag}"))?;
    }
    let ports = fixed_ports(definition);
    for port in &ports {
        let remedy = format!("add it to an agent's --resources, as in 'ports:[{port}-{port},31000-32000]'");
        narrow(&|agent| agent.resources.has_port(*port), &format!("offers the port {port}"), &remedy)?;
    }
    for resource in RESOURCES {
        let requirement =
            format!("has {resource}:{} free", plain(definition.amount(resource).unwrap_or_default()));
        narrow(
            &|agent| count == 0 || places(definition, agent, resource) >= 1.0,
            &requirement,
            "add an agent",
        )?;
    }
    let total = count_places(definition, &remaining);
    if total < f64::from(count) {
        return Err(format!("only {total} of its {count} instances fit on the agents; add more"));
    }
    Ok(remaining)
}

/// The number of instances that fit on these agents together.
fn count_places(definition: &Definition, agents: &[&Agent]) -> f64 {
    let is_unique = |constraint: &Vec<String>| match constraint.as_slice() {
        [field, rule, ..] => is_hostname(field) && rule == "UNIQUE",
        _ => false,
    };
    let is_one_per_agent =
        !fixed_ports(definition).is_empty() || definition.constraints().iter().any(is_unique);
    let max_per_agent = if is_one_per_agent { 1.0 } else { f64::INFINITY };
    let places_on = |agent: &&Agent| {
        RESOURCES.map(|name| places(definition, agent, name)).into_iter().fold(max_per_agent, f64::min)
    };
    agents.iter().map(places_on).sum()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn the_first_unmet_requirement_is_named() {
        let agent = |host: &str, ports: &str| -> Agent {
            let resources = json!({"cpus": 1, "mem": 100, "ports": ports});
            view(&json!({"hostname": host, "resources": resources, "used_resources": {"cpus": 0.7}}))
        };
        let agents = [agent("a1", "[80-80]"), agent("a2", "[31000-32000]")];
        let check = |app: Value, count| match candidates(&Definition::of_app(&app), count, &agents) {
            Ok(found) => found.len().to_string(),
            Err(why) => why.split(';').next().unwrap().to_owned(),
        };
        let port = json!({"docker": {"portMappings": [{"hostPort": 80}]}});
        assert_eq!(check(json!({"cpus": 0.1}), 6), "2");
        assert_eq!(check(json!({"cpus": 0.1}), 7), "only 6 of its 7 instances fit on the agents");
        assert_eq!(check(json!({"mem": 101}), 1), "no agent has mem:101 free");
        assert_eq!(check(json!({"container": port}), 2), "only 1 of its 2 instances fit on the agents");
        assert_eq!(check(json!({"portDefinitions": [{"port": 81}]}), 1), "2");
        assert_eq!(
            check(json!({"constraints": [["rack", "CLUSTER", "r1"]]}), 1),
            "no agent meets the constraint rack:CLUSTER:r1"
        );
        assert_eq!(
            check(json!({"constraints": [["hostname", "LIKE", "a2"]], "container": port}), 1),
            "no agent that suits it otherwise offers the port 80"
        );
    }
}
