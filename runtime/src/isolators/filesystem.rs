//! The filesystems and protected paths of a container: Mesos' rootfs preparation, with each mount and path listed
//! explicitly.
use std::path::{Component, Path};

use rustix::mount::MountAttrFlags;

use super::lies_in;
use crate::kernel::{NODEV_NOSUID_NOEXEC, NOEXEC, NOSUID, RDONLY};
use crate::outcome::{Failure, Stage};
use crate::spec::ContainerSpec;

/// Hidden paths: each that exists is covered by an empty read-only directory or by `/dev/null`. Mesos' list and the later
/// additions of the container engines.
pub(crate) const MASKED: [&str; 13] = [
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/key-users",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
];

/// Paths that are made read-only.
pub(crate) const READONLY: [&str; 5] =
    ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

/// Links in `/dev`, with their targets.
pub(crate) const LINKS: [(&str, &str); 6] = [
    ("fd", "/proc/self/fd"),
    ("kcore", "/proc/kcore"),
    ("ptmx", "pts/ptmx"),
    ("stderr", "/proc/self/fd/2"),
    ("stdin", "/proc/self/fd/0"),
    ("stdout", "/proc/self/fd/1"),
];

/// Entries of `/dev` that belong to the container and aren't copied from the host.
pub(crate) const CONTAINER_ENTRIES: [&str; 6] = ["console", "fd", "mqueue", "ptmx", "pts", "shm"];

/// Whether a path is one of these names in `/dev`.
pub(crate) fn is_in_dev<const N: usize>(path: &Path, names: [&str; N]) -> bool {
    path.strip_prefix("/dev").is_ok_and(|name| names.iter().any(|candidate| name == Path::new(candidate)))
}

/// The group of terminals, with the same id on every distribution.
const TTY_GROUP: u32 = 5;

/// Mount points that must be real directories of the image before anything is mounted or linked there.
pub(crate) const MOUNT_POINTS: [&str; 3] = ["dev", "proc", "sys"];

/// A filesystem that is mounted for a container.
pub(crate) struct Filesystem {
    /// Mount point, relative to the root.
    pub at: &'static str,
    pub kind: &'static str,
    pub options: Vec<(&'static str, String)>,
    pub forbidden: MountAttrFlags,
}

/// The filesystems of a container in the order in which they are mounted. `/dev` starts empty, so that no node of the
/// image or the host is visible. The mounting process is root of the host, so root of a user namespace has to be named
/// in the options.
pub(crate) fn filesystems(spec: &ContainerSpec) -> Vec<Filesystem> {
    let new = |at, kind, options: &[(&'static str, String)], forbidden| Filesystem {
        at,
        kind,
        options: options.to_vec(),
        forbidden,
    };
    let option = |name, value: &str| (name, value.to_owned());

    let root = spec.user_namespace.map_or(0, |ids| ids.base).to_string();
    let (uid, gid) = (option("uid", &root), option("gid", &root));
    let mut terminals = vec![option("mode", "0620"), option("ptmxmode", "0666")];
    // A small user namespace may lack the terminals' group.
    let group = spec.user_namespace.map_or(Some(TTY_GROUP), |ids| ids.on_host(TTY_GROUP));
    terminals.extend(group.map(|group| option("gid", &group.to_string())));

    let dev_flags = NOSUID | NOEXEC;
    let dev = [option("mode", "0755"), option("size", "64m"), uid.clone(), gid.clone()];
    let mut mounts = vec![
        new("proc", "proc", &[], NODEV_NOSUID_NOEXEC),
        new("dev", "tmpfs", &dev, dev_flags | MountAttrFlags::MOUNT_ATTR_STRICTATIME),
        new("dev/pts", "devpts", &terminals, dev_flags),
    ];

    // `/dev/shm` and `/dev/mqueue` go with an IPC namespace. The `/dev/shm` of the host or another container is bind-mounted.
    if spec.isolation.ipc {
        if spec.shares_ipc_with.is_none() {
            let shm = [option("mode", "1777"), option("size", &spec.shm_bytes.to_string()), uid, gid];
            mounts.push(new("dev/shm", "tmpfs", &shm, NODEV_NOSUID_NOEXEC));
        }
        mounts.push(new("dev/mqueue", "mqueue", &[], NODEV_NOSUID_NOEXEC));
    }

    let sysfs_flags = if spec.exposes_host { NODEV_NOSUID_NOEXEC } else { NODEV_NOSUID_NOEXEC | RDONLY };
    mounts.push(new("sys", "sysfs", &[], sysfs_flags));
    mounts
}

/// The paths that are hidden from a command, and those that are read-only. `runtime_dir`, tepui's own, is hidden
/// because it could be visible among the host's files.
pub(crate) fn protected(spec: &ContainerSpec, runtime_dir: &Path) -> (Vec<String>, Vec<String>) {
    let unless_exposed = |paths: &[&str]| {
        if spec.exposes_host { Vec::new() } else { paths.iter().map(ToString::to_string).collect() }
    };
    let mut masked: Vec<String> = unless_exposed(&MASKED);
    let starts_in_runtime_dir =
        spec.sandbox.as_ref().is_some_and(|sandbox| lies_in(&sandbox.source, runtime_dir))
            || lies_in(&spec.cwd, runtime_dir);
    if !spec.rootfs.is_image() && !starts_in_runtime_dir {
        masked.push(runtime_dir.display().to_string());
    }
    (masked, unless_exposed(&READONLY))
}

/// Refuses a sandbox path that one of the [`filesystems`] would cover, or that is invalid. Without an image the sandbox
/// appears at its host path.
pub(crate) fn check_sandbox(spec: &ContainerSpec) -> Result<(), Failure> {
    if !spec.rootfs.is_image() {
        return Ok(());
    }
    let Some(sandbox) = &spec.sandbox else { return Ok(()) };
    let target = &sandbox.target;
    let reserved = ["/proc", "/sys", "/dev"].iter().any(|reserved| lies_in(target, Path::new(reserved)));
    let has_parent_component = target.components().any(|part| part == Component::ParentDir);
    // The root counts as a component, so this also refuses `/` itself.
    if target.is_absolute() && target.components().count() >= 2 && !reserved && !has_parent_component {
        return Ok(());
    }
    let message = format!(
        "the sandbox can't be mounted at {}: give an absolute path outside of /proc, /sys and /dev, without ..",
        target.display()
    );
    Err(Failure::refused(Stage::Prepare, message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kernel::NODEV;
    use crate::spec::{ContainerId, IdRange, Rootfs};

    fn shown(spec: &ContainerSpec) -> Vec<String> {
        let describe = |filesystem: Filesystem| {
            let options: Vec<_> =
                filesystem.options.iter().map(|(name, value)| format!(" {name}={value}")).collect();
            let writable = if filesystem.forbidden.contains(RDONLY) { "" } else { " rw" };
            assert!(filesystem.forbidden.contains(NOSUID | NOEXEC));
            assert_eq!(filesystem.forbidden.contains(NODEV), !["dev", "dev/pts"].contains(&filesystem.at));
            format!("{} {}{}{writable}", filesystem.at, filesystem.kind, options.concat())
        };
        filesystems(spec).into_iter().map(describe).collect()
    }

    /// Without an image, the command could find files of other containers there.
    #[test]
    fn the_runtime_directory_is_masked_without_an_image() {
        let mut spec = ContainerSpec::new(ContainerId::new("c").unwrap(), vec!["true".into()]);
        let ours = Path::new("/run/tepui");
        spec.rootfs = Rootfs::Directory("/srv/rootfs".into());
        let (masked, read_only) = protected(&spec, ours);
        assert_eq!((masked.len(), read_only.len()), (MASKED.len(), READONLY.len()));
        spec.rootfs = Rootfs::Host;
        assert_eq!(protected(&spec, ours).0.last().unwrap(), "/run/tepui");
        spec.cwd = "/run/tepui/sandboxes/one".into();
        assert_eq!(protected(&spec, ours).0, masked);
    }

    #[test]
    fn container_filesystems_follow_the_spec() {
        let mut spec = ContainerSpec::new(ContainerId::new("c").unwrap(), vec!["true".into()]);
        spec.shm_bytes = 4096;
        let all = [
            "proc proc rw",
            "dev tmpfs mode=0755 size=64m uid=0 gid=0 rw",
            "dev/pts devpts mode=0620 ptmxmode=0666 gid=5 rw",
            "dev/shm tmpfs mode=1777 size=4096 uid=0 gid=0 rw",
            "dev/mqueue mqueue rw",
            "sys sysfs",
        ];
        assert_eq!(shown(&spec), all);
        spec.user_namespace = Some(IdRange { base: 1000, length: 3 });
        let mapped = shown(&spec);
        assert_eq!(
            mapped[1..3],
            [
                "dev tmpfs mode=0755 size=64m uid=1000 gid=1000 rw",
                "dev/pts devpts mode=0620 ptmxmode=0666 rw"
            ]
        );
        spec.user_namespace = Some(IdRange { base: 1000, length: 6 });
        assert!(shown(&spec)[2].ends_with(" gid=1005 rw"));
        spec.user_namespace = None;
        spec.shares_ipc_with = Some(ContainerId::new("parent").unwrap());
        assert_eq!(shown(&spec), [&all[..3], &all[4..]].concat());
        spec.shares_ipc_with = None;
        spec.isolation.ipc = false;
        assert_eq!(shown(&spec), [&all[..3], &all[5..]].concat());
        spec.make_privileged();
        assert_eq!(shown(&spec)[3], "sys sysfs rw");
    }
}
