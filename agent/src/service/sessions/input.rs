//! Writes to the standard input of a container. One client at a time may do so.

use std::io;
use std::sync::{Arc, Mutex};

use model::ContainerId;
use runtime::WindowSize;

use super::channel::Channel;
use super::{Session, Sessions, Table, lock};
use crate::containerizer::Containerizer;
use crate::joined::{InputEnd, JoinError};

/// Why a client can't write to a container's standard input.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum InputError {
    /// Another client is writing. Mesos: 409.
    #[error("Multiple input connections are not allowed")]
    Taken,
    #[error(transparent)]
    Join(#[from] JoinError),
}

/// The open standard input of a container. It stays open when this is dropped.
pub(crate) struct ContainerInput {
    /// None after the input was closed.
    channel: Option<Arc<Channel>>,
    is_terminal: bool,
    owner: Owner,
    _reservation: InputReservation,
}

/// The command that reads the input.
enum Owner {
    Session(Arc<Session>),
    Task(Arc<dyn Containerizer>, ContainerId),
}

/// Reserves the input for one client.
struct InputReservation {
    table: Arc<Mutex<Table>>,
    id: ContainerId,
}

impl Drop for InputReservation {
    fn drop(&mut self) {
        lock(&self.table).written.remove(&self.id);
    }
}

impl Sessions {
    /// Opens the standard input of a container, nested or not.
    pub(crate) async fn input(&self, id: &ContainerId) -> Result<ContainerInput, InputError> {
        // `written` holds the containers whose input a client has reserved.
        if !lock(&self.table).written.insert(id.clone()) {
            return Err(InputError::Taken);
        }
        let reservation = InputReservation { table: self.table.clone(), id: id.clone() };
        if let Some(session) = self.find(id) {
            let channel = lock(&session.input).clone();
            let is_terminal = session.is_terminal;
            let owner = Owner::Session(session);
            return Ok(ContainerInput { channel, is_terminal, owner, _reservation: reservation });
        }
        let InputEnd { descriptor, is_terminal } = self.containers.open_input(id).await?;
        let channel = Channel::new(descriptor).map_err(|error| JoinError::Refused(error.to_string()))?;
        let owner = Owner::Task(self.containers.clone(), id.clone());
        Ok(ContainerInput { channel: Some(Arc::new(channel)), is_terminal, owner, _reservation: reservation })
    }
}

impl ContainerInput {
    fn open(&self) -> io::Result<&Channel> {
        self.channel.as_deref().ok_or_else(|| io::Error::other("stdin is closed"))
    }

    /// Writes all bytes, and waits while the pipe is full.
    pub(crate) async fn write(&self, bytes: &[u8]) -> io::Result<()> {
        self.open()?.write(bytes).await
    }

    /// Closes the input. Mesos: has no effect on a terminal, where the user types the end-of-file character.
    pub(crate) async fn end(&mut self) {
        if self.is_terminal {
            return;
        }
        self.channel = None;
        match &self.owner {
            Owner::Session(session) => *lock(&session.input) = None,
            Owner::Task(containers, id) => {
                if let Err(why) = containers.close_input(id).await {
                    tracing::debug!(container = %id, "failed to close stdin: {why}");
                }
            }
        }
    }

    /// Changes the size of the container's terminal.
    pub(crate) fn resize(&self, size: WindowSize) -> io::Result<()> {
        if !self.is_terminal {
            return Err(io::Error::other("the container has no terminal"));
        }
        self.open()?.resize(size)
    }
}
