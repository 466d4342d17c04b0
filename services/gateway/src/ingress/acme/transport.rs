//! HTTP client for the ACME server. Unlike the library's own, it keeps the `Retry-After` of errors, and
//! fetches renewal information (ARI, RFC 9773).

use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use authority::now;
use bytes::Bytes;
use http::header::RETRY_AFTER;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use instant_acme::{BodyWrapper, BytesResponse, CertificateIdentifier, Error, HttpClient};
use rustls::pki_types::CertificateDer;
use serde_json::Value;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Largest response in bytes.
const MAX_RESPONSE: usize = 1 << 20;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

#[derive(Clone)]
pub(super) struct AcmeHttp {
    client: reqwest::Client,
    last_response: Arc<LastResponse>,
}

/// What the library drops from a response.
#[derive(Default)]
struct LastResponse {
    /// `Retry-After` of an error, in seconds since 1970; 0 for none.
    retry_at: AtomicU64,
    is_unavailable: AtomicBool,
}

/// When the server wants a certificate to be renewed. Times are seconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RenewalWindow {
    pub(super) start: u64,
    pub(super) end: u64,
    /// When to fetch it again.
    pub(super) retry_at: Option<u64>,
}

impl AcmeHttp {
    pub(super) fn new(ca_file: Option<&Path>) -> Result<AcmeHttp, BoxError> {
        let builder =
            reqwest::Client::builder().timeout(REQUEST_TIMEOUT).https_only(true).user_agent("tepui");
        let builder = match ca_file {
            Some(file) => {
                let pem = std::fs::read(file)
                    .map_err(|error| format!("--acme_ca_file={}: {error}", file.display()))?;
                builder.tls_certs_only(reqwest::Certificate::from_pem_bundle(&pem)?)
            }
            None => builder,
        };
        Ok(AcmeHttp { client: builder.build()?, last_response: Arc::default() })
    }

    /// A client with the same connections, whose last response is that of one attempt.
    pub(super) fn for_attempt(&self) -> AcmeHttp {
        AcmeHttp { client: self.client.clone(), last_response: Arc::default() }
    }

    /// The `Retry-After` of the last response, if that was an error.
    pub(super) fn retry_time(&self) -> Option<u64> {
        Some(self.last_response.retry_at.load(Ordering::Relaxed)).filter(|time| *time > 0)
    }

    /// Whether the last response had the status 503.
    pub(super) fn is_unavailable(&self) -> bool {
        self.last_response.is_unavailable.load(Ordering::Relaxed)
    }

    /// Fetches the renewal window of a certificate; none if the server has no such information.
    pub(super) async fn renewal_window(
        &self,
        directory: &str,
        id: &CertificateIdentifier<'_>,
    ) -> Result<Option<RenewalWindow>, BoxError> {
        let directory = self.get(directory).await?.into_body();
        let Some(url) = directory["renewalInfo"].as_str() else { return Ok(None) };
        Ok(read_window(&self.get(&format!("{}/{id}", url.trim_end_matches('/'))).await?, now()))
    }

    async fn get(&self, url: &str) -> Result<Response<Value>, BoxError> {
        let response =
            Response::<reqwest::Body>::from(self.client.get(url).send().await?.error_for_status()?);
        let (head, body) = response.into_parts();
        let body = Limited::new(body, MAX_RESPONSE).collect().await?.to_bytes();
        Ok(Response::from_parts(head, serde_json::from_slice(&body)?))
    }

    async fn send(self, request: Request<BodyWrapper<Bytes>>) -> Result<BytesResponse, BoxError> {
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, body.collect().await?.to_bytes());
        let response = Response::<reqwest::Body>::from(self.client.execute(request.try_into()?).await?);
        let is_unavailable = response.status() == StatusCode::SERVICE_UNAVAILABLE;
        let is_throttled = is_unavailable || response.status() == StatusCode::TOO_MANY_REQUESTS;
        let retry_at = if is_throttled { retry_time(response.headers(), now()) } else { None };
        self.last_response.retry_at.store(retry_at.unwrap_or(0), Ordering::Relaxed);
        self.last_response.is_unavailable.store(is_unavailable, Ordering::Relaxed);
        Ok(response.map(|body| Limited::new(body, MAX_RESPONSE)).into())
    }
}

impl HttpClient for AcmeHttp {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let sending = self.clone().send(request);
        Box::pin(async { sending.await.map_err(Error::Other) })
    }
}

/// Reads `Retry-After`: seconds or a date.
fn retry_time(headers: &HeaderMap, now: u64) -> Option<u64> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    match text.parse() {
        Ok(seconds) => Some(now.saturating_add(seconds)),
        Err(_) => Some(httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok()?.as_secs()),
    }
}

fn read_window(response: &Response<Value>, now: u64) -> Option<RenewalWindow> {
    let time = |key: &str| {
        let time: jiff::Timestamp = response.body()["suggestedWindow"][key].as_str()?.parse().ok()?;
        u64::try_from(time.as_second()).ok()
    };
    let window = RenewalWindow {
        start: time("start")?,
        end: time("end")?,
        retry_at: retry_time(response.headers(), now),
    };
    (window.start < window.end).then_some(window)
}

/// The id of a certificate for ARI: its authority key identifier and its serial number.
pub(super) fn certificate_id(certificate: &CertificateDer<'_>) -> Option<CertificateIdentifier<'static>> {
    let parsed = x509::Certificate::parse(certificate)?;
    let key = parsed.authority_key_id()?;
    Some(CertificateIdentifier::new(key.as_slice().into(), parsed.serial_number().into()))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyIdMethod, KeyPair};
    use serde_json::json;

    use super::*;

    #[test]
    fn renewal_windows_and_retry_times_are_read() {
        let window = |end: &str, retry: &str| {
            let body = json!({"suggestedWindow": {"start": "1970-01-01T01:01:40+01:00", "end": end}});
            read_window(&Response::builder().header(RETRY_AFTER, retry).body(body).unwrap(), 5)
        };
        let expected = Some(RenewalWindow { start: 100, end: 120, retry_at: Some(65) });
        assert_eq!(window("1970-01-01T00:02:00.5Z", "60"), expected);
        assert_eq!(window("1970-01-01T00:02:00Z", "Thu, 01 Jan 1970 00:01:05 GMT"), expected);
        assert_eq!(window("1970-01-01T00:00:00Z", "60"), None);
    }

    #[test]
    fn certificates_are_named_by_authority_and_serial_number() {
        let mut params = CertificateParams::new(["shop.example".to_owned()]).unwrap();
        params.use_authority_key_identifier_extension = true;
        params.key_identifier_method = KeyIdMethod::PreSpecified(b"key".to_vec());
        // DER puts a zero in front of it, which belongs to the id.
        params.serial_number = Some(0x8765_4321_u64.into());
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        assert_eq!(certificate_id(certificate.der()).unwrap().to_string(), "a2V5.AIdlQyE");
    }
}
