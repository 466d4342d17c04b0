//! The two sides of a host's removal: that host stops its tasks and says so, and until then the servers drop its traffic.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use authority::client::{check_in, exchange, json_request};
use cluster::{ClusterError, Handle, Membership};
use command_line::invocation::CommandError;
use model::error_chain;
use model::volumes::HostFence;
use network::FenceTable;
use sdk::http::HttpRequest;
use serde_json::json;
use serving::problems::{self, Problem, ProblemKind, Subject};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Time between the two steps of `tepui agents remove`, at most.
const REVOCATION_TIMEOUT: Duration = Duration::from_secs(3);
const REVOCATION_INTERVAL: Duration = Duration::from_millis(500);

/// Whether a command has failed because its host was removed from the cluster.
pub fn is_removal(error: &CommandError) -> bool {
    matches!(error, CommandError::Failed(error) if error.downcast_ref().is_some_and(ClusterError::is_removal))
}

/// The servers' refusal of this host, if it comes soon. `tepui agents remove` has the master end the agent just before it
/// removes the host.
pub async fn await_revocation(member: &Membership) -> Option<ClusterError> {
    let refusal = async {
        loop {
            match check_in(member, member.endpoints()).await {
                Err(error) if error.is_removal() => return error,
                _ => tokio::time::sleep(REVOCATION_INTERVAL).await,
            }
        }
    };
    tokio::time::timeout(REVOCATION_TIMEOUT, Box::pin(refusal)).await.ok()
}

/// Stops all containers of an agent that has stopped, and tells the servers if that has worked.
pub async fn stop_tasks(config: agent::Config, membership: Option<&Membership>) {
    tracing::warn!("this host's agent was removed from the cluster; stopping its tasks");
    match background::spawn_blocking(move || agent::stop_containers(&config)).await {
        Ok(Ok(true)) => {}
        Ok(Err(error)) => return tracing::error!("tasks may still run: {}", error_chain(&error)),
        _ => return tracing::error!("tasks still run; power this host off"),
    }
    if let Some(membership) = membership
        && let Err(error) = cluster::report_stopped(membership).await
    {
        tracing::warn!("the servers have not learnt that the tasks have stopped: {}", error_chain(&error));
    }
}

/// Keeps this server's ingress away from removed hosts. An agent gets the same list on its link. Never returns.
pub async fn keep_fence(handle: Handle, has_agent: bool) -> Infallible {
    let table = Arc::new(FenceTable::default());
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let leader = handle.detector().leader().borrow().clone();
        if let Some(leader) = leader.map(|leader| leader.address)
            && let Ok(fence) =
                exchange::<HostFence>(handle.client(), &leader, &HttpRequest::get("/volumes?fence=true"))
                    .await
        {
            // This server is on the list itself: tell the master that it is alive.
            if !has_agent && fence.hosts.iter().any(|host| *host == handle.address()) {
                let request = json_request("/volumes", &json!({"server_alive": handle.address()}));
                // The next round tries again.
                let _ = handle.client().send_request(&leader, &request).await;
            }
            table.set(fence);
        }

        let table = table.clone();
        let Ok(written) = background::spawn_blocking(move || table.maintain()).await else { continue };
        let problem = written.err().map(|error| {
            let cause = format!("it can't drop the traffic of removed hosts: {}", error_chain(&error));
            Problem::warning(ProblemKind::FenceFailed, Subject::this_host(), cause, "power those hosts off")
        });
        problems::set("fence", problem);
    }
}
