//! What the keeper and the processes of a starting container tell each other.
//!
//! ```text
//! keeper <--Created-- builder         libcontainer has started the first process; the builder exits
//! keeper --one byte-> first process   no other process is left in the cgroup, or counts towards its limit
//! keeper <--Ready---- first process   it executes the init, which closes the connection
//! keeper <--Failed--- either          a step failed; the process exits
//! ```
use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Signal, set_parent_process_death_signal};
use serde::{Deserialize, Serialize};

use crate::kernel::linux;
use crate::outcome::Failure;
use crate::plan::ExecUser;
use crate::protocol::encode;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum StartMessage {
    /// With the first process' id on the host.
    Created(i32),
    /// With the user that the command runs as.
    Ready(ExecUser),
    Failed(Failure),
}

pub(super) fn send(mut keeper: &UnixStream, message: &StartMessage) -> io::Result<()> {
    keeper.write_all(&encode(message).map_err(io::Error::other)?)
}

pub(super) fn fail(keeper: &UnixStream, failure: Failure) -> ! {
    // An error means that the keeper is gone.
    let _ = send(keeper, &StartMessage::Failed(failure));
    linux::exit_immediately(1)
}

/// Makes the kernel kill the first process with its keeper, whose pid it may not see.
pub(super) fn die_with_keeper(keeper: &UnixStream) -> io::Result<()> {
    set_parent_process_death_signal(Some(Signal::KILL))?;

    // No signal comes if the keeper has exited before.
    let hangups = poll(&mut [PollFd::new(keeper, PollFlags::HUP)], Some(&Timespec::default()))?;
    if hangups == 0 { Ok(()) } else { Err(io::Error::other("the keeper is gone")) }
}

/// Waits until the keeper watches the first process: a container must not run unless its keeper knows of it. From then
/// on it may outlive the keeper.
pub(super) fn announce(mut keeper: &UnixStream, identity: &ExecUser) -> io::Result<()> {
    keeper.read_exact(&mut [0])?;
    set_parent_process_death_signal(None)?;
    send(keeper, &StartMessage::Ready(identity.clone()))
}
