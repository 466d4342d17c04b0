//! Orders one certificate from an ACME server.

use std::time::Duration;

use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeType, Error, Identifier, NewOrder, Order,
    OrderStatus, Problem, RetryPolicy,
};
use security::acme::Challenge;

use super::challenges::{Challenges, PublishedAnswer};
use super::hook::{DnsHook, HookError, TxtRecord};
use super::names::validated_name;
use super::relay::ChallengeRelay;
use super::storage::Storage;

/// Timeout for the server to validate the challenge, and then to issue the certificate.
const SERVER_TIMEOUT: Duration = Duration::from_secs(90);
/// Words by which a rate limit is known to concern the whole account. ACME has no field for that.
const ACCOUNT_LIMITS: [&str; 5] =
    ["account", "new orders", "pending authorizations", "requests", "ip address"];

/// Why an attempt has brought no certificate.
#[derive(Debug, thiserror::Error)]
pub(super) enum OrderError {
    #[error("another gateway holds the lock")]
    Locked,
    /// The server takes no order for this host name.
    #[error("the server refused it: {0}")]
    Rejected(String),
    /// The server hasn't validated this host name, usually because it doesn't resolve to this gateway.
    #[error("the server refused it: {0}")]
    Refused(String),
    #[error("the server's rate limit was reached: {0}")]
    Limited(String),
    /// The order has timed out, or the server sent an internal error or something unexpected.
    #[error("the order failed: {0}")]
    Failed(String),
    #[error("the server is unavailable: {0}")]
    Busy(String),
    #[error("the server takes no orders from this account: {0}")]
    AccountBlocked(String),
    #[error("the server doesn't know this account")]
    UnknownAccount,
    /// A request that is the same for all names has failed.
    #[error("the server can't be used: {0}")]
    Server(String),
    #[error(transparent)]
    Hook(#[from] HookError),
    #[error("{0}")]
    Unwritable(String),
}

impl OrderError {
    /// The error of a request for the directory or the account.
    pub(super) fn of_server(error: Error) -> OrderError {
        OrderError::Server(match error {
            Error::Api(problem) if kind_of(&problem) == "externalAccountRequired" => {
                format!("{}; give --acme_eab_key_id and --acme_eab_key_file", describe(&problem))
            }
            Error::Api(problem) => describe(&problem),
            other => model::error_chain(&other),
        })
    }

    /// Recognises the errors that clearly concern more than `name`. `is_unavailable` means that the last status was 503.
    pub(super) fn widen(self, name: &str, is_unavailable: bool) -> OrderError {
        match self {
            OrderError::Limited(text) | OrderError::Failed(text) if is_unavailable => OrderError::Busy(text),
            OrderError::Limited(text) if is_about_account(&text, name) => OrderError::AccountBlocked(text),
            other => other,
        }
    }
}

impl From<Error> for OrderError {
    fn from(error: Error) -> OrderError {
        let problem = match error {
            Error::Api(problem) => problem,
            other => return OrderError::Failed(model::error_chain(&other)),
        };
        let text = describe(&problem);
        match kind_of(&problem) {
            "rateLimited" => OrderError::Limited(text),
            "accountDoesNotExist" => OrderError::UnknownAccount,
            "externalAccountRequired" | "userActionRequired" => OrderError::AccountBlocked(text),
            "serverInternal" | "badNonce" | "" => OrderError::Failed(text),
            _ => OrderError::Refused(text),
        }
    }
}

/// The last part of a problem's URN.
fn kind_of(problem: &Problem) -> &str {
    problem.r#type.as_deref().and_then(|kind| kind.rsplit(':').next()).unwrap_or_default()
}

/// Whether the text of a rate limit speaks of the account, and not of the domain of `name`.
fn is_about_account(text: &str, name: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let domain = name.rmatch_indices('.').nth(1).map_or(name, |(dot, _)| &name[dot + 1..]);
    !text.contains(domain) && ACCOUNT_LIMITS.iter().any(|words| text.contains(words))
}

/// The human-readable details of a problem, without its URN.
fn describe(problem: &Problem) -> String {
    let parts = problem.subproblems.iter().filter_map(|part| part.detail.as_deref());
    let parts: Vec<&str> = problem.detail.as_deref().into_iter().chain(parts).collect();
    if parts.is_empty() { problem.to_string() } else { parts.join("; ") }
}

/// How the control of a host name is proven.
pub(super) enum Prover<'a> {
    /// The ingress answers http-01 or tls-alpn-01.
    Ingress { kind: &'a ChallengeType, challenges: &'a Challenges, relay: Option<&'a ChallengeRelay> },
    /// The hook publishes a TXT record, which `storage` notes until its removal.
    Dns { hook: &'a DnsHook, storage: &'a Storage },
}

impl Prover<'_> {
    fn kind(&self) -> ChallengeType {
        match self {
            Prover::Ingress { kind, .. } => ChallengeType::clone(kind),
            Prover::Dns { .. } => ChallengeType::Dns01,
        }
    }

    /// The challenge's name in the RFCs.
    pub(super) fn label(&self) -> &'static str {
        match self.kind() {
            ChallengeType::Dns01 => "dns-01",
            ChallengeType::TlsAlpn01 => "tls-alpn-01",
            _ => "http-01",
        }
    }
}

/// Creates an order, as the renewal of `replaces` if the server accepts that.
pub(super) async fn place_order(
    account: &Account,
    name: &str,
    replaces: Option<CertificateIdentifier<'static>>,
) -> Result<Order, OrderError> {
    let identifiers = [Identifier::Dns(name.to_owned())];
    if let Some(old) = replaces {
        match account.new_order(&NewOrder::new(&identifiers).replaces(old)).await.map_err(OrderError::from) {
            Ok(order) => return Ok(order),
            Err(limited @ OrderError::Limited(_)) => return Err(limited),
            // The server may lack ARI, or the old certificate may be another account's or already replaced.
            Err(_) => {}
        }
    }
    let placed = account.new_order(&NewOrder::new(&identifiers)).await;
    placed.map_err(|error| match OrderError::from(error) {
        OrderError::Refused(text) => OrderError::Rejected(text),
        other => other,
    })
}

/// Gets an order validated and issued. Returns the key, the certificate and the intermediate ones in PEM. Adds to `records`
/// what the caller must remove, even if this fails or is cancelled.
pub(super) async fn complete_order(
    mut order: Order,
    name: &str,
    prover: &Prover<'_>,
    records: &mut Vec<TxtRecord>,
) -> Result<String, OrderError> {
    // The answers stay until the server has checked them.
    let answers = answer_challenges(&mut order, name, prover, records).await?;
    let retries = RetryPolicy::default().timeout(SERVER_TIMEOUT);
    let status = order.poll_ready(&retries).await;
    drop(answers);
    match status {
        Ok(OrderStatus::Ready) => {}
        Ok(_) => return Err(OrderError::Refused(refusal(&mut order).await?)),
        // Some servers keep repeating a failed challenge, and leave its order pending.
        Err(Error::Timeout(_)) => return Err(OrderError::Refused("its order stays pending".to_owned())),
        Err(error) => return Err(error.into()),
    }
    let key = order.finalize().await?;
    let chain = order.poll_certificate(&retries).await?;
    Ok(format!("{}\n{chain}", key.trim_end()))
}

/// Publishes a response for each pending authorization, and asks the server to check it. Dropping the result withdraws those
/// of the ingress.
async fn answer_challenges(
    order: &mut Order,
    name: &str,
    prover: &Prover<'_>,
    records: &mut Vec<TxtRecord>,
) -> Result<Vec<PublishedAnswer>, OrderError> {
    let mut answers = Vec::new();
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        match authorization.status {
            AuthorizationStatus::Pending => {}
            AuthorizationStatus::Valid => continue,
            status => return Err(OrderError::Refused(format!("its authorization is {status:?}"))),
        }

        let missing = || OrderError::Refused("it doesn't offer this challenge".to_owned());
        let mut challenge = authorization.challenge(prover.kind()).ok_or_else(missing)?;
        match prover {
            Prover::Ingress { kind, challenges, relay } => {
                let answer = Challenge {
                    name: name.to_owned(),
                    response: challenge.key_authorization().as_str().to_owned(),
                    is_alpn: **kind == ChallengeType::TlsAlpn01,
                };
                if let Some(relay) = relay {
                    relay.share(&answer).await;
                }
                answers.push(challenges.publish(answer));
            }
            Prover::Dns { hook, storage } => {
                let value = challenge.key_authorization().dns_value();
                let record = TxtRecord { domain: validated_name(name).to_owned(), value };
                records.push(record.clone());
                storage.note_record(&record);
                hook.present(&record).await?;
            }
        }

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
        assert!(matches!(error("serverInternal"), OrderError::Failed(_)));
        assert_eq!(error("dns").to_string(), "the server refused it: no such name");
        assert!(matches!(OrderError::from(Error::Timeout(None)), OrderError::Failed(_)));
        assert!(matches!(error("serverInternal").widen("shop.example", true), OrderError::Busy(_)));
    }

    #[test]
    fn only_limits_of_the_whole_account_block_it() {
        let is_blocked = |text: &str| {
            let error = OrderError::Limited(text.to_owned()).widen("www.shop.example", false);
            matches!(error, OrderError::AccountBlocked(_))
        };
        assert!(is_blocked("too many new orders (300) from this account in the last 3h0m0s"));
        assert!(!is_blocked("too many certificates (50) already issued for \"shop.example\""));
        assert!(!is_blocked("Your account is prevented from requesting certificates for www.shop.example"));
        assert!(!is_blocked("slow down"));
    }
}
