//! Requests that a host or user makes without a client certificate, to whichever server answers first.

use std::path::Path;
use std::time::Duration;

use background::JoinSet;
use coordination::HostPort;
use http::StatusCode;
use http_client::{HttpClient, HttpError, HttpRequest, HttpResponse};
use security::tls::CA_FILE;
use security::{ClientTls, TlsSettings};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::messages::{
    Admission, CA_PATH, KNOWS_LEADER_HEADER, STANDALONE_CA_PATH, TIME_HEADER, USER_VIEW_PATH,
};
use crate::{ClusterError, ClusterView, Membership, RENEW_PATH, Reason, Refusal, RenewRequest, now};

/// How long one server has the request for itself before the next one is asked as well.
const HEAD_START: Duration = Duration::from_secs(1);
/// Timeout of the first request to a server, which shows whether it is reachable.
pub(crate) const CONTACT_TIMEOUT: Duration = Duration::from_secs(6);
/// Maximum size of the CA certificate in bytes.
const MAX_CA_SIZE: usize = 64 << 10;

pub fn json_request(path: &str, body: &impl Serialize) -> HttpRequest {
    let body = serde_json::to_vec(body).expect("requests have no maps or floats");
    HttpRequest::post(path, wire::media::JSON, body.into())
}

fn unreachable(server: &HostPort, cause: impl std::fmt::Display) -> ClusterError {
    ClusterError::Unreachable { causes: format!("{server}: {cause}"), port: server.port }
}

/// Sends a request. Any status but success is an error.
async fn send(
    client: &HttpClient,
    server: &HostPort,
    request: &HttpRequest,
) -> Result<HttpResponse, ClusterError> {
    let response = client.send_request(server, request).await.map_err(|error| match &error {
        _ if error.is_timeout() => unreachable(server, "timed out"),
        HttpError::Connect { source, .. } | HttpError::Broken { source, .. } => unreachable(server, source),
        _ => unreachable(server, &error),
    })?;
    if response.status.is_success() { Ok(response) } else { Err(response_error(server, &response)) }
}

/// Translates an error response. One that is not a known form of refusal counts as an unreachable server.
fn response_error(server: &HostPort, response: &HttpResponse) -> ClusterError {
    if let Ok(refusal) = serde_json::from_slice::<Refusal>(&response.body) {
        return refusal.into();
    }
    let body: serde_json::Value = serde_json::from_slice(&response.body).unwrap_or_default();
    match (response.status, body["message"].as_str()) {
        // The server's check of permissions sends no reason.
        (StatusCode::FORBIDDEN, Some(message)) if body["reason"].is_null() => {
            Reason::Denied.because(message).into()
        }
        (StatusCode::TOO_MANY_REQUESTS, Some(message)) => {
            ClusterError::RateLimited(message.replace(char::is_control, " "))
        }
        (StatusCode::UNAUTHORIZED, _) => ClusterError::Unauthenticated,
        (status, _) => unreachable(server, format!("HTTP {status} {}", response.message().escape_debug())),
    }
}

/// Sends a request and parses its JSON response.
pub async fn exchange<T: DeserializeOwned>(
    client: &HttpClient,
    server: &HostPort,
    request: &HttpRequest,
) -> Result<T, ClusterError> {
    parse(server, &send(client, server, request).await?)
}

fn parse<T: DeserializeOwned>(server: &HostPort, response: &HttpResponse) -> Result<T, ClusterError> {
    // The parser's error could quote a key.
    serde_json::from_slice(&response.body).map_err(|_| unreachable(server, "invalid response"))
}

/// The servers to ask, in order of preference.
#[derive(Debug)]
pub struct Servers {
    pub(crate) addresses: Vec<HostPort>,
    /// Whether this is `tepui ca`, whose certificate has no server marker and is verified by its name.
    pub(crate) is_standalone: bool,
}

impl Servers {
    pub fn of_cluster(addresses: Vec<HostPort>) -> Servers {
        Servers { addresses, is_standalone: false }
    }

    /// Fetches the CA certificate over an unverified connection, and checks its fingerprint and the server's clock.
    /// The server that has answered is preferred from then on.
    pub async fn fetch_ca(&mut self, fingerprint: &str) -> Result<String, ClusterError> {
        let client = HttpClient::secured(Some(ClientTls::unverified()?), None);
        let path = if self.is_standalone {
            STANDALONE_CA_PATH.to_owned()
        } else {
            // During a rotation the cluster has two CAs.
            format!("{CA_PATH}?fingerprint={}", wire::query::encode(fingerprint))
        };

        let fetch = |address: HostPort| {
            let client = client.clone();
            let fingerprint = fingerprint.to_owned();
            let path = path.clone();
            async move {
                let request =
                    HttpRequest { limit: MAX_CA_SIZE, timeout: CONTACT_TIMEOUT, ..HttpRequest::get(path) };
                let response = send(&client, &address, &request).await.map_err(|error| match error {
                    // The CA certificate is public, and no credentials were sent.
                    ClusterError::Unauthenticated => {
                        unreachable(&address, "this port belongs to another service")
                    }
                    other => other,
                })?;

                let pem = String::from_utf8_lossy(&response.body).into_owned();
                if crate::fingerprint(&pem) != Some(fingerprint) {
                    return Err(ClusterError::WrongCa(address));
                }

                let time =
                    response.headers.get(TIME_HEADER).and_then(|time| time.to_str().ok()?.parse().ok());
                check_clock(&address.host, now(), time)?;
                Ok((address, pem))
            }
        };

        let (server, pem) = self.race(fetch).await?;
        // `false` sorts first, so this moves the server to the front and keeps the order of the others.
        self.addresses.sort_by_key(|address| *address != server);
        Ok(pem)
    }

    /// Returns the first gateway that accepts a user's client, and its view. One that knows no leader may be cut off from
    /// the others, so its answer counts only after they have all had their turn.
    pub(crate) async fn fetch_view(
        &self,
        client: &HttpClient,
    ) -> Result<(HostPort, ClusterView), ClusterError> {
        let turns = u32::try_from(self.addresses.len()).unwrap_or(u32::MAX);
        let fetch = |address: HostPort| {
            let client = client.clone();
            let request = HttpRequest { timeout: CONTACT_TIMEOUT, ..HttpRequest::get(USER_VIEW_PATH) };
            async move {
                let response = send(&client, &address, &request).await?;
                let view = parse(&address, &response)?;
                if turns > 1
                    && response.headers.get(KNOWS_LEADER_HEADER).is_some_and(|value| value == "false")
                {
                    tokio::time::sleep(HEAD_START * turns).await;
                }
                Ok((address, view))
            }
        };
        self.race(fetch).await
    }

    /// Posts a request that may be repeated. It is sent only to holders of a server certificate of the CA in `ca_file`.
    pub async fn post<T: DeserializeOwned + Send + 'static>(
        &self,
        ca_file: &Path,
        path: &str,
        body: &(impl Serialize + Sync),
    ) -> Result<T, ClusterError> {
        self.request(ca_file, &json_request(path, body)).await
    }

    /// As [`Self::post`], for any request.
    pub(crate) async fn request<T: DeserializeOwned + Send + 'static>(
        &self,
        ca_file: &Path,
        request: &HttpRequest,
    ) -> Result<T, ClusterError> {
        let settings = TlsSettings { ca_file: Some(ca_file.to_owned()), ..TlsSettings::default() };
        let tls =
            if self.is_standalone { ClientTls::load(settings) } else { ClientTls::for_any_server(settings) };
        let client = HttpClient::secured(Some(tls?), None);
        self.race(|address| {
            let client = client.clone();
            let request = request.clone();
            async move { exchange(&client, &address, &request).await }
        })
        .await
    }

    /// Returns the first success or final refusal, or else the most specific error. The servers are tried in parallel,
    /// each one [`HEAD_START`] after the previous one.
    pub(crate) async fn race<T, F>(&self, attempt: impl Fn(HostPort) -> F) -> Result<T, ClusterError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ClusterError>> + Send + 'static,
    {
        let mut attempts = JoinSet::new();
        for (position, server) in (0..).zip(&self.addresses) {
            let attempt = attempt(server.clone());
            attempts.spawn(async move {
                tokio::time::sleep(HEAD_START * position).await;
                attempt.await
            });
        }

        let mut causes = Vec::new();
        let mut specific_error = None;
        while let Some(outcome) = attempts.join_next().await {
            match outcome.unwrap_or(Err(ClusterError::Ended)) {
                Ok(value) => return Ok(value),
                Err(ClusterError::Unreachable { causes: cause, .. }) => causes.push(cause),
                Err(ClusterError::Refused(refusal)) if refusal.reason != Reason::Unavailable => {
                    return Err(refusal.into());
                }
                Err(error) => specific_error = specific_error.or(Some(error)),
            }
        }

        let port = self.addresses.first().map_or(0, |server| server.port);
        Err(specific_error.unwrap_or(ClusterError::Unreachable { causes: causes.join("; "), port }))
    }
}

/// Fails if the two Unix times differ by more than the allowed skew. A server that states no time passes.
fn check_clock(server: &str, local_time: u64, server_time: Option<u64>) -> Result<(), ClusterError> {
    match server_time {
        Some(server_time) if local_time.abs_diff(server_time) > model::problems::MAX_CLOCK_SKEW => {
            Err(ClusterError::Clock { server: server.to_owned(), local_time, server_time })
        }
        _ => Ok(()),
    }
}

/// Proves this host's key to one of these servers, and gets a certificate and the view. This needs no valid
/// certificate, so its error is the true cause when other requests fail in the TLS handshake.
pub async fn check_in(member: &Membership, addresses: Vec<HostPort>) -> Result<Admission, ClusterError> {
    let dir = member.layout.tls();
    let mut servers = Servers::of_cluster(addresses);
    // A host that has missed a rotation of the CA still verifies the servers, by their cross-certificate.
    let wrong_ca = match servers.fetch_ca(&member.fingerprint()?).await {
        Ok(_) => None,
        Err(error @ ClusterError::WrongCa(_)) => Some(error),
        Err(error) => return Err(error),
    };
    let mut request = RenewRequest::signed(&dir, &member.address.to_string())?;
    // A server that the cluster doesn't know must not be adopted as an agent.
    if member.is_server() {
        request.certificate = None;
    }
    // A failed TLS handshake looks like an unreachable server, so a different CA is the better explanation.
    servers.post(&dir.join(CA_FILE), RENEW_PATH, &request).await.map_err(|error| match error {
        ClusterError::Unreachable { .. } => wrong_ca.unwrap_or(error),
        other => other,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_limit_is_not_reported_as_an_outage() {
        let response = HttpResponse {
            status: StatusCode::TOO_MANY_REQUESTS,
            headers: http::HeaderMap::new(),
            body: r#"{"message": "Try again in 3 s"}"#.into(),
            from: HostPort { host: "server".to_owned(), port: 8000 },
        };
        let error = response_error(&response.from, &response).suggest_address("add --server");
        assert_eq!(error.to_string(), "Try again in 3 s");
    }

    #[test]
    fn a_skewed_clock_is_reported_with_its_direction() {
        let check =
            |local_time| check_clock("10.0.0.1", local_time, Some(5000)).map_err(|error| error.to_string());
        assert_eq!(check(5300), Ok(()));
        assert!(check(5301).unwrap_err().contains("is 301 s ahead of that of the server 10.0.0.1"));
        assert!(check(1400).unwrap_err().contains("is 3600 s behind"));
    }
}
