//! Asks Marathon which services of stacks are meant to run, and saves the routes that they hold across restarts.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use sdk::http::{HttpClient, HttpRequest};
use tokio::sync::watch;
use tokio::time::sleep;

use super::routes::{RouteHold, Wanted};
use super::stopped::{MarathonAddress, REFUSAL_PAUSE};

/// A stopped service keeps its routes from other stacks for up to this long.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Largest response in bytes.
const MAX_RESPONSE: usize = 64 << 20;

/// Where the ingress learns which routes are held.
#[derive(Default)]
pub(crate) struct HoldSources {
    pub(crate) marathon: Option<(HttpClient, MarathonAddress)>,
    pub(crate) file: Option<PathBuf>,
}

/// Polls Marathon; never returns. While it doesn't answer, the last list stays.
pub(super) async fn follow(client: HttpClient, marathon: MarathonAddress, wanted: watch::Sender<Wanted>) {
    let request = HttpRequest { limit: MAX_RESPONSE, ..HttpRequest::get("/overview/addresses?wanted=true") };
    let publish = |next: Wanted| {
        if *wanted.borrow() != next {
            wanted.send_replace(next);
        }
    };

    loop {
        let mut pause = POLL_INTERVAL;
        if let Some(address) = marathon.current()
            && let Ok(answer) = client.send_request(&address, &request).await
        {
            if matches!(answer.status.as_u16(), 401 | 403) {
                pause = REFUSAL_PAUSE;
            }
            // The original Marathon answers with an error.
            if answer.status.is_client_error() {
                publish(Wanted::Unavailable);
            } else if let Ok(paths) = serde_json::from_slice(&answer.body) {
                publish(Wanted::Paths(paths));
            }
        }
        sleep(pause).await;
    }
}

/// The saved holds; none if the file is missing or damaged.
pub(super) fn load(file: &Path) -> Vec<RouteHold> {
    fs::read(file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
}

/// Saves the holds after each change.
pub(super) async fn keep_saved(file: PathBuf, mut holds: watch::Receiver<Vec<RouteHold>>) {
    while holds.changed().await.is_ok() {
        let current = holds.borrow_and_update().clone();
        let file = file.clone();
        let save = move || {
            if let Err(error) = atomic_file::write(&file, serde_json::json!(current).to_string()) {
                tracing::warn!(path = %file.display(), %error, "failed to save the routes that stacks hold");
            }
        };
        let _ = background::spawn_blocking(save).await;
    }
}
