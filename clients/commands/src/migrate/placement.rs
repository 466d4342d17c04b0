//! What a workload of the old cluster needs from an agent, and which agents have it. No I/O.

use api::admission::Needs;
use api::constraints::is_hostname;
use api::definition::Definition;
use client::room::{Demand, RESOURCES, milli};
use client::{Agent, view};
use command_line::print::plain;

use super::mounts::Mounts;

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
        host_paths: Mounts::of(definition).host_paths,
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

/// The agents that could run an instance if they were empty, or the first requirement that leaves none.
pub(super) fn candidates<'a>(definition: &Definition, agents: &'a [Agent]) -> Result<Vec<&'a Agent>, String> {
    let demand = Demand::of(definition, "*");
    let mut remaining: Vec<&Agent> = agents.iter().collect();
    // Drops the agents that fail a requirement, and fails if none is left.
    let mut narrow = |keeps: &dyn Fn(&Agent) -> bool, requirement: &str, remedy: &str| {
        let among = if remaining.len() < agents.len() { "agent that suits it otherwise" } else { "agent" };
        remaining.retain(|agent| keeps(agent));
        if remaining.is_empty() { Err(format!("no {among} {requirement}; {remedy}")) } else { Ok(()) }
    };

    // Fails only if there is no agent at all.
    narrow(&|_| true, "is active", "see `tepui agents list`")?;
    for constraint in &demand.constraints {
        let flag = if constraint.first().is_some_and(|field| is_hostname(field)) {
            "hostname"
        } else {
            "attributes"
        };
        let requirement = format!("meets the constraint {}", constraint.join(":"));
        narrow(&|agent| agent.meets(constraint), &requirement, &format!("start one with matching --{flag}"))?;
    }

    for port in demand.fixed_ports() {
        let remedy = format!("add it to an agent's --resources, as in 'ports:[{port}-{port},31000-32000]'");
        narrow(&|agent| agent.resources.has_port(port), &format!("offers the port {port}"), &remedy)?;
    }

    for resource in RESOURCES {
        let Some(amount) = definition.amount(resource) else { continue };
        let requirement = format!("has {resource}:{} free", plain(amount));
        narrow(
            &|agent| milli(agent.resources.amount(resource)) >= milli(amount),
            &requirement,
            "add an agent",
        )?;
    }
    Ok(remaining)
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
        let check = |app: Value| match candidates(&Definition::of_app(&app), &agents) {
            Ok(found) => found.len().to_string(),
            Err(why) => why.split(';').next().unwrap().to_owned(),
        };
        let port = json!({"docker": {"portMappings": [{"hostPort": 80}]}});
        assert_eq!(check(json!({"cpus": 0.1})), "2");
        assert_eq!(check(json!({"mem": 101})), "no agent has mem:101 free");
        assert_eq!(check(json!({"portDefinitions": [{"port": 81}]})), "2");
        assert_eq!(
            check(json!({"constraints": [["rack", "CLUSTER", "r1"]]})),
            "no agent meets the constraint rack:CLUSTER:r1"
        );
        assert_eq!(
            check(json!({"constraints": [["hostname", "LIKE", "a2"]], "container": port})),
            "no agent that suits it otherwise offers the port 80"
        );
    }
}
