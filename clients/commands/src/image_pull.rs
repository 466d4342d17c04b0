//! Pulls an image on agents through the master, for `tepui image pull --agents`, `tepui compose pull` and moves of volumes.

use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail};
use client::{Masters, Outage, json_request, parse};
use command_line::print::{self, visible};
use http::StatusCode;
use model::image_pull::{AgentPull, PullRequest, PullResponse, PullState, PullSummary, ROUTE};
use serde_json::json;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Time that an agent has to reconnect during its pull, for example to a new leader.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// The user may not pull images for the request's path.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Forbidden(String);

/// Repeats the request until each agent has a result, and prints the results as they arrive.
pub async fn follow(
    masters: &Masters,
    mut request: PullRequest,
    is_quiet: bool,
) -> anyhow::Result<Vec<AgentPull>> {
    let mut results = Vec::new();
    let mut outage: Option<Outage> = None;
    let mut last_note = String::new();
    // When all remaining agents were last reachable; none before the first response.
    let mut last_reachable: Option<Instant> = None;

    loop {
        let sent = send(masters, &request).await;
        // Only a pull that has begun waits for a failover.
        let response = match &mut outage {
            Some(outage) => outage.tolerate(sent)?,
            None => Some(sent?),
        };
        outage.get_or_insert_default();

        if let Some(response) = response {
            let may_reconnect = last_reachable.is_some_and(|at| at.elapsed() < RECONNECT_TIMEOUT);
            let is_pending = |pull: &AgentPull| {
                pull.state == PullState::Pulling || (pull.state == PullState::Unreachable && may_reconnect)
            };
            let (pulling, finished): (Vec<_>, Vec<_>) = response?.agents.into_iter().partition(is_pending);
            if pulling.iter().all(|pull| pull.state == PullState::Pulling) {
                last_reachable = Some(Instant::now());
            }

            if !is_quiet {
                finished.iter().try_for_each(|pull| print::line(&visible(&describe(pull))))?;
            }
            results.extend(finished);
            if pulling.is_empty() {
                return Ok(results);
            }

            let summary = PullSummary::new(&request.image, pulling.len() + results.len(), pulling.iter());
            let note = summary.rounded().to_string();
            if !is_quiet && note != last_note && pulling.iter().any(|pull| pull.bytes > 0) {
                print::note(visible(&note));
                last_note = note;
            }

            // The next request asks only the agents that have no result yet.
            request.agents = pulling.into_iter().map(|pull| pull.id).collect();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Sends the request to the leader. The outer error may be temporary, the inner one is a refusal.
async fn send(masters: &Masters, request: &PullRequest) -> anyhow::Result<anyhow::Result<PullResponse>> {
    let reply = masters.leader().await?.request(&json_request(ROUTE, &json!(request))).await?;
    if let Err(error) = client::Error::check_route(&reply, "pulls on agents") {
        return Ok(Err(error.into()));
    }

    let message = || visible(&reply.message());
    Ok(match reply.status {
        StatusCode::OK => parse(&reply.body).context("unexpected response of the master"),
        StatusCode::UNAUTHORIZED => Err(anyhow!(client::needs_credentials("the master"))),
        StatusCode::FORBIDDEN => Err(Forbidden(message()).into()),
        StatusCode::BAD_REQUEST | StatusCode::CONFLICT => Err(anyhow!(message())),
        status => bail!("{ROUTE} at {}: {status} {}", reply.from, message()),
    })
}

/// The result on one agent, such as `a1: pulled 2.1 MiB from agent a2`.
fn describe(pull: &AgentPull) -> String {
    let AgentPull { hostname, total_bytes, message, source, .. } = pull;
    match pull.state {
        PullState::Present if *total_bytes == 0 => format!("{hostname}: already present"),
        PullState::Present if source.is_empty() => {
            format!("{hostname}: pulled {}", print::bytes(*total_bytes))
        }
        PullState::Present => {
            format!("{hostname}: pulled {} from agent {source}", print::bytes(*total_bytes))
        }
        _ => format!("{hostname}: failed: {message}"),
    }
}
