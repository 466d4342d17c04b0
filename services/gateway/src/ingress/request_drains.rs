//! Closes instances that are about to be killed, and tells the master when their open requests have finished. See
//! [`model::request_drains`].

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use background::JoinSet;
use coordination::{HostPort, Leader};
use model::request_drains::{Drain, DrainReport, POLL_TIMEOUT, REPORT_PATH};
use sdk::http::{HttpClient, HttpRequest};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::instances::Instance;
use super::routes::RoutingTable;

/// An instance that still runs this long after its drain's timeout gets requests again, since its scheduler may have failed.
const KILL_TIME: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_millis(5);
const REQUEST_TIMEOUT: Duration = POLL_TIMEOUT.saturating_add(Duration::from_secs(10));
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Pause after a refusal, which the master writes to its audit log. Mesos: the master has no such route.
const REFUSAL_PAUSE: Duration = Duration::from_secs(30);

/// The instances of a task that take no new requests.
pub(super) struct ClosedTask {
    instances: Vec<Arc<Instance>>,
    timeout: Duration,
}

impl ClosedTask {
    pub(super) fn new(table: &RoutingTable, drain: &Drain) -> ClosedTask {
        let all = table.upstreams.iter().flat_map(|(_, instances)| instances);
        let instances =
            Vec::from_iter(all.filter(|instance| instance.task.1.as_str() == drain.task).cloned());
        let timeout = drain.timeout();

        for instance in &instances {
            instance.outages.set_drained_at(Instant::now() + timeout);
            instance.load.close_for(timeout + KILL_TIME);
        }
        ClosedTask { instances, timeout }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.instances.iter().any(|instance| instance.load.is_busy())
    }

    /// Waits for the open requests, up to the timeout.
    pub(super) async fn finish(self) {
        let finished = async {
            while self.is_busy() {
                sleep(CHECK_INTERVAL).await;
            }
        };
        let _ = timeout(self.timeout, finished).await;
    }
}

impl Drop for ClosedTask {
    fn drop(&mut self) {
        self.instances.iter().for_each(|instance| instance.outages.set_drained_at(Instant::now()));
    }
}

/// The routes of a gateway whose requests can wait for the successor of an instance.
#[derive(Clone, Debug)]
pub(crate) struct RequestDrains(pub(super) watch::Receiver<Arc<RoutingTable>>);

impl RequestDrains {
    /// Carries out the leader's drains, as the gateway at this address.
    pub(crate) async fn follow(
        self,
        gateway: SocketAddr,
        client: HttpClient,
        mut leader: watch::Receiver<Option<Leader>>,
    ) -> Infallible {
        let mut report = DrainReport { gateway, busy: BTreeSet::new(), idle: BTreeSet::new() };
        let mut running: JoinSet<String> = JoinSet::new();
        // While ZooKeeper is unreachable, keep using the last known leader.
        let mut master = None;

        loop {
            master = leader.borrow_and_update().as_ref().map(|leader| leader.address.clone()).or(master);
            let body = serde_json::json!(report).to_string();
            tokio::select! {
                Some(Ok(task)) = running.join_next() => {
                    report.busy.remove(&task);
                    report.idle.insert(task);
                }
                Ok(()) = leader.changed() => {}
                drains = poll(&client, master.as_ref(), body) => self.start(drains, &mut report, &mut running),
            }
        }
    }

    fn start(&self, drains: Vec<Drain>, report: &mut DrainReport, running: &mut JoinSet<String>) {
        report.idle.retain(|task| drains.iter().any(|drain| drain.task == *task));
        let table = self.0.borrow().clone();

        for drain in drains {
            if report.has(&drain.task) {
                continue;
            }

            let closed = ClosedTask::new(&table, &drain);
            if closed.is_busy() {
                report.busy.insert(drain.task.clone());
                running.spawn(async move {
                    closed.finish().await;
                    drain.task
                });
            } else {
                report.idle.insert(drain.task);
            }
        }
    }
}

/// Sends a report until the master answers it with its drains.
async fn poll(client: &HttpClient, master: Option<&HostPort>, report: String) -> Vec<Drain> {
    let Some(master) = master else { return std::future::pending().await };
    let request = HttpRequest {
        timeout: REQUEST_TIMEOUT,
        ..HttpRequest::post(REPORT_PATH, wire::media::JSON, report.into())
    };

    loop {
        match client.send_request(master, &request).await {
            Ok(answer) if answer.status.is_success() => {
                if let Ok(drains) = serde_json::from_slice(&answer.body) {
                    return drains;
                }
            }
            Ok(answer) if answer.status.is_client_error() => {
                tracing::warn!(
                    cause = answer.message(),
                    "the master doesn't let open requests finish before it kills a task"
                );
                sleep(REFUSAL_PAUSE).await;
            }
            _ => {}
        }
        sleep(RETRY_PAUSE).await;
    }
}
