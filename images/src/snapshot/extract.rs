//! Copies one directory of a root file system out of its layers, without mounting them.

use std::ffi::OsString;
use std::fs::File;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{AtFlags, FileType};
use rustix::io::Errno;

use super::SnapshotError;
use super::copy::{Copy, copy_directory_metadata};
use crate::tree;
use crate::unpack::is_opaque;

/// Maximum number of links in a path, as in Linux.
const MAX_LINKS: usize = 40;

/// Copies the content, owner and mode of the directory `path` into the empty directory `into`. `layers` are those of a
/// snapshot, topmost first. Links in `path` are resolved inside the image. Returns false if it has no directory there.
///
/// # Errors
/// A layer can't be read, or `into` can't be written.
pub fn extract_directory(layers: &[PathBuf], path: &Path, into: &Path) -> Result<bool, SnapshotError> {
    let failed = |errno: Errno| SnapshotError::new("copy", path, errno);
    let Some(resolved_names) = resolve(layers, path).map_err(failed)? else { return Ok(false) };
    let target = tree::open_dir(rustix::fs::CWD, into).map_err(failed)?;
    let directories = open_merged(layers, &resolved_names).map_err(failed)?;
    for directory in directories.iter().rev() {
        let source = tree::open_dir(directory, ".").map_err(failed)?;
        Copy::new(target.as_fd()).directory(source, target.as_fd(), b"").map_err(failed)?;
    }
    directories.first().map_or(Ok(()), |top| copy_directory_metadata(top, &target)).map_err(failed)?;
    Ok(true)
}

/// The names that lead to the directory at `path` without links, if there is one.
fn resolve(layers: &[PathBuf], path: &Path) -> Result<Option<Vec<OsString>>, Errno> {
    let mut resolved_names = Vec::new();
    let mut directories = open_merged(layers, &resolved_names)?;
    let mut pending_names = reversed_names(path);
    let mut followed_links = 0;

    while let Some(name) = pending_names.pop() {
        if name == ".." {
            resolved_names.pop();
            directories = open_merged(layers, &resolved_names)?;
            continue;
        }

        let topmost = directories.iter().find_map(|directory| {
            Some((directory, rustix::fs::statat(directory, &name, AtFlags::SYMLINK_NOFOLLOW).ok()?))
        });
        let Some((directory, stat)) = topmost else { return Ok(None) };
        match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => {
                directories = enter(&directories, &name)?;
                resolved_names.push(name);
            }
            FileType::Symlink if followed_links < MAX_LINKS => {
                followed_links += 1;
                let target = rustix::fs::readlinkat(directory, &name, Vec::new())?;
                let target = PathBuf::from(OsString::from_vec(target.into_bytes()));
                if target.is_absolute() {
                    resolved_names.clear();
                    directories = open_merged(layers, &resolved_names)?;
                }
                pending_names.extend(reversed_names(&target));
            }
            // Any other file type, including a whiteout, or too many symlinks.
            _ => return Ok(None),
        }
    }

    // Nothing can be mounted on the root.
    Ok((!resolved_names.is_empty()).then_some(resolved_names))
}

/// The components of a path, last first, for use as a stack. `..` is kept; `.` and the root are dropped.
fn reversed_names(path: &Path) -> Vec<OsString> {
    let names = path.components().filter(|part| matches!(part, Component::Normal(_) | Component::ParentDir));
    names.rev().map(|part| part.as_os_str().to_owned()).collect()
}

/// The directories that an overlay merges at a path without links, topmost first.
fn open_merged(layers: &[PathBuf], names: &[OsString]) -> Result<Vec<OwnedFd>, Errno> {
    // The path of a layer is a link in the store.
    let open = |layer: &PathBuf| {
        File::open(layer)
            .map(OwnedFd::from)
            .map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))
    };
    let roots = layers.iter().map(open).collect::<Result<Vec<_>, _>>()?;
    names.iter().try_fold(roots, |directories, name| enter(&directories, name))
}

/// The merged subdirectories with a name. An opaque directory and any other file hide the layers below.
fn enter(directories: &[OwnedFd], name: &OsString) -> Result<Vec<OwnedFd>, Errno> {
    let mut merged = Vec::new();
    for directory in directories {
        match tree::open_dir(directory, name) {
            Ok(inner) => {
                let is_last = is_opaque(&inner);
                merged.push(inner);
                if is_last {
                    break;
                }
            }
            Err(Errno::NOENT) => {}
            Err(Errno::NOTDIR | Errno::LOOP) => break,
            Err(errno) => return Err(errno),
        }
    }
    Ok(merged)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

    use super::*;

    #[test]
    fn layers_are_merged_and_links_stay_inside_the_image() {
        let place = tempfile::tempdir().unwrap();
        let at = |path: &str| place.path().join(path);
        for path in ["top/srv/db/new", "top/srv/db/both", "top/file", "low/srv/db/both", "low/srv/db/sub/old"]
        {
            fs::create_dir_all(at(path).parent().unwrap()).unwrap();
            fs::write(at(path), path).unwrap();
        }
        fs::create_dir_all(at("low/file/hidden")).unwrap();
        fs::set_permissions(at("top/srv/db"), Permissions::from_mode(0o750)).unwrap();
        for (target, link) in [("/srv", "top/var"), ("../../../srv/db", "low/srv/up"), ("/etc", "top/host")] {
            symlink(target, at(link)).unwrap();
        }
        symlink("loop", at("top/loop")).unwrap();
        symlink("/", at("top/root")).unwrap();
        let layers = [at("top"), at("low")];
        for path in ["/srv/db", "/var/db/", "/var/up"] {
            let into = tempfile::tempdir().unwrap();
            assert!(extract_directory(&layers, Path::new(path), into.path()).unwrap(), "{path}");
            let read = |name: &str| fs::read_to_string(into.path().join(name)).unwrap();
            assert_eq!(
                ["new", "both", "sub/old"].map(read),
                ["top/srv/db/new", "top/srv/db/both", "low/srv/db/sub/old"]
            );
            assert_eq!(fs::metadata(into.path()).unwrap().mode() & 0o777, 0o750);
        }
        for path in ["/missing", "/file", "/file/hidden", "/host", "/loop", "/root"] {
            assert!(!extract_directory(&layers, Path::new(path), &at("unused")).unwrap(), "{path}");
        }
    }
}
