//! The filesystems and protected paths of a container: Mesos' rootfs preparation, with each mount and path listed
//! explicitly.
use std::path::{Component, Path};

use oci_spec::runtime::Mount;

use super::lies_in;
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

/// The links that libcontainer creates in `/dev`.
pub(crate) const LINKS: [&str; 6] = ["fd", "kcore", "ptmx", "stderr", "stdin", "stdout"];

/// Entries of `/dev` that belong to the container and aren't copied from the host.
pub(crate) const CONTAINER_ENTRIES: [&str; 6] = ["console", "fd", "mqueue", "ptmx", "pts", "shm"];

/// Whether a path is one of the [`LINKS`].
pub(crate) fn is_link(path: &Path) -> bool {
    path.strip_prefix("/dev").is_ok_and(|name| LINKS.iter().any(|link| name == Path::new(link)))
}

/// The group of terminals, with the same id on every distribution.
const TTY_GROUP: u32 = 5;

/// Mount points that must be real directories of the image before anything is mounted or linked there.
pub(crate) const MOUNT_POINTS: [&str; 3] = ["dev", "proc", "sys"];

/// Whether an absolute path is at or below one of the [`MOUNT_POINTS`].
pub(crate) fn is_system(path: &Path) -> bool {
    MOUNT_POINTS.iter().any(|name| lies_in(path, &Path::new("/").join(name)))
}

/// Whether a volume at this path needs [`ContainerSpec::may_cover_system`].
pub(crate) fn covers_system(path: &Path) -> bool {
    path == Path::new("/dev") || (is_system(path) && !path.starts_with("/dev"))
}

/// An entry of the OCI spec, with its options separated by commas.
pub(crate) fn mount(target: impl AsRef<Path>, kind: &str, options: &str) -> Mount {
    let mut mount = Mount::default();
    mount
        .set_destination(target.as_ref().components().collect())
        .set_typ(Some(kind.to_owned()))
        .set_source(Some(kind.into()))
        .set_options(Some(options.split(',').map(str::to_owned).collect()));
    mount
}

/// The filesystems of a container in the order in which they are mounted. `/dev` starts empty, so that no node of the
/// image or the host is visible. The mounting process is root of the host, so root of a user namespace has to be named
/// in the options.
pub(crate) fn filesystems(spec: &ContainerSpec) -> Vec<Mount> {
    const DATA_ONLY: &str = "nosuid,noexec,nodev";

    let root = spec.user_namespace.map_or(0, |ids| ids.base);
    let owner = format!("uid={root},gid={root}");
    // A small user namespace may lack the terminals' group.
    let group = spec.user_namespace.map_or(Some(TTY_GROUP), |ids| ids.on_host(TTY_GROUP));
    let group = group.map_or(String::new(), |group| format!(",gid={group}"));

    let mut mounts = vec![
        mount("/proc", "proc", DATA_ONLY),
        mount("/dev", "tmpfs", &format!("nosuid,noexec,strictatime,mode=0755,size=64m,{owner}")),
        mount("/dev/pts", "devpts", &format!("nosuid,noexec,mode=0620,ptmxmode=0666{group}")),
    ];
    if !spec.shares_shm() {
        let options = format!("{DATA_ONLY},mode=1777,size={},{owner}", spec.shm_bytes);
        mounts.push(mount("/dev/shm", "tmpfs", &options));
    }
    if spec.isolation.ipc {
        mounts.push(mount("/dev/mqueue", "mqueue", DATA_ONLY));
    }

    let access = if spec.exposes_host { "rw" } else { "ro" };
    mounts.push(mount("/sys", "sysfs", &format!("{DATA_ONLY},{access}")));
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
    let reserved = is_system(target);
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
    use crate::spec::{ContainerId, IdRange, Rootfs};

    fn shown(spec: &ContainerSpec) -> Vec<String> {
        let describe = |mount: Mount| {
            let at = mount.destination().strip_prefix("/").unwrap().to_str().unwrap();
            let all = mount.options().as_ref().unwrap();
            let has = |flag: &str| all.iter().any(|option| option == flag);
            assert!(has("nosuid") && has("noexec"));
            assert_eq!(has("nodev"), !["dev", "dev/pts"].contains(&at));

            let mut words = vec![at, mount.typ().as_ref().unwrap()];
            words.extend(all.iter().map(String::as_str).filter(|option| option.contains('=')));
            if !has("ro") {
                words.push("rw");
            }
            words.join(" ")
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
        spec.has_own_shm = true;
        assert_eq!(shown(&spec)[3..], [all[3], "sys sysfs rw"]);
    }
}
