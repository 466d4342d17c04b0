//! The definition of a Marathon app.

use std::collections::BTreeMap;

use model::image_pull::ImageInfo;
use serde_json::{Number, Value};

use super::field::objects;
use super::{Container, Docker, Field, PodDefinition, Port, ResourceLimits, Scalars};
use crate::Count;

/// Keys that Marathon adds to an app in responses.
pub const APP_STATUS_KEYS: [&str; 12] = [
    "deployments",
    "lastTaskFailure",
    "readinessCheckResults",
    "taskStats",
    "tasks",
    "tasksHealthy",
    "tasksRunning",
    "tasksStaged",
    "tasksStats",
    "tasksUnhealthy",
    "version",
    "versionInfo",
];

objects! {
    struct AppDefinition {
        id: String,
        /// With only this and an id, a request returns the app to that version.
        version: String,
        cmd: String,
        args: Vec<String>,
        /// A value may also be a [`SecretName`].
        env: Scalars,
        instances: Count,
        cpus: Number,
        mem: Number,
        disk: Number,
        gpus: Number,
        resource_limits as "resourceLimits": ResourceLimits,
        container: Container,
        networks: Vec<Network>,
        port_definitions as "portDefinitions": Vec<Port>,
        require_ports as "requirePorts": bool,
        health_checks as "healthChecks": Vec<HealthCheck>,
        constraints: Vec<Vec<String>>,
        dependencies: Vec<String>,
        secrets: BTreeMap<String, SecretSource>,
        labels: Scalars,
        upgrade_strategy as "upgradeStrategy": UpgradeStrategy,
        kill_grace_period as "taskKillGracePeriodSeconds": Number,
        backoff as "backoffSeconds": Number,
        max_launch_delay as "maxLaunchDelaySeconds": Number,
        /// An [`ImageInfo`] by each image's name, or `"pull"`.
        resolved_images as "resolvedImages": BTreeMap<String, Value>,
        /// Only in Marathon's lists, which present a pod as an app.
        pod: PodDefinition,
        /// The format of Marathon 0.x, whose items are plain numbers.
        ports: Vec<Port>,
        /// The format before Marathon 1.5.
        ip_address as "ipAddress": IpAddress,
    }
    struct IpAddress { discovery: Discovery }
    struct Discovery { ports: Vec<Port> }

    /// Only overlay and CNI networks have a name. The networks of a job have no mode.
    struct Network { mode: String, name: String, labels: Scalars }

    struct HealthCheck {
        protocol: String,
        command: CheckCommand,
        path: String,
        port: u16,
        port_index as "portIndex": u16,
        ip_protocol as "ipProtocol": String,
        ignore_http_1xx as "ignoreHttp1xx": bool,
        interval as "intervalSeconds": Number,
        timeout as "timeoutSeconds": Number,
        delay as "delaySeconds": Number,
        grace_period as "gracePeriodSeconds": Number,
        max_failures as "maxConsecutiveFailures": Number,
    }
    /// A line for the shell, or a program if it has arguments.
    struct CheckCommand { value: String, arguments: Vec<String> }

    struct UpgradeStrategy {
        minimum_health_capacity as "minimumHealthCapacity": Number,
        maximum_over_capacity as "maximumOverCapacity": Number,
    }

    /// A path in the secret store.
    struct SecretSource { source: String }
    /// A reference to an entry of `secrets`.
    struct SecretName { secret: String }
}

impl AppDefinition {
    pub fn docker(&self) -> Option<&Docker> {
        self.container.get()?.docker.get()
    }

    pub fn docker_mut(&mut self) -> Option<&mut Docker> {
        self.container.get_mut()?.docker.get_mut()
    }

    /// What the image of this name was resolved to.
    pub fn resolved_image(&self, name: &str) -> Option<ImageInfo> {
        serde_json::from_value(self.resolved_images.get()?.get(name)?.clone()).ok()
    }

    pub fn set_resolved_image(&mut self, name: &str, image: &ImageInfo) {
        self.resolved_images.edit().insert(name.to_owned(), serde_json::json!(image));
    }

    pub fn port_mappings(&self) -> &[Port] {
        self.container.get().map_or(&[], |container| container.port_mappings.items())
    }

    /// The ports in whichever format the definition has them.
    pub fn declared_ports(&self) -> Option<&Vec<Port>> {
        (self.port_definitions.get())
            .or_else(|| self.container.get()?.port_mappings.get())
            .or_else(|| self.docker()?.port_mappings.get())
            .or_else(|| self.ip_address.get()?.discovery.get()?.ports.get())
            .or(self.ports.get())
    }

    /// Removes the ports that only an app in the host's network may have.
    pub fn clear_host_ports(&mut self) {
        self.port_definitions.clear();
        self.require_ports.clear();
    }

    /// Sets the networks, and removes those in older formats.
    pub fn set_networks(&mut self, networks: Vec<Network>) {
        self.ip_address.clear();
        if let Some(docker) = self.docker_mut() {
            docker.network.clear();
        }
        self.networks = networks.into();
    }
}

impl Network {
    pub fn host() -> Network {
        Network { mode: "host".into(), ..Network::default() }
    }

    pub fn bridge() -> Network {
        Network { mode: "container/bridge".into(), ..Network::default() }
    }

    pub fn overlay(name: &str) -> Network {
        Network { mode: "container".into(), name: name.into(), ..Network::default() }
    }

    pub fn is_host(&self) -> bool {
        self.mode.as_str() == "host"
    }

    pub fn is_overlay(&self) -> bool {
        self.mode.as_str() == "container"
    }
}

impl Field<Vec<Network>> {
    pub fn names(&self) -> Vec<String> {
        self.items().iter().filter_map(|network| network.name.get().cloned()).collect()
    }
}

impl HealthCheck {
    /// Removes what the check probes, and keeps its timing.
    pub fn clear_probe(&mut self) {
        self.command.clear();
        self.path.clear();
        self.port.clear();
        self.port_index.clear();
        self.ip_protocol.clear();
        self.ignore_http_1xx.clear();
    }
}

impl CheckCommand {
    pub fn new(value: &str) -> CheckCommand {
        CheckCommand { value: value.into(), ..CheckCommand::default() }
    }
}

impl SecretSource {
    pub fn new(path: &str) -> SecretSource {
        SecretSource { source: path.into(), unknown: None }
    }
}

impl SecretName {
    pub fn new(name: &str) -> SecretName {
        SecretName { secret: name.into(), unknown: None }
    }
}
