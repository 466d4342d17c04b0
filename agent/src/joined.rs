//! Types for commands that run in a container beside the container's own command.

use std::os::fd::OwnedFd;

use runtime::Exit;

use crate::containerizer::Pending;

/// A command that joined a container. Dropping this kills it.
pub struct Joined {
    /// Process id on the host.
    pub pid: u32,
    /// The command's terminal, or else its stdin, stdout and stderr.
    pub ends: Vec<OwnedFd>,
    pub process: Box<dyn JoinedProcess>,
}

/// The process of a command that joined.
pub trait JoinedProcess: Send {
    /// Sends a signal; SIGKILL also kills all processes that it started.
    fn signal(&mut self, signal: i32) -> Pending<'_, ()>;

    /// Waits for the process to exit. Cancel safe.
    fn ended(&mut self) -> Pending<'_, Exit>;
}

/// The standard input of a container's own command.
#[derive(Debug)]
pub struct InputEnd {
    pub descriptor: OwnedFd,
    pub is_terminal: bool,
}

/// Why a container can't be joined.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum JoinError {
    #[error("The container is not running")]
    NotRunning,
    /// The request can't be fulfilled, with a message for users.
    #[error("{0}")]
    Refused(String),
    /// The request names another user in a container that isn't root, and lacks `may_change_user`.
    #[error("The container doesn't run as root, so another user needs permission")]
    OtherUser,
    /// This container can't be joined at all, with a message for users.
    #[error("{0}")]
    Unsupported(String),
}
