//! Errors of the stores for records.

use std::path::PathBuf;

use super::{MAX_KEY, MAX_VALUE};

/// A failure to read or write records, with advice for the operator.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FencedStoreError {
    /// This process doesn't lead, or no longer does.
    #[error("can't write {store}: {why}; only the current leader can write it")]
    Fenced { store: String, why: &'static str },
    /// The store was written by a newer version.
    #[error(
        "{store} has format {found}, but this version reads only up to {reads}; start the newer version again"
    )]
    NewerFormat {
        store: String,
        found: u64,
        /// The newest format that this version supports.
        reads: u64,
    },
    /// The store contains something else, or a part is missing.
    #[error("{place} is damaged or was written by another program; restore a backup, or choose another path")]
    Damaged { place: String },
    /// A file that had records is missing or damaged. Its owner adds the remedy.
    #[error("{}: {why}", .path.display())]
    Lost { path: PathBuf, why: String },
    /// The key is empty or too long.
    #[error("'{}' can't be the key of a record; it must have 1 to {MAX_KEY} bytes", .key.escape_default())]
    InvalidKey { key: String },
    /// The value is too large for any store.
    #[error("the record '{}' has {bytes} bytes; at most {MAX_VALUE} can be stored", .key.escape_default())]
    TooLarge { key: String, bytes: usize },
    #[error("can't create the directory {}; choose a --work_dir that this user can write", .path.display())]
    Directory { path: PathBuf, source: std::io::Error },
    #[error("{} is in use by another process; stop that process, or choose another --work_dir", .path.display())]
    InUse { path: PathBuf },
    #[error("can't open {}; if it is damaged, restore a backup into another --work_dir", .path.display())]
    Open { path: PathBuf, source: Box<redb::Error> },
    #[error("can't {doing} {}; check the free space and the health of its disk", .path.display())]
    File {
        /// `read` or `write`.
        doing: &'static str,
        path: PathBuf,
        source: Box<redb::Error>,
    },
    /// ZooKeeper doesn't respond, or refuses the request.
    #[error(
        "can't {doing} {path} in ZooKeeper; check that it has a quorum, and check the credentials in the URL"
    )]
    ZooKeeper {
        /// `read`, `write` or `protect`.
        doing: &'static str,
        path: String,
        source: zookeeper_client::Error,
    },
    #[error("the thread that uses {} exited unexpectedly; restart this process", .path.display())]
    Ended { path: PathBuf },
}

impl FencedStoreError {
    /// Whether a later leader or another process may succeed.
    pub fn is_transient(&self) -> bool {
        matches!(self, FencedStoreError::Fenced { .. } | FencedStoreError::ZooKeeper { .. })
    }
}
