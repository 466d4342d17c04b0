//! Errors that prevent a scheduler from starting or running.

use coordination::FencedStoreError;
use serving::ServerError;

/// An error that prevents a scheduler from starting or running.
#[derive(Debug, thiserror::Error)]
pub enum SchedulerError {
    /// The address, certificates or logins of the API are invalid.
    #[error(transparent)]
    Server(#[from] ServerError),
    #[error(transparent)]
    Store(#[from] FencedStoreError),
    /// A record is invalid.
    #[error(transparent)]
    Record(#[from] BadRecord),
    /// The master refused or removed the framework.
    #[error("the master terminated the framework: {0}")]
    Framework(String),
    #[error("no random numbers: {0}")]
    Random(String),
    /// A task that should run forever has ended.
    #[error("the {0} stopped unexpectedly; restart this process")]
    Ended(&'static str),
}

/// An invalid record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the stored record '{key}' can't be read: {why}")]
pub struct BadRecord {
    pub key: String,
    pub why: String,
}
