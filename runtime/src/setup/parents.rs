//! Parents: running containers whose network, IPC or pid namespace a new container uses.
//!
//! A parent can end at any moment, and other processes can then get its pids. So the keeper opens the parent's first
//! process as a descriptor, and verifies afterwards which process that is. The builder joins through the descriptor: if
//! the parent has exited by then, the start fails. A later exit of the parent affects only a container that asks for it.
//!
//! `/dev/shm` and the files for name resolution are shared as mounts. Linux copies a mount only within its own mount
//! namespace, so the builder enters that of the parent for a moment, where the parent's processes may have changed any
//! path. No link leads out of the parent's root, devices and programs are forbidden on all copies, and only files that
//! are mounts themselves are taken.
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use nix::sched::{CloneFlags, setns};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, chroot, fchdir, pidfd_open};

use super::host_files;
use crate::config::{ContainerDir, RuntimeConfig};
use crate::kernel::{Mounts, NODEV_NOSUID_NOEXEC, O_DIRECTORY, find, is_mount, open_dir};
use crate::launch_request::{FirstProcess, LaunchRequest};
use crate::liveness::{self, KeeperState};
use crate::outcome::{Failure, OrFailure, Stage};
use crate::plan;
use crate::spec::{ContainerId, ContainerSpec, Network};

/// Kinds of namespaces that containers can share, with their names in `/proc`.
const KINDS: [(CloneFlags, &str); 4] = [
    (CloneFlags::CLONE_NEWNET, "net"),
    (CloneFlags::CLONE_NEWUTS, "uts"),
    (CloneFlags::CLONE_NEWIPC, "ipc"),
    (CloneFlags::CLONE_NEWPID, "pid"),
];

/// A container some of whose namespaces a new one joins.
pub(crate) struct Parent {
    container: ContainerId,
    /// Its first process.
    process: OwnedFd,
    /// The kinds of namespaces that the builder joins.
    kinds: CloneFlags,
    /// Its pid namespace, if that is shared. Only the first process enters it: the builder's helpers belong to the host.
    pids: Option<File>,
    /// It may have a `/dev/shm` of its own without an IPC namespace.
    gives_shm: bool,
}

/// Mounts that a container shares with its parents.
#[derive(Default)]
pub(super) struct SharedMounts {
    /// `/dev/shm`
    pub memory: Option<OwnedFd>,
    /// Files of `/etc` for name resolution, by name.
    pub files: Vec<(&'static str, OwnedFd)>,
}

/// Opens the parents of a new container. If a parent itself uses a namespace of the host, the spec is changed to use
/// that as well.
pub(crate) fn open(request: &mut LaunchRequest) -> Result<Vec<Parent>, Failure> {
    let LaunchRequest { config, parents, spec, .. } = request;
    let mut opened = Vec::new();
    for first in parents.iter() {
        let what = format_args!("can't use the network or IPC of {} (has it exited?)", first.container);
        let parent = Parent::open(first, config, spec).or_failure(Stage::Prepare, what)?;
        if !parent.kinds.is_empty() || parent.gives_shm || parent.pids.is_some() {
            opened.push(parent);
        }
    }
    // Changes of the spec may have made it invalid.
    if parents.is_empty() { Ok(opened) } else { plan::check(spec).map(|()| opened) }
}

/// Joins the parents' namespaces, and copies the mounts that belong to them. The calling process must have one thread.
pub(super) fn join(mounts: &dyn Mounts, parents: &[Parent]) -> Result<SharedMounts, Failure> {
    let mut shared = SharedMounts::default();
    for parent in parents {
        let what = format_args!("can't join the namespaces of {} (has it exited?)", parent.container);
        parent.join(mounts, &mut shared).or_failure(Stage::Build, what)?;
    }
    Ok(shared)
}

/// Opens the network namespace of a container's first process.
pub(crate) fn open_network(first: &FirstProcess, config: &RuntimeConfig) -> io::Result<File> {
    let namespace = File::open(format!("/proc/{}/ns/net", first.pid))?;
    // Verify the pid after opening the namespace: until then it could have been reused.
    if is_first_process(first, config)? { Ok(namespace) } else { Err(Errno::SRCH.into()) }
}

/// The kinds of all namespaces that are joined.
pub(super) fn kinds(parents: &[Parent]) -> CloneFlags {
    parents.iter().map(|parent| parent.kinds).collect()
}

/// Closes the parents, except for the pid namespace that one of them may provide.
pub(super) fn into_pid_namespace(parents: Vec<Parent>) -> Option<File> {
    parents.into_iter().find_map(|parent| parent.pids)
}

impl Parent {
    fn open(first: &FirstProcess, config: &RuntimeConfig, spec: &mut ContainerSpec) -> io::Result<Self> {
        let pid = Pid::from_raw(first.pid).ok_or(Errno::SRCH)?;
        let process = pidfd_open(pid, PidfdFlags::empty())?;
        let isolated = own_namespaces(first.pid)?;
        let pids = File::open(format!("/proc/{}/ns/pid", first.pid))?;
        // Verify the pid after opening the pidfd: until then it could have been reused.
        if !is_first_process(first, config)? {
            return Err(Errno::SRCH.into());
        }

        let gives_shm = spec.shares_ipc_with.as_ref() == Some(&first.container);
        let kinds = choose(spec, &first.container, isolated);
        let pids = kinds.contains(CloneFlags::CLONE_NEWPID).then_some(pids);
        let kinds = kinds - CloneFlags::CLONE_NEWPID;
        Ok(Self { container: first.container.clone(), process, kinds, pids, gives_shm })
    }

    /// Joins the parent's namespaces. Its mount namespace is entered only to copy the shared mounts, and then left again.
    fn join(&self, mounts: &dyn Mounts, shared: &mut SharedMounts) -> io::Result<()> {
        let (own_mount_namespace, root) =
            (File::open("/proc/thread-self/ns/mnt")?, open_dir(Path::new("/"))?);
        setns(&self.process, self.kinds | CloneFlags::CLONE_NEWNS)?;
        let copied = self.copy_mounts(mounts, shared);
        setns(&own_mount_namespace, CloneFlags::CLONE_NEWNS)?;
        // The root of this process may be another one than that of its mount namespace.
        fchdir(&root)?;
        chroot(".")?;
        copied
    }

    /// Adds copies of the parent's `/dev/shm` and name resolution files to `shared`. Must be called in its mount namespace.
    fn copy_mounts(&self, mounts: &dyn Mounts, shared: &mut SharedMounts) -> io::Result<()> {
        let root = open_dir(Path::new("/"))?;
        let copy = |found: OwnedFd| {
            let mount = mounts.clone_found(found.as_fd())?;
            mounts.restrict(mount.as_fd(), NODEV_NOSUID_NOEXEC)?;
            Ok::<OwnedFd, io::Error>(mount)
        };
        if self.gives_shm {
            shared.memory = Some(copy(find(&root, "dev/shm", O_DIRECTORY)?)?);
        }
        if self.kinds.contains(CloneFlags::CLONE_NEWNET) {
            for name in host_files::FILES {
                match host_files::existing(root.as_fd(), name)? {
                    Some(file) if is_mount(&file)? => shared.files.push((name, copy(file)?)),
                    // A network without connections has no such files.
                    _ => {}
                }
            }
        }
        Ok(())
    }
}

/// The kinds of namespaces in which a process differs from the calling one, which is in the host's.
fn own_namespaces(pid: i32) -> io::Result<CloneFlags> {
    let mut isolated = CloneFlags::empty();
    for (kind, name) in KINDS {
        let namespace = fs::read_link(format!("/proc/{pid}/ns/{name}"))?;
        isolated.set(kind, namespace != fs::read_link(format!("/proc/self/ns/{name}"))?);
    }
    Ok(isolated)
}

/// Whether a pid belongs to the first process of a container: to a child of the container's keeper.
fn is_first_process(first: &FirstProcess, config: &RuntimeConfig) -> io::Result<bool> {
    let status = fs::read_to_string(format!("/proc/{}/status", first.pid))?;
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:")).map(str::trim);
    let log = config.directory(&first.container).join(ContainerDir::LOG);
    let is_keeper = liveness::keeper_state(&log) == KeeperState::Running(first.keeper);
    Ok(is_keeper && parent == Some(first.keeper.to_string().as_str()))
}

/// Chooses which of a parent's `isolated` namespaces to join. For the other kinds the spec gets the host's.
fn choose(spec: &mut ContainerSpec, parent: &ContainerId, isolated: CloneFlags) -> CloneFlags {
    let mut kinds = CloneFlags::empty();
    if spec.isolation.network.parent() == Some(parent) {
        kinds.insert(CloneFlags::CLONE_NEWNET);
        kinds.set(CloneFlags::CLONE_NEWUTS, spec.isolation.uts);
        if !isolated.contains(CloneFlags::CLONE_NEWNET) {
            spec.isolation.network = Network::Host;
        }
    }
    if spec.shares_ipc_with.as_ref() == Some(parent) {
        kinds.insert(CloneFlags::CLONE_NEWIPC);
        spec.isolation.ipc = isolated.contains(CloneFlags::CLONE_NEWIPC);
        if !spec.isolation.ipc {
            spec.shares_ipc_with = None;
        }
    }
    if spec.shares_pids_with.as_ref() == Some(parent) {
        kinds.insert(CloneFlags::CLONE_NEWPID);
        spec.isolation.pid = isolated.contains(CloneFlags::CLONE_NEWPID);
    }
    kinds & isolated
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(name: &str) -> ContainerId {
        ContainerId::new(name).unwrap()
    }

    fn spec(network: &str, ipc: &str) -> ContainerSpec {
        let mut spec = ContainerSpec::new(id("child"), vec!["true".into()]);
        spec.isolation.network = Network::Container(id(network));
        spec.shares_ipc_with = Some(id(ipc));
        spec
    }

    const NET: CloneFlags = CloneFlags::CLONE_NEWNET;
    const UTS: CloneFlags = CloneFlags::CLONE_NEWUTS;
    const IPC: CloneFlags = CloneFlags::CLONE_NEWIPC;

    #[test]
    fn namespaces_come_from_the_parent_or_the_host() {
        let all = NET | UTS | IPC;
        let mut child = spec("a", "a");
        child.isolation.ipc = false;
        assert_eq!(child.parents().count(), 1);
        assert_eq!(choose(&mut child, &id("a"), all), all);
        assert!(child.isolation.ipc && child.isolation.network == Network::Container(id("a")));
        // A parent without a network and IPC of its own.
        assert_eq!(choose(&mut child, &id("a"), UTS), UTS);
        assert!(!child.isolation.ipc && child.shares_ipc_with.is_none());
        assert_eq!(child.isolation.network, Network::Host);
        assert_eq!(child.parents().count(), 0);
        // Without a host name of its own.
        let mut child = spec("a", "a");
        child.isolation.uts = false;
        assert_eq!(choose(&mut child, &id("a"), all), NET | IPC);
        // Two parents.
        let mut child = spec("a", "b");
        assert_eq!(child.parents().count(), 2);
        assert_eq!(choose(&mut child, &id("a"), all), NET | UTS);
        assert_eq!(choose(&mut child, &id("b"), all), IPC);
    }

    #[test]
    fn only_a_child_of_the_keeper_is_accepted_as_init() {
        let dir = tempfile::tempdir().unwrap();
        let config = RuntimeConfig::new(dir.path());
        // This process isn't the child of a keeper.
        let pid = std::process::id().cast_signed();
        let first = FirstProcess {
            container: id("a"),
            pid,
            keeper: rustix::process::getppid().unwrap().as_raw_nonzero().get(),
        };
        assert!(!is_first_process(&first, &config).unwrap());
        let mut child = spec("a", "a");
        assert!(Parent::open(&first, &config, &mut child).is_err());
        assert_eq!(child, spec("a", "a"), "a parent that isn't there changes nothing");
    }
}
