//! The parts of the master's and agents' responses that commands use. Types shared with the servers are in
//! `model::overview`.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use api::responses::{NameOnly, WithJson};
use coordination::HostPort;
use model::overview::OverlayNetwork;
use model::resources::Ranges;
use security::access::{self, Path, PathPolicy};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value};

use crate::error::{Error, Result};
use crate::text::plain;

api::responses! {
    /// `/slaves`.
    struct AgentList {
        slaves: Vec<Agent>,
        recovered_slaves: Vec<Agent>,
        lost_slaves: Vec<Agent>,
    }
    struct Agent {
        id: String,
        hostname: String,
        port: Option<u16>,
        /// `slave(1)@ip:port`.
        pid: String,
        /// Only set for lost agents, which have no pid.
        address: String,
        problem: String,
        active: bool,
        deactivated: bool,
        drain_info: DrainInfo,
        moving_tasks: bool,
        attributes: BTreeMap<String, Value>,
        resources: ResourceSummary,
        used_resources: ResourceSummary,
        /// The part of that which the master keeps for replicas, and no task uses now.
        used_by_holds: ResourceSummary,
        /// Its parts, for the apps that the user may view.
        holds: Vec<ReplicaHold>,
        unreserved_resources: ResourceSummary,
        reserved_resources: BTreeMap<String, ResourceSummary>,
        /// Only in `/slaves`.
        reserved_resources_full: BTreeMap<String, Vec<ListedResource>>,
        used_resources_full: Vec<ListedResource>,
    }
    struct ReplicaHold { app: String, resources: ResourceSummary }
    struct ListedResource { name: String, role: String, scalar: ListedScalar, reservation: ListedReservation }
    struct ListedScalar { value: f64 }
    struct ListedReservation { labels: Option<Value> }
    struct DrainInfo { state: String }

    /// `/frameworks`, or an agent's `/state`.
    struct FrameworkList { frameworks: Vec<Framework> }
    struct Framework {
        id: String,
        name: String,
        active: bool,
        connected: bool,
        recovered: bool,
        labels: Vec<Label>,
        tasks: Vec<IgnoredAny>,
        executors: Vec<Executor>,
        used_resources: ResourceSummary,
        offered_resources: ResourceSummary,
    }
    struct Executor { id: String, container: String }
    struct Label { key: String, value: String }

    /// `/tasks`.
    struct TaskList { tasks: Vec<Task> }
    struct TaskListWithJson { tasks: Vec<WithJson<Task>> }
    struct Task {
        id: String,
        name: String,
        state: String,
        framework_id: String,
        /// Empty for a command task.
        executor_id: String,
        slave_id: String,
        labels: Vec<Label>,
        resources: ResourceSummary,
        container: Container,
        statuses: Vec<TaskStatus>,
        discovery: Discovery,
    }
    struct Discovery { ports: DiscoveryPorts }
    struct DiscoveryPorts { ports: Vec<DiscoveryPort> }
    struct DiscoveryPort { number: u64, labels: PortLabels }
    struct PortLabels { labels: Vec<Label> }
    struct TaskStatus { state: String, timestamp: Option<f64>, healthy: Option<bool>, labels: Vec<Label>, container_status: ContainerStatus }
    struct ContainerStatus { container_id: ContainerId, network_infos: Vec<NetworkAddresses> }
    struct NetworkAddresses { name: String, ip_addresses: Vec<NetworkAddress> }
    struct NetworkAddress { ip_address: String }
    struct ContainerId { value: String }
    struct Container {
        docker: Network,
        network_infos: Vec<Network>,
        mesos: MesosInfo,
        tty_info: Option<IgnoredAny>,
        volumes: Vec<TaskVolume>,
    }
    struct TaskVolume { container_path: String, image: Image, source: TaskVolumeSource }
    struct TaskVolumeSource { secret: TaskSecret, docker_volume: TaskNamedVolume }
    struct TaskNamedVolume { driver_options: DriverOptions }
    struct DriverOptions { parameter: Vec<DriverOption> }
    struct DriverOption { key: String, value: String }
    struct TaskSecret { reference: NameOnly }
    struct MesosInfo { image: Image }
    struct Image { docker: NameOnly }
    /// A `NetworkInfo`, or a `DockerInfo`, which also names the image.
    struct Network { image: String, port_mappings: Vec<PortMapping> }
    struct PortMapping { host_port: u64, container_port: u64, protocol: String }

    /// `/roles`.
    struct RoleQuotas { roles: Vec<RoleQuota> }
    struct RoleQuota { name: String, quota: Quota }
    struct Quota { limit: ResourceSummary, consumed: ResourceSummary }

    /// `/roles?shares=PATH`: one snapshot of the master.
    struct Capacity { roles: Vec<RoleQuota>, slaves: Vec<Agent>, shares: Vec<WorkloadShare> }
    /// What a workload's tasks and holds take on an agent.
    struct WorkloadShare { path: String, agent_id: String, resources: ResourceSummary }

    /// `/access/may`: the caller's permissions, and the decision about an action if the query names one.
    struct Permissions {
        name: Option<String>,
        roles: Option<Vec<(access::Role, Path)>>,
        default_paths: Option<Vec<Path>>,
        policy: Option<PathPolicy>,
        allowed: bool,
        reason: Option<String>,
    }
    struct NewToken { token: String }

    struct NetworkList { networks: Vec<WithJson<OverlayNetwork>> }
    /// `/virtual_addresses`.
    struct Vips { range: String }

    struct ClaimList { claims: Vec<ClaimRow> }
    struct ClaimRow { name: String, path: String, source: String }

    struct SecretList { secrets: Vec<SecretRow> }
    struct SecretRow {
        path: String,
        changed: Option<f64>,
        changed_by: String,
        key_id: String,
        locked: bool,
        problem: Option<String>,
    }

    /// An agent's `/flags`.
    struct AgentFlags { flags: AgentSettings }
    struct AgentSettings {
        docker_store_dir: Option<PathBuf>,
        work_dir: Option<PathBuf>,
        host_path_volume_dirs: String,
        host_access: String,
        dns: String,
        default_container_dns: String,
    }

    /// An entry of an agent's `/monitor/statistics` or `/containers`. `source` is the task's id. Disk and processes need
    /// `footprint=true`.
    struct ExecutorUsage {
        framework_id: String,
        source: String,
        statistics: Statistics,
        tepui_pressure: BTreeMap<String, Pressure>,
        tepui_disk_bytes: Option<u64>,
        tepui_processes: Option<u64>,
        status: ContainerStatus,
    }
    /// Pressure stall information: percentage of time in which tasks waited for a resource.
    struct Pressure { some: PressureLine }
    struct PressureLine { avg10: f64, avg60: f64, avg300: f64 }
    struct Statistics {
        timestamp: Option<f64>,
        cpus_user_time_secs: Option<f64>,
        cpus_system_time_secs: f64,
        mem_rss_bytes: Option<u64>,
        mem_total_bytes: Option<u64>,
        mem_limit_bytes: Option<u64>,
        cpus_limit: Option<f64>,
        disk_used_bytes: Option<f64>,
    }

    /// A row of `/files/browse`.
    struct File { path: String, size: f64, mtime: f64, mode: String }
    /// `/files/read`.
    struct Chunk { offset: u64, data: String }

    /// An agent's `/trash`.
    struct Trash { volumes: Vec<TrashEntry>, orphans: Vec<OrphanedDirectory> }
    struct OrphanedDirectory { volume: String, role: String, path: String, disk: Option<String> }
    struct TrashEntry {
        id: String,
        is_kept: bool,
        is_diverged: bool,
        volume: String,
        role: String,
        size: f64,
        destroyed: Option<f64>,
        disk: Option<String>,
        is_restored: bool,
        is_named: bool,
    }

    /// An agent's `/volumes`.
    struct NamedVolumes { volumes: Vec<NamedVolumeRow> }
    struct NamedVolumeRow { volume: String, role: String, containers: u64 }
}

impl Agent {
    /// The address in the pid, or else the hostname and port.
    pub fn endpoint(&self) -> Result<HostPort> {
        if let Some(address) = self.pid.rsplit_once('@').and_then(|(_, address)| address.parse().ok()) {
            return Ok(address);
        }
        match self.port {
            Some(port) if !self.hostname.is_empty() => Ok(HostPort { host: self.hostname.clone(), port }),
            _ => Err(Error::NoAgentAddress(self.id.clone())),
        }
    }
}

impl TaskList {
    /// Lists all tasks, oldest first.
    pub const PATH: &str = "/tasks?limit=-1&order=asc";
    /// Leaves out the finished tasks. Mesos lists them nevertheless.
    pub const LIVE_PATH: &str = "/tasks?limit=-1&order=asc&state=live";
}

impl Task {
    pub fn is_terminal(&self) -> bool {
        model::TaskState::ALL.iter().any(|state| state.name() == self.state && state.is_terminal())
    }

    /// None before the task runs.
    pub fn container_id(&self) -> Option<&str> {
        let mut ids = self.statuses.iter().map(|status| status.container_status.container_id.value.as_str());
        ids.rfind(|id| !id.is_empty())
    }

    /// Empty without an image.
    pub fn image(&self) -> &str {
        let Container { docker, mesos, .. } = &self.container;
        if docker.image.is_empty() { &mesos.image.docker.name } else { &docker.image }
    }
}

pub fn has_label(labels: &[Label], key_and_value: (&str, &str)) -> bool {
    labels.iter().any(|label| (label.key.as_str(), label.value.as_str()) == key_and_value)
}

/// Resources by name: scalars as numbers, ranges and sets as text. Displays as `cpus:4 mem:1024`, without zeros.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct ResourceSummary(pub Map<String, Value>);

impl ResourceSummary {
    pub fn scalar(&self, name: &str) -> Option<f64> {
        self.0.get(name)?.as_f64()
    }

    /// 0 if the resource is missing.
    pub fn amount(&self, name: &str) -> f64 {
        self.scalar(name).unwrap_or_default()
    }

    /// Port ranges such as `[31000-31000, 31002-31005]`; empty without ports.
    pub fn ports(&self) -> &str {
        self.0.get("ports").and_then(Value::as_str).unwrap_or_default()
    }

    pub fn port_ranges(&self) -> Ranges {
        let ranges =
            self.ports().trim_matches(['[', ']']).split(',').filter_map(|range| range.trim().split_once('-'));
        let pairs = ranges.filter_map(|(first, last)| Some((first.parse().ok()?, last.parse().ok()?)));
        Ranges::from_pairs(pairs.collect())
    }

    pub fn has_port(&self, port: u16) -> bool {
        self.port_ranges().contains(&Ranges::one(port.into(), port.into()))
    }
}

impl fmt::Display for ResourceSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.0.iter().filter_map(|(name, value)| match value {
            Value::String(text) => Some(format!("{name}:{text}")),
            _ => value
                .as_f64()
                .filter(|amount| *amount != 0.0)
                .map(|amount| format!("{name}:{}", plain(amount))),
        });
        f.write_str(&parts.collect::<Vec<_>>().join(" "))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::view;

    #[test]
    fn resources_are_shown_without_zeros() {
        let summary: ResourceSummary =
            view(&json!({"cpus": 4.0, "mem": 1024.5, "gpus": 0, "ports": "[1-2]"}));
        assert_eq!(summary.to_string(), "cpus:4 mem:1024.5 ports:[1-2]");
    }

    #[test]
    fn an_agent_is_reached_by_its_pid_or_its_hostname() {
        let endpoint =
            |agent: Value| view::<Agent>(&agent).endpoint().ok().map(|address| address.to_string());
        let agent = json!({"pid": "slave(1)@10.0.0.1:5051", "hostname": "h", "port": 1});
        assert_eq!(endpoint(agent).unwrap(), "10.0.0.1:5051");
        assert_eq!(endpoint(json!({"hostname": "h", "port": 5051})).unwrap(), "h:5051");
        assert_eq!(endpoint(json!({})), None);
    }

    #[test]
    fn terminal_states_are_recognized() {
        assert!(view::<Task>(&json!({"state": "TASK_FAILED"})).is_terminal());
        assert!(!view::<Task>(&json!({"state": "TASK_RUNNING"})).is_terminal());
    }
}
