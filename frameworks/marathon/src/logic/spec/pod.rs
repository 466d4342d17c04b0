//! The parts of a definition that only pods have: containers that run together on one agent, and share its network and
//! volumes. They are stored and shown by the API in this form, which is that of Marathon 1.11.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use model::Milli;
use serde::{Deserialize, Serialize};

use super::{
    Command, Environment, Fetch, HealthCheck, LinuxInfo, PersistentVolume, ResourceLimits, SecretName, Spec,
    milli,
};

/// A pod's containers, each of which is a task, and their shared settings.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Pod {
    pub containers: Vec<PodContainer>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<PodVolume>,
    /// Resources of the executor itself.
    pub executor_resources: PodResources,
    /// The containers have one cgroup, so that each may use the resources of the others.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub legacy_shared_cgroups: bool,
    /// The IPC namespace of the executor, which the containers share by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub linux_info: Option<LinuxInfo>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PodContainer {
    /// Its name, unique in the pod.
    pub name: String,
    /// Its command; `None` runs the image's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exec: Option<Exec>,
    pub resources: PodResources,
    /// Limits above the requested resources.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resource_limits: Option<ResourceLimits>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<Endpoint>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<Image>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub environment: Environment,
    /// The user that runs it; `None` uses the pod's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volume_mounts: Vec<VolumeMount>,
    /// Files that are downloaded into its sandbox first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub artifacts: Vec<Fetch>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lifecycle: Option<Lifecycle>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub linux_info: Option<LinuxInfo>,
}

/// Resources of a container, or of a pod's executor.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PodResources {
    #[serde(with = "milli")]
    pub cpus: Milli,
    /// Memory in MB.
    #[serde(with = "milli")]
    pub mem: Milli,
    /// Disk in MB.
    #[serde(with = "milli")]
    pub disk: Milli,
    /// Graphics processors. An executor has none, and no such field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gpus: Option<u32>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Exec {
    pub command: PodCommand,
    /// The arguments begin with the program, in place of the image's entrypoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub override_entrypoint: Option<bool>,
}

/// A command of a container or of its health check.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PodCommand {
    /// A line for the shell.
    Shell(String),
    /// Arguments without a shell.
    Argv(Vec<String>),
}

/// A port of a container. All containers of a pod have the same addresses.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Endpoint {
    /// Its name, unique in the pod.
    pub name: String,
    /// The port in the pod's network: 0 means the same as the host port. `None` in the host's network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container_port: Option<u16>,
    /// The host port: 0 means any, `None` means that the port isn't mapped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host_port: Option<u16>,
    /// Its protocols, such as `tcp` or `http`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub protocol: Vec<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The networks that it applies to; empty means all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub network_names: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Image {
    pub kind: ImageKind,
    /// The reference, such as `nginx:1.27`.
    pub id: String,
    /// Whether the image is pulled even if the agent has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub force_pull: Option<bool>,
    /// The secret with the registry credentials.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pull_config: Option<SecretName>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum ImageKind {
    #[default]
    Docker,
}

/// A directory for the containers of an instance. Without `host` or `persistent` it is created with the instance and
/// removed after it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PodVolume {
    pub name: String,
    /// A path on the host, or a path in the executor's sandbox if it is relative.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub persistent: Option<PersistentVolume>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external: Option<scheduling::ExternalVolume>,
    /// The name of a secret, if this is a file with its value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}

/// A volume's mount point in a container.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VolumeMount {
    pub name: String,
    pub mount_path: String,
    #[serde(default)]
    pub read_only: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Lifecycle {
    /// Time between SIGTERM and SIGKILL.
    #[serde(with = "milli")]
    pub kill_grace_period_seconds: Milli,
}

impl Pod {
    /// Marathon's default resources of the executor.
    pub const EXECUTOR: PodResources = PodResources {
        cpus: Milli::from_millis(100),
        mem: Milli::from_millis(32_000),
        disk: Milli::from_millis(10_000),
        gpus: None,
    };

    /// The total resources of an instance: its executor and all containers.
    pub fn total(&self) -> PodResources {
        let containers = self.containers.iter().map(|container| container.resources);
        containers.fold(self.executor_resources, |sum, resources| PodResources {
            cpus: sum.cpus + resources.cpus,
            mem: sum.mem + resources.mem,
            disk: sum.disk + resources.disk,
            gpus: Some(sum.gpus.unwrap_or_default().saturating_add(resources.gpus.unwrap_or_default())),
        })
    }

    /// The name of the secret that a volume stands for, if any.
    pub fn secret_of(&self, volume: &str) -> Option<&String> {
        self.volumes.iter().find(|defined| defined.name == volume)?.secret.as_ref()
    }

    /// The endpoints of all containers, in their order. An instance has a port for each.
    pub fn endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        self.containers.iter().flat_map(|container| &container.endpoints)
    }

    /// The indexes of a container's endpoints among those of the pod.
    pub fn endpoints_of(&self, container: usize) -> Range<usize> {
        let count = |container: &PodContainer| container.endpoints.len();
        let start = self.containers.iter().take(container).map(count).sum::<usize>();
        start..start + self.containers.get(container).map_or(0, count)
    }
}

impl PodContainer {
    /// The length of its command in bytes.
    pub(in crate::logic) fn exec_length(&self) -> usize {
        self.exec.as_ref().map_or(0, |exec| match &exec.command {
            PodCommand::Shell(line) => line.len(),
            PodCommand::Argv(arguments) => arguments.iter().map(String::len).sum(),
        })
    }
}

impl From<PodCommand> for Command {
    fn from(command: PodCommand) -> Command {
        match command {
            PodCommand::Shell(value) => Command { value, arguments: Vec::new() },
            PodCommand::Argv(arguments) => {
                Command { value: arguments.first().cloned().unwrap_or_default(), arguments }
            }
        }
    }
}

impl From<Command> for PodCommand {
    fn from(Command { value, arguments }: Command) -> PodCommand {
        if arguments.is_empty() { PodCommand::Shell(value) } else { PodCommand::Argv(arguments) }
    }
}

impl Spec {
    pub fn is_pod(&self) -> bool {
        self.pod.is_some()
    }

    /// The containers of a pod's tasks; for an app a single `None`, since it has one task.
    pub fn tasks(&self) -> impl Iterator<Item = Option<&PodContainer>> {
        let app_task = self.pod.is_none().then_some(None);
        app_task.into_iter().chain(self.pod.iter().flat_map(|pod| pod.containers.iter().map(Some)))
    }

    /// The health check of a pod's container, with its index in `health_checks`.
    pub fn check_of(&self, container: &str) -> Option<(usize, &HealthCheck)> {
        let mut checks = self.health_checks.iter().enumerate();
        checks.find(|(_, check)| check.container.as_deref() == Some(container))
    }

    /// The time between SIGTERM and SIGKILL of a task; `None` uses the agent's default.
    pub(crate) fn kill_grace(&self, container: Option<&PodContainer>) -> Option<Duration> {
        let Some(container) = container else {
            return self.task_kill_grace_period_seconds.map(|seconds| Duration::from_secs(seconds.into()));
        };
        let millis = container.lifecycle?.kill_grace_period_seconds.millis();
        Some(Duration::from_millis(u64::try_from(millis).unwrap_or_default()))
    }

    /// The references of its images, which an agent may have to pull.
    pub fn images(&self) -> impl Iterator<Item = &str> {
        let containers = self.pod.iter().flat_map(|pod| &pod.containers);
        let pod_images = containers.filter_map(|container| Some(container.image.as_ref()?.id.as_str()));
        let volumes = self.container.iter().flat_map(|container| &container.volumes);
        let volume_images = volumes.filter_map(|volume| volume.image.as_deref());
        self.docker().map(|docker| docker.image.as_str()).into_iter().chain(pod_images).chain(volume_images)
    }
}
