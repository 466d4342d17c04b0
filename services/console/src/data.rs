//! Response types of the Mesos, Marathon and Chronos APIs, reduced to the fields that the pages need. The
//! types of tepui's own endpoints are in [`model::overview`].

use std::collections::BTreeMap;

use model::answers;
pub use model::overview::*;

answers! {
    /// A row of an agent's `/containers`.
    struct Container {
        /// Id of the task.
        source: String,
        statistics: Statistics,
        tepui_pressure: BTreeMap<String, Pressure>,
        status: ContainerStatus,
    }

    struct ContainerStatus {
        network_infos: Vec<NetworkInfo>,
    }

    /// The addresses of a container in one network, which may have no name.
    struct NetworkInfo {
        name: String,
        ip_addresses: Vec<IpAddress>,
    }

    struct IpAddress {
        ip_address: String,
    }

    struct Statistics {
        cpus_limit: Option<f64>,
        cpus_user_time_secs: f64,
        cpus_system_time_secs: f64,
        mem_total_bytes: Option<f64>,
        mem_limit_bytes: Option<f64>,
        disk_used_bytes: Option<f64>,
    }

    /// Pressure stall information: percentage of time in which tasks waited for a resource.
    struct Pressure {
        some: PressureLine,
    }

    struct PressureLine {
        avg10: f64,
        avg60: f64,
        avg300: f64,
    }

    /// An agent's `/volumes`.
    struct NamedVolumes {
        volumes: Vec<NamedVolume>,
    }

    struct NamedVolume {
        volume: String,
        /// Number of containers that mount it.
        containers: usize,
    }

    /// A row of `/files/browse`.
    struct File {
        path: String,
        size: f64,
        mtime: f64,
        mode: String,
    }

    /// `/files/read`
    struct Chunk {
        offset: u64,
        data: String,
    }

    /// Marathon's `/v2/apps/{id}`.
    struct OneApp {
        app: App,
    }

    #[serde(rename_all = "camelCase")]
    struct App {
        id: String,
        instances: usize,
        cpus: f64,
        mem: f64,
        cmd: Option<String>,
        container: Option<AppContainer>,
        /// The containers of each instance, if the app is a pod.
        pod: Option<Pod>,
        constraints: Vec<Vec<String>>,
        labels: BTreeMap<String, String>,
        version: String,
        version_info: VersionInfo,
        tasks: Vec<Instance>,
        last_task_failure: Option<Failure>,
    }

    #[serde(rename_all = "camelCase")]
    struct VersionInfo {
        /// The version that instances of the current definition have.
        last_config_change_at: String,
    }

    struct AppContainer {
        docker: Option<AppImage>,
        volumes: Vec<AppVolume>,
    }

    #[serde(rename_all = "camelCase")]
    struct AppVolume {
        container_path: String,
        mode: String,
        external: Option<Named>,
    }

    struct AppImage {
        image: String,
    }

    struct Pod {
        containers: Vec<PodContainer>,
    }

    struct PodContainer {
        name: String,
        image: Option<PodImage>,
    }

    struct PodImage {
        id: String,
    }

    #[serde(rename_all = "camelCase")]
    struct Instance {
        id: String,
        host: String,
        slave_id: String,
        ports: Vec<u16>,
        state: String,
        staged_at: String,
        started_at: String,
        version: String,
        health_check_results: Vec<Health>,
        /// The tasks of a pod's instance.
        containers: Vec<InstanceContainer>,
    }

    struct InstanceContainer {
        id: String,
        name: String,
    }

    #[serde(rename_all = "camelCase")]
    struct Health {
        alive: bool,
        last_failure_cause: Option<String>,
    }

    #[serde(rename_all = "camelCase")]
    struct Failure {
        host: String,
        message: String,
        state: String,
        task_id: String,
        timestamp: String,
    }

    /// Marathon's `/v2/apps/{id}/versions?embed=changes`.
    struct Versions {
        changes: Vec<VersionChanges>,
    }

    /// `/overview/addresses`
    struct Addresses {
        addresses: Vec<Address>,
        /// DNS names.
        names: Vec<String>,
    }

    /// An address of an app that doesn't depend on where its instances run.
    struct Address {
        address: String,
        /// A link to the address, if its name resolves.
        url: String,
        /// Otherwise a command that requests it.
        command: String,
        /// The same address as an IP address, for clients that can't resolve the name.
        ip: String,
    }

    /// Chronos' `/info`.
    #[serde(rename_all = "camelCase")]
    struct SchedulerInfo {
        framework_id: String,
    }
}
