//! An open cgroup directory, whose small files are read into a reused buffer.

use std::fs::File;
use std::io::Read;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, openat};

use super::super::{Error, files};
use crate::kernel::open_dir;

/// Largest part of a file that is read; real files are far smaller.
const MAX_FILE_BYTES: u64 = 1 << 20;

pub(super) struct Directory {
    fd: OwnedFd,
    path: PathBuf,
    buffer: String,
}

impl Directory {
    /// `None` when the cgroup doesn't exist.
    pub(super) fn open(path: &Path) -> Result<Option<Self>, Error> {
        match open_dir(path) {
            Ok(fd) => Ok(Some(Self { fd, path: path.to_owned(), buffer: String::new() })),
            Err(error) if files::is_gone(&error) => Ok(None),
            Err(source) => Err(Error::Read { path: path.to_owned(), source }),
        }
    }

    /// The text of a file; `None` when the kernel lacks it or has it disabled.
    pub(super) fn text(&mut self, name: &str) -> Result<Option<&str>, Error> {
        self.buffer.clear();
        let mut read = || {
            let file = openat(self.fd.as_fd(), name, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?;
            File::from(file).take(MAX_FILE_BYTES).read_to_string(&mut self.buffer)
        };
        match read() {
            Ok(_) => Ok(Some(&self.buffer)),
            // PSI was disabled on the kernel's command line.
            Err(error) if files::is_gone(&error) || error.raw_os_error() == Some(libc::EOPNOTSUPP) => {
                Ok(None)
            }
            Err(source) => Err(Error::Read { path: self.path.join(name), source }),
        }
    }

    /// Reads a single number; `None` for `max` and for a missing file.
    pub(super) fn number(&mut self, name: &str) -> Result<Option<u64>, Error> {
        Ok(self.text(name)?.and_then(|text| text.trim().parse().ok()))
    }

    /// Number of lines in a file.
    pub(super) fn lines(&mut self, name: &str) -> Result<Option<u64>, Error> {
        let count = |text: &str| u64::try_from(text.lines().count()).unwrap_or(u64::MAX);
        Ok(self.text(name)?.map(count))
    }

    /// Calls a function for each `key value` line of a file.
    pub(super) fn each(&mut self, name: &str, mut take: impl FnMut(&str, u64)) -> Result<(), Error> {
        for line in self.text(name)?.unwrap_or_default().lines() {
            if let Some((key, value)) = line.split_once(' ')
                && let Ok(value) = value.trim().parse()
            {
                take(key, value);
            }
        }
        Ok(())
    }
}
