//! Has the master [drain](model::request_drains) the requests of instances that are about to be killed.

use std::collections::BTreeSet;
use std::time::Duration;

use background::JoinSet;
use model::request_drains::{DRAIN_PATH, Drain};
use scheduling::{LoopHandle, MasterClient, TermEnd};
use sdk::http::HttpRequest;

use crate::logic::{CheckEvent, Event, InstanceId, State};

/// Starts the drains of each view, until the term ends.
pub(super) async fn run(event_loop: LoopHandle<State>, master: MasterClient) -> TermEnd {
    let mut views = event_loop.views();
    let mut started = BTreeSet::new();
    let mut running = JoinSet::new();

    loop {
        let drains = event_loop.view().request_drains.clone();
        started.retain(|id| drains.contains(id));
        for (id, timeout) in drains.iter() {
            if started.insert(id.clone()) {
                running.spawn(drain(event_loop.clone(), master.clone(), id.clone(), **timeout));
            }
        }

        let change = async { views.wait_for(|view| !view.request_drains.is_same(&drains)).await.is_ok() };
        tokio::select! {
            is_leading = change => {
                if !is_leading {
                    return TermEnd::Lost("the event loop has stopped".to_owned());
                }
            }
            Some(_) = running.join_next() => {}
        }
    }
}

/// A failure ends the drain, too. Mesos: the master has no such route.
async fn drain(event_loop: LoopHandle<State>, master: MasterClient, id: InstanceId, timeout: Duration) {
    let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
    let body = serde_json::json!(Drain { task: id.task_id().to_string(), timeout_ms }).to_string();
    let request = HttpRequest::post(DRAIN_PATH, wire::media::JSON, body.into());

    if let Err(error) = Box::pin(master.send(request, timeout)).await {
        tracing::debug!(instance = %id, %error, "open requests were not drained");
    }
    event_loop.send_event(Event::Check(CheckEvent::Drained(id))).await;
}
