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
/// Most characters of an error response that a message repeats.
const MAX_ERROR_LENGTH: usize = 120;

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
            let event = match self.ask(&probe).await {
                Ok(listeners) => CheckEvent::Listeners(probe.instance.clone(), listeners),
                Err(error) => CheckEvent::ListenersFailed(probe.instance.clone(), error),
            };
            self.event_loop.send_event(Event::Check(event)).await;
            tokio::time::sleep((began.elapsed() / 10).clamp(MIN_PAUSE, MAX_PAUSE)).await;
        }
        probe.instance
    }

    fn is_needed(&self, probe: &PortProbe) -> bool {
        let view = self.event_loop.view();
        view.port_probes.get(&probe.instance.app).is_some_and(|probes| probes.contains(probe))
    }

    /// Sends one request. `None` means that the agent will never tell, whereas an error may be temporary.
    async fn ask(&self, probe: &PortProbe) -> Result<Option<Listeners>, String> {
        let PortProbe { instance, agent } = probe;
        let path = listeners::path(agent.as_str(), instance.task_id().as_str());
        let _permit = self.permits.acquire().await.map_err(|error| error.to_string())?;
        let response = Box::pin(self.master.send(HttpRequest::get(&path), REQUEST_TIMEOUT)).await;
        let response = response.map_err(|error| format!("the request failed: {error}"))?;
        if response.status == StatusCode::OK {
            return serde_json::from_slice(&response.body).map(Some).map_err(|error| error.to_string());
        }
        let status = response.status.as_u16();
        if !listeners::is_unavailable(status, &response.body) {
            let text: String =
                String::from_utf8_lossy(&response.body).chars().take(MAX_ERROR_LENGTH).collect();
            return Err(format!("HTTP {status} {}", text.trim()));
        }
        tracing::warn!(%instance, status, "updating without a check of ports, which the agent doesn't report");
        Ok(None)
    }
}
