//! A failed read is never an answer.
//!
//! Each client repeats a read briefly. If it still fails, the caller passes the error on or says what is unknown.
//! [`Optional`] forgives only the refusals that are answers, and [`decoration`] is the one way to drop a failure.

use std::fmt::Display;
use std::pin::Pin;
use std::time::Duration;

use coordination::HostPort;
use http::{Method, StatusCode};
use http_client::{HttpClient, HttpError, HttpRequest, HttpResponse};
use tokio::time::{Instant, sleep};

use crate::Error;
use crate::delegated::RequestError;

const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(250)];
/// A slower failure is a timeout behind the server, such as that of a dead agent, and a retry would only wait again.
const RETRY_WINDOW: Duration = Duration::from_secs(2);

/// Sends a request. A read is repeated after a broken connection or a temporary error; a change is sent once.
pub fn send_with_retry<'a>(
    http: &'a HttpClient,
    to: &'a HostPort,
    request: &'a HttpRequest,
) -> Pin<Box<dyn Future<Output = Result<HttpResponse, HttpError>> + Send + 'a>> {
    Box::pin(async move {
        let mut retries = Retries::start();
        loop {
            let result = http.send_request(to, request).await;
            let may_recover = match &result {
                Ok(response) => is_temporary(response.status),
                Err(error) => matches!(error, HttpError::Broken { .. }),
            };
            if !(may_recover && is_read(request) && retries.pause().await) {
                return result;
            }
        }
    })
}

fn is_read(request: &HttpRequest) -> bool {
    [Method::GET, Method::HEAD].contains(&request.method) || request.path.contains("?dryRun=true")
}

pub(crate) fn is_temporary(status: StatusCode) -> bool {
    matches!(status.as_u16(), 408 | 429 | 500 | 502..=504)
}

pub(crate) fn is_unsupported(status: StatusCode) -> bool {
    matches!(status.as_u16(), 404 | 405 | 501)
}

pub(crate) fn is_forbidden(status: StatusCode) -> bool {
    matches!(status.as_u16(), 401 | 403)
}

/// The retries of one read.
pub(crate) struct Retries {
    began: Instant,
    count: usize,
}

impl Retries {
    pub(crate) fn start() -> Retries {
        Retries { began: Instant::now(), count: 0 }
    }

    /// Waits until the next attempt is due. Returns false if none is left.
    pub(crate) async fn pause(&mut self) -> bool {
        if self.count == RETRY_PAUSES.len() || self.began.elapsed() > RETRY_WINDOW {
            return false;
        }
        sleep(RETRY_PAUSES[self.count]).await;
        self.count += 1;
        true
    }
}

/// A read of something that a cluster may lack. Every other failure stays an error.
pub trait Optional<T, E> {
    /// `None` if the server has no such route or object.
    fn if_supported(self) -> Result<Option<T>, E>;

    /// Also `None` if the user may not read it.
    fn if_available(self) -> Result<Option<T>, E>;

    /// Also `None` if no such server listens. Only for a server that the cluster isn't known to have.
    fn if_running(self) -> Result<Option<T>, E>;
}

impl<T> Optional<T, Error> for Result<T, Error> {
    fn if_supported(self) -> Result<Option<T>, Error> {
        forgive(self, Error::is_unsupported)
    }

    fn if_available(self) -> Result<Option<T>, Error> {
        forgive(self, Error::is_unavailable)
    }

    fn if_running(self) -> Result<Option<T>, Error> {
        forgive(self, |error| error.is_absent() || error.is_forbidden())
    }
}

impl<T> Optional<T, RequestError> for Result<T, RequestError> {
    fn if_supported(self) -> Result<Option<T>, RequestError> {
        forgive(self, |error| is_unsupported(error.status()))
    }

    fn if_available(self) -> Result<Option<T>, RequestError> {
        forgive(self, RequestError::is_unavailable)
    }

    fn if_running(self) -> Result<Option<T>, RequestError> {
        forgive(self, |error| {
            error.is_unavailable() || matches!(error, RequestError::Unreachable(HttpError::Connect { .. }))
        })
    }
}

fn forgive<T, E>(result: Result<T, E>, is_answer: fn(&E) -> bool) -> Result<Option<T>, E> {
    match result {
        Err(error) if is_answer(&error) => Ok(None),
        result => result.map(Some),
    }
}

/// Drops the failure of a read that only adds a hint or shows progress. Never for a guard or a verdict.
pub fn decoration<T, E: Display>(result: Result<T, E>) -> Option<T> {
    result.inspect_err(|error| log_dropped(error)).ok()
}

fn log_dropped(error: &dyn Display) {
    tracing::debug!("a detail is left out: {error:#}");
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    /// Instead of a status: the server closes the connection.
    const CUT: u16 = 0;

    /// The status that a caller gets from a server that responds with these in turn.
    async fn outcome(method: Method, path: &str, statuses: &'static [u16]) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = HostPort { host: "127.0.0.1".to_owned(), port: listener.local_addr().unwrap().port() };
        tokio::spawn(async move {
            for status in statuses {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut head = Vec::new();
                while !head.ends_with(b"\r\n\r\n") {
                    head.push(stream.read_u8().await.unwrap());
                }
                if *status != CUT {
                    let response =
                        format!("HTTP/1.1 {status} X\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
                    stream.write_all(response.as_bytes()).await.unwrap();
                }
            }
        });

        let http = HttpClient::new();
        let request = HttpRequest { method, ..HttpRequest::get(path) };
        send_with_retry(&http, &address, &request).await.map_or(CUT, |response| response.status.as_u16())
    }

    #[tokio::test]
    async fn only_temporary_failures_of_reads_are_retried() {
        assert_eq!(outcome(Method::GET, "/", &[503, CUT, 200]).await, 200);
        assert_eq!(outcome(Method::POST, "/?dryRun=true", &[502, 200]).await, 200);
        assert_eq!(outcome(Method::GET, "/", &[503, 503, 503, 200]).await, 503);
        assert_eq!(outcome(Method::GET, "/", &[403, 200]).await, 403);
        assert_eq!(outcome(Method::POST, "/", &[503, 200]).await, 503);
        assert_eq!(outcome(Method::DELETE, "/", &[CUT, 200]).await, CUT);
    }

    #[tokio::test]
    async fn slow_failures_are_not_retried() {
        assert!(!Retries { began: Instant::now() - 2 * RETRY_WINDOW, count: 0 }.pause().await);
    }

    #[test]
    fn optional_reads_forgive_only_what_they_name() {
        let read = |status| -> Result<(), Error> {
            Err(match StatusCode::from_u16(status) {
                Ok(status) => Error::Refused { status, code: None, message: String::new() },
                Err(_) => Error::NoServer { server: "Chronos", attempts: Vec::new() },
            })
        };
        for (status, expected) in [
            (404, [true, true, true]),
            (403, [false, true, true]),
            (0, [false, false, true]),
            (429, [false, false, false]),
            (503, [false, false, false]),
        ] {
            let results =
                [read(status).if_supported(), read(status).if_available(), read(status).if_running()];
            assert_eq!(results.map(|result| result.is_ok()), expected, "{status}");
        }
    }
}
