//! The client of a service that acts for its users, as the console does: it follows a leader, and sends each user's
//! own credentials and address.

use std::error::Error as _;
use std::fmt;
use std::time::Duration;

use api::ErrorBody;
use api::responses::parse;
use coordination::{HostPort, Leader};
use http::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, WARNING};
use http::{HeaderName, Method, StatusCode};
use http_client::streaming::StreamingResponse;
use http_client::{HttpClient, HttpError, HttpRequest, HttpResponse};
use model::overview::PODS_AS_APPS;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::watch;

use crate::reads::{is_forbidden, is_unsupported, send_with_retry};
use crate::scheduler::warning_text;
use crate::sso::SignInClient;

/// Timeout for data that a page requires.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Largest response in bytes.
const MAX_BODY: usize = 64 << 20;

/// A server from which pages get data: the leading master, Marathon or Chronos.
#[derive(Clone, Debug)]
pub struct Server {
    address: watch::Receiver<Option<Leader>>,
    client: HttpClient,
    /// `Authorization` header of all requests.
    login: Option<HeaderValue>,
    /// The user's address, for the server's audit log.
    user_address: Option<HeaderValue>,
}

/// Error of a request to a server.
#[derive(Debug)]
pub enum RequestError {
    /// There is no leader, or it is unknown.
    NoLeader,
    /// The server is unreachable, or the request timed out.
    Unreachable(HttpError),
    /// The server requires credentials, or rejects the given ones.
    Unauthorized,
    /// The server refused the request.
    Refused(StatusCode, String),
    /// The response is invalid.
    InvalidResponse(String),
}

impl RequestError {
    /// HTTP status of the console's page about this error.
    pub fn status(&self) -> StatusCode {
        match self {
            RequestError::NoLeader => StatusCode::SERVICE_UNAVAILABLE,
            RequestError::Unauthorized => StatusCode::UNAUTHORIZED,
            RequestError::Refused(status, _) => *status,
            RequestError::Unreachable(_) | RequestError::InvalidResponse(_) => StatusCode::BAD_GATEWAY,
        }
    }

    /// Whether the request is unsupported or forbidden.
    pub fn is_unavailable(&self) -> bool {
        is_unsupported(self.status()) || is_forbidden(self.status())
    }

    /// Message for users.
    pub fn text(&self) -> String {
        match self {
            RequestError::NoLeader => {
                "There is no leader at the moment. An election usually takes a few seconds.".to_owned()
            }
            RequestError::Unreachable(HttpError::Late { to, .. }) => format!("{to} didn't answer in time."),
            RequestError::Unreachable(error) => {
                let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
                format!("The cause: {error}{cause}.")
            }
            RequestError::Unauthorized => "It needs other credentials.".to_owned(),
            RequestError::Refused(status, why) if why.is_empty() => format!("It answered {status}."),
            RequestError::Refused(_, why) => why.clone(),
            RequestError::InvalidResponse(why) => format!("Its response is invalid: {why}."),
        }
    }
}

impl fmt::Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text())
    }
}

impl Server {
    /// A client for a server's current address. `client` must not have its own credentials.
    pub fn new(address: watch::Receiver<Option<Leader>>, client: HttpClient) -> Server {
        Server { address, client, login: None, user_address: None }
    }

    /// A client for a fixed address, with the credentials of `client`.
    pub fn at(address: HostPort, client: HttpClient) -> Server {
        let leader = Leader { hostname: address.host.clone(), address };
        Server::new(watch::channel(Some(leader)).1, client)
    }

    /// A client whose requests fail, since no leader is known.
    pub(crate) fn without_leader(client: HttpClient) -> Server {
        Server::new(watch::channel(None).1, client)
    }

    /// A copy of this client that sends a user's credentials.
    pub fn with_login(&self, login: Option<&str>) -> Server {
        let mut login = login.and_then(|login| HeaderValue::from_str(login).ok());
        login.iter_mut().for_each(|login| login.set_sensitive(true));
        Server { login, ..self.clone() }
    }

    /// A copy of this client that forwards the user's address.
    pub fn for_address(self, address: std::net::IpAddr) -> Server {
        Server { user_address: HeaderValue::try_from(address.to_string()).ok(), ..self }
    }

    /// The headers that identify the user.
    fn user_headers(&self) -> impl Iterator<Item = (HeaderName, HeaderValue)> {
        let address =
            self.user_address.clone().map(|address| (HeaderName::from_static("x-forwarded-for"), address));
        self.login.clone().map(|login| (AUTHORIZATION, login)).into_iter().chain(address)
    }

    /// The same client for another address.
    #[must_use]
    pub fn with_address(&self, address: HostPort) -> Server {
        Server { address: watch::channel(Some(address.into())).1, ..self.clone() }
    }

    /// The user's HTTP client and this server's current address, for the code that the CLI uses too.
    pub fn connection(&self) -> Result<(HttpClient, HostPort), RequestError> {
        Ok((self.client.on_behalf_of(self.user_headers().collect()), self.address()?))
    }

    pub(crate) fn address(&self) -> Result<HostPort, RequestError> {
        let leader = self.address.borrow();
        leader.as_ref().map(|leader| leader.address.clone()).ok_or(RequestError::NoLeader)
    }

    /// The client for single sign-on, if this server is the master.
    pub fn sign_in_client(&self) -> Result<SignInClient, RequestError> {
        Ok(SignInClient::new(&self.client, self.address()?))
    }

    /// Sends a request, and reads the whole response.
    pub async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, RequestError> {
        request.headers.extend(self.user_headers());
        // Only Marathon knows this header.
        let (name, value) = PODS_AS_APPS;
        request.headers.push((HeaderName::from_static(name), HeaderValue::from_static(value)));
        let response = send_with_retry(&self.client, &self.address()?, &request)
            .await
            .map_err(RequestError::Unreachable)?;
        match response.status {
            status if status.is_success() => Ok(response),
            StatusCode::UNAUTHORIZED => Err(RequestError::Unauthorized),
            status => Err(RequestError::Refused(status, message(&response))),
        }
    }

    /// Requests JSON that a page requires.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, RequestError> {
        self.get_within(path, REQUEST_TIMEOUT).await
    }

    /// Requests optional JSON, with a custom timeout.
    pub async fn get_within<T: DeserializeOwned>(
        &self,
        path: &str,
        timeout: Duration,
    ) -> Result<T, RequestError> {
        let response = self.send(HttpRequest { limit: MAX_BODY, timeout, ..HttpRequest::get(path) }).await?;
        serde_json::from_slice(&response.body).map_err(|why| RequestError::InvalidResponse(why.to_string()))
    }

    /// Sends a request that changes something.
    pub async fn change(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<HttpResponse, RequestError> {
        let mut request = HttpRequest { method, ..HttpRequest::get(path) };
        if let Some(body) = body {
            request.headers.push((CONTENT_TYPE, HeaderValue::from_static(wire::media::JSON)));
            request.body = body.to_string().into();
        }
        self.send(request).await
    }

    /// Requests a response that is streamed.
    pub async fn open(&self, mut request: HttpRequest) -> Result<StreamingResponse, RequestError> {
        request.headers.extend(self.user_headers());
        let stream = self.client.open(&self.address()?, &request).await.map_err(RequestError::Unreachable)?;
        match stream.status {
            status if status.is_success() => Ok(stream),
            StatusCode::UNAUTHORIZED => Err(RequestError::Unauthorized),
            status => {
                let response = stream.into_whole(64 << 10).await.map_err(RequestError::Unreachable)?;
                Err(RequestError::Refused(status, message(&response)))
            }
        }
    }
}

/// The message of an error response. Marathon's errors are JSON; if they have details by field, only these are
/// returned.
fn message(response: &HttpResponse) -> String {
    let error: ErrorBody = parse(&response.body).unwrap_or_default();
    if error.message.is_empty() {
        return response.message();
    }
    let details = error.by_field().into_iter();
    let details = details
        .map(|detail| format!("{}: {}", detail.path.trim_start_matches('/'), detail.texts().join(", ")));
    let details: Vec<String> = details.collect();
    if details.is_empty() { error.message } else { details.join("; ") }
}

/// The text of a header such as `Warning: 299 - "text"`, which Marathon adds to some successful responses.
pub fn warning_of(response: &HttpResponse) -> Option<String> {
    let headers = response.headers.get_all(WARNING).into_iter();
    let texts = headers.map(|header| warning_text(&String::from_utf8_lossy(header.as_bytes())).to_owned());
    texts.reduce(|all, next| format!("{}. {next}", all.trim_end_matches('.')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marathon_errors_are_shown_per_field() {
        let body = r#"{"message":"Object is not valid","details":[{"path":"/id","errors":["error.pattern","a","b"]}]}"#;
        let from = "m:8080".parse().unwrap();
        let status = StatusCode::UNPROCESSABLE_ENTITY;
        let answer = HttpResponse { status, headers: Default::default(), body: body.into(), from };
        assert_eq!(message(&answer), "id: a, b");
        assert_eq!(warning_of(&answer), None);
        let headers = [(WARNING, HeaderValue::from_static("299 - \"no \"x\"\""))].into_iter().collect();
        let answer = HttpResponse { body: "no".into(), headers, ..answer };
        assert_eq!((message(&answer).as_str(), warning_of(&answer).as_deref()), ("no", Some("no \"x\"")));
    }
}
