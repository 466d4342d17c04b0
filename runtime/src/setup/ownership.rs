//! Gives the user of a command access to its sandbox and its persistent volumes.

use std::collections::BTreeMap;
use std::ffi::{CStr, OsStr};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{
    AtFlags, Dir, FileType, FlockOperation, Mode, OFlags, ResolveFlags, Stat, XattrFlags, fgetxattr, flock,
    fsetxattr, fstat, openat,
};
use rustix::io::Errno;

use crate::kernel::{chown, openat2};
use crate::liveness::wait_until;
use crate::plan::ExecUser;
use crate::spec::ContainerSpec;

const DIR: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);
const INSIDE: ResolveFlags =
    ResolveFlags::BENEATH.union(ResolveFlags::NO_SYMLINKS).union(ResolveFlags::NO_XDEV);

/// How long to wait for another keeper that changes the same volume. A task may hold the lock for good.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// The extended attribute with a POSIX ACL: a version, then entries of tag, permissions and id, in little endian.
const ACL_ATTRIBUTE: &str = "system.posix_acl_access";
const ACL_VERSION: u32 = 2;
const MAX_ACL_SIZE: usize = 1 << 16;
const ACL_USER_OBJ: u16 = 0x01;
const ACL_USER: u16 = 0x02;
const ACL_GROUP_OBJ: u16 = 0x04;
const ACL_MASK: u16 = 0x10;
const ACL_OTHER: u16 = 0x20;
const ACL_UNDEFINED_ID: u32 = u32::MAX;
const ACL_RWX: u16 = 0o7;

/// The command's user with the ids that its files have in the sandbox and in volumes.
pub(super) fn on_disk(spec: &ContainerSpec, user: &ExecUser) -> ExecUser {
    let stored = |id: u32| if id == 0 { spec.root_on_disk() } else { id };
    ExecUser { uid: stored(user.uid), gid: stored(user.gid), ..user.clone() }
}

/// Lets a user write to the directory of a volume without locking out its other users: the first user other than root
/// becomes the owner, and later ones get an ACL entry.
///
/// A directory that its owner has closed to others stays as it is. An ACL shows in the group bits of the mode, and
/// databases refuse to start if those allow writing.
pub(super) fn grant_volume(volume: &OwnedFd, spec: &ContainerSpec, user: &ExecUser) -> io::Result<()> {
    let is_root = user.uid == 0;
    let user = on_disk(spec, user);
    let stat = fstat(volume)?;
    if FileType::from_raw_mode(stat.st_mode) != FileType::Directory {
        return if stat.st_uid == spec.root_on_disk() {
            chown(volume, "", (user.uid, user.gid))
        } else {
            Ok(())
        };
    }

    let directory = openat(volume, ".", DIR, Mode::empty())?;
    if !is_root && fstat(&directory)?.st_uid == user.uid {
        return Ok(());
    }

    // Lock the directory, because the containers of a pod start at the same time.
    let _ = wait_until(LOCK_TIMEOUT, || {
        (flock(&directory, FlockOperation::NonBlockingLockExclusive) != Err(Errno::WOULDBLOCK)).then_some(())
    });
    // Read the owner again under the lock.
    let stat = fstat(&directory)?;
    if !is_root && [spec.root_on_disk(), user.uid].contains(&stat.st_uid) {
        return chown(&directory, "", (user.uid, user.gid));
    }

    let is_open_to_others = Mode::from_raw_mode(stat.st_mode).contains(Mode::XOTH);
    if !is_open_to_others {
        return Ok(());
    }
    match add_acl_entry(&directory, stat.st_mode, user.uid) {
        // Without ACLs only one user can write. Mesos: the user of the latest task.
        Err(Errno::OPNOTSUPP) => chown(&directory, "", (user.uid, user.gid)),
        added => Ok(added?),
    }
}

/// Gives a file or directory of a volume to a user, if it still exists and belongs to root.
pub(super) fn grant_file(
    volume: &OwnedFd,
    path: &Path,
    spec: &ContainerSpec,
    user: &ExecUser,
) -> io::Result<()> {
    let Ok(file) = openat2(volume, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), INSIDE) else {
        return Ok(());
    };
    let user = on_disk(spec, user);
    if fstat(&file)?.st_uid == spec.root_on_disk() { chown(&file, "", (user.uid, user.gid)) } else { Ok(()) }
}

/// Gives a user everything in a volume that belongs to root.
pub(super) fn grant_tree(volume: &OwnedFd, spec: &ContainerSpec, user: &ExecUser) -> io::Result<()> {
    let user = on_disk(spec, user);
    walk(volume, |parent, name, found| {
        if found.st_uid == spec.root_on_disk() { chown(parent, name, (user.uid, user.gid)) } else { Ok(()) }
    })
}

/// Gives a user all permissions on a directory, unless its ACL has an entry for that user.
fn add_acl_entry(directory: &OwnedFd, mode: u32, uid: u32) -> Result<(), Errno> {
    let mut stored = vec![0; MAX_ACL_SIZE];
    let length = match fgetxattr(directory, ACL_ATTRIBUTE, &mut stored[..]) {
        Err(Errno::NODATA) => 0,
        length => length?,
    };

    // Permissions by tag and id, in the order that the kernel requires.
    let mut entries = BTreeMap::new();
    // Start with the entries that the mode implies; a stored ACL overrides them.
    for (tag, shift) in [(ACL_USER_OBJ, 6), (ACL_GROUP_OBJ, 3), (ACL_OTHER, 0)] {
        entries.insert((tag, ACL_UNDEFINED_ID), (mode >> shift) as u16 & ACL_RWX);
    }
    // After four bytes of version, each entry has tag (2 bytes), permissions (2) and id (4).
    for entry in stored.get(4..length).unwrap_or_default().chunks_exact(8) {
        let id = u32::from_le_bytes([entry[4], entry[5], entry[6], entry[7]]);
        entries
            .insert((u16::from_le_bytes([entry[0], entry[1]]), id), u16::from_le_bytes([entry[2], entry[3]]));
    }

    if entries.insert((ACL_USER, uid), ACL_RWX).is_some() {
        return Ok(());
    }
    entries.insert((ACL_MASK, ACL_UNDEFINED_ID), ACL_RWX);

    let mut acl = ACL_VERSION.to_le_bytes().to_vec();
    for ((tag, id), permissions) in entries {
        acl.extend([&tag.to_le_bytes()[..], &permissions.to_le_bytes(), &id.to_le_bytes()].concat());
    }
    fsetxattr(directory, ACL_ATTRIBUTE, &acl, XattrFlags::empty())
}

/// Gives the directory's content to the user, but not the directory itself.
pub(super) fn give_content(dir: &OwnedFd, user: &ExecUser) -> io::Result<()> {
    walk(dir, |parent, name, _| chown(parent, name, (user.uid, user.gid)))
}

/// Replaces the uid and gid 0 by the id of the container's root in a directory tree, if the two differ. Containers
/// without [`ContainerSpec::remaps_root`] may have written there at any time, so every start checks the whole tree.
pub(super) fn remap_root(directory: &OwnedFd, spec: &ContainerSpec) -> io::Result<()> {
    let root = spec.root_on_disk();
    if root == 0 {
        return Ok(());
    }
    let stored = |id: u32| if id == 0 { root } else { id };
    let remap = |parent: &OwnedFd, name: &CStr, stat: &Stat| {
        if stat.st_uid != 0 && stat.st_gid != 0 {
            return Ok(());
        }
        chown(parent, name, (stored(stat.st_uid), stored(stat.st_gid)))
    };
    remap(directory, c"", &fstat(directory)?)?;
    walk(directory, remap)
}

/// Visits all entries below a directory, without following links or entering other mounts. Only one directory at a time
/// is open, at any depth. Entries that a running container moves or removes meanwhile are skipped.
fn walk(top: &OwnedFd, visit: impl Fn(&OwnedFd, &CStr, &Stat) -> io::Result<()>) -> io::Result<()> {
    let mut waiting = vec![PathBuf::from(".")];
    while let Some(path) = waiting.pop() {
        let parent = match openat2(top, path.as_path(), DIR, Mode::empty(), INSIDE) {
            Err(Errno::XDEV | Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::NAMETOOLONG) => continue,
            other => other?,
        };

        let mut entries = Dir::read_from(&parent)?;
        while let Some(entry) = entries.read() {
            let entry = entry?;
            let name = entry.file_name();
            if matches!(name.to_bytes(), b"." | b"..") {
                continue;
            }

            let stat = rustix::fs::statat(&parent, name, AtFlags::SYMLINK_NOFOLLOW).map_err(io::Error::from);
            match stat.and_then(|stat| visit(&parent, name, &stat).map(|()| stat)) {
                Ok(stat) if FileType::from_raw_mode(stat.st_mode) == FileType::Directory => {
                    waiting.push(path.join(OsStr::from_bytes(name.to_bytes())));
                }
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn chown_affects_only_the_directory_contents() {
        testkit::require_root();
        let outside = tempfile::tempdir().unwrap();
        let dir = outside.path().join("directory");
        fs::create_dir_all(dir.join("a/b")).unwrap();
        fs::write(dir.join("a/b/tool"), "").unwrap();
        fs::set_permissions(dir.join("a/b/tool"), fs::Permissions::from_mode(0o4755)).unwrap();
        fs::write(outside.path().join("canary"), "").unwrap();
        symlink("../canary", dir.join("link")).unwrap();
        symlink("..", dir.join("up")).unwrap();
        let user = ExecUser { uid: 33, gid: 34, ..ExecUser::default() };
        give_content(&File::open(&dir).unwrap().into(), &user).unwrap();
        let owner = |name: &str| {
            let found = fs::symlink_metadata(dir.join(name)).unwrap();
            (found.uid(), found.gid())
        };
        for name in ["a", "a/b", "a/b/tool", "link", "up"] {
            assert_eq!(owner(name), (33, 34), "{name}");
        }
        for name in [".", "..", "../canary"] {
            assert_eq!(owner(name), (0, 0), "{name}");
        }
        // The kernel removes the set-uid bit when a file changes its owner.
        assert_eq!(fs::metadata(dir.join("a/b/tool")).unwrap().mode() & 0o7777, 0o755);
    }
}
