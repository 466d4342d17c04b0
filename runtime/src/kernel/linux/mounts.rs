//! Mounts through the descriptor-based calls (fsopen, open_tree, mount_setattr, move_mount).
use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use libcontainer::syscall::Syscall;
use libcontainer::syscall::linux::LinuxSyscall;
use nix::sched::CloneFlags;
use rustix::fs::CWD;
use rustix::io::Errno;
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, MountFlags, MountPropagationFlags, MoveMountFlags,
    OpenTreeFlags, UnmountFlags, fsconfig_create, fsconfig_set_flag, fsconfig_set_string, fsmount, fsopen,
    mount, mount_change, move_mount, open_tree, unmount,
};

use super::{check, create_namespaces};
use crate::kernel::{Mounts, NODEV_NOSUID_NOEXEC, Overlay, RDONLY, open_dir};

/// First kernel on which the option for single overlayfs layers is tried: it exists since 6.7 and 6.6.23. Older kernels
/// would log an error at each attempt.
const MIN_KERNEL_FOR_LAYERS: (u32, u32) = (6, 5);
/// The mount option that adds one layer.
const LAYER: &str = "lowerdir+";
const CLONE: OpenTreeFlags = OpenTreeFlags::OPEN_TREE_CLONE.union(OpenTreeFlags::OPEN_TREE_CLOEXEC);

/// The implementation for the running kernel.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Linux;

impl Linux {
    /// A detached, read-only copy of the mount at a file or directory.
    pub(crate) fn read_only_clone(self, at: &Path) -> io::Result<OwnedFd> {
        let tree = self.clone_mount(at)?;
        self.restrict(tree.as_fd(), RDONLY)?;
        Ok(tree)
    }

    /// A tmpfs with room for this number of empty files.
    pub(crate) fn tmpfs_for(self, files: u32) -> io::Result<OwnedFd> {
        // The root directory needs an inode, too.
        let files = files.saturating_add(1).to_string();
        self.filesystem(
            "tmpfs",
            &[("mode", "0755"), ("size", "4k"), ("nr_inodes", &files)],
            NODEV_NOSUID_NOEXEC,
        )
    }
}

/// Makes a mount the root of the calling process' mount namespace, and unmounts the old root with all mounts below it.
pub(crate) fn change_root(to: BorrowedFd<'_>) -> io::Result<()> {
    rustix::process::fchdir(to)?;
    LinuxSyscall.pivot_rootfs(Path::new(".")).map_err(io::Error::other)
}

impl Mounts for Linux {
    fn enter_private_namespace(&self) -> io::Result<()> {
        create_namespaces(CloneFlags::CLONE_NEWNS)?;
        // Slave, not private: mounts that the host unmounts disappear here too, instead of staying busy.
        mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?;
        Ok(())
    }

    /// Repeats the unmount, since mounts may be stacked at the path and each call removes only the topmost.
    fn unmount_tree(&self, at: &Path) -> io::Result<()> {
        loop {
            match unmount(at, UnmountFlags::DETACH) {
                Ok(()) => {}
                // No mount is left there.
                Err(Errno::INVAL) => return Ok(()),
                Err(errno) => return Err(errno.into()),
            }
        }
    }

    fn tmpfs(&self, mode: u32) -> io::Result<OwnedFd> {
        self.filesystem("tmpfs", &[("mode", &format!("{mode:04o}")), ("size", "4m")], NODEV_NOSUID_NOEXEC)
    }

    fn overlay(&self, layers: &Overlay<'_>) -> io::Result<OwnedFd> {
        let uname = rustix::system::uname();
        if super::kernel_version(&uname.release().to_string_lossy()) < MIN_KERNEL_FOR_LAYERS {
            return overlay_by_options(layers);
        }
        overlay_as_possible(layers, LAYER)
    }

    fn clone_mount(&self, at: &Path) -> io::Result<OwnedFd> {
        Ok(open_tree(CWD, at, CLONE)?)
    }

    fn clone_tree(&self, at: &Path) -> io::Result<OwnedFd> {
        Ok(open_tree(CWD, at, CLONE | OpenTreeFlags::AT_RECURSIVE)?)
    }

    fn clone_found(&self, found: BorrowedFd<'_>) -> io::Result<OwnedFd> {
        Ok(open_tree(found, "", CLONE | OpenTreeFlags::AT_RECURSIVE | OpenTreeFlags::AT_EMPTY_PATH)?)
    }

    fn filesystem(
        &self,
        kind: &str,
        options: &[(&str, &str)],
        forbidden: MountAttrFlags,
    ) -> io::Result<OwnedFd> {
        let fs = fsopen(kind, FsOpenFlags::FSOPEN_CLOEXEC)?;
        // Shown as the source in lists of mounts.
        fsconfig_set_string(fs.as_fd(), "source", kind)?;
        for (key, value) in options {
            fsconfig_set_string(fs.as_fd(), *key, *value)?;
        }
        fsconfig_create(fs.as_fd())?;
        Ok(fsmount(fs.as_fd(), FsMountFlags::FSMOUNT_CLOEXEC, forbidden)?)
    }

    fn restrict(&self, mount: BorrowedFd<'_>, forbidden: MountAttrFlags) -> io::Result<()> {
        set_attributes(mount, libc::AT_RECURSIVE, forbidden, None)
    }

    fn make_read_only(&self, mount: BorrowedFd<'_>) -> io::Result<()> {
        set_attributes(mount, 0, RDONLY, None)
    }

    fn make_private(&self, mount: BorrowedFd<'_>) -> io::Result<()> {
        let propagation = MountPropagationFlags::PRIVATE.bits().into();
        let attributes = libc::mount_attr { attr_set: 0, attr_clr: 0, propagation, userns_fd: 0 };
        mount_setattr(mount, libc::AT_RECURSIVE, attributes)
    }

    fn map_ids(&self, mount: BorrowedFd<'_>, users: BorrowedFd<'_>) -> io::Result<()> {
        set_attributes(mount, libc::AT_RECURSIVE, MountAttrFlags::MOUNT_ATTR_IDMAP, Some(users))
    }

    fn attach(&self, mount: BorrowedFd<'_>, target: BorrowedFd<'_>) -> io::Result<()> {
        let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
        Ok(move_mount(mount, "", target, "", flags)?)
    }
}

/// Changes attributes of a mount, and with `AT_RECURSIVE` of all mounts below it.
fn set_attributes(
    mount: BorrowedFd<'_>,
    scope: libc::c_int,
    set: MountAttrFlags,
    user_namespace: Option<BorrowedFd<'_>>,
) -> io::Result<()> {
    let userns_fd =
        user_namespace.map_or(0, |user_namespace| u64::from(user_namespace.as_raw_fd().unsigned_abs()));
    let attributes = libc::mount_attr { attr_set: set.bits().into(), attr_clr: 0, propagation: 0, userns_fd };
    mount_setattr(mount, scope, attributes)
}

fn mount_setattr(mount: BorrowedFd<'_>, scope: libc::c_int, attributes: libc::mount_attr) -> io::Result<()> {
    let flags = (scope | libc::AT_EMPTY_PATH).unsigned_abs();
    let size = size_of::<libc::mount_attr>();
    let (call, mount, path) = (libc::SYS_mount_setattr, mount.as_raw_fd(), c"".as_ptr());
    // SAFETY: path and attributes outlive the call, and the size is that of the attributes.
    check(unsafe { libc::syscall(call, mount, path, flags, &raw const attributes, size) }).map(drop)
}

/// A directory of an overlay in a mount option: its path or, if that is too long or has characters that overlayfs
/// interprets, the path of its descriptor.
struct Part {
    text: CString,
    _held: Option<OwnedFd>,
}

impl Part {
    fn new(path: &Path, may_be_path: bool) -> io::Result<Self> {
        let bytes = path.as_os_str().as_bytes();
        let plain = bytes.len() < 256 && !bytes.iter().any(|b| matches!(b, b'\\' | b':' | b','));
        if may_be_path && plain {
            return Ok(Self { text: CString::new(bytes).map_err(|_| Errno::INVAL)?, _held: None });
        }
        let fd = open_dir(path)?;
        let text = CString::new(format!("/proc/self/fd/{}", fd.as_raw_fd())).expect("digits hold no zero");
        Ok(Self { text, _held: Some(fd) })
    }
}

/// The mount option for [`Overlay::is_volatile`].
const VOLATILE: &str = "volatile";
/// Features that an image must not control through its extended attributes.
const OVERLAY_SETTINGS: [(&str, &str); 3] =
    [("redirect_dir", "nofollow"), ("metacopy", "off"), ("index", "off")];

/// Adds the layers one by one if the kernel supports it, otherwise all at once.
fn overlay_as_possible(layers: &Overlay<'_>, layer_option: &str) -> io::Result<OwnedFd> {
    match overlay_by_parts(layers, layer_option)? {
        Some(mount) => Ok(mount),
        None => overlay_by_options(layers),
    }
}

/// Mounts an overlay with one `fsconfig` call per layer. `None` if the kernel refuses the first: it lacks `layer_option`.
fn overlay_by_parts(layers: &Overlay<'_>, layer_option: &str) -> io::Result<Option<OwnedFd>> {
    let fs = fsopen("overlay", FsOpenFlags::FSOPEN_CLOEXEC)?;
    fsconfig_set_string(fs.as_fd(), "source", "overlay")?;
    for (number, path) in layers.lower.iter().enumerate() {
        let part = Part::new(path, true)?;
        match fsconfig_set_string(fs.as_fd(), layer_option, part.text.as_c_str()) {
            Err(Errno::INVAL) if number == 0 => return Ok(None),
            set => set?,
        }
    }
    for (key, path) in [("upperdir", layers.upper), ("workdir", layers.work)] {
        let part = Part::new(path, true)?;
        fsconfig_set_string(fs.as_fd(), key, part.text.as_c_str())?;
    }
    for (key, value) in OVERLAY_SETTINGS {
        fsconfig_set_string(fs.as_fd(), key, value)?;
    }
    if layers.is_volatile {
        fsconfig_set_flag(fs.as_fd(), VOLATILE)?;
    }
    fsconfig_create(fs.as_fd())?;
    Ok(Some(fsmount(fs.as_fd(), FsMountFlags::FSMOUNT_CLOEXEC, MountAttrFlags::MOUNT_ATTR_NODEV)?))
}

/// Mounts with mount(2), with descriptors instead of paths so that some 200 layers fit the page of options.
fn overlay_by_options(layers: &Overlay<'_>) -> io::Result<OwnedFd> {
    let lower: Vec<Part> =
        layers.lower.iter().map(|path| Part::new(path, false)).collect::<io::Result<_>>()?;
    let (upper, work) = (Part::new(layers.upper, false)?, Part::new(layers.work, false)?);
    let text = |part: &Part| part.text.to_string_lossy().into_owned();
    let lower: Vec<String> = lower.iter().map(text).collect();
    let mut options =
        format!("lowerdir={},upperdir={},workdir={}", lower.join(":"), text(&upper), text(&work));
    for (key, value) in OVERLAY_SETTINGS {
        options.push_str(&format!(",{key}={value}"));
    }
    if layers.is_volatile {
        options.push_str(&format!(",{VOLATILE}"));
    }
    if options.len() >= 4096 {
        return Err(io::Error::other("too many layers for this kernel; Linux 6.7 or newer supports more"));
    }
    let options = CString::new(options)?;
    // mount(2) can't create a detached mount, so mount at a scratch directory, clone that, and unmount it.
    mount("overlay", layers.scratch, "overlay", MountFlags::NODEV, options.as_c_str())?;
    let tree = open_tree(CWD, layers.scratch, CLONE);
    unmount(layers.scratch, UnmountFlags::DETACH)?;
    Ok(tree?)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::PathBuf;

    use super::*;

    /// Runs a test in a mount namespace of its own thread.
    fn in_private_namespace(act: impl FnOnce(&Path) + Send) {
        testkit::require_root();
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path();
        std::thread::scope(|scope| {
            let thread = scope.spawn(move || {
                // SAFETY: only this thread leaves the shared filesystem state, and it ends with the test.
                unsafe { rustix::thread::unshare_unsafe(rustix::thread::UnshareFlags::FS) }.unwrap();
                Linux.enter_private_namespace().unwrap();
                act(path);
            });
            thread.join().unwrap();
        });
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
        assert!(!mounts.contains(path.to_str().unwrap()), "a mount was left on the host");
    }

    fn make(dir: &Path, name: &str) -> PathBuf {
        fs::create_dir(dir.join(name)).unwrap();
        dir.join(name)
    }

    fn overlay_works(dir: &Path, mount: impl Fn(&Overlay<'_>) -> io::Result<OwnedFd>) {
        let long = "l".repeat(200);
        let lower: Vec<PathBuf> = (0..130).map(|n| make(dir, &format!("a,b:c\\{n}{long}"))).collect();
        for (number, layer) in lower.iter().enumerate() {
            fs::write(layer.join("which"), number.to_string()).unwrap();
            fs::write(layer.join(number.to_string()), "").unwrap();
        }
        let (upper, work, scratch) = (make(dir, "upper"), make(dir, "work"), make(dir, "scratch"));
        let mounted = mount(&Overlay {
            lower: &lower,
            upper: &upper,
            work: &work,
            scratch: &scratch,
            is_volatile: true,
        })
        .unwrap();
        let target = fs::File::open(&scratch).unwrap();
        Linux.attach(mounted.as_fd(), target.as_fd()).unwrap();
        assert_eq!(fs::read_to_string(scratch.join("which")).unwrap(), "0", "the first layer is the topmost");
        assert!(scratch.join("129").exists());
        fs::write(scratch.join("new"), "x").unwrap();
        assert!(upper.join("new").exists());
    }

    #[test]
    #[ignore = "needs root"]
    fn overlay_mounts_many_unusual_paths() {
        in_private_namespace(|dir| {
            overlay_works(dir, |layers| Linux.overlay(layers));
        });
    }

    /// Linux 6.5 and 6.6 have fsconfig, but not the option for one layer.
    #[test]
    #[ignore = "needs root"]
    fn overlay_mounts_without_the_per_layer_option() {
        in_private_namespace(|dir| {
            overlay_works(dir, |layers| overlay_as_possible(layers, "no-such-option"));
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn overlay_mounts_many_unusual_paths_on_an_older_kernel() {
        in_private_namespace(|dir| {
            overlay_works(dir, overlay_by_options);
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn all_mounts_at_a_path_are_removed_in_this_namespace_only() {
        in_private_namespace(|dir| {
            fs::write(dir.join("file"), "").unwrap();
            for _ in 0..2 {
                let target = fs::File::open(dir).unwrap();
                Linux.attach(Linux.tmpfs(0o755).unwrap().as_fd(), target.as_fd()).unwrap();
                assert_eq!(fs::read_dir(dir).unwrap().count(), 0);
            }
            Linux.unmount_tree(dir).unwrap();
            assert!(dir.join("file").exists());
            Linux.unmount_tree(Path::new("/sys/fs/cgroup")).unwrap();
            assert_eq!(fs::read_dir("/sys/fs/cgroup").unwrap().count(), 0);
        });
        assert!(fs::read_dir("/sys/fs/cgroup").unwrap().count() > 0);
    }

    #[test]
    #[ignore = "needs root"]
    fn read_only_mount_clone_rejects_writes() {
        in_private_namespace(|dir| {
            let file = dir.join("program");
            fs::write(&file, "x").unwrap();
            let clone = Linux.read_only_clone(&file).unwrap();
            let through = format!("/proc/thread-self/fd/{}", clone.as_raw_fd());
            assert_eq!(fs::read_to_string(&through).unwrap(), "x");
            let error = fs::OpenOptions::new().write(true).open(&through).unwrap_err();
            assert_eq!(error.raw_os_error(), Some(libc::EROFS));
        });
    }
}
