//! Reads a job's container: image, networks, volumes and options.

use std::collections::BTreeMap;

use scheduling::ExternalVolume;
use scheduling::json::Field;

use crate::logic::spec::{
    Container, NetworkMode, OverlayNetwork, Parameter, PortMapping, Volume, VolumeMode,
};

/// Reads a container. Chronos: without an image there is none. Here a container of type MESOS with volumes or networks
/// needs no image, because its command would miss them.
pub(super) fn read(field: &Field<'_>) -> Option<Container> {
    if !field.expect_object() {
        return None;
    }
    let image = field.get("image").loose_text().unwrap_or_default().trim().to_owned();
    if image.is_empty() && !needs_no_image(field) {
        return None;
    }

    let kinds = [("DOCKER", true), ("MESOS", false)];
    let networks =
        [("HOST", NetworkMode::Host), ("BRIDGE", NetworkMode::Bridge), ("USER", NetworkMode::Container)];
    let mut container = Container {
        docker: field.get("type").word(&kinds).unwrap_or(true),
        image,
        force_pull_image: field.get("forcePullImage").boolean().unwrap_or(false),
        network: field.get("network").word(&networks).unwrap_or_default(),
        networks: field.get("networkInfos").objects().iter().map(network).collect(),
        volumes: field.get("volumes").objects().iter().filter_map(volume).collect(),
        parameters: field.get("parameters").objects().iter().map(parameter).collect(),
    };

    // Older versions of Chronos have `networkName` instead of `networkInfos`.
    let name = field.get("networkName").loose_text().filter(|name| !name.is_empty());
    if container.networks.is_empty() {
        container.networks.extend(name.map(|name| OverlayNetwork { name, ..OverlayNetwork::default() }));
    }

    if !container.docker && !container.parameters.is_empty() {
        field.refuse_at("/parameters", "only containers of type DOCKER can have parameters");
    }
    Some(container)
}

/// Whether a container may lack an image: it has the type MESOS, and volumes or networks. It then uses the host's files.
fn needs_no_image(field: &Field<'_>) -> bool {
    let kind = field.get("type").loose_text().unwrap_or_default();
    let has = |list: &str| !field.get(list).items().is_empty();
    kind.trim().eq_ignore_ascii_case("MESOS") && (has("volumes") || has("networkInfos"))
}

/// Names and values: a list of objects with `key` and `value`, or one object.
fn pairs(field: &Field<'_>) -> BTreeMap<String, String> {
    if !field.is_list() {
        return field.map();
    }
    field.objects().iter().map(parameter_text).collect()
}

fn parameter_text(item: &Field<'_>) -> (String, String) {
    let text = |name| item.get(name).loose_text().unwrap_or_default();
    (text("key"), text("value"))
}

fn parameter(item: &Field<'_>) -> Parameter {
    let (key, value) = parameter_text(item);
    item.check_docker_option(&key, &value);
    Parameter { key, value }
}

fn network(item: &Field<'_>) -> OverlayNetwork {
    let port = |mapping: &Field<'_>| {
        // Chronos shows them as strings.
        let number = |name| mapping.get(name).whole::<u16>();
        let container_port = number("containerPort");
        if container_port.is_none() {
            mapping.refuse("a port mapping needs a 'containerPort'");
        }
        Some(PortMapping {
            host_port: Some(number("hostPort").unwrap_or(0)),
            container_port: container_port?,
            protocol: mapping.get("protocol").loose_text().unwrap_or_default(),
            ..PortMapping::default()
        })
    };
    OverlayNetwork {
        name: item.get("name").loose_text().unwrap_or_default(),
        labels: pairs(&item.get("labels")),
        port_mappings: item.get("portMappings").objects().iter().filter_map(port).collect(),
    }
}

/// Reads one volume, and records its errors in `item`. `None` without a `containerPath`.
fn volume(item: &Field<'_>) -> Option<Volume> {
    let container_path = item.get("containerPath").filled_text();
    if container_path.is_none() {
        item.refuse("a volume needs a 'containerPath'");
    }
    let host_path = item.get("hostPath").loose_text().filter(|path| !path.is_empty());
    let external = ExternalVolume::read(item);
    let image = item.get("image").loose_text().filter(|name| !name.is_empty());
    if image.is_some() && (host_path.is_some() || external.is_some()) {
        item.refuse("a volume with an 'image' has no 'hostPath' or 'external'");
    }
    Some(Volume {
        host_path,
        external,
        image,
        container_path: container_path?,
        mode: item.get("mode").word(&[("RW", VolumeMode::Rw), ("RO", VolumeMode::Ro)]).unwrap_or_default(),
        ..Volume::default()
    })
}
