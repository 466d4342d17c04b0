//! Asks agents through the master where instances listen, and returns the answers as events.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use background::JoinSet;
use http::StatusCode;
use model::listeners::{self, Listeners};
use scheduling::{LoopHandle, MasterClient, TermEnd};
use sdk::http::HttpRequest;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::logic::{CheckEvent, Event, InstanceId, PortProbe, State};

/// The pause between two requests about an instance grows from the first value to the second, since most programs open
/// their ports at once.
const MIN_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_PARALLEL_REQUESTS: usize = 32;

#[derive(Clone)]
struct Prober {
    event_loop: LoopHandle<State>,
    master: MasterClient,
    permits: Arc<Semaphore>,
}

/// Sends the probes of each view, until the term ends.
pub(super) async fn run(event_loop: LoopHandle<State>, master: MasterClient) -> TermEnd {
    let mut views = event_loop.views();
    let prober = Prober { event_loop, master, permits: Arc::new(Semaphore::new(MAX_PARALLEL_REQUESTS)) };
    let mut probed = BTreeSet::new();
    let mut running: JoinSet<InstanceId> = JoinSet::new();
    loop {
        let probes = prober.event_loop.view().port_probes.clone();
        for app_probes in probes.values() {
            for probe in app_probes.iter() {
                if probed.insert(probe.instance.clone()) {
                    running.spawn(prober.clone().repeat(probe.clone()));
                }
            }
        }
        let change = async { views.wait_for(|view| !view.port_probes.is_same(&probes)).await.is_ok() };
        tokio::select! {
            is_leading = change => {
                if !is_leading {
                    return TermEnd::Lost("the event loop has stopped".to_owned());
                }
            }
            Some(Ok(instance)) = running.join_next() => {
                probed.remove(&instance);
            }
        }
    }
}

impl Prober {
    /// Repeats a probe while the logic needs it, and then returns its instance.
    async fn repeat(self, probe: PortProbe) -> InstanceId {
        let began = Instant::now();
        while self.is_needed(&probe) {
            if let Some(answer) = self.ask(&probe).await {
                self.event_loop.send_event(Event::Check(answer)).await;
            }
            tokio::time::sleep((began.elapsed() / 10).clamp(MIN_PAUSE, MAX_PAUSE)).await;
        }
        probe.instance
    }

    fn is_needed(&self, probe: &PortProbe) -> bool {
        let view = self.event_loop.view();
        view.port_probes.get(&probe.instance.app).is_some_and(|probes| probes.contains(probe))
    }

    /// Sends one request; `None` after a temporary error.
    async fn ask(&self, probe: &PortProbe) -> Option<CheckEvent> {
        let PortProbe { instance, agent } = probe;
        let path = listeners::path(agent.as_str(), instance.task_id().as_str());
        let _permit = self.permits.acquire().await.ok()?;
        let response = Box::pin(self.master.send(HttpRequest::get(&path), REQUEST_TIMEOUT)).await.ok()?;
        if response.status == StatusCode::OK {
            let listeners: Listeners = serde_json::from_slice(&response.body).ok()?;
            return Some(CheckEvent::Listeners(instance.clone(), Some(listeners)));
        }
        if !listeners::is_unavailable(response.status.as_u16(), &response.body) {
            return None;
        }
        let status = response.status.as_u16();
        tracing::warn!(%instance, status, "updating without a check of ports, which the agent doesn't report");
        Some(CheckEvent::Listeners(instance.clone(), None))
    }
}
