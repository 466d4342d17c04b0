//! Reads files that flags name, up to a size limit. Every error names the flag and the file.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// Maximum size of a file in bytes.
const MAX_SIZE: u64 = 4 << 20;

/// Error: a file that a flag names can't be used.
#[derive(Debug, thiserror::Error)]
pub enum BadFile {
    #[error("--{flag}={}: can't be read", .path.display())]
    Read { flag: &'static str, path: PathBuf, source: io::Error },
    #[error("--{flag}={}: can't be written", .path.display())]
    Write { flag: &'static str, path: PathBuf, source: io::Error },
    /// The file has invalid content.
    #[error("--{flag}={}: {why}", .path.display())]
    Content {
        flag: &'static str,
        path: PathBuf,
        /// The problem, without any secret.
        why: String,
    },
}

impl BadFile {
    pub(crate) fn unread(flag: &'static str, path: &Path, source: io::Error) -> BadFile {
        BadFile::Read { flag, path: path.to_owned(), source }
    }

    pub(crate) fn content(flag: &'static str, path: &Path, why: impl ToString) -> BadFile {
        BadFile::Content { flag, path: path.to_owned(), why: why.to_string() }
    }
}

/// Reads a whole file. `expected` describes it for error messages.
pub(crate) fn read(flag: &'static str, path: &Path, expected: &str) -> Result<(Vec<u8>, Metadata), BadFile> {
    let failed = |source| BadFile::unread(flag, path, source);
    let metadata = fs::metadata(path).map_err(failed)?;
    if !metadata.is_file() || metadata.len() > MAX_SIZE {
        return Err(BadFile::content(
            flag,
            path,
            format!("expected {expected}, at most a few kilobytes in size"),
        ));
    }
    Ok((fs::read(path).map_err(failed)?, metadata))
}

/// The warning for a file with a secret that every user of this host can read; none if it is protected.
pub fn readable_secret(flag: &str, path: &Path, metadata: &Metadata) -> Option<String> {
    let is_open = metadata.permissions().mode() & 0o007 != 0;
    is_open.then(|| {
        let path = path.display();
        format!(
            "--{flag}={path}: permissions are too open, every user of this host may read it; give it mode 0600"
        )
    })
}

/// Reads a file with a secret. Mesos: logs a warning if other users can read it.
pub(crate) fn read_secret(flag: &'static str, path: &Path, expected: &str) -> Result<Vec<u8>, BadFile> {
    let (bytes, metadata) = read(flag, path, expected)?;
    if let Some(warning) = readable_secret(flag, path, &metadata) {
        tracing::warn!("{warning}");
    }
    Ok(bytes)
}

/// Like [`read_secret`], for a file of text.
pub(crate) fn read_secret_text(flag: &'static str, path: &Path, expected: &str) -> Result<String, BadFile> {
    plain_text::decode(&read_secret(flag, path, expected)?).map_err(|why| BadFile::content(flag, path, why))
}
