//! Opens files and directories whose paths come from users. The type is checked before anything is opened, because opening
//! a device has side effects: it can arm a watchdog, rewind a tape or take over a terminal. The file that is opened is
//! the one that was checked.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{FileType, Mode, OFlags};

/// Resolves a path without opening the file (`O_PATH`).
pub fn open_path(path: &Path) -> io::Result<OwnedFd> {
    Ok(rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?)
}

/// The real path of the file, with all links resolved. Reads `/proc`.
pub fn real_path(fd: &OwnedFd) -> io::Result<PathBuf> {
    std::fs::read_link(descriptor_path(fd))
}

/// Whether the file's real path is inside one of the directories; always true if no directories are given.
pub fn is_below(fd: &OwnedFd, directories: Option<&[PathBuf]>) -> io::Result<bool> {
    let Some(directories) = directories else { return Ok(true) };
    let real = real_path(fd)?;
    let below = |directory: &PathBuf| {
        std::fs::canonicalize(directory).is_ok_and(|directory| real.starts_with(directory))
    };
    Ok(directories.iter().any(below))
}

/// The directories that local images may be in; by default all.
#[derive(Debug, Default)]
pub(crate) struct AllowedDirs {
    pub(crate) included: Option<Vec<PathBuf>>,
    pub(crate) excluded: Vec<PathBuf>,
}

impl AllowedDirs {
    pub(crate) fn contains(&self, fd: &OwnedFd) -> io::Result<bool> {
        let is_excluded = !self.excluded.is_empty() && is_below(fd, Some(&self.excluded))?;
        Ok(!is_excluded && is_below(fd, self.included.as_deref())?)
    }
}

/// Opens the file for reading and returns it with its size in bytes; none if it is not a regular file.
pub fn open_regular(path_fd: impl AsFd) -> io::Result<Option<(File, u64)>> {
    let stat = rustix::fs::fstat(&path_fd)?;
    if FileType::from_raw_mode(stat.st_mode) != FileType::RegularFile {
        return Ok(None);
    }
    // NONBLOCK: the file's owner may hold a lease on it.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let file = rustix::fs::open(descriptor_path(&path_fd), flags, Mode::empty())?;
    Ok(Some((file.into(), u64::try_from(stat.st_size).unwrap_or(0))))
}

/// The link in `/proc` to exactly the file of a descriptor, even one with `O_PATH`.
fn descriptor_path(fd: impl AsFd) -> PathBuf {
    Path::new("/proc/self/fd").join(fd.as_fd().as_raw_fd().to_string())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn checked_file_is_opened_even_if_its_path_is_swapped() {
        let place = tempfile::tempdir().unwrap();
        let path = |name: &str| place.path().join(name);
        let (allowed, other) = (path("allowed"), path("other"));
        for directory in [&allowed, &other] {
            fs::create_dir(directory).unwrap();
            fs::write(directory.join("image"), directory.file_name().unwrap().as_encoded_bytes()).unwrap();
        }
        let link = path("link");
        let lead = |to: &Path| {
            let _ = fs::remove_file(&link);
            symlink(to, &link).unwrap();
        };
        let directories = [allowed.clone()];
        lead(&allowed);
        let found = open_path(&link.join("image")).unwrap();
        lead(&other);
        assert!(is_below(&found, Some(&directories)).unwrap());
        let (file, size) = open_regular(&found).unwrap().unwrap();
        assert_eq!((io::read_to_string(file).unwrap().as_str(), size), ("allowed", 7));
        let found = open_path(&link.join("image")).unwrap();
        assert!(!is_below(&found, Some(&directories)).unwrap());
        assert!(is_below(&found, None).unwrap());
        assert!(open_regular(open_path(&other).unwrap()).unwrap().is_none());
        assert!(open_regular(open_path(Path::new("/dev/null")).unwrap()).unwrap().is_none());
    }
}
