//! Has agents resolve image names, through the master.

use std::collections::BTreeMap;
use std::time::Duration;

use model::image_pull::{PullRequest, ROUTE, Resolution};
use scheduling::{LoopHandle, MasterClient, TermEnd};
use sdk::http::HttpRequest;
use serde_json::json;
use tokio::time::{Instant, timeout};

use crate::logic::{CheckEvent, Event, PullOrder, State};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum time between two searches of all apps.
const SEARCH_PAUSE: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_secs(30);

/// Asks the master to resolve an image name. The result is empty if the master is away, or can't resolve names.
pub(crate) async fn resolve(master: &MasterClient, order: &PullOrder, prefer_stored: bool) -> Resolution {
    let request = PullRequest { resolve_only: true, prefer_stored, ..order.request() };
    let post = HttpRequest::post(ROUTE, wire::media::JSON, json!(request).to_string().into());
    let response = Box::pin(master.send(post, REQUEST_TIMEOUT))
        .await
        .ok()
        .filter(|response| response.status.is_success());
    response.and_then(|response| serde_json::from_slice(&response.body).ok()).unwrap_or_default()
}

/// Finds the digests that versions lack, until the term ends.
pub(super) async fn run(event_loop: LoopHandle<State>, master: MasterClient) -> TermEnd {
    let mut views = event_loop.views();
    let mut tried: BTreeMap<_, Instant> = BTreeMap::new();
    // Wakes on each new view or after the retry pause, until the event loop closes the channel.
    while !matches!(timeout(RETRY_PAUSE, views.changed()).await, Ok(Err(_))) {
        tried.retain(|_, at| at.elapsed() < RETRY_PAUSE);
        let orders = event_loop.view().missing_digests();
        for order in orders {
            let key = (order.app.clone(), order.config, order.image.name.clone());
            if tried.contains_key(&key) {
                continue;
            }
            if let Some(image) = resolve(&master, &order, true).await.image {
                event_loop.send_event(Event::Check(CheckEvent::Resolved(order.into(), image.into()))).await;
            }
            tried.insert(key, Instant::now());
        }
        tokio::time::sleep(SEARCH_PAUSE).await;
    }
    TermEnd::Lost("the event loop has stopped".to_owned())
}
