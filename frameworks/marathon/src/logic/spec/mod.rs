//! The definition of an app or a pod, independent of the format in which it was sent. Apps are stored and shown by the
//! API in this form, which is that of Marathon 1.5.

mod checks;
mod claims;
mod constraint;
mod container;
mod exposure;
mod images;
mod linux_info;
mod masking;
mod networks;
mod numbers;
mod options;
mod pod;
mod routed_ports;
mod secrets;
mod shared;
mod strategy;
mod task_mounts;
mod volumes;

use std::collections::BTreeMap;

use api::PathId;
use model::Milli;
pub(crate) use scheduling::milli;
use serde::{Deserialize, Serialize};

pub use api::Count;
pub use api::labels::INSTANCES_LABEL;
pub use checks::{Command, HealthCheck, HealthProtocol, ReadinessCheck};
pub use constraint::{BadConstraint, Constraint, Operator};
pub use container::{
    Container, ContainerType, Docker, Fetch, IpProtocol, Network, NetworkMode, Parameter, PortDefinition,
    PortMapping, Volume, VolumeMode,
};
pub use exposure::AssignedPorts;
pub(crate) use exposure::exposes;
pub use images::{Pins, WantedImage};
pub use linux_info::{IpcInfo, IpcMode, LinuxInfo, Seccomp};
pub(crate) use networks::{BRIDGE_NAME, IP_ADDRESS};
pub use numbers::Share;
pub(crate) use options::{MAX_DRAIN_DELAY, MAX_READY_DELAY};
pub use options::{OnFailure, Options};
pub use pod::{
    Endpoint, Exec, Image, ImageKind, Lifecycle, Pod, PodCommand, PodContainer, PodResources, PodVolume,
    VolumeMount,
};
pub use scheduling::ResourceLimits;
pub use secrets::{EnvValue, Environment, SecretName, SecretSource, plain_variables};
pub use shared::SharedSpec;
pub use strategy::{KillSelection, UnreachableStrategy, UpgradeStrategy};
pub use volumes::{DiskType, PersistentVolume, PersistentVolumes};

/// The definition of an app or a pod without its number of instances. It never changes: a changed app gets a new one,
/// see [`SharedSpec`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Spec {
    /// A shell command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cmd: Option<String>,
    /// A program with its arguments, or arguments for the image's entrypoint.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    /// The user that runs the task; `None` uses the framework's default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    pub env: Environment,
    /// The secrets that variables, volumes and images may name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, SecretSource>,
    /// CPUs of an instance; for a pod, the sum of all containers.
    #[serde(with = "milli")]
    pub cpus: Milli,
    /// Memory in MB.
    #[serde(with = "milli")]
    pub mem: Milli,
    /// Disk in MB.
    #[serde(with = "milli")]
    pub disk: Milli,
    pub gpus: u32,
    /// Empty or `//cmd`: other executors are not supported.
    pub executor: String,
    pub constraints: Vec<Constraint>,
    /// Files that are downloaded into the sandbox first.
    pub fetch: Vec<Fetch>,
    /// Ports in the host's network; `None` in other networks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port_definitions: Option<Vec<PortDefinition>>,
    /// Whether the ports of `port_definitions` are also the host ports.
    pub require_ports: bool,
    /// Its networks. A pod without any is in the host's.
    pub networks: Vec<Network>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container: Option<Container>,
    /// The containers of a pod; `None` for an app.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod: Option<Pod>,
    /// The launch delay after the first failure.
    #[serde(with = "milli")]
    pub backoff_seconds: Milli,
    /// The factor by which each further failure lengthens the delay.
    #[serde(with = "milli")]
    pub backoff_factor: Milli,
    #[serde(with = "milli")]
    pub max_launch_delay_seconds: Milli,
    pub upgrade_strategy: UpgradeStrategy,
    /// The health checks of an app, or of a pod's containers.
    pub health_checks: Vec<HealthCheck>,
    /// Checks whether an instance is ready. They only run during a deployment.
    pub readiness_checks: Vec<ReadinessCheck>,
    /// Apps and groups that must run first.
    pub dependencies: Vec<PathId>,
    pub labels: BTreeMap<String, String>,
    /// The roles whose resources it may use; `None` means `*` and the framework's own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accepted_resource_roles: Option<Vec<String>>,
    /// The role that gets the resources, if the user named it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    pub kill_selection: KillSelection,
    pub unreachable_strategy: UnreachableStrategy,
    /// Time between SIGTERM and SIGKILL; `None` uses the agent's default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_kill_grace_period_seconds: Option<u32>,
    /// Limits above the requested resources.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resource_limits: Option<ResourceLimits>,
    /// What its image names referred to. Stored, but not shown: strict clients fail on unknown keys.
    #[serde(rename = "resolvedImages", skip_serializing_if = "Pins::is_empty")]
    pub pins: Pins,
    /// Stored, but not shown either.
    #[serde(skip_serializing_if = "AssignedPorts::is_empty")]
    pub assigned_ports: AssignedPorts,
}

impl Default for Spec {
    /// Marathon's defaults.
    fn default() -> Spec {
        Spec {
            cmd: None,
            args: Vec::new(),
            user: None,
            env: BTreeMap::new(),
            secrets: BTreeMap::new(),
            cpus: Milli::from_millis(1000),
            mem: Milli::from_millis(128_000),
            disk: Milli::ZERO,
            gpus: 0,
            executor: String::new(),
            constraints: Vec::new(),
            fetch: Vec::new(),
            port_definitions: None,
            require_ports: false,
            networks: vec![Network::host()],
            container: None,
            pod: None,
            backoff_seconds: Milli::from_millis(1000),
            backoff_factor: Milli::from_millis(1150),
            max_launch_delay_seconds: Milli::from_millis(300_000),
            upgrade_strategy: UpgradeStrategy::default(),
            health_checks: Vec::new(),
            readiness_checks: Vec::new(),
            dependencies: Vec::new(),
            labels: BTreeMap::new(),
            accepted_resource_roles: None,
            role: None,
            kill_selection: KillSelection::default(),
            unreachable_strategy: UnreachableStrategy::default(),
            task_kill_grace_period_seconds: None,
            resource_limits: None,
            pins: Pins::default(),
            assigned_ports: AssignedPorts::default(),
        }
    }
}

impl Spec {
    pub fn is_on_host_network(&self) -> bool {
        self.networks.iter().all(|network| network.mode == NetworkMode::Host)
    }

    /// Whether the definition forbids two instances at the same time.
    pub fn is_single_instance(&self) -> bool {
        self.labels
            .get("MARATHON_SINGLE_INSTANCE_APP")
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// The image with its options, if the app has one.
    pub fn docker(&self) -> Option<&Docker> {
        self.container.as_ref()?.docker.as_ref()
    }

    /// The names of its ports, one for each port definition or mapping.
    pub(crate) fn port_names(&self) -> impl Iterator<Item = Option<&String>> {
        let definitions = self.port_definitions.iter().flatten().map(|definition| definition.name.as_ref());
        definitions.chain(self.port_mappings().iter().map(|mapping| mapping.name.as_ref()))
    }

    /// The options in the labels, which were validated when the app was accepted.
    pub(super) fn options(&self) -> Options {
        Options::read(&self.labels).unwrap_or_default()
    }

    /// Whether `tepui apply` made it from a Compose service.
    pub(super) fn is_compose_service(&self) -> bool {
        self.labels.contains_key(api::labels::STACK_FORMAT_LABEL)
    }

    /// Whether clients expect the app to keep running.
    pub(super) fn is_server(&self) -> bool {
        !self.port_mappings().is_empty()
            || self.fixed_ports().next().is_some()
            || self.labels.keys().any(|label| label.starts_with("traefik.http."))
    }

    /// The service ports, by which load balancers identify the app: one for each definition or mapping.
    pub fn service_ports(&self) -> impl Iterator<Item = u16> + '_ {
        let definitions = self.port_definitions.iter().flatten().map(|definition| definition.port);
        definitions.chain(self.port_mappings().iter().map(|mapping| mapping.service_port))
    }

    /// The service ports that are assigned if they are 0. With `require_ports`, port definitions have host ports
    /// instead, where 0 means any port.
    pub(super) fn service_ports_mut(&mut self) -> impl Iterator<Item = &mut u16> {
        let assigned = if self.require_ports { None } else { self.port_definitions.as_mut() };
        let definitions = assigned.into_iter().flatten();
        let mappings =
            self.container.iter_mut().flat_map(|container| container.port_mappings.iter_mut().flatten());
        definitions.map(|d| &mut d.port).chain(mappings.map(|m| &mut m.service_port))
    }

    /// Whether this definition equals an accepted one, ignoring the service ports and the role that Marathon assigns.
    pub(crate) fn repeats(&self, accepted: &Spec) -> bool {
        let mut completed = self.clone();
        for (port, assigned) in completed.service_ports_mut().zip(accepted.service_ports()) {
            if *port == 0 {
                *port = assigned;
            }
        }
        completed.role = completed.role.or_else(|| accepted.role.clone());
        completed == *accepted
    }

    /// Whether the app has the port that a health check needs. Marathon: checks that agents run may name a port that
    /// the app doesn't have.
    pub fn has_port_of(&self, check: &HealthCheck) -> bool {
        let is_there = |index: u32| (index as usize) < self.host_ports().count();
        check.protocol == HealthProtocol::Command
            || check.port.is_some()
            || check.port_index.is_none_or(is_there)
    }

    pub fn port_mappings(&self) -> &[PortMapping] {
        self.container.as_ref().and_then(|container| container.port_mappings.as_deref()).unwrap_or_default()
    }
}
