//! Converts launches of apps to Mesos' `TaskInfo`.

use std::collections::BTreeMap;

use api::labels::DEFINITION_LABEL;
use model::endpoints::{READINESS_GATE, STAND_IN_LABEL};
use model::services::{ONE_HOST_LABEL, SOLE_INSTANCE_LABEL};
use routing::claims::{ADDED_LABEL, CREATED_LABEL};
use scheduling::container::split_parameters;
use scheduling::task_labels;
use sdk::launch::{Command, TaskDescription, labels};
use wire::v1;
use wire::v1::discovery_info::Visibility;
use wire::v1::health_check::{HttpCheckInfo, TcpCheckInfo, Type as CheckType};

use super::container::{container, number_replica, port_labels};
use super::environment::{Port, ports, variables};
use crate::logic::Launch;
use crate::logic::spec::{Fetch, HealthCheck, HealthProtocol, IpProtocol, Parameter};

/// Maximum number of routes in [`ADDED_LABEL`]. To a gateway that starts, further ones are as old as the app.
const MAX_ADDED_ROUTES: usize = 100;

pub fn task_info(launch: &Launch) -> v1::TaskInfo {
    let Launch { id, instance, spec, resources, .. } = launch;
    let (ports, docker) = (ports(launch), spec.docker());
    let image = docker.map(|docker| launch.spec.launched_image(&docker.image, docker.force_pull_image));
    let parameters = docker.into_iter().flat_map(|docker| &docker.parameters);
    let (mut options, agent_parameters) = split_parameters(parameters.map(Parameter::as_pair), &spec.labels);
    let environment = variables(launch, std::mem::take(&mut options.env));

    // Mesos: a task has only one health check, so it gets the first that the agent can run.
    let checks = spec.health_checks.iter().enumerate();
    let mut by_agent = checks.filter(|(i, _)| instance.is_checked_by_agent(spec, *i)).map(|(_, check)| check);
    let check = by_agent.find(|check| spec.has_port_of(check));

    let task = TaskDescription {
        id: id.to_string(),
        name: id.app.task_name(),
        command: match &spec.cmd {
            Some(line) => Command::Shell(line.clone()),
            None if docker.is_some() => Command::Arguments(spec.args.clone()),
            None => Command::Program(spec.args.clone()),
        },
        pull: image.as_ref().is_some_and(|(_, force)| *force),
        image: image.map(|(name, _)| name),
        environment: environment.into_iter().collect(),
        user: spec.user.clone(),
        limits: spec.resource_limits.unwrap_or_default().to_wire(),
        kill_grace: spec.kill_grace(None),
        uris: spec.fetch.iter().map(Fetch::to_wire).collect(),
        options,
        container: container(launch, &ports, agent_parameters),
        labels: app_labels(launch),
        health_check: check.map(|check| health_check(check, &ports)),
        discovery: Some(discovery(launch, &ports)),
        ..TaskDescription::default()
    };

    let mut task = task.into_task_info(&(&instance.agent.id).into(), resources);
    spec.secret_uses(None).iter().for_each(|secret| secret.add_to(&mut task));
    if let Some((container, replica)) = task.container.as_mut().zip(instance.replica)
        && spec.is_numbered()
    {
        number_replica(container, launch, replica);
    }
    task
}

/// The labels of an app's task: the user's, and those that Marathon adds for the gateway, the agent and the master.
fn app_labels(launch: &Launch) -> Vec<(String, String)> {
    let mut labels = routed_labels(launch, &launch.spec.labels_with_service_ports());
    let volumes = launch.spec.container.iter().flat_map(|container| &container.volumes);
    labels.extend(volumes.filter_map(|volume| Some(volume.file_mode?.label(&volume.container_path))));
    labels.extend(launch.volume_label.clone());
    labels.push(definition_label(launch));
    if let Some(replica) = &launch.replica {
        let label = replica.to_label();
        labels.push((label.key, label.value.unwrap_or_default()));
    }
    labels.extend(port_labels(launch));
    if !launch.has_peers && launch.spec.labels.contains_key(ONE_HOST_LABEL) {
        labels.push((SOLE_INSTANCE_LABEL.to_owned(), "true".to_owned()));
    }
    // Nothing would ever open a gate that the definition sets, or stop such a stand-in.
    labels.retain(|(key, _)| key != READINESS_GATE && key != STAND_IN_LABEL);
    labels.extend(launch.instance.stand_in.map(|kind| (STAND_IN_LABEL.to_owned(), kind.as_str().to_owned())));
    if launch.instance.has_readiness_gate(&launch.spec) {
        labels.push((READINESS_GATE.to_owned(), "true".to_owned()));
    }
    labels
}

/// The labels of a task for those of its definition. With routes, it gets the times that the gateway ranks them by.
pub(super) fn routed_labels(launch: &Launch, defined: &BTreeMap<String, String>) -> Vec<(String, String)> {
    let mut labels = task_labels(defined, launch.id.app.as_str());
    if !routing::labels::has_any(defined) && !routing::default_route::is_requested(defined) {
        return labels;
    }

    labels.retain(|(key, _)| key != CREATED_LABEL && key != ADDED_LABEL);
    labels.push((CREATED_LABEL.to_owned(), launch.first_version.to_string()));
    if !launch.added_routes.is_empty() {
        let added = launch.added_routes.iter().take(MAX_ADDED_ROUTES);
        let times: serde_json::Value =
            added.map(|(route, since)| (route.to_string(), since.to_string())).collect();
        labels.push((ADDED_LABEL.to_owned(), times.to_string()));
    }
    labels
}

/// The label by which a restored scheduler recognizes the definition of a task.
pub(super) fn definition_label(launch: &Launch) -> (String, String) {
    (DEFINITION_LABEL.to_owned(), launch.first_config.to_string())
}

/// Discovery information, by which Mesos-DNS and load balancers find these ports of the instance.
pub(super) fn discovery(launch: &Launch, ports: &[Port<'_>]) -> v1::DiscoveryInfo {
    let first_network = launch.spec.networks.iter().find_map(|network| network.name.as_ref());
    let containers = launch.spec.pod.iter().flat_map(|pod| &pod.containers);
    let mut keys = launch.spec.labels.keys().chain(containers.flat_map(|container| container.labels.keys()));
    // Traefik's labels name ports by their number in the container.
    let names_container_ports = keys.any(|key| key.starts_with("traefik."));

    let port = |port: &Port<'_>, protocol: &str| {
        // Marathon's clients need the network to find the address.
        let network = port.networks.first().or(first_network);
        let mut port_labels = port.labels.clone();
        let scope = if port.on_host { "host" } else { "container" };
        port_labels.insert("network-scope".to_owned(), scope.to_owned());
        if !port.on_host
            && let Some(name) = network
        {
            port_labels.insert("network-name".to_owned(), name.clone());
        }
        if names_container_ports {
            port_labels.insert("container-port".to_owned(), port.container.to_string());
        }

        v1::Port {
            number: port.number.into(),
            name: port.name.cloned(),
            protocol: Some(protocol.to_owned()),
            labels: labels(port_labels),
            ..v1::Port::default()
        }
    };

    let ports = ports
        .iter()
        .flat_map(|task_port| task_port.protocols.iter().map(|protocol| port(task_port, protocol)));
    v1::DiscoveryInfo {
        visibility: Visibility::Framework.into(),
        name: Some(launch.id.app.task_name()),
        ports: Some(v1::Ports { ports: ports.collect() }),
        ..v1::DiscoveryInfo::default()
    }
}

/// A health check that the agent runs. Mesos: it checks the port in the container.
#[allow(clippy::cast_precision_loss)]
pub(super) fn health_check(check: &HealthCheck, ports: &[Port<'_>]) -> v1::HealthCheck {
    let indexed_port =
        check.port_index.and_then(|index| ports.get(index as usize)).map(|port| port.container);
    let port: u32 = check.port.or(indexed_port).unwrap_or_default().into();
    let protocol = check.ip_protocol.map(|protocol| match protocol {
        IpProtocol::V4 => v1::network_info::Protocol::IPv4.into(),
        IpProtocol::V6 => v1::network_info::Protocol::IPv6.into(),
    });

    // 0 means the first failure in Mesos, and never in Marathon.
    let failures =
        if check.max_consecutive_failures == 0 { u32::MAX } else { check.max_consecutive_failures };
    // Marathon's own checks start without a delay, so the delay of delegated checks is capped.
    let is_delegated = !check.protocol.is_run_by_agent();
    let delay =
        if is_delegated { check.delay_seconds.min(check.interval_seconds) } else { check.delay_seconds };
    let mut info = v1::HealthCheck {
        delay_seconds: Some(delay as f64),
        interval_seconds: Some(check.interval_seconds as f64),
        timeout_seconds: Some(check.timeout_seconds as f64),
        consecutive_failures: Some(failures),
        grace_period_seconds: Some(check.grace_period_seconds as f64),
        ..v1::HealthCheck::default()
    };

    match check.protocol {
        HealthProtocol::Command => {
            info.set_type(CheckType::Command);
            info.command = check.command.as_ref().map(|command| v1::CommandInfo {
                shell: Some(command.arguments.is_empty()),
                value: Some(command.value.clone()),
                arguments: command.arguments.clone(),
                ..v1::CommandInfo::default()
            });
        }
        HealthProtocol::Tcp | HealthProtocol::MesosTcp => {
            info.set_type(CheckType::Tcp);
            info.tcp = Some(TcpCheckInfo { protocol, port });
        }
        scheme => {
            let is_tls = matches!(scheme, HealthProtocol::Https | HealthProtocol::MesosHttps);
            info.set_type(CheckType::Http);
            info.http = Some(HttpCheckInfo {
                protocol,
                scheme: Some(if is_tls { "https" } else { "http" }.to_owned()),
                port,
                path: check
                    .path
                    .as_ref()
                    .map(|path| if path.starts_with('/') { path.clone() } else { format!("/{path}") }),
                statuses: Vec::new(),
            });
        }
    }
    info
}
