//! `--host_access`: what workloads may use without further flags if they could take it anyway, as root on the host.

use model::flags::BadFlag;
use runtime::Capability;

use super::Config;
use crate::Flags;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HostAccess {
    Paths,
    Capabilities,
    Privileged,
    Devices,
    Namespaces,
}

impl HostAccess {
    pub(crate) const ALL: [HostAccess; 5] = [
        HostAccess::Paths,
        HostAccess::Capabilities,
        HostAccess::Privileged,
        HostAccess::Devices,
        HostAccess::Namespaces,
    ];

    /// The flag that grants this to all workloads.
    pub(crate) fn flag(self) -> &'static str {
        match self {
            HostAccess::Paths => "host_path_volume_dirs",
            HostAccess::Capabilities => "bounding_capabilities",
            HostAccess::Privileged => "allow_privileged",
            HostAccess::Devices => "task_devices",
            HostAccess::Namespaces => "no-disallow_sharing_agent_pid_namespace",
        }
    }

    pub(super) fn read(flags: &Flags) -> Result<Vec<HostAccess>, BadFlag> {
        let text = flags.host_access.text().unwrap_or_default().to_ascii_lowercase();
        let parse = |word: &str| match word {
            "paths" => Ok(HostAccess::Paths),
            "capabilities" => Ok(HostAccess::Capabilities),
            "privileged" => Ok(HostAccess::Privileged),
            "devices" => Ok(HostAccess::Devices),
            "namespaces" => Ok(HostAccess::Namespaces),
            _ => Err(flags
                .host_access
                .invalid("expected none, or some of paths,capabilities,privileged,devices,namespaces")),
        };
        text.split(',').map(str::trim).filter(|word| !matches!(*word, "" | "none")).map(parse).collect()
    }

    /// Lifts the corresponding limit of a configuration.
    pub(crate) fn allow(self, config: &mut Config) {
        match self {
            HostAccess::Paths => config.host_volumes.dirs.push("/".into()),
            HostAccess::Capabilities => config.privileges.bounding = Capability::all(),
            HostAccess::Privileged => config.privileges.allow_privileged = true,
            HostAccess::Devices => config.devices.allowed.push("/dev".to_owned()),
            HostAccess::Namespaces => {
                config.shares_pid = true;
                config.shares_ipc = true;
            }
        }
    }
}
