//! `/acme/challenges`: passes pending ACME challenges between gateways, so that any of them can answer.
//!
//! They matter for seconds, so they are kept only in the leader's memory.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use http::{Method, StatusCode};
use security::acme::Challenge;
use serde_json::json;
use serving::server::ConnectionHandle;
use tokio::sync::watch;

use super::{
    Api, ErrorResponse, HttpRequest, HttpResult, bad_request, empty, is_read, json_response, not_allowed,
    query_of,
};

/// A gateway starts at most four orders a second, and most are validated within seconds.
const MAX_CHALLENGES: usize = 256;
const LIFETIME: Duration = Duration::from_secs(120);
/// A host name has only one answer to tls-alpn-01. Another gateway may replace it after this time.
const ALPN_TURN: Duration = Duration::from_secs(15);
/// Timeout of a long poll for new challenges.
const POLL_TIMEOUT: Duration = Duration::from_secs(30);

/// Recent challenges with their arrival, oldest first.
#[derive(Debug, Default)]
pub(super) struct Challenges(VecDeque<(Instant, Challenge)>);

impl Challenges {
    /// Adds a challenge. Returns false if it is tls-alpn-01, and another such challenge has just taken its host name.
    fn add(&mut self, now: Instant, challenge: Challenge) -> bool {
        let is_taken = |(at, pending): &(Instant, Challenge)| {
            pending.is_alpn && pending.name == challenge.name && now < *at + ALPN_TURN
        };
        if challenge.is_alpn && self.0.iter().any(is_taken) {
            return false;
        }
        if self.0.len() >= MAX_CHALLENGES {
            self.0.pop_front();
        }
        self.0.push_back((now, challenge));
        true
    }

    fn recent(&self, now: Instant) -> Vec<&Challenge> {
        self.0.iter().filter(|(at, _)| now < *at + LIFETIME).map(|(_, challenge)| challenge).collect()
    }
}

pub async fn handle(api: &Api, request: HttpRequest, connection: &ConnectionHandle) -> HttpResult {
    if is_read(request.method()) {
        if let Some(after) = query_of(request.uri()).get("after") {
            tokio::select! {
                () = wait_for_other(api.challenges.subscribe(), after) => {}
                () = tokio::time::sleep(POLL_TIMEOUT) => {}
                () = connection.server_ends() => {}
            }
        }
        return Ok(json_response(&json!(api.challenges.borrow().recent(Instant::now()))));
    }
    if request.method() != Method::POST {
        return Err(not_allowed(request.method(), "GET, POST"));
    }
    let challenge = serde_json::from_slice(&api.bodies.read(request).await?).ok().filter(Challenge::is_valid);
    let challenge =
        challenge.ok_or_else(|| bad_request("expected a challenge with name, response and is_alpn"))?;
    let is_added = api.challenges.send_if_modified(|challenges| challenges.add(Instant::now(), challenge));
    if is_added {
        Ok(empty(StatusCode::OK))
    } else {
        Err(ErrorResponse::new(StatusCode::CONFLICT, "Another gateway has a pending challenge for this name"))
    }
}

/// Waits until the newest challenge has another token than this one. Without any challenge the token counts as empty.
async fn wait_for_other(mut challenges: watch::Receiver<Challenges>, token: &str) {
    let is_other = |current: &Challenges| {
        current.recent(Instant::now()).last().map_or("", |newest| newest.token()) != token
    };
    // This can't fail: the sender belongs to the API.
    let _ = challenges.wait_for(is_other).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acme_challenges_expire_and_are_serialized_per_host_name() {
        let challenge = |is_alpn| Challenge { name: "a.b".to_owned(), response: "t.k".to_owned(), is_alpn };
        let mut all = Challenges::default();
        let start = Instant::now();
        assert_eq!(
            [false, true, false, true].map(|is_alpn| all.add(start, challenge(is_alpn))),
            [true, true, true, false]
        );
        assert!(all.add(start + ALPN_TURN, challenge(true)));
        assert_eq!(all.recent(start + LIFETIME).len(), 1);
        (0..MAX_CHALLENGES).for_each(|_| _ = all.add(start, challenge(false)));
        assert_eq!(all.recent(start).len(), MAX_CHALLENGES);
    }
}
