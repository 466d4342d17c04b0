//! Opens and copies local files for the fetcher. A file must be in a directory that the operator allows, and readable by
//! the task's user.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use images::host_files::{open_regular, real_path};
use runtime::HostUser;

use super::super::host_paths::{HostPathError, find};

const READ: u32 = 4;
const SEARCH: u32 = 1;
/// Bytes that are copied between two checks for cancellation.
const COPY_CHUNK: u64 = 64 << 20;

/// Opens a regular file below `allowed_dirs`. With a `user`, it must also be readable by that user.
pub(super) fn open(path: &Path, allowed_dirs: &[PathBuf], user: Option<&HostUser>) -> Result<File, String> {
    let failed = |error: io::Error| format!("can't read {}: {error}", path.display());
    let path_fd = find(path, allowed_dirs).map_err(|error| match error {
        HostPathError::Failed(error) => failed(error),
        HostPathError::Forbidden => format!(
            "{} is outside the directories that tasks may fetch from; add its directory to \
             --fetcher_local_dirs",
            path.display()
        ),
    })?;
    if let Some(user) = user
        && !may_read(user, &path_fd).map_err(failed)?
    {
        return Err(format!("the task's user may not read {}", path.display()));
    }
    let file = open_regular(&path_fd).map_err(failed)?;
    file.map(|(file, _)| file).ok_or_else(|| format!("{} is not a regular file", path.display()))
}

/// Copies a whole file from its start, and checks for cancellation after each chunk.
pub(super) fn copy(mut from: &File, mut into: &File, is_cancelled: &dyn Fn() -> bool) -> io::Result<()> {
    from.rewind()?;
    while io::copy(&mut from.take(COPY_CHUNK), &mut into)? > 0 {
        if is_cancelled() {
            return Err(io::Error::other("it was cancelled"));
        }
    }
    Ok(())
}

/// Whether the user could open the file by its path: read the file, and search every directory above it.
fn may_read(user: &HostUser, path_fd: &OwnedFd) -> io::Result<bool> {
    if !user.may(READ, &rustix::fs::fstat(path_fd)?) {
        return Ok(false);
    }
    for dir in real_path(path_fd)?.ancestors().skip(1) {
        if !user.may(SEARCH, &rustix::fs::stat(dir)?) {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn local_fetch_obeys_allowed_directories_and_file_modes() {
        let place = tempfile::tempdir().unwrap();
        let path = |name: &str| place.path().join(name);
        let mode =
            |name: &str, mode| fs::set_permissions(path(name), fs::Permissions::from_mode(mode)).unwrap();
        fs::create_dir_all(path("allowed/closed")).unwrap();
        for name in ["allowed/file", "allowed/closed/file", "secret"] {
            fs::write(path(name), name).unwrap();
        }
        symlink("../secret", path("allowed/link")).unwrap();
        symlink("file", path("allowed/inner")).unwrap();
        let (dirs, nobody) = ([path("allowed")], HostUser::nobody());
        let open = |name: &str, user| {
            super::open(&path(name), &dirs, user).map(|file| file.metadata().unwrap().len())
        };
        assert_eq!(open("allowed/file", None), Ok(12));
        assert_eq!(open("allowed/inner", None), Ok(12));
        for (name, why) in [
            ("secret", "--fetcher_local_dirs"),
            ("missing", "--fetcher_local_dirs"),
            ("allowed/link", "--fetcher_local_dirs"),
            ("allowed/../secret", "--fetcher_local_dirs"),
            ("allowed/missing", "No such file"),
            ("allowed/closed", "not a regular file"),
        ] {
            let error = open(name, None).unwrap_err();
            assert!(error.contains(why), "{name}: {error}");
        }
        mode("", 0o755);
        mode("allowed", 0o755);
        mode("allowed/file", 0o604);
        assert_eq!(open("allowed/file", Some(&nobody)), Ok(12));
        mode("allowed/file", 0o640);
        mode("allowed/closed", 0o700);
        for name in ["allowed/file", "allowed/closed/file"] {
            assert!(open(name, Some(&nobody)).unwrap_err().contains("may not read"), "{name}");
        }
    }
}
