//! Exchanges pending challenges with the other gateways through the leading master, since the ACME server may reach any of them.

use std::time::Duration;

use coordination::Leader;
use http::StatusCode;
use sdk::http::{HttpClient, HttpRequest, HttpResponse};
use security::acme::{CHALLENGES_PATH, Challenge};
use tokio::sync::watch;
use tokio::time::sleep;

use super::Challenges;

/// The master answers at the next challenge, or after 30 seconds.
const POLL_TIMEOUT: Duration = Duration::from_secs(40);
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// Maximum attempts while another gateway is validating the same host name.
const MAX_ATTEMPTS: usize = 60;
/// Time for the other gateways to receive a challenge, including one retry.
const DELIVERY_TIME: Duration = Duration::from_millis(2500);

/// The connection to the leading master.
#[derive(Clone, Debug)]
pub(crate) struct ChallengeRelay {
    pub(crate) client: HttpClient,
    pub(crate) leader: watch::Receiver<Option<Leader>>,
}

impl ChallengeRelay {
    async fn send(&self, request: &HttpRequest) -> Result<HttpResponse, String> {
        let master = self.leader.borrow().as_ref().map(|leader| leader.address.clone());
        let master = master.ok_or("there is no leading master")?;
        self.client.send_request(&master, request).await.map_err(|error| model::error_chain(&error))
    }

    /// Sends a challenge to the other gateways. The order continues if this fails, since there may be no
    /// others.
    pub(super) async fn share(&self, challenge: &Challenge) {
        let body = serde_json::json!(challenge).to_string();
        let request = HttpRequest::post(CHALLENGES_PATH, wire::media::JSON, body.into());

        // Only a conflict is retried: another gateway is validating the same name.
        let mut cause = String::new();
        for _ in 0..MAX_ATTEMPTS {
            match self.send(&request).await {
                Ok(answer) if answer.status.is_success() => return sleep(DELIVERY_TIME).await,
                Ok(answer) => {
                    cause = answer.message();
                    if answer.status != StatusCode::CONFLICT {
                        break;
                    }
                }
                Err(error) => {
                    cause = error;
                    break;
                }
            }
            sleep(RETRY_PAUSE).await;
        }

        tracing::warn!(
            name = challenge.name,
            cause,
            "failed to send an ACME challenge to the other gateways"
        );
    }

    /// Receives the challenges of all gateways; never returns.
    pub(in crate::ingress) async fn follow(mut self, challenges: Challenges) {
        let mut newest_token = String::new();
        loop {
            let request = HttpRequest {
                timeout: POLL_TIMEOUT,
                ..HttpRequest::get(format!("{CHALLENGES_PATH}?after={newest_token}"))
            };
            self.leader.mark_unchanged();
            let mut leader = self.leader.clone();
            let answer = tokio::select! {
                answer = self.send(&request) => answer.ok().filter(|answer| answer.status.is_success()),
                Ok(()) = leader.changed() => continue,
            };
            match answer.and_then(|answer| serde_json::from_slice::<Vec<Challenge>>(&answer.body).ok()) {
                Some(pending) => {
                    newest_token = pending.last().map(Challenge::token).unwrap_or_default().to_owned();
                    challenges.set_relayed(pending);
                }
                // `share` logs the cause when it matters.
                None => sleep(RETRY_PAUSE).await,
            }
        }
    }
}
