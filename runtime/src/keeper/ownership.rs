//! Changes the owner of everything in a folder, without following links or entering other mounts.

use std::ffi::OsStr;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

use crate::kernel::{chown, openat2};
use crate::plan::ExecUser;

const FOLDER: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);
const INSIDE: ResolveFlags =
    ResolveFlags::BENEATH.union(ResolveFlags::NO_SYMLINKS).union(ResolveFlags::NO_XDEV);

/// Gives the folder's content to the user, but not the folder itself. Only one folder at a time is open, at any depth.
pub(super) fn give_content(folder: &OwnedFd, user: &ExecUser) -> io::Result<()> {
    let mut waiting = vec![PathBuf::from(".")];
    while let Some(path) = waiting.pop() {
        let inner = match openat2(folder, path.as_path(), FOLDER, Mode::empty(), INSIDE) {
            // Other filesystems are left alone.
            Err(Errno::XDEV) => continue,
            other => other?,
        };
        let mut entries = Dir::read_from(&inner)?;
        while let Some(entry) = entries.read() {
            let entry = entry?;
            let name = entry.file_name();
            if matches!(name.to_bytes(), b"." | b"..") {
                continue;
            }
            chown(&inner, name, (user.uid, user.gid))?;
            let stat = rustix::fs::statat(&inner, name, AtFlags::SYMLINK_NOFOLLOW)?;
            if FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
                waiting.push(path.join(OsStr::from_bytes(name.to_bytes())));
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
    fn only_the_content_of_the_folder_changes_its_owner() {
        testkit::require_root();
        let outside = tempfile::tempdir().unwrap();
        let folder = outside.path().join("folder");
        fs::create_dir_all(folder.join("a/b")).unwrap();
        fs::write(folder.join("a/b/tool"), "").unwrap();
        fs::set_permissions(folder.join("a/b/tool"), fs::Permissions::from_mode(0o4755)).unwrap();
        fs::write(outside.path().join("canary"), "").unwrap();
        symlink("../canary", folder.join("link")).unwrap();
        symlink("..", folder.join("up")).unwrap();
        let user = ExecUser { uid: 33, gid: 34, ..ExecUser::default() };
        give_content(&File::open(&folder).unwrap().into(), &user).unwrap();
        let owner = |name: &str| {
            let found = fs::symlink_metadata(folder.join(name)).unwrap();
            (found.uid(), found.gid())
        };
        for name in ["a", "a/b", "a/b/tool", "link", "up"] {
            assert_eq!(owner(name), (33, 34), "{name}");
        }
        for name in [".", "..", "../canary"] {
            assert_eq!(owner(name), (0, 0), "{name}");
        }
        // The kernel removes the set-uid bit when a file changes its owner.
        assert_eq!(fs::metadata(folder.join("a/b/tool")).unwrap().mode() & 0o7777, 0o755);
    }
}
