//! Lets the ingress stand in for a project's Traefik, if that only reads Docker's labels.
//!
//! The ingress has no settings for a single stack, so Traefik's go into the labels of the other services. Whatever can't be
//! expressed there is an obstacle, since it may be what keeps a service private.

mod routers;
mod settings;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::Path;

use crate::{Location, Map, Node, Problem, Project, Value};
use settings::Settings;

/// Keys with which the container may run something else, or read other settings.
const CUSTOMIZING_KEYS: [&str; 5] = ["build", "entrypoint", "network_mode", "volumes_from", "working_dir"];
/// Traefik: it looks for `traefik.yml` here and in `/`, and ignores its flags if it finds one.
const CONFIGURATION_DIRECTORIES: [&str; 2] = ["/etc/traefik", "/root/.config"];

/// A Traefik service that the ingress replaces.
#[derive(Clone, Debug)]
pub struct StandIn {
    pub service: String,
    pub at: Location,
    /// Tells the user.
    pub remark: String,
    /// Its labels, whose middlewares the other services may use.
    pub(crate) labels: Map,
}

/// Disables the project's Traefik service and adapts the others. If that isn't possible, the translation reports why.
pub fn stand_in(project: &mut Project) {
    let found = project.services.iter().find(|(_, service)| is_traefik(service));
    let Some((name, traefik)) = found.map(|(name, service)| (name.clone(), service.clone())) else { return };

    let mut obstacles = Vec::new();
    let mut settings = Settings::read(&traefik, &mut obstacles);
    check_container(&traefik, &mut obstacles);
    check_clients(project, &name, &mut obstacles);

    let mut labels = Map::new();
    if routers::is_enabled(&traefik, &settings) {
        routers::read_traefiks(&traefik, &mut settings, &mut obstacles);
        labels.extend(traefik.map("labels").map(|(key, value)| (key.to_owned(), value.clone())));
    }

    let mut services = project.services.clone();
    services.remove(&name);
    let mut hidden = Vec::new();
    let mut router_names = BTreeSet::new();
    for (other_name, service) in &mut services {
        if let Some(dependencies) = service.entry_mut("depends_on") {
            dependencies.remove(&name);
        }

        let had_routes = routers::has_any(service);
        let is_reachable = reaches(&traefik, service);
        if routers::is_enabled(service, &settings) {
            routers::check(
                service,
                &format!("{other_name}-{}", project.name),
                &mut router_names,
                &mut obstacles,
            );
        }
        if !routers::adapt(service, &settings, is_reachable) && had_routes {
            hidden.push(other_name.clone());
        }
    }

    if let Some(last) = obstacles.iter().map(|obstacle| &obstacle.at).max().cloned() {
        for obstacle in &mut obstacles {
            obstacle.message = format!("the ingress can't stand in for {name}: {}", obstacle.message);
        }
        // Errors are sorted, and the edits should follow the reasons.
        obstacles.push(last.problem(describe_edits(&name)));
        project.obstacles = obstacles;
        return;
    }

    let remark = describe(&name, &settings, &hidden);
    project.services = services;
    project.disabled.insert(name.clone());
    project.stand_in = Some(StandIn { service: name, at: traefik.at, remark, labels });
}

/// The project as [`stand_in`] leaves it if this Traefik service is active, although its profile isn't. `None` if there is
/// no such service, or another Traefik is active.
pub fn with_inactive(project: &Project, name: &str) -> Option<Project> {
    let traefik = project.inactive_traefiks.get(name)?;
    if project.stand_in.is_some() || project.services.values().any(is_traefik) {
        return None;
    }

    let mut project = project.clone();
    project.services.insert(name.to_owned(), traefik.clone());
    stand_in(&mut project);
    Some(project)
}

/// Whether a host path is the socket of a container engine.
pub(crate) fn is_engine_socket(path: &Path) -> bool {
    path.ends_with("docker.sock") || path.ends_with("podman.sock")
}

/// Without the socket, Traefik runs like any other service.
pub(crate) fn is_traefik(service: &Node) -> bool {
    let image = service.text("image").unwrap_or_default();
    let name = image.rsplit('/').next().and_then(|last| last.split([':', '@']).next());
    let mut sources = service.list("volumes").iter().filter_map(|mount| mount.text("source"));
    name == Some("traefik") && sources.any(|source| is_engine_socket(Path::new(source)))
}

/// Finds the settings that aren't in the flags.
fn check_container(traefik: &Node, obstacles: &mut Vec<Problem>) {
    for key in CUSTOMIZING_KEYS {
        if let Some(node) = traefik.get(key) {
            obstacles.push(node.at.problem(format!("it has the key {key}")));
        }
    }

    for (name, value) in traefik.map("environment") {
        if name.starts_with("TRAEFIK_PROVIDERS") || name.starts_with("TRAEFIK_ENTRYPOINTS") {
            obstacles.push(value.at.problem("it has settings in variables; write them as flags"));
        }
    }

    for mount in ["volumes", "configs", "secrets"].iter().flat_map(|key| traefik.list(key)) {
        let Some(target) = mount.text("target").or(mount.text("source")).map(Path::new) else { continue };
        let is_file =
            matches!(target.extension().and_then(|end| end.to_str()), Some("yml" | "yaml" | "toml"));
        if is_file
            || CONFIGURATION_DIRECTORIES.iter().any(|directory| Path::new(directory).starts_with(target))
        {
            obstacles.push(mount.at.problem("it may read a configuration file from this mount"));
        }
    }
}

/// Finds the signs that Traefik does more than take requests from outside to this project.
fn check_clients(project: &Project, name: &str, obstacles: &mut Vec<Problem>) {
    let traefik = &project.services[name];
    if project.services.len() == 1 {
        obstacles.push(traefik.at.problem("it is the only service, so it serves other projects"));
    }

    for (network, attachment) in traefik.map("networks") {
        if let Some(external) = project.networks.get(network).filter(|network| network.flag("external")) {
            let network = crate::problem::quote(external.text("name").unwrap_or(network));
            let why = format!("it may serve other projects on the external network {network}");
            obstacles.push(attachment.at.problem(why));
        }
        if !attachment.list("aliases").is_empty() {
            obstacles.push(attachment.at.problem("other services may call it by its aliases"));
        }
    }

    let hosts = [name, traefik.text("container_name").unwrap_or(name)];
    for (client, service) in project.services.iter().filter(|(client, _)| *client != name) {
        let is_link = |link: &&Node| link.as_str().and_then(|link| link.split(':').next()) == Some(name);
        let values = service.map("environment").map(|(_, value)| value).chain(service.list("command"));
        let addresses = values.filter(|value| has_address(value.as_str().unwrap_or_default(), hosts));
        for node in service.list("links").iter().filter(is_link).chain(addresses) {
            obstacles.push(
                node.at.problem(format!("{client} calls it by name; call the services behind it instead")),
            );
        }
    }
}

/// Whether a text has `//HOST`, `HOST:80` or `HOST:443`.
fn has_address(text: &str, hosts: [&str; 2]) -> bool {
    let is_separator = |c: char| !c.is_alphanumeric() && !"-_.:".contains(c);
    let in_urls = text.split("//").skip(1).filter_map(|rest| rest.split(is_separator).next());
    let with_ports =
        text.split(is_separator).filter_map(|word| word.strip_suffix(":80").or(word.strip_suffix(":443")));
    in_urls.chain(with_ports).any(|host| hosts.contains(&host))
}

/// Traefik: it needs a common network, or `host.docker.internal` for a service on the host's network.
fn reaches(traefik: &Node, service: &Node) -> bool {
    if service.text("network_mode") == Some("host") {
        return !traefik.list("extra_hosts").is_empty();
    }
    let networks = traefik.get("networks");
    service.map("networks").any(|(name, _)| networks.is_some_and(|networks| networks.entry(name).is_some()))
}

fn describe(name: &str, settings: &Settings, hidden: &[String]) -> String {
    let mut remark = format!("the ingress stands in for the Traefik service {name}");
    if settings.has_dashboard {
        remark += ", without its dashboard";
    }
    if settings.orders_certificates {
        remark += "; it orders certificates if the servers have --acme_directory";
    }
    if !hidden.is_empty() {
        remark += &format!("; as with Traefik, no route leads to {}", hidden.join(", "));
    }
    remark
}

fn describe_edits(name: &str) -> String {
    format!(
        "to use the ingress anyway, delete the service {name} and any depends_on that names it; define its \
         middlewares in the labels of the services that need them; label each service that must not be public with \
         traefik.enable=false; and give routers entrypoints=websecure to redirect them to HTTPS"
    )
}

/// Go's booleans.
fn parse_switch(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

/// Removes the labels whose keys, in lower case, match.
fn remove_labels(owner: &mut Node, matches: impl Fn(&str) -> bool) {
    if let Some(Node { value: Value::Map(labels), .. }) = owner.entry_mut("labels") {
        labels.retain(|key, _| !matches(&key.to_ascii_lowercase()));
    }
}
