//! Mounts a container's own filesystems through descriptors, so that links of an image can't redirect them. These
//! mounts cover parts of them:
//!
//! | path | content | used by |
//! |---|---|---|
//! | `/proc/1/fd` | the command's output, as `1` and `2` | images whose cron jobs log there (PID 1 is inaccessible) |
//! | `/sys/fs/cgroup` | the files with the container's limits | Java, Node.js and others, which adapt to them |
//!
//! libcontainer's `Mount::setup_mount` could make the same mounts, but takes a type that version 0.8 doesn't export. Its
//! only public route is `RootFS::mount_to_rootfs`, which first reads the host's mount table in
//! `make_parent_mount_private`. Even with that table hidden by a chroot, it slows a start by more than a tenth.
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, ResolveFlags, mkdirat};
use rustix::io::Errno;

use crate::cgroups::Cgroups;
use crate::isolators::filesystem::filesystems;
use crate::kernel::{Mounts, NODEV, NODEV_NOSUID_NOEXEC, NOSUID, O_DIRECTORY, RDONLY, openat2};
use crate::outcome::{Failure, OrFailure, Stage};
use crate::spec::ContainerSpec;

/// The directory in which programs look for the output of PID 1.
const OUTPUT: &str = "proc/1/fd";
const CGROUPS: &str = "sys/fs/cgroup";
const SHM: &str = "dev/shm";

/// A detached mount of a cgroup directory with limits, and its name.
pub(super) type LimitDir = (&'static str, OwnedFd);

/// Opens the cgroup directories with the limits, while the host's cgroups are still visible.
pub(super) fn open_limits(mounts: &dyn Mounts, spec: &ContainerSpec, cgroups: &Cgroups) -> Vec<LimitDir> {
    // Without a cgroup namespace the container sees no cgroups.
    if !spec.isolation.cgroup {
        return Vec::new();
    }
    let open = |(name, path): (&'static str, PathBuf)| {
        let mount = mounts.clone_mount(&path).and_then(|mount| {
            if !spec.exposes_host {
                mounts.restrict(mount.as_fd(), RDONLY | NODEV | NOSUID)?;
            }
            Ok(mount)
        });
        // Directories of unused controllers don't exist.
        mount.ok().map(|mount| (name, mount))
    };
    cgroups.shown_dirs(spec.exposes_host).into_iter().filter_map(open).collect()
}

/// Mounts all filesystems below `root`, whose `dev`, `proc` and `sys` must be real directories. The calling process must be
/// the container's first. `output` is a detached mount for `/proc/1/fd`, and `shared_shm` one for `/dev/shm` if another
/// container's is used.
pub(super) fn mount(
    mounts: &dyn Mounts,
    spec: &ContainerSpec,
    root: BorrowedFd<'_>,
    limits: &[LimitDir],
    output: Option<&OwnedFd>,
    shared_shm: Option<&OwnedFd>,
) -> Result<(), Failure> {
    for filesystem in filesystems(spec) {
        let options: Vec<_> =
            filesystem.options.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let mounted = mounts.filesystem(filesystem.kind, &options, filesystem.forbidden);
        let attached = mounted.and_then(|mount| attach(mounts, mount.as_fd(), root, filesystem.at));
        attached.or_failure(Stage::Rootfs, format_args!("can't mount the container's /{}", filesystem.at))?;
    }

    // `/dev/shm` is another container's, or the container's own from the loop above, or else the host's.
    let shm_mounted = match shared_shm {
        Some(shared_shm) => attach(mounts, shared_shm.as_fd(), root, SHM),
        None if spec.isolation.ipc => Ok(()),
        None => mounts.clone_tree(&Path::new("/").join(SHM)).and_then(|shm| {
            mounts.restrict(shm.as_fd(), NODEV_NOSUID_NOEXEC)?;
            attach(mounts, shm.as_fd(), root, SHM)
        }),
    };
    shm_mounted.or_failure(Stage::Rootfs, format_args!("can't mount the container's /{SHM}"))?;

    let output_mounted = output.map_or(Ok(()), |output| attach(mounts, output.as_fd(), root, OUTPUT));
    // Mount the limits even if the output failed to mount. The container can run without either.
    if let Err(error) = mount_limits(mounts, spec, root, limits).and(output_mounted) {
        tracing::warn!(%error, "/{OUTPUT} or /{CGROUPS} could not be fully set up in the container");
    }
    Ok(())
}

/// Mounts the cgroup directories at `/sys/fs/cgroup`: the only one directly on v2, and one for each controller on v1.
fn mount_limits(
    mounts: &dyn Mounts,
    spec: &ContainerSpec,
    root: BorrowedFd<'_>,
    limits: &[LimitDir],
) -> io::Result<()> {
    match limits {
        [] => return Ok(()),
        [("", only)] => return attach(mounts, only.as_fd(), root, CGROUPS),
        _ => {}
    }
    let directory = mounts.tmpfs(0o755)?;
    for (name, _) in limits {
        mkdirat(&directory, *name, Mode::from_raw_mode(0o755))?;
    }
    if !spec.exposes_host {
        mounts.restrict(directory.as_fd(), RDONLY)?;
    }
    attach(mounts, directory.as_fd(), root, CGROUPS)?;
    limits
        .iter()
        .try_for_each(|(name, mount)| attach(mounts, mount.as_fd(), root, &format!("{CGROUPS}/{name}")))
}

/// Attaches a mount to a directory below `root`, and creates the last component of the path if missing.
fn attach(mounts: &dyn Mounts, mount: BorrowedFd<'_>, root: BorrowedFd<'_>, path: &str) -> io::Result<()> {
    let open = |path: &str| {
        openat2(root, path, O_DIRECTORY, Mode::empty(), ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS)
    };
    let target = match open(path) {
        Err(Errno::NOENT) => {
            let (parent, name) = path.rsplit_once('/').unwrap_or((".", path));
            mkdirat(open(parent)?, name, Mode::from_raw_mode(0o755))?;
            open(path)?
        }
        found => found?,
    };
    mounts.attach(mount, target.as_fd())
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::unix::fs::symlink;

    use expect_test::expect;

    use super::*;
    use crate::kernel::recording::Recording;
    use crate::spec::ContainerId;

    fn spec() -> ContainerSpec {
        let mut spec = ContainerSpec::new(ContainerId::new("c").unwrap(), vec!["true".into()]);
        spec.shm_bytes = 4096;
        spec
    }

    /// Mounts everything below a directory with the minimum content of an image.
    fn mounted(kernel: &Recording, spec: &ContainerSpec, prepare: impl Fn(&Path)) -> Result<(), Failure> {
        let dir = tempfile::tempdir().unwrap();
        for name in ["dev", "proc/1/fd", "sys/fs/cgroup"] {
            fs::create_dir_all(dir.path().join(name)).unwrap();
        }
        prepare(dir.path());
        let file = || OwnedFd::from(File::open("/dev/null").unwrap());
        let root = File::open(dir.path()).unwrap();
        let shared = spec.shares_ipc_with.is_some().then(file);
        mount(kernel, spec, root.as_fd(), &[("", file())], Some(&file()), shared.as_ref())
    }

    #[test]
    fn filesystems_are_mounted_in_order() {
        let kernel = Recording::default();
        mounted(&kernel, &spec(), |_| {}).unwrap();
        expect![[r#"
            proc nosuid nodev noexec
            attach
            tmpfs mode=0755 size=64m uid=0 gid=0 nosuid noexec
            attach
            devpts mode=0620 ptmxmode=0666 gid=5 nosuid noexec
            attach
            tmpfs mode=1777 size=4096 uid=0 gid=0 nosuid nodev noexec
            attach
            mqueue nosuid nodev noexec
            attach
            sysfs ro nosuid nodev noexec
            attach
            attach
            attach"#]]
        .assert_eq(&kernel.steps.borrow().join("\n"));
    }

    #[test]
    fn host_ipc_namespace_uses_the_hosts_shared_memory() {
        let (kernel, mut spec) = (Recording::default(), spec());
        spec.isolation.ipc = false;
        mounted(&kernel, &spec, |_| {}).unwrap();
        let steps = kernel.steps.borrow().join(", ");
        assert!(steps.contains("clone tree /dev/shm, restrict nosuid nodev noexec, attach"), "{steps}");
        assert!(!steps.contains("mqueue"), "{steps}");
    }

    #[test]
    fn shared_memory_and_queues_can_come_from_another_container() {
        let (kernel, mut spec) = (Recording::default(), spec());
        spec.shares_ipc_with = Some(ContainerId::new("parent").unwrap());
        mounted(&kernel, &spec, |_| {}).unwrap();
        let steps = kernel.steps.borrow().join(", ");
        assert!(steps.contains("mqueue nosuid nodev noexec, attach, sysfs"), "{steps}");
        assert!(!steps.contains("mode=1777") && !steps.contains("clone tree"), "{steps}");
        assert_eq!(steps.matches("attach").count(), 8, "{steps}");
    }

    /// Covers the mounts without which a container can't run.
    #[test]
    fn a_failed_step_ends_the_setup_and_is_reported() {
        for step in 1..=12 {
            let kernel = Recording::failing_at(step);
            let failure = mounted(&kernel, &spec(), |_| {}).unwrap_err();
            assert_eq!((kernel.steps.borrow().len(), failure.stage), (step, Stage::Rootfs));
            assert!(failure.message.contains("Operation not permitted"), "{failure}");
        }
        for step in [13, 14] {
            mounted(&Recording::failing_at(step), &spec(), |_| {}).unwrap();
        }
    }

    #[test]
    fn links_cannot_redirect_filesystems() {
        let outside = tempfile::tempdir().unwrap();
        for name in ["dev", "proc", "dev/pts"] {
            let mounted = mounted(&Recording::default(), &spec(), |root| {
                let _ = fs::remove_dir_all(root.join(name));
                symlink(outside.path(), root.join(name)).unwrap();
            });
            let failure = mounted.unwrap_err();
            assert!(failure.message.contains(&format!("/{name}: ")), "{failure}");
        }
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
    }
}
