//! The environment variables that Marathon sets for tasks.

use std::collections::BTreeMap;

use scheduling::has_port_variables;
use scheduling::milli::decimal;

use crate::logic::spec::{Endpoint, Pod, PodContainer, plain_variables};
use crate::logic::{InstanceId, Launch};

pub(super) struct Port<'a> {
    /// The port for clients: that of the host, or the container's if it isn't mapped.
    pub number: u16,
    pub container: u16,
    /// The port that the app requested; 0 for any.
    pub requested: u16,
    pub on_host: bool,
    /// The app requested no host port. It has one for VIPs and the gateway, which its tasks don't see.
    pub is_hidden: bool,
    pub name: Option<&'a String>,
    pub protocols: Vec<&'a str>,
    pub labels: &'a BTreeMap<String, String>,
    /// The networks that it applies to; empty means all.
    pub networks: &'a [String],
}

impl Port<'_> {
    /// The host port that the task sees.
    fn host_port(&self) -> Option<u16> {
        (self.on_host && !self.is_hidden).then_some(self.number)
    }

    /// The port for clients, as the task sees it.
    fn shown(&self) -> u16 {
        self.host_port().unwrap_or(self.container)
    }
}

/// The ports of an instance, one for each port definition, mapping or endpoint.
pub(super) fn ports(launch: &Launch) -> Vec<Port<'_>> {
    let spec = &*launch.spec;
    let host_port_at = |i: usize| launch.instance.ports.get(i).copied().unwrap_or_default();

    let definitions = spec.port_definitions.iter().flatten().enumerate().map(|(i, definition)| Port {
        number: host_port_at(i),
        container: host_port_at(i),
        requested: definition.port,
        on_host: true,
        is_hidden: false,
        name: definition.name.as_ref(),
        protocols: definition.protocol.split(',').collect(),
        labels: &definition.labels,
        networks: &[],
    });

    let mappings = spec.port_mappings().iter().enumerate().map(|(i, mapping)| {
        let container = container_port(&launch.id, i, mapping.container_port, host_port_at(i));
        let on_host = host_port_at(i) > 0;
        Port {
            number: if on_host { host_port_at(i) } else { container },
            container,
            requested: mapping.container_port,
            on_host,
            is_hidden: mapping.host_port.is_none(),
            name: mapping.name.as_ref(),
            protocols: mapping.protocol.split(',').collect(),
            labels: &mapping.labels,
            networks: &mapping.network_names,
        }
    });

    let endpoints = spec.pod.iter().flat_map(Pod::endpoints).enumerate();
    let endpoints = endpoints.map(|(i, endpoint)| endpoint_port(launch, i, endpoint, host_port_at(i)));
    definitions.chain(mappings).chain(endpoints).collect()
}

/// The port of a pod's endpoint. `assigned_host_port` is 0 if it has none. In the host's network, the container port is
/// the host port.
fn endpoint_port<'a>(launch: &Launch, i: usize, endpoint: &'a Endpoint, assigned_host_port: u16) -> Port<'a> {
    let requested = endpoint.container_port.unwrap_or_default();
    let is_mapped = !launch.spec.is_on_host_network();
    let container = if is_mapped {
        container_port(&launch.id, i, requested, assigned_host_port)
    } else {
        assigned_host_port
    };
    let on_host = assigned_host_port > 0;
    let protocols = endpoint.protocol.iter().map(String::as_str);
    Port {
        number: if on_host { assigned_host_port } else { container },
        container,
        requested,
        on_host,
        is_hidden: endpoint.host_port.is_none(),
        name: Some(&endpoint.name),
        // Mesos: the protocol defaults to TCP.
        protocols: if endpoint.protocol.is_empty() { vec!["tcp"] } else { protocols.collect() },
        labels: &endpoint.labels,
        networks: &endpoint.network_names,
    }
}

/// Marathon: 0 means the host port, or without one any unreserved port. That one is derived from the instance's id, so
/// it needs no record.
fn container_port(id: &InstanceId, i: usize, requested: u16, host_port: u16) -> u16 {
    match (requested, host_port) {
        (0, 0) => {
            let seed = id.uuid.to_string().bytes().fold(i, |sum, byte| sum * 31 % 60_000 + usize::from(byte));
            u16::try_from(1025 + seed % 60_000).unwrap_or(1025)
        }
        (0, port) | (port, _) => port,
    }
}

/// All variables of an app's task. The user's take precedence over Marathon's, and the app's `env` over
/// `option_variables`, those in its `docker run` options.
pub(super) fn variables(
    launch: &Launch,
    option_variables: Vec<(String, String)>,
) -> BTreeMap<String, String> {
    let Launch { id, instance, spec, settings, enforces_role, .. } = launch;
    let mut environment: BTreeMap<String, String> = BTreeMap::new();
    let mut set = |name: &str, value: String| drop(environment.insert(name.to_owned(), value));
    set("MESOS_TASK_ID", id.to_string());
    set("MARATHON_APP_ID", id.app.to_string());
    set("MARATHON_APP_VERSION", instance.config.to_string());
    set("MARATHON_APP_RESOURCE_CPUS", decimal(spec.cpus));
    set("MARATHON_APP_RESOURCE_MEM", decimal(spec.mem));
    set("MARATHON_APP_RESOURCE_DISK", decimal(spec.disk));
    set("MARATHON_APP_RESOURCE_GPUS", spec.gpus.to_string());
    if let Some(docker) = spec.docker() {
        set("MARATHON_APP_DOCKER_IMAGE", docker.image.clone());
    }
    set("MARATHON_APP_ENFORCE_GROUP_ROLE", if *enforces_role { "TRUE" } else { "FALSE" }.to_owned());

    environment.extend(label_variables(&spec.labels));
    if has_port_variables(&spec.labels) {
        let host = ("HOST".to_owned(), instance.agent.host.clone());
        let placed = port_variables(&ports(launch)).into_iter().chain([host]);
        let prefix = settings.env_vars_prefix.as_deref().unwrap_or_default();
        environment.extend(placed.map(|(name, value)| (format!("{prefix}{name}"), value)));
    }

    environment.extend(option_variables);
    environment.extend(plain_variables(&spec.env));
    environment
}

/// All variables of a task of a pod. Marathon: in pods, the built-in variables take precedence over the user's.
pub(super) fn container_variables(
    launch: &Launch,
    container: &PodContainer,
    ports: &[Port<'_>],
) -> BTreeMap<String, String> {
    let Launch { id, instance, spec, settings, enforces_role, .. } = launch;
    let mut environment: BTreeMap<_, _> =
        plain_variables(&spec.env).chain(plain_variables(&container.environment)).collect();

    let resources = &container.resources;
    let container_variables = [
        ("MESOS_TASK_ID", id.task_id_of(Some(&container.name)).as_str().to_owned()),
        ("MESOS_EXECUTOR_ID", id.executor_id()),
        ("MARATHON_APP_ID", id.app.to_string()),
        ("MARATHON_APP_VERSION", instance.config.to_string()),
        ("MARATHON_APP_ENFORCE_GROUP_ROLE", if *enforces_role { "TRUE" } else { "FALSE" }.to_owned()),
        ("MARATHON_CONTAINER_ID", container.name.clone()),
        ("MARATHON_CONTAINER_RESOURCE_CPUS", decimal(resources.cpus)),
        ("MARATHON_CONTAINER_RESOURCE_MEM", decimal(resources.mem)),
        ("MARATHON_CONTAINER_RESOURCE_DISK", decimal(resources.disk)),
        ("MARATHON_CONTAINER_RESOURCE_GPUS", resources.gpus.unwrap_or_default().to_string()),
    ];
    environment.extend(container_variables.map(|(name, value)| (name.to_owned(), value)));
    if has_port_variables(&spec.labels) {
        environment.insert("HOST".to_owned(), instance.agent.host.clone());
    }

    let mut labels = spec.labels.clone();
    labels.extend(container.labels.clone());
    environment.extend(label_variables(&labels));

    let prefix = settings.env_vars_prefix.as_deref().unwrap_or_default();
    environment
        .extend(endpoint_variables(ports).map(|(name, port)| (format!("{prefix}{name}"), port.to_string())));
    environment
}

/// The ports of all endpoints of a pod: the one to listen on, that of the host, and that in the pod's network.
fn endpoint_variables(ports: &[Port<'_>]) -> impl Iterator<Item = (String, u16)> {
    ports.iter().flat_map(|port| {
        let name = port.name.map(|name| variable_name(name)).unwrap_or_default();
        let in_container = [("ENDPOINT", port.container), ("EP_CONTAINER", port.container)];
        let on_host = port.host_port().map(|number| ("EP_HOST", number));
        let kinds: Vec<(&str, u16)> = in_container.into_iter().chain(on_host).collect();
        kinds.into_iter().map(move |(kind, port)| (format!("{kind}_{name}"), port))
    })
}

/// Marathon: labels with longer keys or values are left out.
const MAX_LABEL_KEY: usize = 493;
const MAX_LABEL_VALUE: usize = 512;

/// Placeholder for a run of invalid characters, until all are replaced: an underscore in the text isn't part of the
/// run.
const PLACEHOLDER: char = ' ';

/// Variables for the labels. In names, each run of characters other than letters, digits and underscores becomes one
/// underscore.
fn label_variables(labels: &BTreeMap<String, String>) -> Vec<(String, String)> {
    // Lengths count UTF-16 units, as Java's strings do.
    let length = |text: &str| text.encode_utf16().count();
    let is_short =
        |(key, value): &(&String, &String)| length(key) < MAX_LABEL_KEY && length(value) < MAX_LABEL_VALUE;
    let by_name: BTreeMap<String, &String> =
        labels.iter().filter(is_short).map(|(key, value)| (variable_name(key), value)).collect();
    let names: Vec<&str> = by_name.keys().map(String::as_str).collect();
    let name_list = ("MARATHON_APP_LABELS".to_owned(), names.join(" "));
    let values =
        by_name.iter().map(|(name, value)| (format!("MARATHON_APP_LABEL_{name}"), String::clone(value)));
    std::iter::once(name_list).chain(values).collect()
}

/// Converts to upper case, and replaces each run of characters other than letters, digits and `_` by one `_`.
fn variable_name(text: &str) -> String {
    let mut name = String::new();
    for c in text.chars() {
        if c.is_ascii_alphanumeric() || c == '_' {
            name.push(c.to_ascii_uppercase());
        } else if !name.ends_with(PLACEHOLDER) {
            name.push(PLACEHOLDER);
        }
    }
    name.replace(PLACEHOLDER, "_")
}

/// Marathon's `PORT0`, `PORT_<number>`, `PORT_<NAME>`, `PORT` and `PORTS`.
fn port_variables(ports: &[Port<'_>]) -> Vec<(String, String)> {
    if ports.is_empty() {
        return Vec::new();
    }

    let mut variables = Vec::new();
    for (i, port) in ports.iter().enumerate() {
        let number = port.shown().to_string();
        let requested = if port.requested == 0 { port.shown() } else { port.requested };
        variables.push((format!("PORT{i}"), number.clone()));
        variables.push((format!("PORT_{requested}"), number.clone()));
        if let Some(name) = port.name {
            let name = name.to_uppercase();
            // Marathon keeps dashes, but shells can't read such variables.
            variables.push((format!("PORT_{}", name.replace('-', "_")), number.clone()));
            variables.push((format!("PORT_{name}"), number));
        }
    }

    // Marathon: host ports come first, then ports that were chosen in the container. Container ports that the app
    // requested aren't listed.
    let chosen = ports.iter().filter(|port| port.host_port().is_none() && port.requested == 0);
    let on_host = ports.iter().filter(|port| port.host_port().is_some());
    let listed: Vec<String> = on_host.chain(chosen).map(|port| port.shown().to_string()).collect();
    variables.extend(listed.first().map(|first| ("PORT".to_owned(), first.clone())));
    variables.push(("PORTS".to_owned(), listed.join(",")));
    variables
}
