//! Requests of the runtime to the keepers of running containers, each on a connection of its own.
use std::io;
use std::sync::PoisonError;
use std::time::Duration;

use plain_text::error_chain;

use crate::launch::{KeeperHandle, Runtime};
use crate::launch_request::FirstProcess;
use crate::network::NetworkNamespace;
use crate::outcome::{Failure, Stage};
use crate::protocol::{Command, Report, VERSION_WITH_PAUSE, VERSION_WITH_RESIZE};
use crate::setup::parents;
use crate::spec::{ContainerId, ContainerSpec, Limits};

/// How long a keeper may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why the limits of a container could not be changed.
#[derive(Debug, thiserror::Error)]
pub enum ResizeError {
    /// The container doesn't run, or its keeper doesn't respond.
    #[error("can't reach the keeper of {id}")]
    Unreachable { id: ContainerId, source: io::Error },
    /// Its keeper belongs to an earlier version.
    #[error("{0} was started by an earlier version, which can't change the limits of a running container")]
    Unsupported(ContainerId),
    /// The limits are invalid, or the kernel refused one.
    #[error("the limits of {id} can't be changed: {why}")]
    Refused { id: ContainerId, why: String },
}

/// A new connection to a keeper, and its greeting.
struct Greeted {
    keeper: KeeperHandle,
    version: u32,
    pid: u32,
}

impl Runtime {
    /// Replaces the limits of a running container. Its hard limit of memory is only ever raised, as a lower one could
    /// kill processes. Limits of CPU time, memory and processes that are `None` are removed; others stay. After a
    /// change of requested memory, [`Runtime::protect_requests`] must be called.
    ///
    /// # Errors
    /// [`ResizeError`]; limits that the kernel had accepted before it refused one are in force.
    pub fn resize(&self, id: &ContainerId, limits: &Limits) -> Result<(), ResizeError> {
        let refused = |why| ResizeError::Refused { id: id.clone(), why };
        let unreachable = |source| ResizeError::Unreachable { id: id.clone(), source };
        limits.check().map_err(|why| refused(why.to_string()))?;
        let _turn = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        let Greeted { mut keeper, version, .. } = self.greet(id).map_err(unreachable)?;
        if version < VERSION_WITH_RESIZE {
            return Err(ResizeError::Unsupported(id.clone()));
        }
        keeper.send(&Command::Resize(limits.clone())).map_err(unreachable)?;
        loop {
            match keeper.report().map_err(unreachable)? {
                Report::Resized {} => return Ok(()),
                Report::Refused(failure) => return Err(refused(failure.message)),
                // The state that a keeper sends on each new connection, or its changes.
                _ => {}
            }
        }
    }

    /// Freezes a container for at most `limit`.
    ///
    /// # Errors
    /// It doesn't run or can't be frozen; [`io::ErrorKind::Unsupported`] if its keeper is of an earlier version.
    pub fn pause(&self, id: &ContainerId, limit: Duration) -> io::Result<()> {
        self.change_pause(
            id,
            &Command::Pause { limit_ms: u64::try_from(limit.as_millis()).unwrap_or(u64::MAX) },
        )
    }

    /// Thaws a container.
    ///
    /// # Errors
    /// It may have run since [`Runtime::pause`].
    pub fn resume(&self, id: &ContainerId) -> io::Result<()> {
        self.change_pause(id, &Command::Resume {})
    }

    /// Sends `Pause` or `Resume`, and waits for the answer. It is an error if the pause had already ended by itself.
    fn change_pause(&self, id: &ContainerId, command: &Command) -> io::Result<()> {
        let _turn = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        let Greeted { mut keeper, version, .. } = self.greet(id)?;
        if version < VERSION_WITH_PAUSE {
            let why = "an earlier version has started it; restart its task once";
            return Err(io::Error::new(io::ErrorKind::Unsupported, why));
        }
        keeper.send(command)?;
        loop {
            match keeper.report()? {
                Report::Paused {} | Report::Resumed { was_paused: true } => return Ok(()),
                Report::Resumed { was_paused: false } => return Err(io::Error::other("it was not paused")),
                Report::Refused(failure) => return Err(io::Error::other(failure.message)),
                _ => {}
            }
        }
    }

    /// Opens the network namespace of a running container. Waits for one that is starting.
    ///
    /// # Errors
    /// The container doesn't run, or its keeper doesn't respond.
    pub fn network_namespace(&self, id: &ContainerId) -> io::Result<NetworkNamespace> {
        let first = self.first_process(id)?;
        parents::open_network(&first, &self.config).map(NetworkNamespace)
    }

    /// Finds the first processes of the containers whose network or IPC a new one will use. Waits for those that are
    /// starting.
    pub(crate) fn find_parents(&self, spec: &ContainerSpec) -> Result<Vec<FirstProcess>, Failure> {
        let find = |id: &ContainerId| {
            self.first_process(id).map_err(|error| {
                let why = error_chain(&error);
                let message =
                    format!("the container {id}, whose network or IPC it should use, is not running: {why}");
                Failure::refused(Stage::Prepare, message)
            })
        };
        spec.parents().map(find).collect()
    }

    /// Asks a container's keeper for the pid of its first process. The report after the greeting comes once it has started.
    fn first_process(&self, id: &ContainerId) -> io::Result<FirstProcess> {
        let _turn = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        let Greeted { mut keeper, pid: keeper_pid, .. } = self.greet(id)?;
        match keeper.report()? {
            Report::Started { pid: first_pid, .. } => Ok(FirstProcess {
                container: id.clone(),
                pid: first_pid.cast_signed(),
                keeper: keeper_pid.cast_signed(),
            }),
            _ => Err(io::Error::other("it has exited")),
        }
    }

    /// Connects to a keeper. The caller must hold the lock of the requests: a keeper closes the oldest of more than
    /// eight connections, which may be the one that follows the container.
    fn greet(&self, id: &ContainerId) -> io::Result<Greeted> {
        let stream = self.connect(id)?;
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        let mut keeper = KeeperHandle::new(id.clone(), stream);
        match keeper.report()? {
            Report::Hello { version, keeper_pid } => Ok(Greeted { keeper, version, pid: keeper_pid }),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }
}
