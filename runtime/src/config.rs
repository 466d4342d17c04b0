//! Settings of the runtime: its directories, cgroups and keeper program.
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::spec::ContainerId;

/// Settings that all containers of one agent share.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuntimeConfig {
    /// Directory for sockets and records; best on a tmpfs such as `/run/tepui`. It is created with mode 0700.
    pub runtime_dir: PathBuf,
    /// Cgroup below which all containers live, relative to each hierarchy's root.
    /// Mesos: `--cgroups_root`, default `mesos`.
    pub cgroups_root: String,
    /// Other cgroups in which containers of this runtime directory may still run, because `cgroups_root` was changed.
    #[serde(default)]
    pub earlier_cgroups_roots: Vec<String>,
    /// Cgroup for the host programs that the agent runs, if they must not be below `cgroups_root`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub programs_root: Option<String>,
    /// The program whose `main` calls [`crate::supervise_main`]. Default: the running executable,
    /// `/proc/self/exe`.
    pub executable: PathBuf,
    /// Its arguments. Default `["supervise"]`.
    pub supervise_args: Vec<String>,
}

impl RuntimeConfig {
    /// Settings with the default cgroup root.
    pub fn new(runtime_dir: impl Into<PathBuf>) -> Self {
        Self {
            runtime_dir: runtime_dir.into(),
            cgroups_root: "mesos".to_owned(),
            earlier_cgroups_roots: Vec::new(),
            programs_root: None,
            executable: PathBuf::from("/proc/self/exe"),
            supervise_args: vec!["supervise".to_owned()],
        }
    }

    pub(crate) fn containers(&self) -> PathBuf {
        self.runtime_dir.join("containers")
    }

    pub(crate) fn directory(&self, id: &ContainerId) -> ContainerDir {
        ContainerDir(self.containers().join(id.as_str()))
    }
}

/// The directory of one container in the runtime directory, and its file names.
#[derive(Clone, Debug)]
pub(crate) struct ContainerDir(PathBuf);

impl ContainerDir {
    pub(crate) const SOCKET: &str = "keeper.sock";
    pub(crate) const LOG: &str = "keeper.log";
    pub(crate) const EXIT: &str = "exit.json";
    /// A link that names the cgroup around the container's, unless that is the runtime's own.
    pub(crate) const OUTER_CGROUP: &str = "outer_cgroup";

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    pub(crate) fn join(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }
}
