//! `--refused_rate_limit`: keeps one client's refused requests from pushing all other entries out of the audit log.
//!
//! The limit applies after the decision about a request. An allowed request is therefore always answered and recorded,
//! whatever others with the same address or name have sent.

use http::{Response, StatusCode};
use security::access::REASON_HEADER;

use crate::body::Body;
use crate::client_limits::{Buckets, Client, Rate};
use crate::responses::ErrorResponse;

const FLAG: &str = "refused_rate_limit";

#[derive(Debug)]
pub(super) struct RefusalLimit {
    rate: Rate,
    denied: Buckets,
    /// Invalid and conflicting requests. They are counted apart, since retries during a deployment are ordinary.
    invalid: Buckets,
}

impl RefusalLimit {
    pub(super) fn new(rate: Rate) -> RefusalLimit {
        RefusalLimit { rate, denied: Buckets::default(), invalid: Buckets::default() }
    }

    /// Counts a response if it is a refusal, and returns whether it is within the limit. A denial beyond it becomes 429.
    pub(super) fn admit(&self, client: Client, has_credentials: bool, response: &mut Response<Body>) -> bool {
        let status = response.status();
        // A 401 without credentials is never turned into 429: some clients send credentials only after this challenge.
        let is_denied =
            status == StatusCode::FORBIDDEN || (status == StatusCode::UNAUTHORIZED && has_credentials);
        if !is_denied {
            return !status.is_client_error() || self.invalid.admit(client, FLAG, self.rate).is_ok();
        }
        let Err(mut exceeded) = self.denied.admit(client, FLAG, self.rate) else { return true };
        let reason = response.headers().get(REASON_HEADER).and_then(|reason| reason.to_str().ok());
        let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
        exceeded.message = format!("{status}{reason}. {}", exceeded.message);
        *response = ErrorResponse::from(exceeded).into();
        false
    }
}
