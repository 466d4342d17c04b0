//! Isolation of a container: its cgroup controllers, namespaces and restrictions.
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Network;

/// A cgroup controller, by the resource it governs (v1's `cpu` and `cpuacct` are one here).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Controller {
    /// CPU share, quota and usage.
    Cpu,
    /// Memory limit and usage.
    Memory,
    /// Number of processes.
    Pids,
    /// CPUs and memory nodes.
    Cpuset,
    /// Block devices (v1: `blkio`).
    Io,
    /// Huge pages.
    Hugetlb,
    /// Access to device nodes (v2: a BPF program).
    Devices,
}

impl Controller {
    pub const ALL: [Self; 7] =
        [Self::Cpu, Self::Memory, Self::Pids, Self::Cpuset, Self::Io, Self::Hugetlb, Self::Devices];

    /// The name as cgroup v2 spells it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Cpu => "cpu",
            Self::Memory => "memory",
            Self::Pids => "pids",
            Self::Cpuset => "cpuset",
            Self::Io => "io",
            Self::Hugetlb => "hugetlb",
            Self::Devices => "devices",
        }
    }
}

/// The isolation of a container. A mount namespace is not optional: every container has one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Isolation {
    /// Controllers that get a cgroup and, where [`Limits`](crate::Limits) has one, a limit.
    pub controllers: BTreeSet<Controller>,
    /// Own pid namespace; without it the command sees the host's processes (Mesos: `share_pid_namespace`).
    pub pid: bool,
    /// Own System V IPC, POSIX queues and `/dev/shm`; without it the command uses the host's (Mesos: `ipc_mode` of
    /// `SHARE_PARENT`).
    pub ipc: bool,
    /// Own host name.
    pub uts: bool,
    /// Own view of the cgroup tree.
    pub cgroup: bool,
    /// The host's network, none, one of its own, or another container's.
    pub network: Network,
    /// The built-in seccomp filter.
    pub seccomp: bool,
    /// That filter allows socketcall(2), and with it sockets of every family.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub socketcall: bool,
    /// Capabilities cut down to [`ContainerSpec::capabilities`](crate::ContainerSpec::capabilities).
    pub capabilities: bool,
    /// `execve` can't raise privileges (no setuid, no file capabilities).
    pub no_new_privileges: bool,
}

impl Default for Isolation {
    /// Everything but its own network (`--isolation=cgroups,namespaces`).
    fn default() -> Self {
        Self {
            controllers: Controller::ALL.into_iter().collect(),
            pid: true,
            ipc: true,
            uts: true,
            cgroup: true,
            network: Network::Host,
            seccomp: true,
            socketcall: false,
            capabilities: true,
            no_new_privileges: true,
        }
    }
}

/// Users and groups of a user namespace: the ids from 0 to `length` inside are mapped to `base` and the following ones
/// on the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdRange {
    /// The host's id of root in the container.
    pub base: u32,
    /// Number of ids.
    pub length: u32,
}

impl IdRange {
    /// Maps an id inside to the host's; `None` when it is outside of the range.
    #[must_use]
    pub fn on_host(self, inside: u32) -> Option<u32> {
        if inside < self.length { self.base.checked_add(inside) } else { None }
    }

    /// Whether the range is valid: not empty, without the host's system users, and without the reserved last id.
    #[must_use]
    pub fn is_usable(self) -> bool {
        self.length > 0 && self.base >= 1000 && self.base.checked_add(self.length).is_some()
    }
}
