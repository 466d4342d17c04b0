//! Response types of the Mesos, Marathon and Chronos APIs, reduced to the fields that the pages need. The
//! types of tepui's own endpoints are in [`model::overview`].

use std::collections::BTreeMap;

pub use api::responses::{AddressList, App, Instance, SingleApp};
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

    /// Marathon's `/v2/apps/{id}/versions?embed=changes`.
    struct Versions {
        changes: Vec<VersionChanges>,
    }

    /// Chronos' `/info`.
    #[serde(rename_all = "camelCase")]
    struct SchedulerInfo {
        framework_id: String,
    }
}
