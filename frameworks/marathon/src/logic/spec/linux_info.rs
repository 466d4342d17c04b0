//! The `linuxInfo` of a container or a pod: its seccomp profile and IPC namespace. It is stored and shown in this form.

use serde::{Deserialize, Serialize};
use wire::v1;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LinuxInfo {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seccomp: Option<Seccomp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ipc_info: Option<IpcInfo>,
}

/// Either a profile, or none.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Seccomp {
    /// A file in the agent's `--seccomp_config_dir`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub profile_name: Option<String>,
    pub unconfined: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct IpcInfo {
    pub mode: IpcMode,
    /// The size of `/dev/shm` in MB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shm_size: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum IpcMode {
    Private,
    ShareParent,
}

impl LinuxInfo {
    pub fn to_wire(&self) -> v1::LinuxInfo {
        let seccomp = self.seccomp.as_ref().map(|seccomp| v1::SeccompInfo {
            profile_name: seccomp.profile_name.clone(),
            unconfined: Some(seccomp.unconfined),
        });
        let ipc_mode = self.ipc_info.map(|ipc| match ipc.mode {
            IpcMode::Private => v1::linux_info::IpcMode::Private.into(),
            IpcMode::ShareParent => v1::linux_info::IpcMode::ShareParent.into(),
        });
        let shm_size = self.ipc_info.and_then(|ipc| ipc.shm_size);
        v1::LinuxInfo { seccomp, ipc_mode, shm_size, ..v1::LinuxInfo::default() }
    }
}
