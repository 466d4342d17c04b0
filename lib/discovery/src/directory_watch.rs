//! Applies the master's events to the tables, and publishes them to any number of readers.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use background::{JoinError, JoinSet};
use http_client::HttpClient;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use crate::logic::{Directory, Event, State};
use crate::master_link::{MasterLink, Masters};
use crate::state_file;

/// Capacity of the event queue.
const EVENT_QUEUE_SIZE: usize = 1024;

/// Keeps a directory up to date until it is dropped.
#[derive(Debug)]
pub struct DirectoryWatch {
    directory: watch::Receiver<Directory>,
    is_connected: Arc<AtomicBool>,
    /// The subscription and the event loop.
    _parts: JoinSet<()>,
}

impl DirectoryWatch {
    /// Subscribes to the leading master's events. Must be called within a tokio runtime. `refresh` is the
    /// poll interval for VIPs, and `file` keeps the tables across restarts. The caller reloads the client's
    /// files: see [`HttpClient::follow_files`].
    pub fn start(
        masters: Masters,
        client: HttpClient,
        refresh: Duration,
        file: Option<PathBuf>,
    ) -> DirectoryWatch {
        let (publisher, directory) = watch::channel(Directory::default());
        let (sender, events) = mpsc::channel(EVENT_QUEUE_SIZE);
        let mut parts = JoinSet::new();
        if let Some(file) = file {
            // `try_send` can't fail, because the queue is still empty.
            state_file::load(&file).into_iter().for_each(|event| _ = sender.try_send(event));
            parts.spawn(state_file::keep_saved(file, directory.clone(), |tables| tables));
        }

        let is_connected = Arc::new(AtomicBool::default());
        let link = MasterLink {
            masters,
            client,
            events: sender,
            refresh,
            is_connected: is_connected.clone(),
            leader: Default::default(),
        };
        parts.spawn(link.run());
        parts.spawn(publish(events, publisher));
        DirectoryWatch { directory, is_connected, _parts: parts }
    }

    /// The tables; the receiver is notified of each change.
    pub fn directory(&self) -> watch::Receiver<Directory> {
        self.directory.clone()
    }

    /// Whether there is a subscription at present. Without one the tables stay as they are.
    pub fn is_connected(&self) -> bool {
        self.is_connected.load(Ordering::Relaxed)
    }
}

/// The event loop. It exits when all event senders are dropped.
async fn publish(mut events: mpsc::Receiver<Event>, directory: watch::Sender<Directory>) {
    let start = Instant::now();
    let mut state = State::default();
    let mut batch = Vec::new();
    loop {
        let wakeup = state.next_wakeup().map(|when| start + when.since(model::Instant::ZERO));
        tokio::select! {
            count = events.recv_many(&mut batch, EVENT_QUEUE_SIZE) => {
                if count == 0 {
                    return;
                }
            }
            () = sleep_until(wakeup.unwrap_or(start)), if wakeup.is_some() => batch.push(Event::Timer),
        }

        // The state's clock begins at zero.
        let now = model::Instant::ZERO + start.elapsed();
        match apply(state, now, std::mem::take(&mut batch)).await {
            Ok(next) => state = next,
            Err(_) => return,
        }
        if !state.take_changes().is_empty() {
            directory.send_replace(state.directory().clone());
        }
    }
}

async fn apply(mut state: State, now: model::Instant, events: Vec<Event>) -> Result<State, JoinError> {
    let has_whole_state = events.iter().any(|event| matches!(event, Event::Subscribed { .. }));
    let work = move || {
        events.into_iter().for_each(|event| state.step(now, event));
        state
    };
    // Applying the whole state of a large cluster takes a while, so it runs on a blocking thread.
    if has_whole_state { background::spawn_blocking(work).await } else { Ok(work()) }
}

#[cfg(test)]
mod tests {
    use model::AgentId;

    use super::*;
    use crate::logic::{Agent, Snapshot};

    #[tokio::test]
    async fn readers_see_each_change() {
        let (sender, events) = mpsc::channel(EVENT_QUEUE_SIZE);
        let (publisher, mut directory) = watch::channel(Directory::default());
        let running = tokio::spawn(publish(events, publisher));
        let agent = |number: u8| {
            let id = AgentId::from(format!("S{number}").as_str());
            (id, Agent { address: ([10, 0, 0, number], 5051).into() })
        };
        let leader = ([10, 0, 0, 9], 5050).into();
        let of = |agents: Vec<(AgentId, Agent)>, recovered: &[u8]| {
            let recovered = recovered.iter().map(|number| agent(*number).0).collect();
            Event::Subscribed {
                leader,
                state: Box::new(Snapshot { agents, recovered, ..Snapshot::default() }),
            }
        };
        sender.send(of(vec![agent(1), agent(2)], &[])).await.unwrap();
        directory.wait_for(|now| now.agents().count() == 2).await.unwrap();
        let (id, first) = agent(1);
        sender.send(Event::AgentAdded(id.clone(), first)).await.unwrap();
        sender.send(Event::AgentRemoved(id)).await.unwrap();
        directory.wait_for(|now| now.agents().count() == 1).await.unwrap();
        // A new leader gives an agent up. The tables follow when its time is over.
        sender.send(of(Vec::new(), &[2])).await.unwrap();
        sender.send(Event::AgentsRecovered([].into())).await.unwrap();
        directory.wait_for(|now| now.agents().count() == 0).await.unwrap();
        drop(sender);
        running.await.unwrap();
    }
}
