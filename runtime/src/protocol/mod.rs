//! The protocol between a keeper and its callers, without any I/O.
//!
//! A message is a frame: four bytes of length (big endian, at most [`MAX_FRAME`]) and a JSON object with one key, its
//! name. The protocol is append-only: messages and fields may be added, but none is removed or changes its meaning. So
//! a reader skips unknown fields, and decodes an unknown message as `Unknown`.
//!
//! A keeper greets every new connection with [`Report::Hello`], followed by the last of [`Report::Started`],
//! [`Report::Failed`] and [`Report::Exited`] that already happened, and while the command runs by the last
//! [`Report::Checked`]. So a caller that reconnects misses nothing. The responses to a [`Command`] are the reports of
//! its effects; that to [`Command::Statistics`] is exactly one [`Report::Statistics`], that to [`Command::Resize`] one
//! [`Report::Resized`] or [`Report::Refused`], that to [`Command::Signal`] one [`Report::Signalled`] or
//! [`Report::Refused`].
//!
//! A connection that sends [`Command::Join`] belongs to that one command from then on, and closes when it exits. The
//! command's descriptors, and those of [`Command::Attach`], are sent with the report of success
//! ([`crate::receive_with_descriptors`]).
use std::path::PathBuf;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use crate::cgroups::Statistics;
use crate::checks::CheckResults;
use crate::outcome::{Exit, ExitRecord, Failure, KillReason};
use crate::spec::{Limits, WindowSize};

/// Version of the protocol, increased when a message or field is added.
pub const VERSION: u32 = 9;

/// First version whose keepers support joining commands and attaching to the container's standard input.
pub const VERSION_WITH_SESSIONS: u32 = 2;

/// First version whose keepers change the limits of a running container.
pub const VERSION_WITH_RESIZE: u32 = 4;

/// First version whose keepers send signals to the container's own command.
pub const VERSION_WITH_SIGNALS: u32 = 5;

/// First version whose keepers raise the memory limit alone.
pub const VERSION_WITH_MEMORY_LIMIT: u32 = 6;

/// First version whose keepers pause their container.
pub const VERSION_WITH_PAUSE: u32 = 7;

/// First version whose keepers run detached commands and list the container's processes.
pub const VERSION_WITH_DETACH: u32 = 8;

/// Longest frame in bytes, without its length field; a longer one closes the connection.
pub const MAX_FRAME: usize = 64 << 10;

/// From the caller to the keeper.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// Runs the `pre_stop` hooks, sends SIGTERM to the container, and SIGKILL after the grace period. A later kill can
    /// only shorten the remaining time.
    Kill {
        /// Grace period in milliseconds; `None`: that of the spec; 0: SIGKILL at once.
        grace_ms: Option<u64>,
        /// Reason for the exit record; `None`: a caller requested it.
        #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "known_reason")]
        why: Option<KillReason>,
    },
    /// Requests one [`Report::Statistics`].
    Statistics {},
    /// Runs a command in the container as long as this connection lasts. The response is [`Report::Joined`] or
    /// [`Report::Refused`], and [`Report::Left`] at the end.
    Join(JoinRequest),
    /// Sends a signal to the command that joined over this connection, without a response; SIGKILL also kills its
    /// descendants. On another connection, sends it to the container's own command: [`Report::Signalled`] or
    /// [`Report::Refused`].
    Signal { signal: i32 },
    /// Requests a descriptor for the standard input of the container's own command: [`Report::Attached`] or
    /// [`Report::Refused`].
    Attach {},
    /// Closes the standard input of the container's own command, as soon as no other caller has it open.
    CloseInput {},
    /// Replaces the container's limits: [`Report::Resized`] or [`Report::Refused`].
    Resize(Limits),
    /// Raises the memory limit and keeps the others: [`Report::Resized`] or [`Report::Refused`].
    RaiseMemoryLimit { bytes: u64 },
    /// Freezes the container and suspends its checks: [`Report::Paused`] or [`Report::Refused`]. The time limit, a kill
    /// and a command that joins each end the pause.
    Pause { limit_ms: u64 },
    /// Ends the pause: [`Report::Resumed`].
    Resume {},
    /// A message of a newer version.
    #[serde(untagged)]
    Unknown(Newer),
}

/// A command that joins a running container, with the container's namespaces, limits, capabilities and seccomp filter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The arguments, `argv[0]` included; at least one.
    pub argv: Vec<String>,
    /// The program, when it is not `argv[0]`. Without a slash it is looked up in `PATH`, inside the container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<String>,
    /// Variables that are added to those of the container's own command, or replace them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<(String, String)>,
    /// Working directory; `None`: that of the container's own command, or `/` if `user` has no access to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cwd: Option<PathBuf>,
    /// As [`crate::ContainerSpec::user`]; `None`: as the container's own command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The caller's policy allows another `user`. Otherwise that takes a container that runs as root.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_change_user: bool,
    /// It keeps all capabilities, as with `docker exec --privileged`. The container's other restrictions hold.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub privileged: bool,
    /// As [`crate::ContainerSpec::forbidden_users`]; also checked if `user` is `None`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub forbidden_users: Vec<u32>,
    /// Size of a terminal that replaces the three pipes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub terminal: Option<WindowSize>,
    /// The command has no input and output, and outlives the connection. For the caller it exits with 0 once it runs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub detach: bool,
}

/// From the keeper to the caller.
#[expect(clippy::large_enum_variant, reason = "a report lives until it is handled, one at a time")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Report {
    /// The first message of every connection.
    Hello {
        version: u32,
        /// The keeper's process id.
        keeper_pid: u32,
    },
    /// The command runs: its `execve` succeeded.
    Started {
        /// Its process id on the host (that of PID 1 of the container).
        pid: u32,
        /// Milliseconds since 1970.
        at_ms: u64,
    },
    /// The command never ran. The keeper has cleaned up and exits.
    Failed(Failure),
    /// A kill has begun.
    Killing {
        reason: KillReason,
        /// Milliseconds until SIGKILL.
        grace_ms: u64,
    },
    /// The command exited. Everything of the container is removed but its directory, and the keeper exits.
    Exited(ExitRecord),
    /// Resource usage.
    Statistics {
        /// Time of measurement, in milliseconds since 1970.
        at_ms: u64,
        /// Measured figures; those that the host doesn't provide are absent.
        usage: Statistics,
    },
    /// Latest results of the container's checks, sent whenever they change.
    Checked(CheckResults),
    /// The joined command runs. Sent with its descriptors: its terminal, or standard input, output and error.
    Joined {
        /// Its process id on the host.
        pid: u32,
    },
    /// The joined command has exited; this connection closes.
    Left { status: Exit },
    /// Sent with a descriptor that writes to the standard input of the container's own command.
    Attached {
        /// The input is a terminal.
        terminal: bool,
    },
    /// The request can't be fulfilled.
    Refused(Failure),
    /// The container has its new limits.
    Resized {},
    /// The container's own command has received the signal.
    Signalled {},
    /// All processes of the container are frozen.
    Paused {},
    /// The container runs. Without `was_paused`, the pause had ended before.
    Resumed { was_paused: bool },
    /// A message of a newer version.
    #[serde(untagged)]
    Unknown(Newer),
}

/// Placeholder for a message that this version doesn't support.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Newer;

impl Serialize for Newer {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serde::Serialize::serialize(&serde_json::Map::new(), serializer)
    }
}

impl<'de> Deserialize<'de> for Newer {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        IgnoredAny::deserialize(deserializer).map(|_| Self)
    }
}

/// An invalid frame; the connection can't be used any more.
#[derive(Debug, thiserror::Error)]
pub enum ProtocolError {
    /// The length is above [`MAX_FRAME`].
    #[error("a frame of {0} bytes is longer than {MAX_FRAME}")]
    TooLong(usize),
    /// The content is not a message.
    #[error("a frame does not contain a valid message")]
    Malformed(#[source] serde_json::Error),
}

/// Treats an unknown reason of a newer version as none, so that the kill itself is still executed.
fn known_reason<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<KillReason>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Reason {
        Known(KillReason),
        Newer(IgnoredAny),
    }
    Ok(match Reason::deserialize(deserializer)? {
        Reason::Known(reason) => Some(reason),
        Reason::Newer(_) => None,
    })
}

/// Encodes one message.
///
/// # Errors
/// [`ProtocolError::TooLong`] when the message does not fit a frame.
pub fn encode<M: Serialize>(message: &M) -> Result<Vec<u8>, ProtocolError> {
    // The first four bytes are for the length.
    let mut frame = vec![0; 4];
    serde_json::to_writer(&mut frame, message).map_err(ProtocolError::Malformed)?;
    let length = frame.len() - 4;
    let head = match u32::try_from(length) {
        Ok(head) if length <= MAX_FRAME => head,
        _ => return Err(ProtocolError::TooLong(length)),
    };
    frame[..4].copy_from_slice(&head.to_be_bytes());
    Ok(frame)
}

/// Decodes messages from a stream of bytes.
#[derive(Debug, Default)]
pub struct Decoder {
    buffer: Vec<u8>,
}

impl Decoder {
    /// Adds received bytes.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// The next complete message, if there is one.
    ///
    /// # Errors
    /// [`ProtocolError`]; the connection should be closed then.
    #[expect(clippy::should_implement_trait, reason = "the type of the message is the caller's choice")]
    pub fn next<M: DeserializeOwned>(&mut self) -> Result<Option<M>, ProtocolError> {
        let Some(head) = self.buffer.first_chunk::<4>() else { return Ok(None) };
        let length = usize::try_from(u32::from_be_bytes(*head)).unwrap_or(usize::MAX);
        if length > MAX_FRAME {
            return Err(ProtocolError::TooLong(length));
        }
        let Some(body) = self.buffer.get(4..4 + length) else { return Ok(None) };
        let message = serde_json::from_slice(body).map_err(ProtocolError::Malformed)?;
        self.buffer.drain(..4 + length);
        Ok(Some(message))
    }
}

#[cfg(test)]
mod tests;
