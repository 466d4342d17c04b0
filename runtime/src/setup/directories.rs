//! Finds and creates directories in a root filesystem without ever leaving it, whatever its links point to (CVE-2021-30465,
//! CVE-2023-27561).
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{FileType, Mode, OFlags, ResolveFlags, mkdirat, openat, readlinkat};
use rustix::io::Errno;

use crate::isolators::filesystem::MOUNT_POINTS;
use crate::kernel::{O_DIRECTORY, O_PATH, chown, file_type, openat2};
use crate::outcome::{Failure, Stage};

/// Maximum number of links in a path, as in Linux.
pub(super) const MAX_LINKS: usize = 40;

/// The directory in which paths are resolved; no link leads out of it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Top<'a> {
    pub directory: BorrowedFd<'a>,
    /// Directories that the container's own filesystems will cover.
    covered: &'static [&'static str],
}

impl<'a> Top<'a> {
    pub(crate) fn root(directory: BorrowedFd<'a>) -> Self {
        Self { directory, covered: &MOUNT_POINTS }
    }

    pub(crate) fn directory(directory: BorrowedFd<'a>) -> Self {
        Self { directory, covered: &[] }
    }

    /// Refuses a path in the container's own filesystems, which is only reachable through a link of the image: a volume
    /// mounted over `/dev` or a part of it would receive the devices. `/dev/shm` is allowed, as many images have the
    /// link `/run/shm` to it.
    pub(crate) fn check(&self, path: &Path) -> Result<(), Obstacle> {
        match self.covered.iter().find(|covered| path.starts_with(covered)) {
            Some(covered) if !path.starts_with("dev/shm") => Err(Obstacle::Covered(covered)),
            _ => Ok(()),
        }
    }
}

/// A directory, and its path below the top after resolving all links.
#[derive(Debug)]
pub(crate) struct Found {
    pub directory: OwnedFd,
    pub path: PathBuf,
}

/// Why a directory can't be opened or created.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// A file of that name exists.
    File,
    /// Links form a loop.
    Loop,
    /// It would be in a directory that one of the container's own filesystems covers.
    Covered(&'static str),
    /// Another error of the host.
    Host(Errno),
}

impl From<Errno> for Obstacle {
    fn from(errno: Errno) -> Self {
        Self::Host(errno)
    }
}

/// Opens a directory below `top` and creates missing components, also at the target of a link. New directories belong to this
/// user and group, if one is given.
pub(crate) fn make(top: Top<'_>, path: &Path, owner: Option<u32>) -> Result<Found, Obstacle> {
    let open = |path: &Path| {
        let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
        openat2(
            top.directory,
            path,
            O_DIRECTORY,
            Mode::empty(),
            ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS,
        )
    };

    let mut found = Found { directory: open(Path::new(""))?, path: PathBuf::new() };
    // Resolve the path by hand, one component at a time. `remaining` is a stack, with the next component on top.
    let mut remaining = parts(path);
    let mut links = 0;
    while let Some(name) = remaining.pop() {
        if name == ".." {
            // The parent of the top is the top itself.
            found.path.pop();
            found.directory = open(&found.path)?;
            continue;
        }

        let entry = match openat(&found.directory, &name, O_PATH | OFlags::NOFOLLOW, Mode::empty()) {
            Err(Errno::NOENT) => {
                // Create the directory, and look at the same name again.
                make_one(top, &found, &name, owner)?;
                remaining.push(name);
                continue;
            }
            entry => entry?,
        };

        match file_type(&entry)? {
            FileType::Directory => {
                found.path.push(&name);
                found.directory = entry;
            }
            FileType::Symlink if links < MAX_LINKS => {
                links += 1;
                let target =
                    PathBuf::from(OsString::from_vec(readlinkat(&entry, "", Vec::new())?.into_bytes()));
                if target.is_absolute() {
                    found = Found { directory: open(Path::new(""))?, path: PathBuf::new() };
                }
                remaining.extend(parts(&target));
            }
            FileType::Symlink => return Err(Obstacle::Loop),
            _ => return Err(Obstacle::File),
        }
    }
    Ok(found)
}

/// The directory on which `what` will be mounted, found or created as by [`make`].
pub(crate) fn mount_point(
    top: Top<'_>,
    what: &str,
    path: &Path,
    owner: Option<u32>,
) -> Result<OwnedFd, Failure> {
    if path.components().any(|part| part == Component::ParentDir) {
        return Err(refused(what, path, "the path has a .. in it"));
    }
    let found = make(top, path, owner).map_err(|obstacle| obstacle.failure(what, path))?;
    // A mount on the top directory would replace the root filesystem after it has been checked.
    if found.path.as_os_str().is_empty() {
        return Err(refused(what, path, "the path contains a symlink to the image's root"));
    }
    top.check(&found.path).map_err(|obstacle| obstacle.failure(what, path))?;
    Ok(found.directory)
}

impl Obstacle {
    /// The failure to mount `what` at a path.
    pub(crate) fn failure(&self, what: &str, path: &Path) -> Failure {
        match self {
            Self::File => refused(what, path, "a path component is a file in the image"),
            Self::Loop => refused(what, path, "the path contains a symlink loop in the image"),
            Self::Covered(directory) => {
                refused(what, path, &format!("the path contains a symlink to /{directory} in the image"))
            }
            Self::Host(errno) => {
                let what = format_args!("can't create the directory {} in the container", path.display());
                Failure::host(Stage::Rootfs, what, &io::Error::from(*errno))
            }
        }
    }
}

fn refused(what: &str, path: &Path, why: &str) -> Failure {
    let message = format!(
        "{what} can't be mounted at {}: {why}; rebuild the image, or mount it elsewhere",
        path.display()
    );
    Failure::refused(Stage::Rootfs, message)
}

/// The components of a path in reverse order.
fn parts(path: &Path) -> Vec<OsString> {
    let names = path.components().filter_map(|part| match part {
        Component::Normal(name) => Some(name.to_owned()),
        Component::ParentDir => Some(OsString::from("..")),
        Component::RootDir | Component::CurDir | Component::Prefix(_) => None,
    });
    let mut names: Vec<OsString> = names.collect();
    names.reverse();
    names
}

/// Creates one directory in `parent`, unless one of the container's own filesystems will cover that.
fn make_one(top: Top<'_>, parent: &Found, name: &OsStr, owner: Option<u32>) -> Result<(), Obstacle> {
    if let Some(covered) = top.covered.iter().find(|covered| parent.path.starts_with(covered)) {
        return Err(Obstacle::Covered(covered));
    }
    match mkdirat(&parent.directory, name, Mode::from_raw_mode(0o755)) {
        // Another process created it meanwhile.
        Err(Errno::EXIST) => return Ok(()),
        made => made?,
    }
    let changed = owner.map_or(Ok(()), |owner| chown(&parent.directory, name, (owner, owner)));
    changed.map_err(|error| Obstacle::Host(Errno::from_io_error(&error).unwrap_or(Errno::IO)))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::fd::AsFd;
    use std::os::unix::fs::symlink;

    use super::*;

    /// The resolved location of `path` in a root filesystem with this content.
    fn made(path: &str, prepare: impl Fn(&Path)) -> (tempfile::TempDir, Result<PathBuf, Obstacle>) {
        let dir = tempfile::tempdir().unwrap();
        prepare(dir.path());
        let root = File::open(dir.path()).unwrap();
        let found = make(Top::root(root.as_fd()), Path::new(path), None).map(|found| found.path);
        (dir, found)
    }

    #[test]
    fn missing_directories_are_created_through_symlinks() {
        let (dir, found) = made("/srv/./app", |_| {});
        assert_eq!(found, Ok("srv/app".into()));
        assert!(dir.path().join("srv/app").is_dir());
        let (dir, found) = made("/mnt/a", |root| symlink("var/mnt", root.join("mnt")).unwrap());
        assert_eq!(found, Ok("var/mnt/a".into()));
        assert!(dir.path().join("var/mnt/a").is_dir());
        let (_, found) = made("/a/b/c", |root| {
            fs::create_dir(root.join("a")).unwrap();
            symlink("../../../x/../y", root.join("a/b")).unwrap();
        });
        assert_eq!(found, Ok("y/c".into()), "above the root is the root");
    }

    #[test]
    fn nothing_outside_the_rootfs_is_modified() {
        let outside = tempfile::tempdir().unwrap();
        let (dir, found) = made("/mnt/a", |root| symlink(outside.path(), root.join("mnt")).unwrap());
        let inside = outside.path().strip_prefix("/").unwrap().join("a");
        assert_eq!(found, Ok(inside.clone()));
        assert!(dir.path().join(inside).is_dir());
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
    }

    #[test]
    fn nothing_is_mounted_over_the_containers_own_filesystems() {
        let dir = tempfile::tempdir().unwrap();
        for directory in ["dev/shm", "dev/bus/usb", "proc/sys"] {
            fs::create_dir_all(dir.path().join(directory)).unwrap();
        }
        let root = File::open(dir.path()).unwrap();
        let at = |path: &str| mount_point(Top::root(root.as_fd()), "the volume", Path::new(path), None);
        for (link, target, covered) in [
            ("data", "/dev", Some("/dev")),
            ("bus", "dev/bus", Some("/dev")),
            ("usb", "bus/usb", Some("/dev")),
            ("settings", "/proc/sys", Some("/proc")),
            ("shared", "/dev/shm", None),
        ] {
            symlink(target, dir.path().join(link)).unwrap();
            let failure = at(link).err().map(|failure| failure.message);
            assert_eq!(failure.is_some(), covered.is_some(), "{link}");
            let expected = covered.map(|covered| format!("link to {covered} in the image"));
            assert!(
                expected.is_none_or(|why| failure.is_some_and(|failure| failure.contains(&why))),
                "{link}"
            );
        }
    }

    #[test]
    fn loops_files_and_covered_paths_block_directory_creation() {
        for (target, obstacle) in [
            ("mnt", Obstacle::Loop),
            ("file", Obstacle::File),
            ("/proc/self/root", Obstacle::Covered("proc")),
            ("dev/x", Obstacle::Covered("dev")),
        ] {
            let (_, found) = made("/mnt/a", |root| {
                fs::write(root.join("file"), "").unwrap();
                fs::create_dir(root.join("dev")).unwrap();
                fs::create_dir(root.join("proc")).unwrap();
                symlink(target, root.join("mnt")).unwrap();
            });
            assert_eq!(found, Err(obstacle), "{target}");
        }
    }
}
