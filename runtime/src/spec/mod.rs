//! Specification of a container: one command, its root filesystem, its limits, its isolation.
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::checks::{Check, HealthCheck};
use crate::isolators::seccomp::Filter;
use crate::protocol::JoinRequest;

mod capability;
mod devices;
mod isolation;
mod limits;
mod names;
mod network;
mod rotation;
mod volume;

pub use capability::{Capability, UnknownCapability};
pub use devices::{Device, DeviceAccess, DeviceEdits, DriverLink, DriverMount};
pub use isolation::{Controller, IdRange, Isolation};
pub use limits::{HugetlbLimit, InvalidLimits, IoMax, Limits};
pub use names::{HostEntry, NameResolution};
pub use network::{AttachedNetwork, Network};
pub use rotation::{RotateBy, Rotation};
pub use volume::{MemoryDir, Secret, SecretOwner, Volume, VolumeSource};

/// The name of a container: 1 to 242 characters of `[A-Za-z0-9._-]`, neither `.` nor `..`, so it is
/// safe as the name of a directory, a cgroup and a file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct ContainerId(String);

/// Why a text is not a [`ContainerId`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{id:?} is not a container id: 1 to {max} characters of A-Z a-z 0-9 . _ - are allowed, but not . or ..",
    max = ContainerId::MAX
)]
pub struct InvalidId {
    /// The refused text, cut at 80 characters.
    pub id: String,
}

impl ContainerId {
    /// Longest id in bytes: 255 (a file name) less the longest suffix that is appended to it.
    pub const MAX: usize = 242;

    /// Parses and checks an id.
    pub fn new(id: impl Into<String>) -> Result<Self, InvalidId> {
        let id = id.into();
        let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-');
        if id.is_empty() || id.len() > Self::MAX || id == "." || id == ".." || !id.bytes().all(allowed) {
            return Err(InvalidId { id: id.chars().take(80).collect() });
        }
        Ok(Self(id))
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for ContainerId {
    type Error = InvalidId;

    fn try_from(id: String) -> Result<Self, InvalidId> {
        Self::new(id)
    }
}

impl fmt::Display for ContainerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Whether a container has a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ContainerKind {
    /// It runs a command, and exits with it.
    #[default]
    Command,
    /// It has no command, and lasts until it is killed: other containers use its network and IPC. After SIGTERM its
    /// exit code is 0.
    Shared,
}

/// One command in one container. Build it with [`ContainerSpec::new`] and set the fields that differ.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerSpec {
    /// Name of the container; it must not exist yet below the runtime directory.
    pub id: ContainerId,
    #[serde(default)]
    pub kind: ContainerKind,
    /// The arguments, `argv[0]` included; at least one. None in a container without a command.
    pub argv: Vec<String>,
    /// The program, when it is not `argv[0]`. Without a slash it is looked up in `PATH` of `env`
    /// **inside** the container.
    pub program: Option<String>,
    /// The environment; `PATH` and `HOME` are added when missing.
    pub env: Vec<(String, String)>,
    /// Working directory, as seen inside the container.
    pub cwd: PathBuf,
    /// `name`, `uid`, `name:group` or `uid:gid`. Names are looked up in the container's own
    /// `/etc/passwd` when it has an image, otherwise in the host's. `None`: root.
    pub user: Option<String>,
    /// Additional supplementary groups: ids, or names that are looked up like the user's.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub extra_groups: Vec<String>,
    /// Uids that the command must not start with, whatever the image calls them. 0 also forbids the group 0.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub forbidden_users: Vec<u32>,
    pub rootfs: Rootfs,
    /// A host directory that the command sees and may write.
    pub sandbox: Option<SandboxMount>,
    /// Identifies a sandbox whose path another container can redirect. The launch fails if that path, or the directory of
    /// `stdout` or `stderr`, leads to another directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sandbox_inode: Option<Inode>,
    /// Gives the existing content of the sandbox to the command's user as well.
    #[serde(default)]
    pub owns_sandbox_content: bool,
    /// Directories among the host's volumes in which the command's user may create files. The first user other than root
    /// becomes their owner.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub owned_volumes: Vec<PathBuf>,
    /// Relative paths in those directories that the command's user gets as well, if they belong to root.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub owned_files: BTreeMap<PathBuf, BTreeSet<PathBuf>>,
    /// The owned volumes in which the user gets all files of root.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub owned_trees: Vec<PathBuf>,
    /// Without an image: a directory of the host that appears empty but for the sandbox, if that is in it, and that every
    /// user may enter. `None`: the sandbox's parent directory.
    #[serde(default)]
    pub hidden: Option<PathBuf>,
    /// Additional mounts. Outer ones are mounted before those that are in them.
    #[serde(default)]
    pub volumes: Vec<Volume>,
    /// Volumes may be at `/dev`, and at or below `/proc` and `/sys`. That gives the container control of the host, so it is
    /// for the caller's policy to allow.
    #[serde(default)]
    pub may_cover_system: bool,
    /// An image gets the empty file `/.dockerenv`, by which programs recognise a container.
    #[serde(default)]
    pub has_dockerenv: bool,
    /// Devices of the host, in addition to the default ones.
    #[serde(default, skip_serializing_if = "DeviceEdits::is_empty")]
    pub device_edits: DeviceEdits,
    /// Devices that the caller gives to all its containers. Each gets a node unless the container has something else there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub common_devices: Vec<Device>,
    /// Directories of an image that are created when missing.
    #[serde(default, rename = "folders")]
    pub directories: Vec<PathBuf>,
    /// Standard input of the command.
    #[serde(default)]
    pub stdin: Stdin,
    /// Host file for the standard output; appended to, created when missing. A link is refused.
    pub stdout: Option<PathBuf>,
    /// Host file for the standard error, handled likewise.
    pub stderr: Option<PathBuf>,
    /// Rotate both files by size. Without it they grow without limit.
    #[serde(default)]
    pub rotation: Option<Rotation>,
    /// Host name inside its UTS namespace; ignored without one, and in that of another container.
    pub hostname: Option<String>,
    /// Changes to the files for name resolution; not possible in the network of another container.
    #[serde(default, skip_serializing_if = "NameResolution::is_empty")]
    pub names: NameResolution,
    /// Unless empty, these replace all other name servers if the container is on the host's network, by itself or through
    /// the container whose network it joins.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub host_network_dns: Vec<IpAddr>,
    /// Sysctls of the container's own namespaces, by their names with dots or slashes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sysctls: BTreeMap<String, String>,
    /// `oom_score_adj` of its processes. A negative one counts as 0 where the host doesn't allow it.
    #[serde(default)]
    pub oom_score_adj: i16,
    /// An OOM kill takes only the process that the kernel has chosen.
    #[serde(default)]
    pub survives_oom_kills: bool,
    /// CPU, memory, number of processes.
    pub limits: Limits,
    pub isolation: Isolation,
    /// The filter of a [`crate::SeccompProfile`]. It applies beside the built-in one if `isolation` has that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seccomp_profile: Option<Filter>,
    /// Its processes are in the pid namespace of this container of the same runtime, whatever `isolation` says. If that uses
    /// the host's, this one does as well.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shares_pids_with: Option<ContainerId>,
    /// When the container whose network it uses exits, that network is disconnected, and this container is killed. It may
    /// set that network's sysctls.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ends_with_network_owner: bool,
    /// The System V IPC, POSIX queues and `/dev/shm` are those of this container of the same runtime, whatever
    /// `isolation` says. If that uses the host's, this one does as well.
    #[serde(default)]
    pub shares_ipc_with: Option<ContainerId>,
    /// The limits of this running container of the same runtime hold for this one as well, in addition to its own. It is
    /// killed when that one exits.
    #[serde(default)]
    pub shares_limits_with: Option<ContainerId>,
    /// Its own user namespace: root in the container has no privileges on the host. Needs an image, and its own pid,
    /// ipc and cgroup namespaces.
    #[serde(default)]
    pub user_namespace: Option<IdRange>,
    /// With a user namespace: in the sandbox and in volumes, root's files are stored with the first id of the range
    /// instead of 0, so that the container can't create a file of the host's root. Other ids are stored as they are.
    #[serde(default)]
    pub remaps_root: bool,
    /// Directories among the host's volumes that hold only data of containers. With `remaps_root`, files that the
    /// host's root owns there are given to the container's root. In other volumes they have no owner in the container.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub data_volumes: Vec<PathBuf>,
    /// Read-only volumes that receive the host's later mounts, as writable ones do, by their [`Volume::target`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub propagated_volumes: Vec<PathBuf>,
    /// Permission bits of secret volumes, by their [`Volume::target`]. Others are readable by all users.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secret_modes: BTreeMap<PathBuf, u32>,
    /// Owners of secret volumes, likewise. Others belong to the command's user.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secret_owners: BTreeMap<PathBuf, SecretOwner>,
    /// The bounding set of capabilities. As root the command starts with all of them, as another user with none.
    pub capabilities: BTreeSet<Capability>,
    /// The capabilities that the command starts with instead, whatever its user is. Without `no_new_privileges` the
    /// kernel gives root all of the bounding set anyway.
    #[serde(default)]
    pub effective: Option<BTreeSet<Capability>>,
    /// Shows all device nodes of the host, and hides or protects nothing of `/proc` and `/sys`.
    #[serde(default)]
    pub exposes_host: bool,
    /// It starts without the AppArmor profile of containers, so the host's profiles attach to its programs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_apparmor_unconfined: bool,
    /// Resource limits of the process itself; hard limits above the caller's own may be refused.
    pub rlimits: Vec<Rlimit>,
    /// It has a `/dev/shm` of its own even in the IPC namespace of the host or of another container.
    #[serde(default)]
    pub has_own_shm: bool,
    /// Size of `/dev/shm` in bytes.
    pub shm_bytes: u64,
    /// A later container will use the writable layer of `rootfs`, so what this one syncs has to reach the disk.
    #[serde(default)]
    pub keeps_rootfs: bool,
    /// Mount the root filesystem read-only.
    pub read_only_rootfs: bool,
    /// The command is an init itself: it runs as PID 1, without the small init in front of it.
    pub own_init: bool,
    /// The signal that stops the container instead of SIGTERM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_signal: Option<i32>,
    /// Only the command's main process gets the stop signal. The others get it if that dies of a signal.
    #[serde(default)]
    pub stops_main_process: bool,
    /// The output of a check command is a part of its failure, instead of the container's standard error.
    #[serde(default)]
    pub captures_check_output: bool,
    /// Time between SIGTERM and SIGKILL when a kill request has none.
    pub kill_grace: Duration,
    /// The command is killed when it runs longer than this.
    pub max_completion: Option<Duration>,
    /// A check whose failure kills the container.
    #[serde(default)]
    pub health_check: Option<HealthCheck>,
    /// A check whose results are only reported.
    #[serde(default)]
    pub check: Option<Check>,
    /// Commands that run in turn once the container's command runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub post_start: Vec<JoinRequest>,
    /// Commands that run in turn before the stop signal, unless the kill has no grace period.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pre_stop: Vec<JoinRequest>,
}

impl ContainerSpec {
    /// The program to execute.
    #[must_use]
    pub fn program(&self) -> Option<&str> {
        self.program.as_deref().or(self.argv.first().map(String::as_str))
    }

    /// Allows the command everything that root of the host can do: every capability, device and system call, and the
    /// kernel's settings (`docker run --privileged`). Only the namespaces and the limits stay.
    pub fn make_privileged(&mut self) {
        self.exposes_host = true;
        self.is_apparmor_unconfined = true;
        self.effective = None;
        let isolation = &mut self.isolation;
        isolation.controllers.remove(&Controller::Devices);
        (isolation.capabilities, isolation.seccomp, isolation.no_new_privileges) = (false, false, false);
    }

    /// A spec with safe defaults: the host's root filesystem, root without image, full isolation, the default
    /// capabilities, no limits but 4096 processes, output discarded, 3 s of grace (Mesos: the command executor's
    /// default).
    #[must_use]
    pub fn new(id: ContainerId, argv: Vec<String>) -> Self {
        Self {
            id,
            kind: ContainerKind::Command,
            argv,
            program: None,
            env: Vec::new(),
            cwd: PathBuf::from("/"),
            user: None,
            extra_groups: Vec::new(),
            forbidden_users: Vec::new(),
            rootfs: Rootfs::Host,
            sandbox: None,
            sandbox_inode: None,
            owns_sandbox_content: false,
            owned_volumes: Vec::new(),
            owned_files: BTreeMap::new(),
            owned_trees: Vec::new(),
            hidden: None,
            volumes: Vec::new(),
            may_cover_system: false,
            has_dockerenv: false,
            device_edits: DeviceEdits::default(),
            common_devices: Vec::new(),
            directories: Vec::new(),
            stdin: Stdin::Null,
            stdout: None,
            stderr: None,
            rotation: None,
            hostname: None,
            names: NameResolution::default(),
            host_network_dns: Vec::new(),
            sysctls: BTreeMap::new(),
            oom_score_adj: 0,
            survives_oom_kills: false,
            limits: Limits::default(),
            isolation: Isolation::default(),
            seccomp_profile: None,
            shares_pids_with: None,
            ends_with_network_owner: false,
            shares_ipc_with: None,
            shares_limits_with: None,
            user_namespace: None,
            remaps_root: false,
            data_volumes: Vec::new(),
            propagated_volumes: Vec::new(),
            secret_modes: BTreeMap::new(),
            secret_owners: BTreeMap::new(),
            capabilities: Capability::defaults(),
            effective: None,
            exposes_host: false,
            is_apparmor_unconfined: false,
            rlimits: Vec::new(),
            has_own_shm: false,
            shm_bytes: 64 << 20,
            keeps_rootfs: false,
            read_only_rootfs: false,
            own_init: false,
            stop_signal: None,
            stops_main_process: false,
            captures_check_output: false,
            kill_grace: Duration::from_secs(3),
            max_completion: None,
            health_check: None,
            check: None,
            post_start: Vec::new(),
            pre_stop: Vec::new(),
        }
    }

    /// The id with which files of the container's root are stored in the sandbox and in volumes.
    pub(crate) fn root_on_disk(&self) -> u32 {
        match self.user_namespace {
            Some(ids) if self.remaps_root => ids.base,
            _ => 0,
        }
    }

    /// Whether its `/dev/shm` is that of the host or of another container.
    pub(crate) fn shares_shm(&self) -> bool {
        !self.has_own_shm && (!self.isolation.ipc || self.shares_ipc_with.is_some())
    }

    /// Whether its `/proc/1` is tepui's init.
    pub(crate) fn shows_init(&self) -> bool {
        let has_own_proc = self.volumes.iter().all(|volume| volume.target != Path::new("/proc"));
        self.has_own_pids() && !self.own_init && has_own_proc
    }

    /// Whether its first process is PID 1 of a new namespace.
    #[must_use]
    pub fn has_own_pids(&self) -> bool {
        self.isolation.pid && self.shares_pids_with.is_none()
    }

    /// The containers whose network, IPC or pid namespace this one uses, each once.
    pub(crate) fn parents(&self) -> impl Iterator<Item = &ContainerId> {
        let parents =
            [self.isolation.network.parent(), self.shares_ipc_with.as_ref(), self.shares_pids_with.as_ref()];
        BTreeSet::from_iter(parents.into_iter().flatten()).into_iter()
    }

    /// The health check and the other check, if they exist.
    pub(crate) fn checks(&self) -> impl Iterator<Item = &Check> {
        self.health_check.iter().map(|health| &health.check).chain(&self.check)
    }
}

/// Source of a root filesystem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rootfs {
    /// An overlay, mounted by the keeper in its private mount namespace.
    Overlay {
        /// Read-only layers, topmost first; at least one.
        lower: Vec<PathBuf>,
        /// The directory that receives changes.
        upper: PathBuf,
        /// The work directory that overlayfs needs beside `upper`, empty, on the same filesystem.
        work: PathBuf,
    },
    /// A plain directory; missing mount points (`/dev`, `/proc`, `/sys`, …) are created in it.
    Directory(PathBuf),
    /// The host's own root filesystem, seen through a recursive bind mount.
    Host,
    /// No files at all, for a container without a command.
    Empty,
}

impl Rootfs {
    /// Whether the container has its own files, that is, an image.
    #[must_use]
    pub fn is_image(&self) -> bool {
        !matches!(self, Self::Host)
    }
}

/// A host directory that is mounted as the sandbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SandboxMount {
    /// The directory on the host. The keeper gives it to the command's user, and its content only if the spec requests it.
    pub source: PathBuf,
    /// Its path in the container (Mesos: `/mnt/mesos/sandbox`). Without an image the directory appears at its host path,
    /// as the only entry of its parent directory, and this is ignored.
    pub target: PathBuf,
}

/// The identity of a file. It is unique only while somebody keeps the file open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inode {
    /// `st_dev`.
    pub device: u64,
    /// `st_ino`.
    pub number: u64,
}

impl Inode {
    /// The inode of an open file.
    ///
    /// # Errors
    /// That of fstat(2).
    pub fn of(file: impl std::os::fd::AsFd) -> std::io::Result<Inode> {
        let stat = rustix::fs::fstat(file)?;
        Ok(Inode { device: stat.st_dev, number: stat.st_ino })
    }
}

/// The standard input of a container's command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stdin {
    /// `/dev/null`.
    #[default]
    Null,
    /// A pipe to which callers write ([`crate::protocol::Command::Attach`]), until one of them closes it.
    Pipe,
    /// A terminal that callers attach to. All output goes there, and from there to the file of the standard output.
    Terminal(WindowSize),
}

/// Size of a terminal in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WindowSize {
    pub rows: u16,
    /// Characters per line.
    pub columns: u16,
}

/// A resource limit of the process (`setrlimit`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rlimit {
    /// The name as in `RLIMIT_NOFILE`.
    pub name: String,
    /// Soft limit; `u64::MAX` is unlimited.
    pub soft: u64,
    /// Hard limit.
    pub hard: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn k17_ids_that_could_leave_the_directory_are_refused() {
        let long = "a".repeat(ContainerId::MAX + 1);
        for bad in ["", ".", "..", "a/b", "../../x", "a\0b", "ü", "a b", "a+b", "%2e", &long] {
            assert!(ContainerId::new(bad).is_err(), "{bad:?}");
        }
        for good in ["a", "...", "-a", "A.b_c-9", &"a".repeat(ContainerId::MAX)] {
            assert!(ContainerId::new(good).is_ok(), "{good:?}");
        }
        assert!(serde_json::from_str::<ContainerId>("\"../x\"").is_err());
    }

    #[test]
    fn invalid_id_is_truncated_in_the_error() {
        let refused = ContainerId::new("x".repeat(4096)).unwrap_err();
        assert_eq!(refused.id.len(), 80);
    }
}
