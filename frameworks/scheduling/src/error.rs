//! Errors of a scheduler process and of its API.

use coordination::FencedStoreError;
use http::StatusCode;
use serving::ServerError;

/// An error that prevents a scheduler from starting or running.
#[derive(Debug, thiserror::Error)]
pub enum SchedulerError {
    /// The API's address, certificates or credentials are invalid.
    #[error(transparent)]
    Server(#[from] ServerError),
    #[error(transparent)]
    Store(#[from] FencedStoreError),
    #[error(transparent)]
    Record(#[from] BadRecord),
    /// The master refused or removed the framework.
    #[error("the master terminated the framework: {0}")]
    Framework(String),
    #[error("failed to get random bytes: {0}")]
    Random(String),
    /// A background task that should run forever has exited.
    #[error("the {0} stopped unexpectedly; restart this process")]
    Stopped(&'static str),
}

/// An error response of the API. Each scheduler renders it in its own format.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ApiError {
    pub status: StatusCode,
    pub message: String,
}

impl ApiError {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> ApiError {
        ApiError { status, message: message.into() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the stored record '{key}' can't be read: {why}")]
pub struct BadRecord {
    pub key: String,
    pub why: String,
}
