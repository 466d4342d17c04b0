//! Sends the logic's orders to pull images to the master, and returns the responses as events.

use std::time::Duration;

use background::JoinSet;
use http::StatusCode;
use model::image_pull::{AgentPull, PullResponse, PullState, ROUTE};
use scheduling::{LoopHandle, MasterClient, TermEnd};
use sdk::http::HttpRequest;
use serde_json::json;
use serving::clock;
use tokio::time::{Instant, timeout};

use crate::logic::{CheckEvent, Event, PullOrder, State};

/// Pause between two rounds of requests. After a slow round it is longer, up to the second value.
const MIN_PAUSE: Duration = Duration::from_millis(200);
const MAX_PAUSE: Duration = Duration::from_secs(2);
/// The pause after an app has begun to need images. It doubles, because many pulls end at once.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// The pause while no app needs images. Any value works.
const IDLE_PAUSE: Duration = Duration::from_secs(3600);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_PARALLEL_REQUESTS: usize = 4;

/// Polls until the term ends.
pub(super) async fn run(event_loop: LoopHandle<State>, master: MasterClient) -> TermEnd {
    let mut views = event_loop.views();
    let (mut min_pause, mut last_begun) = (FIRST_PAUSE, 0);
    loop {
        let began = Instant::now();
        let view = event_loop.view();
        let orders = view.pull_orders(clock::now());
        let begun = view.pulls_begun();
        let has_pulls = view.has_pulls();
        drop(view);

        min_pause = if begun == last_begun { (2 * min_pause).min(MIN_PAUSE) } else { FIRST_PAUSE };
        last_begun = begun;

        let mut requests = JoinSet::new();
        for order in orders {
            if requests.len() >= MAX_PARALLEL_REQUESTS {
                requests.join_next().await;
            }
            let event_loop = event_loop.clone();
            let master = master.clone();
            requests.spawn(async move {
                if let Some(response) = send(&master, &order).await {
                    event_loop.send_event(Event::Check(CheckEvent::Pull(order.into(), response))).await;
                }
            });
        }
        while requests.join_next().await.is_some() {}

        let pause = if has_pulls { (4 * began.elapsed()).clamp(min_pause, MAX_PAUSE) } else { IDLE_PAUSE };
        // A new app doesn't wait for the pause: the holders of its images should be known before offers arrive.
        if let Ok(Err(_)) = timeout(pause, views.wait_for(|view| view.pulls_begun() != begun)).await {
            return TermEnd::Lost("the event loop has stopped".to_owned());
        }
    }
}

/// Sends one order; `None` if it has to be repeated.
async fn send(master: &MasterClient, order: &PullOrder) -> Option<PullResponse> {
    let request = order.request();
    let post = HttpRequest::post(ROUTE, wire::media::JSON, json!(request).to_string().into());
    let response = master.send(post, REQUEST_TIMEOUT).await.ok()?;
    let state = match response.status {
        StatusCode::OK => return serde_json::from_slice(&response.body).ok(),
        // The name or the secret would fail a launch, too.
        StatusCode::BAD_REQUEST | StatusCode::CONFLICT => PullState::Failed,
        // Apache Mesos.
        StatusCode::NOT_FOUND => PullState::Unsupported,
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            if !request.agents.is_empty() {
                let why = response.message();
                tracing::warn!(app = %order.app, why, "replacing instances without pulling their image first");
            }
            PullState::Unsupported
        }
        _ => return None,
    };
    // The master has refused the order as a whole, so every agent gets the same state.
    let message = response.message();
    let row = |id| AgentPull { id, state, message: message.clone(), ..AgentPull::default() };
    Some(PullResponse { agents: request.agents.into_iter().map(row).collect(), holders: Vec::new() })
}
