//! Fences the servers that a restore has replaced. They would take users' writes and serve stale routes.
//!
//! Only a server that was off at the time of the restore stops. One that was running may be the production cluster beside
//! a trial restore, so each side reports the other instead.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use axum::extract::State;
use background::JoinSet;
use http::StatusCode;
use model::problems::{Problem, ProblemKind, Subject};
use sdk::http::HttpRequest;
use security::TlsPeer;
use serving::server::ConnectionHandle;
use serving::{ErrorResponse, Json, audit};

use super::Handle;
use super::handle::PROBE_TIMEOUT;
use crate::host::{exchange, json_request, mark_fenced};
use crate::messages::FENCE_PATH;
use crate::{ApiError, ClusterError, ClusterView, host_port};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a restored server is reported after its last call.
const REPORT_TIME: Duration = Duration::from_secs(10);

/// Fences or reports former servers, until this server is fenced itself.
pub(super) async fn watch(handle: Handle) -> ClusterError {
    // Servers that joined after the backup are known only to their peers.
    let mut watched = BTreeSet::new();
    loop {
        let view = handle.0.view.current();
        watched.extend(view.former_servers.iter().copied());
        watched.retain(|address| view.server(*address).is_none());
        let mut probes: JoinSet<_> = watched.iter().map(|address| probe(handle.clone(), *address)).collect();
        let mut running = BTreeSet::new();
        while let Some(probed) = probes.join_next().await {
            if let Ok(Some(former)) = probed {
                if !former.is_fenced {
                    running.insert(former.address);
                }
                watched.extend(former.peers);
            }
        }

        handle.0.restored_servers.send_modify(|calls| calls.retain(|_, time| time.elapsed() < REPORT_TIME));
        let restored: Vec<IpAddr> = handle.0.restored_servers.borrow().keys().copied().collect();
        let problems =
            running.into_iter().map(former_problem).chain(restored.into_iter().map(restored_problem));
        serving::problems::set("former servers", problems);
        if tokio::time::timeout(POLL_INTERVAL, handle.0.fenced.notified()).await.is_ok() {
            return ClusterError::ServerRemoved(handle.layout().root().to_owned());
        }
    }
}

fn former_problem(address: IpAddr) -> Problem {
    Problem::critical(
        ProblemKind::FormerServer,
        Subject::new("server", address),
        "it still runs with the state from before the restore, so changes that are made there get lost",
        "stop it, or restart it with --join and a new token from `tepui token create server`; if the restore was a trial, \
         stop the restored server instead",
    )
}

fn restored_problem(address: IpAddr) -> Problem {
    Problem::critical(
        ProblemKind::FormerServer,
        Subject::new("server", address),
        "it runs a restored copy of this cluster, with the same keys and backup target",
        "if that is a trial, stop it, and use `tepui restore --rehearsal`; if it replaces this cluster, stop this cluster's \
         servers",
    )
}

struct FormerServer {
    address: IpAddr,
    peers: Vec<IpAddr>,
    is_fenced: bool,
}

/// Asks the server at `address` to stop if it runs this cluster from before a restore. `None` if no such server answers.
async fn probe(handle: Handle, address: IpAddr) -> Option<FormerServer> {
    let view = handle.0.view.current();
    let former_view = handle.poll(address).await?.view;
    if former_view.id != view.id || former_view.generation >= view.generation {
        return None;
    }
    let request = HttpRequest { timeout: PROBE_TIMEOUT, ..json_request(FENCE_PATH, &view) };
    let endpoint = host_port(address, handle.ports().cluster);
    let is_fenced = exchange::<bool>(handle.client(), &endpoint, &request).await.unwrap_or(false);
    Some(FormerServer { address, peers: former_view.addresses(), is_fenced })
}

/// Receives the view of a restored cluster, and answers whether this server stops.
pub(super) async fn fence(
    State(handle): State<Handle>,
    client: ConnectionHandle,
    Json(restored): Json<ClusterView>,
) -> Result<Json<bool>, ApiError> {
    if !matches!(client.tls_peer(), TlsPeer::Certified(certificate) if certificate.is_server()) {
        return Err(ErrorResponse::new(StatusCode::FORBIDDEN, "Only servers may make this call").into());
    }
    let view = handle.0.view.current();
    let is_restored_copy = restored.id == view.id && restored.generation > view.generation;
    // A restore sets the generation to its time.
    let is_replaced = is_restored_copy && handle.0.downtimes.was_off_at(restored.generation);
    audit::set_is_change(is_replaced);
    if is_replaced {
        tracing::error!(servers = ?restored.addresses(), "the cluster was restored on another host; if that was a trial, stop it and run `tepui recover` here");
        let marked = mark_fenced(handle.layout());
        handle.0.fenced.notify_one();
        marked?;
    } else if is_restored_copy {
        let calls = restored.addresses().into_iter().map(|address| (address, Instant::now()));
        handle.0.restored_servers.send_modify(|known| known.extend(calls));
    }
    Ok(Json(is_replaced))
}
