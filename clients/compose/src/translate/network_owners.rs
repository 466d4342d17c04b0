//! Translates `network_mode: service:NAME`. The *guest* has no network of its own, and its agent starts it in the owner's.

use model::docker::NetworkOwner;

use super::definition::Workload;
use super::deploy::{Replicas, selects_agents};
use super::ids;
use super::keys::is_set;
use super::ports::is_traefik_enabled;
use super::service::{Service, quoted};
use crate::Node;

/// The keys that Docker refuses beside this mode.
const OWNER_KEYS: [&str; 7] = ["dns", "expose", "extra_hosts", "hostname", "links", "mac_address", "ports"];
/// The keys that it ignores there, with their parameters.
const IGNORED_KEYS: [(&str, &str); 3] =
    [("dns_opt", "dns-option"), ("dns_search", "dns-search"), ("domainname", "domainname")];

/// Connects each guest to its owner.
pub(super) fn share(workloads: &mut [Workload<'_>]) {
    for guest in 0..workloads.len() {
        let Some((owner, awaits_health)) = find_owner(workloads, guest) else { continue };
        let owner_name = workloads[owner].service.name;
        check_keys(&workloads[guest], owner_name);

        // An owner on every agent needs no placement set, but its constraints apply.
        let mut constraints = Vec::new();
        if workloads[owner].replicas == Replicas::Global {
            constraints
                .extend(workloads[owner].constraints.iter().filter(|rule| selects_agents(rule)).cloned());
        }
        workloads[owner].network_owner = Some(owner);

        let workload = &mut workloads[guest];
        let [app, _] = ids(&workload.service.context.stack, owner_name);
        workload.network_owner = Some(owner);
        workload.constraints.extend(constraints);
        // Docker: the name of a guest resolves to nothing.
        workload.aliases.clear();
        workload
            .parameters
            .0
            .retain(|parameter| IGNORED_KEYS.iter().all(|(_, key)| parameter.key.as_str() != *key));
        workload.parameters.add(NetworkOwner::PARAMETER, &NetworkOwner { app, awaits_health }.to_string());
    }
}

/// The index of the service at the end of a guest's chain, and whether one in the chain waits for its health.
fn find_owner(workloads: &[Workload<'_>], guest: usize) -> Option<(usize, bool)> {
    let service = workloads[guest].service;
    let mode = service.node.get("network_mode")?;
    let refuse = |why: &str| {
        service.refuse(mode, &format!("it can't use the network of {why}"));
        None
    };

    let mut chain = vec![guest];
    let mut owner = guest;
    // The loader has refused cycles.
    while let Some(text) =
        workloads[owner].service.node.text("network_mode").filter(|text| text.contains(':'))
    {
        let name = text.strip_prefix("service:");
        let Some(next) = workloads.iter().position(|workload| Some(workload.service.name) == name) else {
            let why =
                "no active service has this name, and other containers may be on any host; use service:NAME";
            return refuse(&format!("{}: {why}", quoted(text)));
        };
        owner = next;
        chain.push(owner);
    }
    if owner == guest {
        return None;
    }

    let name = workloads[owner].service.name;
    if workloads[owner].service.is_job {
        return refuse(&format!("{name}, which runs only to its end"));
    }
    if workloads[guest].replicas == Replicas::Global && workloads[owner].replicas != Replicas::Global {
        return refuse(&format!("{name} on every agent; give both mode: global, or neither"));
    }
    Some((owner, chain.iter().any(|index| awaits_health(workloads[*index].service, name))))
}

fn awaits_health(service: &Service<'_>, dependency: &str) -> bool {
    service.node.find(&["depends_on", dependency, "condition"]).and_then(Node::as_str)
        == Some("service_healthy")
}

/// Reports the keys and routes of a guest that belong to its owner.
fn check_keys(guest: &Workload<'_>, owner: &str) {
    let service = guest.service;
    let given = |key: &str| service.node.get(key).filter(|value| is_set(value));
    for key in OWNER_KEYS {
        if let Some(value) = given(key) {
            service.refuse(value, &format!("it uses the network of {owner}, so set {key} there"));
        }
    }
    for (key, _) in IGNORED_KEYS {
        if let Some(value) = given(key) {
            service.note(value, &format!("{key} has no effect in the network of {owner}"));
        }
    }

    let is_rule = |key: &str| key.starts_with("traefik.http.routers.") && key.ends_with(".rule");
    if is_traefik_enabled(&guest.labels)
        && let Some((_, rule)) = guest.labels.iter().find(|(key, _)| is_rule(&key.to_ascii_lowercase()))
    {
        service.refuse(rule, &format!("it uses the network of {owner}, so move its routing labels there"));
    }
}
