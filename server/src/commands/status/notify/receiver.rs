//! HTTP requests to an operator's URL. The URL is a secret, so no error or response that leaves this module has it.

use std::time::Duration;

use client::text::visible;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use model::flags::{BadFlag, Setting};
use reqwest::{Client, RequestBuilder, Url, redirect};

use super::message::Message;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Most bytes of a response that are read, and most characters that are shown.
const MAX_READ_BYTES: usize = 16 << 10;
const MAX_SHOWN_CHARS: usize = 200;
/// Shorter parts of a URL, such as `hooks`, are not taken for its secret.
const MIN_SECRET_BYTES: usize = 6;
const HIDDEN: &str = "…";

/// Its text follows the name of the flag.
#[derive(Debug, thiserror::Error)]
pub(super) enum DeliveryError {
    #[error("is unreachable ({0})")]
    Unreachable(String),
    /// The body is for administrators only.
    #[error("has answered {status}")]
    Refused { status: StatusCode, body: String },
}

pub(super) struct Receiver {
    url: Url,
    client: Client,
}

impl Receiver {
    pub(super) fn from_flag(flag: &Setting<Option<String>>) -> Result<Option<Receiver>, BadFlag> {
        let Some(text) = flag.trimmed() else { return Ok(None) };
        let url = Url::parse(text).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
        let url = url.ok_or_else(|| {
            flag.invalid_value(HIDDEN, "expected a URL that begins with http:// or https://")
        })?;
        // A redirect would turn a POST into a GET, whose success means nothing.
        let mut builder =
            Client::builder().timeout(REQUEST_TIMEOUT).redirect(redirect::Policy::none()).user_agent("tepui");
        if url.scheme() == "http" {
            // The host may have no CA certificates.
            builder = builder.tls_certs_only([]);
        }
        let client = builder.build().map_err(|error| {
            let why = format!("{}; install the host's CA certificates", model::error_chain(&error));
            flag.invalid_value(HIDDEN, why)
        })?;
        Ok(Some(Receiver { url, client }))
    }

    /// Returns the status and the beginning of the response.
    pub(super) async fn post(&self, message: &Message) -> Result<String, DeliveryError> {
        let request = self.client.post(self.url.clone()).header(CONTENT_TYPE, wire::media::JSON);
        self.send(request.body(message.to_json())).await
    }

    pub(super) async fn get(&self) -> Result<String, DeliveryError> {
        self.send(self.client.get(self.url.clone())).await
    }

    async fn send(&self, request: RequestBuilder) -> Result<String, DeliveryError> {
        let response = request.send().await;
        let mut response = response.map_err(|error| {
            let error = anyhow::Error::from(error.without_url());
            DeliveryError::Unreachable(error.root_cause().to_string())
        })?;
        let status = response.status();
        let mut bytes = Vec::new();
        while bytes.len() < MAX_READ_BYTES
            && let Ok(Some(chunk)) = response.chunk().await
        {
            bytes.extend(chunk);
        }
        let body = excerpt(&self.url, &String::from_utf8_lossy(&bytes));
        if !status.is_success() {
            return Err(DeliveryError::Refused { status, body });
        }
        Ok(format!("{status} {body}").trim_end().to_owned())
    }
}

/// The beginning of a response, with the secret parts of `url` hidden: error pages often quote the request's path.
fn excerpt(url: &Url, body: &str) -> String {
    let parts =
        url.path().split('/').chain(url.query().into_iter().flat_map(|query| query.split(['&', '='])));
    let mut body = body.trim().to_owned();
    for secret in parts.chain(url.password()).filter(|part| part.len() >= MIN_SECRET_BYTES) {
        body = body.replace(secret, HIDDEN);
    }
    visible(&body.chars().take(MAX_SHOWN_CHARS).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_shown_without_the_secrets_of_the_url() {
        let url = Url::parse("https://chat.example/hooks/s3cr3t?auth=t0k3n-t0k3n").unwrap();
        assert_eq!(excerpt(&url, "no /hooks/s3cr3t?auth=t0k3n-t0k3n\x1b\n"), "no /hooks/…?auth=…\\u{1b}");
    }
}
