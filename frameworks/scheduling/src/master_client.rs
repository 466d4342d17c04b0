//! An HTTP client for the leading master's endpoints, such as `/roles`.

use std::time::Duration;

use coordination::Leader;
use sdk::http::{HttpClient, HttpRequest, HttpResponse};
use serde::de::DeserializeOwned;
use tokio::sync::watch;

/// Why the master sent no response.
#[derive(Debug, thiserror::Error)]
pub enum NoResponse {
    #[error("there is no leading master")]
    NoLeader,
    #[error("{0}")]
    Failed(String),
}

/// Sends each request to the master that leads at that moment.
#[derive(Clone, Debug)]
pub struct MasterClient {
    pub(crate) client: HttpClient,
    pub(crate) leader: watch::Receiver<Option<Leader>>,
}

impl MasterClient {
    pub fn leader(&self) -> Option<Leader> {
        self.leader.borrow().clone()
    }

    /// Returns the response, whatever its status, or why there is none.
    pub async fn send(&self, request: HttpRequest, timeout: Duration) -> Result<HttpResponse, NoResponse> {
        let master = self.leader().ok_or(NoResponse::NoLeader)?;
        let request = HttpRequest { timeout, ..request };
        self.client
            .send_request(&master.address, &request)
            .await
            .map_err(|error| NoResponse::Failed(model::error_chain(&error)))
    }

    /// Fetches JSON; `None` unless the request succeeds.
    pub async fn get<T: DeserializeOwned>(&self, path: &str, timeout: Duration) -> Option<T> {
        let response = self.send(HttpRequest::get(path), timeout).await.ok()?;
        if !response.status.is_success() {
            return None;
        }
        serde_json::from_slice(&response.body).ok()
    }
}
