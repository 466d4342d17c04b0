//! Requests that wait for the start or the exit of a container.

use std::collections::BTreeMap;

use model::ContainerId;
use tokio::sync::oneshot;

use crate::logic::{Ending, LaunchFailure, State};

/// Waiting requests by container.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    ends: BTreeMap<ContainerId, Vec<oneshot::Sender<Ending>>>,
    starts: BTreeMap<ContainerId, oneshot::Sender<Result<(), LaunchFailure>>>,
}

impl Waiters {
    /// Adds a request that launches a container. Its start begins in the next step of the logic.
    pub(crate) fn add_launch(
        &mut self,
        container: ContainerId,
        response: oneshot::Sender<Result<(), LaunchFailure>>,
    ) {
        self.starts.insert(container, response);
    }

    /// Adds a request that waits for a container's exit. Responds at once if the container has exited or doesn't exist.
    pub(crate) fn add(&mut self, state: &State, container: ContainerId, response: oneshot::Sender<Ending>) {
        match state.ending(&container) {
            Ending::Pending => self.ends.entry(container).or_default().push(response),
            ending => {
                // Fails if the requester is gone.
                let _ = response.send(ending);
            }
        }
    }

    /// Responds to requests whose containers have started or exited. Must be called after each step of the logic.
    pub(crate) fn notify(&mut self, state: &State) {
        let started = self.starts.keys().filter_map(|id| Some((id.clone(), state.started(id)?)));
        for (container, outcome) in started.collect::<Vec<_>>() {
            if let Some(response) = self.starts.remove(&container) {
                let _ = response.send(outcome);
            }
        }
        self.ends.retain(|container, waiting| {
            waiting.retain(|response| !response.is_closed());
            let ending = state.awaited_ending(container);
            if ending == Ending::Pending {
                return !waiting.is_empty();
            }
            for response in waiting.drain(..) {
                let _ = response.send(ending);
            }
            false
        });
    }
}
