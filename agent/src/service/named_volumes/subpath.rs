//! Resolves the directory or file of a volume that is mounted in place of the whole volume.
//!
//! Containers may replace any part of the path by a symlink, also after this check. So the check only gives a clear
//! message. The runtime opens the path again with `RESOLVE_NO_SYMLINKS`, and mounts that descriptor. Without symlinks and
//! `..`, a path below `data` stays in the volume.

use std::fs::File;
use std::io;
use std::path::Path;

use model::named_volumes::VolumePath;
use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;

use super::tree::Tree;
use super::{NamedVolumeError, NamedVolumes};
use crate::service::checkpoint::failed;

impl NamedVolumes {
    /// Requires that a subpath of an [opened](Self::open) volume leads through no symlink. A missing one is created as a
    /// directory with the owner of its parent.
    pub(crate) fn provide_subpath(&self, path: &VolumePath, subpath: &str) -> Result<(), NamedVolumeError> {
        // A new directory must not appear while another launch fills the volume.
        let _lock = self.lock_volume(path)?;
        let data = self.directory(path).join("data");
        let Err(error) = find_or_create(&data, Path::new(subpath)) else { return Ok(()) };
        let obstacle = match Errno::from_io_error(&error) {
            Some(Errno::LOOP) => "it is a symlink, or lies behind one",
            Some(Errno::NOTDIR) => "one of its parents is not a directory",
            _ => return Err(failed("create", &data.join(subpath), error).into()),
        };
        Err(NamedVolumeError::Subpath { volume: path.clone(), subpath: subpath.to_owned(), obstacle })
    }
}

fn find_or_create(data: &Path, subpath: &Path) -> io::Result<()> {
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    match openat2(File::open(data)?, subpath, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), resolve) {
        Ok(_) => Ok(()),
        Err(Errno::NOENT) => Tree::open(data)?.directory(subpath, true).map(drop),
        Err(errno) => Err(errno.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::service::paths::Paths;

    #[test]
    fn subpaths_are_found_or_created_without_following_links() {
        let work = tempfile::tempdir().unwrap();
        let outside = tempfile::tempdir().unwrap();
        let volumes = NamedVolumes::new(&Paths::new(work.path()));
        let path: VolumePath = "/shop/data".parse().unwrap();
        volumes.create(&path).unwrap();
        let data = volumes.open(&path, |_| Ok(false)).unwrap();
        fs::write(data.join("file"), "").unwrap();
        symlink(outside.path(), data.join("out")).unwrap();
        symlink("a", data.join("in")).unwrap();
        symlink("nothing", data.join("dangling")).unwrap();
        for subpath in ["a/b", "a/b", "a", "file"] {
            volumes.provide_subpath(&path, subpath).unwrap();
        }
        assert!(data.join("a/b").is_dir() && data.join("file").is_file());
        for (subpath, expected) in [
            ("out", "symlink"),
            ("out/new", "symlink"),
            ("in/b", "symlink"),
            ("dangling", "symlink"),
            ("file/new", "not a directory"),
        ] {
            let message = volumes.provide_subpath(&path, subpath).unwrap_err().to_string();
            assert!(message.contains(expected) && message.contains(subpath), "{message}");
        }
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
    }
}
