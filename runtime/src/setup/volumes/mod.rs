//! Mounts a container's volumes, like the sandbox through descriptors, on directories that [`directories`] finds or creates.
//!
//! libcontainer would fail on dangling links such as `/etc/localtime`, follow links into `/proc`, and create paths on the
//! host for a container without an image. Only volumes in the filesystems that it mounts are left to [`system`].
use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FileType, Mode, OFlags, ResolveFlags, openat, readlinkat};
use rustix::io::Errno;

use super::bundle::DetachedMount;
use super::directories::{self, Top};
use super::rootfs::{CGROUPS, RootfsMounter};
use super::userns::{self, UserNamespace};
use super::{network_files, ownership, stdio};
use crate::isolators::filesystem::{covers_system, is_link, is_system};
use crate::isolators::lies_in;
use crate::kernel::{
    Mounts, NODEV, NODEV_NOSUID_NOEXEC, NOSUID, O_DIRECTORY, O_PATH, RDONLY, chown, file_type, find,
    open_dir, openat2,
};
use crate::outcome::{Failure, OrFailure, Stage};
use crate::plan::ExecUser;
use crate::spec::{Capability, ContainerSpec, MemoryDir, Rootfs, Volume, VolumeSource};

mod system;

pub(super) use system::{SystemVolumes, attach_in_dev, with_empty_dev};

/// Name of a volume in messages.
const VOLUME: &str = "the volume";

/// A prepared mount, and its path in the container.
struct ReadyVolume {
    target: PathBuf,
    /// A read-only tmpfs or image stays writable until it has the mount points of other volumes.
    is_sealed_last: bool,
    is_dir: bool,
    mount: OwnedFd,
}

fn failed(target: &Path, error: &io::Error) -> Failure {
    let hint = match error.raw_os_error() {
        Some(libc::ENOTDIR) => " (source and target must both be files or both be directories)",
        _ => "",
    };
    Failure::host(Stage::Rootfs, format_args!("can't mount {VOLUME} at {}{hint}", target.display()), error)
}

/// Copies the mounts of host paths: one entry per volume, `None` for other kinds. Must be called in the builder's own
/// mount namespace.
pub(super) fn open(mounts: &dyn Mounts, spec: &ContainerSpec) -> Result<Vec<Option<OwnedFd>>, Failure> {
    // A volume that is meant to show the host's cgroups is copied before they become read-only.
    let mut copies = Vec::new();
    for volume in &spec.volumes {
        copies.push(if covers_system(&volume.target) { copy(mounts, volume)? } else { None });
    }

    if spec.volumes.iter().any(|volume| matches!(volume.source, VolumeSource::Host(_))) {
        let what = format_args!("can't make {CGROUPS} read-only for volumes");
        protect_cgroups(mounts).or_failure(Stage::Rootfs, what)?;
    }
    for (volume, mount) in spec.volumes.iter().zip(&mut copies).filter(|(_, mount)| mount.is_none()) {
        *mount = copy(mounts, volume)?;
    }
    Ok(copies)
}

fn copy(mounts: &dyn Mounts, volume: &Volume) -> Result<Option<OwnedFd>, Failure> {
    let VolumeSource::Host(path) = &volume.source else { return Ok(None) };
    // The caller has checked this path, but not the target of any link, so links are refused.
    let found = openat2(CWD, path, O_PATH, Mode::empty(), ResolveFlags::NO_SYMLINKS);
    let copied = found.map_err(io::Error::from).and_then(|found| mounts.clone_found(found.as_fd()));
    let what = format_args!("can't mount {} of the host as a volume", path.display());
    copied.map(Some).or_failure(Stage::Rootfs, what)
}

/// Write access to the host's cgroups allows running a program on the host (CVE-2022-0492), so volumes show them
/// read-only.
fn protect_cgroups(mounts: &dyn Mounts) -> io::Result<()> {
    let cgroups = mounts.clone_tree(Path::new(CGROUPS))?;
    mounts.restrict(cgroups.as_fd(), RDONLY)?;
    mounts.attach(cgroups.as_fd(), open_dir(Path::new(CGROUPS))?.as_fd())
}

/// Mounts the volumes of one container.
pub(super) struct VolumeMounter<'a> {
    pub mounts: &'a dyn Mounts,
    pub spec: &'a ContainerSpec,
    /// The container's own user namespace, if it has one.
    pub users: Option<&'a UserNamespace>,
    /// The user that the command runs as.
    pub identity: &'a ExecUser,
    pub root: BorrowedFd<'a>,
    /// Directory for generated files, which is removed with the container.
    pub directory: &'a Path,
}

impl VolumeMounter<'_> {
    /// Mounts all volumes, outer ones first. `mount_own` mounts the sandbox and the network's files in their turn.
    /// `copies` are from [`open`]. Returns the volumes that have to wait for the standard filesystems.
    pub(super) fn mount(
        &self,
        copies: Vec<Option<OwnedFd>>,
        mount_own: impl FnOnce() -> Result<(), Failure>,
    ) -> Result<SystemVolumes, Failure> {
        let mut volumes = Vec::new();
        for (number, (volume, copy)) in self.spec.volumes.iter().zip(copies).enumerate() {
            if !system::is_redundant(volume) {
                volumes.push(self.prepare(number, volume, copy)?);
            }
        }
        if let Some(sandbox) = &self.spec.sandbox {
            // Remap the sandbox only after `prepare`, which creates the missing sources of volumes there.
            super::sandbox::open(&sandbox.source, self.spec.sandbox_inode)
                .and_then(|sandbox| ownership::remap_root(&sandbox, self.spec))
                .or_failure(Stage::Rootfs, "can't chown the sandbox to the container's root")?;
        }

        volumes.sort_by_key(|volume| volume.target.components().count());
        let is_image = self.spec.rootfs.is_image();
        let has_network_files = |volume: &ReadyVolume| {
            is_image && volume.target == Path::new("/etc") && network_files::are_needed(self.spec)
        };
        let sandbox_in = |volume: &ReadyVolume| {
            self.spec.sandbox_path().filter(|sandbox| lies_in(sandbox, &volume.target))
        };
        // Volumes that contain the sandbox or the network's files must be mounted before those.
        let is_enclosing = |volume: &ReadyVolume| has_network_files(volume) || sandbox_in(volume).is_some();
        let (enclosing, mut others): (Vec<_>, Vec<_>) = volumes.into_iter().partition(is_enclosing);

        for volume in &enclosing {
            self.attach(volume, &self.open_target(volume)?)?;
        }
        if is_image {
            for volume in &enclosing {
                self.as_root(|| {
                    if has_network_files(volume) {
                        network_files::add_mount_points(volume.mount.as_fd());
                    }
                    sandbox_in(volume)
                        .map(|sandbox| super::sandbox::directory(self.root, sandbox))
                        .transpose()
                })?;
            }
        }

        mount_own()?;
        for volume in others.iter_mut().filter(|volume| !is_system(&volume.target)) {
            let mount_point = self.open_target(volume)?;
            match system::path_in_dev(self.root, &mount_point)
                .map_err(|error| failed(&volume.target, &error))?
            {
                Some(path) => volume.target = path,
                None => self.attach(volume, &mount_point)?,
            }
        }
        if is_image && enclosing.iter().chain(&others).any(|volume| lies_in(&self.spec.cwd, &volume.target)) {
            // Docker creates the working directory in a volume too. An obstacle is reported when the command starts.
            self.as_root(|| Ok(directories::make(Top::root(self.root), &self.spec.cwd, None).is_ok()))?;
        }

        for volume in enclosing.iter().chain(&others).filter(|volume| volume.is_sealed_last) {
            self.mounts
                .make_read_only(volume.mount.as_fd())
                .map_err(|error| failed(&volume.target, &error))?;
        }

        others.retain(|volume| is_system(&volume.target));
        SystemVolumes::sort(
            others.into_iter().map(|ReadyVolume { target, mount, .. }| DetachedMount { target, mount }),
        )
    }

    /// Runs `act` as the container's root, who can create files on its mounts.
    fn as_root<T>(&self, act: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
        userns::as_root(self.users, act)
    }

    /// Creates the detached mount of a volume, with its owners and restrictions. `copy` is the mount of a host path.
    fn prepare(&self, number: usize, volume: &Volume, copy: Option<OwnedFd>) -> Result<ReadyVolume, Failure> {
        let target = self.spec.volume_path(volume);
        let failed = |error: io::Error| failed(&target, &error);
        let mount = match (&volume.source, copy) {
            (_, Some(copy)) => copy,
            (VolumeSource::Host(_), None) => unreachable!("what is of the host was copied before"),
            (VolumeSource::Sandbox(path), None) => self.of_sandbox(path)?,
            (VolumeSource::Memory(directory), None) => self.memory(*directory).map_err(failed)?,
            (VolumeSource::Secret(secret), None) => {
                self.secret(number, secret.content(), volume).map_err(failed)?
            }
            (VolumeSource::Rootfs, None) => {
                let open = || directories::mount_point(Top::root(self.root), VOLUME, &target, None);
                self.mounts.clone_found(self.as_root(open)?.as_fd()).map_err(failed)?
            }
            (VolumeSource::Image(files), None) => self.image(number, files, &target)?,
            (VolumeSource::ImageFile(files, path), None) => {
                self.file_of(number, &self.image(number, files, &target)?, path).map_err(failed)?
            }
        };

        if let VolumeSource::Host(path) | VolumeSource::Sandbox(path) = &volume.source {
            // A later mount would arrive writable. This precedes the restrictions, so that none arrives in between.
            if volume.read_only && !self.spec.propagated_volumes.contains(&volume.target) {
                self.mounts.make_private(mount.as_fd()).map_err(failed)?;
            }

            if self.spec.data_volumes.contains(path) {
                let what = format_args!("can't change the owner of root's files in {}", path.display());
                ownership::remap_root(&mount, self.spec).or_failure(Stage::Rootfs, what)?;
            }
            if self.spec.owned_volumes.contains(path) && !volume.read_only && !self.ignores_permissions() {
                ownership::grant_volume(&mount, self.spec, self.identity).map_err(failed)?;
                if self.spec.owned_trees.contains(path) && self.identity.uid != 0 {
                    ownership::grant_tree(&mount, self.spec, self.identity).map_err(failed)?;
                }
                for file in self.spec.owned_files.get(path).into_iter().flatten() {
                    ownership::grant_file(&mount, file, self.spec, self.identity).map_err(failed)?;
                }
            }

            if !self.spec.exposes_host {
                // The device filter decides which nodes of the host's `/dev` can be opened, and how a common device can.
                let is_device = self.spec.common_devices.iter().any(|device| device.path == *path);
                let forbidden =
                    if is_device || target == Path::new("/dev") { NOSUID } else { NODEV | NOSUID };
                self.mounts.restrict(mount.as_fd(), forbidden).map_err(failed)?;
            }
            // The kernel's own filesystems can't be idmapped.
            if let Some(users) = self.users
                && !covers_system(&target)
            {
                users.map_data(self.mounts, mount.as_fd(), path)?;
            }
        }

        let is_sealed_last =
            volume.read_only && matches!(volume.source, VolumeSource::Memory(_) | VolumeSource::Image(_));
        if volume.read_only && !is_sealed_last {
            self.mounts.restrict(mount.as_fd(), RDONLY).map_err(failed)?;
        }
        let is_dir = file_type(&mount).map_err(|errno| failed(errno.into()))? == FileType::Directory;
        Ok(ReadyVolume { target, is_sealed_last, is_dir, mount })
    }

    /// Whether the command can write to directories of all users.
    fn ignores_permissions(&self) -> bool {
        let held = self.spec.effective.as_ref().unwrap_or(&self.spec.capabilities);
        self.identity.uid == 0
            && (!self.spec.isolation.capabilities || held.contains(&Capability::DAC_OVERRIDE))
    }

    /// A detached mount of an image as a volume. `number` is the volume's index, which names its scratch directory.
    fn image(&self, number: usize, files: &Rootfs, target: &Path) -> Result<OwnedFd, Failure> {
        let mounter = RootfsMounter {
            mounts: self.mounts,
            mount: &self.directory.join(format!("image{number}")),
            users: self.users,
            is_kept: false,
            create_mount_points: &|_| Ok(()),
        };
        let mount = mounter.mount_detached(files)?;
        self.mounts.restrict(mount.as_fd(), NODEV | NOSUID).map_err(|error| failed(target, &error))?;
        Ok(mount)
    }

    /// A mount of one file in a detached mount.
    fn file_of(&self, number: usize, mount: &OwnedFd, path: &Path) -> io::Result<OwnedFd> {
        // Older kernels copy only attached mounts.
        let directory = self.directory.join(format!("file{number}"));
        fs::create_dir(&directory)?;
        self.mounts.attach(mount.as_fd(), open_dir(&directory)?.as_fd())?;
        self.mounts.clone_found(find(mount, path, O_PATH)?.as_fd())
    }

    /// A detached mount of a path in the sandbox. A missing one is created as a directory of the command's user.
    fn of_sandbox(&self, path: &Path) -> Result<OwnedFd, Failure> {
        let failed = |error: io::Error| {
            let what = format_args!("can't mount {} of the sandbox as a volume", path.display());
            Failure::host(Stage::Rootfs, what, &error)
        };
        let source = self.spec.sandbox.as_ref().map_or(Path::new(""), |sandbox| sandbox.source.as_path());
        let sandbox = super::sandbox::open(source, self.spec.sandbox_inode).map_err(failed)?;
        let found = match find(&sandbox, path, O_PATH) {
            Err(Errno::NOENT) => {
                let made = directories::make(Top::directory(sandbox.as_fd()), path, None);
                let made = made.map_err(|obstacle| obstacle.failure(VOLUME, path))?.directory;
                chown(&made, "", (self.identity.uid, self.identity.gid)).map_err(failed)?;
                made
            }
            found => found.map_err(|errno| failed(errno.into()))?,
        };
        self.mounts.clone_found(found.as_fd()).map_err(failed)
    }

    /// A detached tmpfs.
    fn memory(&self, directory: MemoryDir) -> io::Result<OwnedFd> {
        let on_host = |id: u32| {
            let mapped = self.spec.user_namespace.map_or(Some(id), |ids| ids.on_host(id));
            let unmapped = || io::Error::other(format!("its owner {id} is outside the user namespace"));
            mapped.map(|id| id.to_string()).ok_or_else(unmapped)
        };
        let (uid, gid) = (on_host(directory.uid)?, on_host(directory.gid)?);

        let mode = format!("{:04o}", directory.mode);
        let size = directory.max_bytes.map(|bytes| bytes.to_string());
        let mut options = vec![("mode", mode.as_str()), ("uid", uid.as_str()), ("gid", gid.as_str())];
        options.extend(size.as_deref().map(|size| ("size", size)));
        let forbidden = if directory.executable { NODEV | NOSUID } else { NODEV_NOSUID_NOEXEC };
        self.mounts.filesystem("tmpfs", &options, forbidden)
    }

    /// A file in memory that is never swapped out. By default every user in the container may read it: a command that
    /// starts as root often switches to another user.
    fn secret(&self, number: usize, content: &[u8], volume: &Volume) -> io::Result<OwnedFd> {
        let default = if volume.read_only { 0o444 } else { 0o644 };
        let mode = self.spec.secret_modes.get(&volume.target).map_or(default, |mode| mode & 0o777);
        let forbidden = if mode & 0o111 == 0 { NODEV_NOSUID_NOEXEC } else { NODEV | NOSUID };

        let directory = self.directory.join(format!("secret{number}"));
        fs::create_dir(&directory)?;
        let memory = self.mounts.filesystem("ramfs", &[("mode", "0700")], forbidden)?;
        self.mounts.attach(memory.as_fd(), open_dir(&directory)?.as_fd())?;

        let file = directory.join("content");
        fs::write(&file, content)?;
        fs::set_permissions(&file, Permissions::from_mode(mode))?;

        let is_mapped = |id: u32| id < self.spec.user_namespace.map_or(u32::MAX, |ids| ids.length);
        // The configured owner applies if it is fixed or the command runs as root, and only if its ids exist in the container.
        let owner = match self.spec.secret_owners.get(&volume.target) {
            Some(owner)
                if (owner.is_fixed || self.identity.uid == 0)
                    && is_mapped(owner.uid)
                    && is_mapped(owner.gid) =>
            {
                &ExecUser { uid: owner.uid, gid: owner.gid, ..ExecUser::default() }
            }
            _ => self.identity,
        };
        chown(CWD, &file, stdio::on_host(self.spec, owner))?;
        self.mounts.clone_mount(&file)
    }

    fn attach(&self, volume: &ReadyVolume, mount_point: &OwnedFd) -> Result<(), Failure> {
        // move_mount(2) only says EINVAL.
        if file_type(mount_point).is_ok_and(|kind| kind.is_dir() != volume.is_dir) {
            return Err(failed(&volume.target, &Errno::NOTDIR.into()));
        }

        self.mounts
            .attach(volume.mount.as_fd(), mount_point.as_fd())
            .map_err(|error| failed(&volume.target, &error))
    }

    /// Opens the mount point of a volume, and creates it if it is missing.
    fn open_target(&self, volume: &ReadyVolume) -> Result<OwnedFd, Failure> {
        let target = &volume.target;
        // Fetched files may contain links that lead out of the sandbox: without an image, to the host's own files.
        if let Some(sandbox) = self.spec.sandbox_path()
            && let Ok(inside) = target.strip_prefix(sandbox)
        {
            let top = find(self.root, sandbox, O_DIRECTORY).map_err(|errno| failed(target, &errno.into()))?;
            self.as_root(|| mount_point(Top::directory(top.as_fd()), inside, volume.is_dir))
        } else if self.spec.rootfs.is_image() {
            self.as_root(|| mount_point(Top::root(self.root), target, volume.is_dir))
        } else {
            match find(self.root, target, O_PATH) {
                // Mesos: nothing may be created in the host's own filesystem.
                Err(Errno::NOENT) => Err(missing(target)),
                found => found.map_err(|errno| failed(target, &errno.into())),
            }
        }
    }
}

fn missing(target: &Path) -> Failure {
    let message = format!(
        "{VOLUME} can't be mounted at {}: without an image the command has the host's files, and there is nothing at \
         that path; mount it in the sandbox by a relative path, or give the task an image",
        target.display()
    );
    Failure::refused(Stage::Rootfs, message)
}

/// The file or directory to mount on, created when missing.
pub(super) fn mount_point(top: Top<'_>, target: &Path, is_dir: bool) -> Result<OwnedFd, Failure> {
    if is_dir {
        return directories::mount_point(top, VOLUME, target, None);
    }

    let failed = |errno: Errno| failed(target, &errno.into());
    let create = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let mut current = target.to_owned();
    // Each round follows one symlink in the last component.
    for _ in 0..=directories::MAX_LINKS {
        let (parent, name) = (current.parent().unwrap_or(target), current.file_name().unwrap_or_default());
        let refused = |obstacle: directories::Obstacle| obstacle.failure(VOLUME, target);
        let parent = directories::make(top, parent, None).map_err(refused)?;
        let found = match openat(&parent.directory, name, O_PATH | OFlags::NOFOLLOW, Mode::empty()) {
            Err(Errno::NOENT) => openat(&parent.directory, name, create, Mode::from_raw_mode(0o644)),
            found => found,
        };
        let found = match found {
            // Another process created it meanwhile.
            Err(Errno::EXIST) => continue,
            found => found.map_err(failed)?,
        };

        if file_type(&found).map_err(failed)? != FileType::Symlink {
            let path = parent.path.join(name);
            // Images replace log files by links to `/dev/stdout`, and a volume may be mounted over such a log.
            if !is_link(&Path::new("/").join(&path)) {
                top.check(&path).map_err(refused)?;
            }
            return Ok(found);
        }

        // Images without time zones have a dangling link at /etc/localtime: the file is created at its target.
        let link = readlinkat(&found, "", Vec::new()).map_err(failed)?;
        current = parent.path.join(OsStr::from_bytes(link.as_bytes()));
    }
    Err(failed(Errno::LOOP))
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::unix::fs::symlink;

    use expect_test::expect;

    use super::*;
    use crate::kernel::recording::Recording;
    use crate::spec::{ContainerId, SandboxMount, Secret};

    #[test]
    fn tmpfs_volume_steps_run_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        for name in ["root", "root/sandbox", "sandbox", "own"] {
            fs::create_dir(path(name)).unwrap();
        }
        let mut spec = ContainerSpec::new(ContainerId::new("c").unwrap(), vec!["true".into()]);
        spec.rootfs = Rootfs::Directory(path("root"));
        spec.sandbox = Some(SandboxMount { source: path("sandbox"), target: "/sandbox".into() });
        let directory = MemoryDir { max_bytes: Some(4096), mode: 0o1777, executable: true, uid: 0, gid: 0 };
        let secret = VolumeSource::Secret(Secret::new("hush"));
        spec.volumes = vec![
            Volume { target: "conf/key".into(), source: secret, read_only: true },
            Volume { target: "/run".into(), source: VolumeSource::Memory(directory), read_only: false },
        ];
        let (uid, gid) = (rustix::process::getuid().as_raw(), rustix::process::getgid().as_raw());
        let (kernel, root) = (Recording::default(), File::open(path("root")).unwrap());
        let mounter = VolumeMounter {
            mounts: &kernel,
            spec: &spec,
            users: None,
            identity: &ExecUser { uid, gid, ..ExecUser::default() },
            root: root.as_fd(),
            directory: &path("own"),
        };
        let show_sandbox = || {
            kernel.steps.borrow_mut().push("sandbox".to_owned());
            Ok(())
        };
        let system = mounter.mount(open(&kernel, &spec).unwrap(), show_sandbox).unwrap();
        assert!(system.devices.is_empty());
        expect![[r#"
            ramfs mode=0700 nosuid nodev noexec
            attach
            clone DIR/own/secret0/content
            restrict ro
            tmpfs mode=1777 uid=0 gid=0 size=4096 nosuid nodev
            sandbox
            attach
            attach"#]]
        .assert_eq(&kernel.steps.borrow().join("\n").replace(dir.path().to_str().unwrap(), "DIR"));
        let content = fs::metadata(path("own/secret0/content")).unwrap();
        assert_eq!((content.len(), content.permissions().mode() & 0o7777), (4, 0o444));
        assert!(path("root/run").exists() && path("root/sandbox/conf/key").is_file());
    }

    #[test]
    fn file_is_created_at_a_dangling_symlinks_target() {
        for target in ["../usr/share/zoneinfo/UTC", "/usr/share/zoneinfo/UTC"] {
            let dir = tempfile::tempdir().unwrap();
            fs::create_dir(dir.path().join("etc")).unwrap();
            symlink(target, dir.path().join("etc/localtime")).unwrap();
            let root = File::open(dir.path()).unwrap();
            mount_point(Top::root(root.as_fd()), Path::new("/etc/localtime"), false).unwrap();
            assert!(dir.path().join("usr/share/zoneinfo/UTC").is_file(), "{target}");
        }
    }

    /// Without an image the root filesystem is the host's (CVE-2024-45310).
    #[test]
    fn links_in_the_sandbox_cannot_redirect_volumes() {
        let dir = tempfile::tempdir().unwrap();
        let top = fs::canonicalize(dir.path()).unwrap();
        for name in ["host", "sandbox"] {
            fs::create_dir(top.join(name)).unwrap();
        }
        symlink(top.join("host"), top.join("sandbox/out")).unwrap();
        let mut spec = ContainerSpec::new(ContainerId::new("c").unwrap(), vec!["true".into()]);
        spec.sandbox = Some(SandboxMount { source: top.join("sandbox"), target: "/sandbox".into() });
        let memory = VolumeSource::Memory(MemoryDir {
            max_bytes: None,
            mode: 0o755,
            executable: false,
            uid: 0,
            gid: 0,
        });
        let volume =
            |target: &str| Volume { target: target.into(), source: memory.clone(), read_only: false };
        spec.volumes = ["out/new", "out/directory/new", "dev/own/new"].map(volume).into();
        let (kernel, root) = (Recording::default(), File::open("/").unwrap());
        let mounter = VolumeMounter {
            mounts: &kernel,
            spec: &spec,
            users: None,
            identity: &ExecUser::default(),
            root: root.as_fd(),
            directory: &top,
        };
        mounter.mount(open(&kernel, &spec).unwrap(), || Ok(())).unwrap();
        assert_eq!(fs::read_dir(top.join("host")).unwrap().count(), 0);
        assert!(top.join("sandbox/dev/own/new").exists());
    }
}
