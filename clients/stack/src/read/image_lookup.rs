//! Has agents look up the digest and the configuration of images.

use std::time::Duration;

use client::text::visible;
use client::{Master, json_request};
use futures_util::future::join_all;
use model::image_pull::{PullRequest, PullResponse, PullState, ROUTE, Resolution};
use serde_json::json;

use crate::{MAX_PARALLEL, progress};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Number of agents that are asked after the first has failed.
const MAX_AGENTS: usize = 8;

/// Looks up images in parallel batches. The results are in the order of the requests.
pub async fn resolve_all(master: &Master, requests: &[PullRequest]) -> Vec<Resolution> {
    let mut resolutions = Vec::new();
    for batch in requests.chunks(MAX_PARALLEL) {
        resolutions.extend(join_all(batch.iter().map(|request| resolve(master, request))).await);
    }
    resolutions
}

/// Looks up one image.
async fn resolve(master: &Master, request: &PullRequest) -> Resolution {
    let message = match master.send(&json_request(ROUTE, &json!(request)), "digests").await {
        Ok(response) => match serde_json::from_slice(&response.body) {
            Ok(resolution) => return resolution,
            Err(error) => format!("{ROUTE}: unexpected response: {error}"),
        },
        Err(error) => error.to_string(),
    };
    Resolution { message, is_outage: true, ..Resolution::default() }
}

/// Repeats a failed lookup without which a command can't go on. Other agents may have the image or access to its
/// registry, and a pull outlasts a slow registry.
pub async fn insist(
    master: &Master,
    request: &PullRequest,
    agents: &[String],
    failed: Resolution,
) -> Resolution {
    let request_for = |agent: &String| PullRequest { agents: vec![agent.clone()], ..request.clone() };
    let requests: Vec<_> = agents.iter().take(MAX_AGENTS).map(request_for).collect();
    let is_better = |resolution: &Resolution| {
        resolution.image.is_some() && (resolution.message.is_empty() || failed.image.is_none())
    };
    if requests.len() > 1
        && let Some(best) = resolve_all(master, &requests)
            .await
            .into_iter()
            .filter(is_better)
            .min_by_key(|resolution| resolution.message.len())
    {
        return best;
    }

    if !failed.is_timeout {
        return failed;
    }
    let Some(agent) = request.agents.first().or(agents.first()) else {
        return failed;
    };

    progress::note(visible(&format!("{}: {}; pulling the image", request.image, failed.message)));
    match Box::pin(pull(master, &PullRequest { resolve_only: false, ..request_for(agent) })).await {
        Ok(()) => resolve(master, &PullRequest { prefer_stored: true, ..request_for(agent) }).await,
        Err(error) => Resolution { message: format!("{error:#}"), ..failed },
    }
}

/// Waits for the pull on one agent.
pub async fn pull(master: &Master, request: &PullRequest) -> anyhow::Result<()> {
    // A stored image is there at once.
    let mut pause = POLL_INTERVAL / 32;
    loop {
        let response = master.send(&json_request(ROUTE, &json!(request)), "digests").await?;
        match serde_json::from_slice::<PullResponse>(&response.body)?.agents.pop() {
            Some(pull) if pull.state == PullState::Pulling => tokio::time::sleep(pause).await,
            Some(pull) if pull.state != PullState::Present => anyhow::bail!("{}", pull.message),
            _ => return Ok(()),
        }
        pause = POLL_INTERVAL.min(pause * 2);
    }
}
