//! Sessions: commands that run in a container beside its task's command, as long as their client is connected. Also
//! manages clients that write to a container's standard input.

mod channel;
mod input;
mod runner;

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use locking::lock;
use model::ContainerId;
use runtime::protocol::JoinRequest;
use tokio::sync::{broadcast, mpsc, watch};

use super::driver::Handle;
use crate::containerizer::Containerizer;
use crate::joined::{JoinError, Joined};
use crate::logic::{Event, nested_id};
use channel::Channel;
use runner::{SessionRunner, pump};

pub(crate) use input::{ContainerInput, InputError};

/// Maximum number of messages of output that wait for a client. If the queue is full, the command blocks.
const MAX_QUEUED: usize = 8;
/// Maximum number of messages that additional clients may lag behind.
const MAX_LAG: usize = 128;

/// A piece of a container's output.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Output {
    /// Whether the data is from stderr.
    pub(crate) is_error: bool,
    pub(crate) data: Bytes,
}

#[derive(Clone)]
pub(crate) struct Sessions {
    events: Handle,
    containers: Arc<dyn Containerizer>,
    table: Arc<Mutex<Table>>,
}

#[derive(Default)]
struct Table {
    /// Running sessions; none for one that is starting.
    live: BTreeMap<ContainerId, Option<Arc<Session>>>,
    /// Containers to whose standard input a client writes.
    written: BTreeSet<ContainerId>,
}

/// A running command.
struct Session {
    /// The command's stdin, until it is closed.
    input: Mutex<Option<Arc<Channel>>>,
    is_terminal: bool,
    /// Output for additional clients.
    output: broadcast::Sender<Output>,
    signals: mpsc::UnboundedSender<i32>,
}

/// Reserves a session's id until it is dropped.
struct Reservation {
    table: Arc<Mutex<Table>>,
    id: ContainerId,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        lock(&self.table).live.remove(&self.id);
    }
}

impl Sessions {
    pub(crate) fn new(events: Handle, containers: Arc<dyn Containerizer>) -> Sessions {
        Sessions { events, containers, table: Arc::default() }
    }

    /// Runs a command in a container. It is killed when the receiver of its output is dropped. None if a session of
    /// that name exists.
    pub(crate) async fn run(
        &self,
        parent: &ContainerId,
        name: &str,
        command: JoinRequest,
    ) -> Result<Option<mpsc::Receiver<Output>>, JoinError> {
        let id = nested_id(parent, name);
        let Some(reservation) = self.reserve(&id) else { return Ok(None) };

        let Joined { pid, ends, process } = self.containers.join(parent, command).await?;
        let (input, outputs) = channels(ends)?;
        let (client, output) = mpsc::channel(MAX_QUEUED);
        let (signals, signals_out) = mpsc::unbounded_channel();

        // A terminal has a single output stream; without one there are stdout and stderr.
        let session = Arc::new(Session {
            input: Mutex::new(Some(input)),
            is_terminal: outputs.len() == 1,
            output: broadcast::Sender::new(MAX_LAG),
            signals,
        });
        self.events.send(Event::SessionStarted { container: id.clone(), pid }).await;

        // No `await` from here on, so that a dropped future can't leave the session incomplete.
        lock(&self.table).live.insert(id, Some(session.clone()));
        let (ended, _) = watch::channel(false);
        let start_pump = |(channel, is_error)| {
            background::spawn(pump(
                channel,
                is_error,
                session.output.clone(),
                client.clone(),
                ended.subscribe(),
            ))
        };
        let pumps = outputs.into_iter().map(start_pump).collect();

        let events = self.events.clone();
        let runner =
            SessionRunner { reservation, process, signals: signals_out, client, pumps, ended, events };
        background::spawn(runner.run());
        Ok(Some(output))
    }

    /// Reserves an id for a session that is starting. `None` if a session has it already.
    fn reserve(&self, id: &ContainerId) -> Option<Reservation> {
        let mut table = lock(&self.table);
        if table.live.contains_key(id) {
            return None;
        }
        table.live.insert(id.clone(), None);
        Some(Reservation { table: self.table.clone(), id: id.clone() })
    }

    fn find(&self, id: &ContainerId) -> Option<Arc<Session>> {
        lock(&self.table).live.get(id).cloned().flatten()
    }

    /// Subscribes to the output of a running session from now on; `None` if there is no such session.
    pub(crate) fn watch(&self, id: &ContainerId) -> Option<broadcast::Receiver<Output>> {
        self.find(id).map(|session| session.output.subscribe())
    }

    /// Sends a signal to the command of a running session; false if there is no such session.
    pub(crate) fn signal(&self, id: &ContainerId, signal: i32) -> bool {
        self.find(id).is_some_and(|session| session.signals.send(signal).is_ok())
    }
}

/// A stream of output, and whether it is standard error.
type OutputStream = (Arc<Channel>, bool);

/// The standard input of a command and its output streams; a terminal is both.
fn channels(ends: Vec<OwnedFd>) -> Result<(Arc<Channel>, Vec<OutputStream>), JoinError> {
    let refused = |why: &str| JoinError::Refused(format!("The command can't be reached: {why}"));
    let open = |end| Channel::new(end).map(Arc::new).map_err(|error| refused(&error.to_string()));
    let mut ends = ends.into_iter().map(open).collect::<Result<Vec<_>, _>>()?.into_iter();
    match (ends.next(), ends.next(), ends.next()) {
        (Some(terminal), None, None) => Ok((terminal.clone(), vec![(terminal, false)])),
        (Some(input), Some(output), Some(errors)) => Ok((input, vec![(output, false), (errors, true)])),
        _ => Err(refused("its stdio descriptors are missing")),
    }
}
