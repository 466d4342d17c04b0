//! Mounts the sandbox inside the container, on a directory that [`directories`] finds or creates. The directory is used through
//! its descriptor, as other processes may replace its path.
//!
//! Without an image the sandbox appears at its host path. On the host only root can access that path: otherwise any
//! user of the host could run set-uid programs that a task of root has created (containerd's CVE-2021-41103).
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, Mode, chmodat, mkdirat};

use super::directories::{self, Top};
use super::userns::UserNamespace;
use crate::kernel::{Mounts, NODEV, NOSUID, O_DIRECTORY, RDONLY, find, open_dir};
use crate::outcome::{Failure, Stage};
use crate::spec::{Inode, SandboxMount};

/// Mode of the directory around a sandbox without an image: it can be entered, not listed.
const COVER_MODE: u32 = 0o711;

/// Opens the sandbox, or the directory of the output, and checks that it has this inode, if one is given.
pub(crate) fn open(path: &Path, inode: Option<Inode>) -> io::Result<OwnedFd> {
    let directory = open_dir(path)?;
    match inode {
        Some(inode) if Inode::of(&directory)? != inode => {
            Err(io::Error::other("the parent container has replaced the sandbox"))
        }
        _ => Ok(directory),
    }
}

/// A detached copy of the sandbox's mount. With `inode`, only if the directory still is that one.
fn clone(mounts: &dyn Mounts, sandbox: &SandboxMount, inode: Option<Inode>) -> io::Result<OwnedFd> {
    match inode {
        Some(_) => mounts.clone_found(open(&sandbox.source, inode)?.as_fd()),
        None => mounts.clone_tree(&sandbox.source),
    }
}

/// Mounts the sandbox below `root`, with owners mapped by `users`, if given.
pub(crate) fn bind(
    mounts: &dyn Mounts,
    root: BorrowedFd<'_>,
    sandbox: &SandboxMount,
    inode: Option<Inode>,
    users: Option<&UserNamespace>,
) -> Result<(), Failure> {
    let failed = |error: io::Error| {
        let what = format_args!("can't mount the sandbox {} in the container", sandbox.source.display());
        Failure::host(Stage::Rootfs, what, &error)
    };
    let target = directory(root, &sandbox.target)?;
    let mount = clone(mounts, sandbox, inode).map_err(failed)?;
    mounts.restrict(mount.as_fd(), NODEV | NOSUID).map_err(failed)?;
    if let Some(users) = users {
        users.map_data(mounts, mount.as_fd(), &sandbox.source)?;
    }
    mounts.attach(mount.as_fd(), target.as_fd()).map_err(failed)
}

/// Shows the sandbox at its host path in `root`, a copy of the host's tree. The directory `hidden`, or else the sandbox's
/// parent, is covered by one that has no other entries and that every user can enter, regardless of the host's
/// permissions.
pub(crate) fn hide_other_sandboxes(
    mounts: &dyn Mounts,
    root: BorrowedFd<'_>,
    sandbox: &SandboxMount,
    inode: Option<Inode>,
    hidden: Option<&Path>,
) -> Result<(), Failure> {
    let source = &sandbox.source;
    let failed = |error: io::Error| {
        let what = format_args!("failed to bind-mount the sandbox {}", source.display());
        Failure::host(Stage::Rootfs, what, &error)
    };
    let mount = clone(mounts, sandbox, inode).map_err(failed)?;
    mounts.restrict(mount.as_fd(), NODEV | NOSUID).map_err(failed)?;
    if let Some(covered) = hidden.or(source.parent()) {
        let inner = source.strip_prefix(covered).unwrap_or(Path::new(""));
        cover(mounts, root, covered, inner).map_err(failed)?;
    }
    mounts.attach(mount.as_fd(), inside(root, source).map_err(failed)?.as_fd()).map_err(failed)
}

/// Hides the content of a directory in `root`, a copy of the host's tree, from a command without a sandbox.
pub(crate) fn hide(mounts: &dyn Mounts, root: BorrowedFd<'_>, hidden: Option<&Path>) -> Result<(), Failure> {
    let Some(directory) = hidden else { return Ok(()) };
    cover(mounts, root, directory, Path::new("")).map_err(|error| {
        let what = format_args!("can't hide {} from the command", directory.display());
        Failure::host(Stage::Rootfs, what, &error)
    })
}

/// Covers a directory by one that contains only the directory `inner`, with those on the way there.
fn cover(mounts: &dyn Mounts, root: BorrowedFd<'_>, directory: &Path, inner: &Path) -> io::Result<()> {
    // The root directory itself can't be covered.
    if directory.parent().is_none() {
        return Ok(());
    }
    let (cover, mode) = (mounts.tmpfs(COVER_MODE)?, Mode::from_raw_mode(COVER_MODE));
    let parts: Vec<&Path> = inner.ancestors().filter(|part| !part.as_os_str().is_empty()).collect();
    for part in parts.into_iter().rev() {
        mkdirat(&cover, part, mode)?;
        // Independent of the umask.
        chmodat(&cover, part, mode, AtFlags::empty())?;
    }
    mounts.restrict(cover.as_fd(), RDONLY)?;
    mounts.attach(cover.as_fd(), inside(root, directory)?.as_fd())
}

/// Opens an existing directory in `root` by its host path.
fn inside(root: BorrowedFd<'_>, path: &Path) -> io::Result<OwnedFd> {
    Ok(find(root, path, O_DIRECTORY)?)
}

/// The directory to mount on, created when missing.
pub(crate) fn directory(root: BorrowedFd<'_>, target: &Path) -> Result<OwnedFd, Failure> {
    directories::mount_point(Top::root(root), "the sandbox", target, None)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::outcome::FailureKind;

    fn find(prepare: impl Fn(&Path)) -> (tempfile::TempDir, Result<OwnedFd, Failure>) {
        let dir = tempfile::tempdir().unwrap();
        prepare(dir.path());
        let found = directory(File::open(dir.path()).unwrap().as_fd(), Path::new("/mnt/mesos/sandbox"));
        (dir, found)
    }

    #[test]
    fn missing_directories_are_created_and_links_stay_inside() {
        let (dir, found) = find(|_| {});
        found.unwrap();
        assert!(dir.path().join("mnt/mesos/sandbox").is_dir());
        let (dir, found) = find(|root| {
            fs::create_dir_all(root.join("var/data")).unwrap();
            symlink("/var/data", root.join("mnt")).unwrap();
        });
        found.unwrap();
        assert!(dir.path().join("var/data/mesos/sandbox").is_dir());
        let (dir, found) = find(|root| symlink("../../../..", root.join("mnt")).unwrap());
        found.unwrap();
        assert!(dir.path().join("mesos/sandbox").is_dir(), "above the root is the root");
    }

    #[test]
    fn links_to_the_root_and_proc_are_refused() {
        let outside = tempfile::tempdir().unwrap();
        let link = |target: &Path, at: &str| {
            let (target, at) = (target.to_owned(), at.to_owned());
            find(move |root| {
                fs::create_dir_all(root.join(&at).parent().unwrap()).unwrap();
                symlink(&target, root.join(&at)).unwrap();
            })
            .1
        };
        for (target, at, word) in [
            (Path::new("/"), "mnt/mesos/sandbox", "the image's root"),
            (Path::new("../.."), "mnt/mesos/sandbox", "the image's root"),
            (Path::new("mnt"), "mnt", "symlink loop"),
            (Path::new("/proc/self/root"), "mnt", "/proc"),
        ] {
            let failure = link(target, at).unwrap_err();
            assert!(failure.message.contains(word), "{failure}");
            assert_eq!(failure.kind, FailureKind::Refused);
        }
        // The target of a link is created inside the root.
        link(outside.path(), "mnt").unwrap();
        let failure = find(|root| fs::write(root.join("mnt"), "").unwrap()).1.unwrap_err();
        assert!(failure.message.contains("a file"), "{failure}");
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
        let dir = tempfile::tempdir().unwrap();
        let top = File::open(dir.path()).unwrap();
        assert!(directory(top.as_fd(), Path::new("/a/../../b")).is_err());
    }
}
