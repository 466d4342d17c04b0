//! Orders one certificate from an ACME server.

use std::time::Duration;

use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeType, Error, Identifier, NewOrder, Order,
    OrderStatus, Problem, RetryPolicy,
};
use security::acme::Challenge;

use super::challenges::{Challenges, PublishedAnswer};
use super::relay::ChallengeRelay;

/// Timeout for the server to validate the challenge, and then to issue the certificate.
const SERVER_TIMEOUT: Duration = Duration::from_secs(90);

/// Why an order failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum OrderError {
    /// The server rejected this host name, usually because it doesn't resolve to this gateway.
    #[error("the server refused it: {0}")]
    Refused(String),
    #[error("the server's rate limit was reached: {0}")]
    Limited(String),
    #[error("the server doesn't know this account")]
    UnknownAccount,
    /// The server can't be reached, or sent something unexpected.
    #[error("the server can't be used: {0}")]
    Server(String),
}

impl From<Error> for OrderError {
    fn from(error: Error) -> OrderError {
        let problem = match error {
            Error::Api(problem) => problem,
            other => return OrderError::Server(model::error_chain(&other)),
        };
        let kind = problem.r#type.as_deref().and_then(|kind| kind.rsplit(':').next()).unwrap_or_default();
        let text = describe(&problem);
        match kind {
            "rateLimited" => OrderError::Limited(text),
            "accountDoesNotExist" => OrderError::UnknownAccount,
            "externalAccountRequired" => {
                OrderError::Server(format!("{text}; give --acme_eab_key_id and --acme_eab_key_file"))
            }
            "serverInternal" | "badNonce" | "userActionRequired" => OrderError::Server(text),
            _ => OrderError::Refused(text),
        }
    }
}

/// The human-readable details of a problem, without its URN.
fn describe(problem: &Problem) -> String {
    let parts = problem.subproblems.iter().filter_map(|part| part.detail.as_deref());
    let parts: Vec<&str> = problem.detail.as_deref().into_iter().chain(parts).collect();
    if parts.is_empty() { problem.to_string() } else { parts.join("; ") }
}

/// The certificate to order, and how the host name is checked.
pub(super) struct Wanted<'a> {
    pub(super) name: &'a str,
    pub(super) kind: &'a ChallengeType,
    /// The certificate that it replaces. Such renewals are exempt from rate limits.
    pub(super) replaces: Option<CertificateIdentifier<'static>>,
}

/// Orders a certificate. Returns its key, the certificate and the intermediate ones in PEM.
pub(super) async fn order_certificate(
    account: &Account,
    wanted: &Wanted<'_>,
    challenges: &Challenges,
    relay: Option<&ChallengeRelay>,
) -> Result<String, OrderError> {
    let identifiers = [Identifier::Dns(wanted.name.to_owned())];
    let mut renewal = None;
    if let Some(old) = wanted.replaces.clone() {
        match account.new_order(&NewOrder::new(&identifiers).replaces(old)).await.map_err(OrderError::from) {
            Err(limited @ OrderError::Limited(_)) => return Err(limited),
            // The server may lack ARI, or the old certificate may be another account's or already replaced.
            other => renewal = other.ok(),
        }
    }
    let mut order = match renewal {
        Some(order) => order,
        None => account.new_order(&NewOrder::new(&identifiers)).await?,
    };
    // The answers stay until the server has checked them.
    let answers = answer_challenges(&mut order, wanted, challenges, relay).await?;
    let retries = RetryPolicy::default().timeout(SERVER_TIMEOUT);
    let status = order.poll_ready(&retries).await?;
    drop(answers);
    if status != OrderStatus::Ready {
        return Err(OrderError::Refused(refusal(&mut order).await?));
    }
    let key = order.finalize().await?;
    let chain = order.poll_certificate(&retries).await?;
    Ok(format!("{}\n{chain}", key.trim_end()))
}

/// Publishes a response for each pending authorization, and asks the server to check it. Dropping the result withdraws them.
async fn answer_challenges(
    order: &mut Order,
    wanted: &Wanted<'_>,
    challenges: &Challenges,
    relay: Option<&ChallengeRelay>,
) -> Result<Vec<PublishedAnswer>, OrderError> {
    let kind = wanted.kind;
    let mut answers = Vec::new();
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        match authorization.status {
            AuthorizationStatus::Pending => {}
            AuthorizationStatus::Valid => continue,
            status => return Err(OrderError::Refused(format!("its authorization is {status:?}"))),
        }
        let missing =
            || OrderError::Refused(format!("it offers no challenge of type {kind:?} for this name"));
        let mut challenge = authorization.challenge(kind.clone()).ok_or_else(missing)?;
        let answer = Challenge {
            name: wanted.name.to_owned(),
            response: challenge.key_authorization().as_str().to_owned(),
            is_alpn: *kind == ChallengeType::TlsAlpn01,
        };
        if let Some(relay) = relay {
            relay.share(&answer).await;
        }
        answers.push(challenges.publish(answer));
        challenge.set_ready().await?;
    }
    Ok(answers)
}

/// Finds out from the order's challenges why the server has refused it.
async fn refusal(order: &mut Order) -> Result<String, OrderError> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        let state = authorization.refresh().await?;
        if let Some(problem) = state.challenges.iter().find_map(|challenge| challenge.error.as_ref()) {
            return Ok(describe(problem));
        }
    }
    Ok("it gave no reason".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acme_errors_are_classified() {
        let error = |kind: &str| {
            let json =
                format!(r#"{{"type": "urn:ietf:params:acme:error:{kind}", "detail": "no such name"}}"#);
            OrderError::from(Error::Api(serde_json::from_str(&json).unwrap()))
        };
        assert!(matches!(error("rateLimited"), OrderError::Limited(_)));
        assert!(matches!(error("accountDoesNotExist"), OrderError::UnknownAccount));
        assert!(matches!(error("serverInternal"), OrderError::Server(_)));
        assert_eq!(error("dns").to_string(), "the server refused it: no such name");
        assert!(matches!(OrderError::from(Error::Crypto), OrderError::Server(_)));
    }
}
