//! Event loop: applies events to the state one after the other, and publishes the records to the query handlers.

use std::time::Duration;

use background::JoinError;
use coordination::Leader;
use model::Moment;
use serving::clock;
use tokio::sync::{mpsc, watch};

use super::host_names::HostNames;
use crate::logic::{Directory, Event, State};

/// Maximum events applied before the records are published. Publishing has a cost, because the next changes
/// must copy data.
const MAX_BATCH: usize = 1024;

/// Owns the state.
pub(super) struct EventLoop {
    pub state: State,
    pub events: mpsc::Receiver<Event>,
    /// The masters in the election.
    pub candidates: watch::Receiver<Vec<Leader>>,
    pub directory: watch::Sender<Directory>,
    /// Interval at which host names are looked up again.
    pub refresh: Duration,
}

impl EventLoop {
    /// Runs until all senders of events are dropped.
    pub(super) async fn run(mut self) {
        let mut hosts = HostNames::default();
        let mut batch = Vec::new();
        let mut refresh = tokio::time::interval(self.refresh);
        self.read_candidates();
        loop {
            let mut needs_lookup = false;
            tokio::select! {
                count = self.events.recv_many(&mut batch, MAX_BATCH) => {
                    if count == 0 {
                        return;
                    }
                }
                Some((host, addresses)) = hosts.next() => self.state.set_host(clock::now(), host, addresses),
                Ok(()) = self.candidates.changed() => {
                    self.read_candidates();
                    needs_lookup = true;
                }
                () = clock::sleep_until(self.state.next_wakeup()) => batch.push(Event::Timer),
                _ = refresh.tick() => {
                    hosts.forget();
                    needs_lookup = true;
                }
            }

            needs_lookup |= batch.iter().any(may_name_host);
            if !batch.is_empty() && self.apply(clock::now(), std::mem::take(&mut batch)).await.is_err() {
                return;
            }

            if needs_lookup {
                hosts.look_up(self.state.hosts());
            }
            self.directory.send_replace(self.state.directory().clone());
        }
    }

    fn read_candidates(&mut self) {
        let hosts =
            self.candidates.borrow_and_update().iter().map(|master| master.address.host.clone()).collect();
        self.state.set_candidates(clock::now(), hosts);
    }

    async fn apply(&mut self, now: Moment, events: Vec<Event>) -> Result<(), JoinError> {
        let is_long = |event: &Event| matches!(event, Event::Subscribed { .. } | Event::VirtualAddresses(_));
        if !events.iter().any(is_long) {
            self.state.apply(now, events);
            return Ok(());
        }
        // For a large cluster this takes a while, so it runs on a thread of its own.
        let mut state = self.state.clone();
        let work = move || {
            state.apply(now, events);
            state
        };
        self.state = background::spawn_blocking(work).await?;
        Ok(())
    }
}

/// Whether an event may bring a new host name.
fn may_name_host(event: &Event) -> bool {
    matches!(event, Event::Subscribed { .. } | Event::FrameworkAdded(..))
}
