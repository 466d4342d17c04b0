//! Follows one request from its arrival to the end of its response body. Only failures and the access log allocate.

use std::error::Error;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Request, Response};
use http_body::{Frame, SizeHint};
use model::error_chain;
use serving::body::{Body, BodyError};

use super::counters::ClientKey;
use super::log_entry::LogEntry;
use super::{AccessLog, Cause, LastFailure, app_name};
use crate::ingress::routes::Route;
use crate::proxy::{FailureCause, FailureKind};

/// The status of a request whose client has left before the response, as in nginx and Traefik.
const CLIENT_CLOSED: u16 = 499;
/// A client that leaves sooner says nothing about the app. Noticing that it has left takes up to 3 seconds of this.
const MIN_WAIT: Duration = Duration::from_secs(5);

/// What is known about a request. The handler fills in the public fields, and dropping it completes the record.
#[derive(Debug)]
pub(in crate::ingress) struct Recording {
    /// None if no route matches. Such requests count under no app.
    pub(in crate::ingress) route: Option<Arc<Route>>,
    /// The instance that the request was sent to.
    pub(in crate::ingress) instance: Option<SocketAddr>,
    pub(in crate::ingress) client: ClientKey,
    started: Instant,
    /// None until there is a response.
    status: Option<u16>,
    cause: Option<Cause>,
    /// Whether the app has sent the response, and its body hasn't failed.
    is_success: bool,
    line: Option<Box<PendingLine>>,
}

#[derive(Debug)]
struct PendingLine {
    log: Arc<AccessLog>,
    entry: LogEntry,
}

impl Recording {
    pub(in crate::ingress) fn start() -> Recording {
        Recording {
            route: None,
            instance: None,
            client: ClientKey::default(),
            started: Instant::now(),
            status: None,
            cause: None,
            is_success: false,
            line: None,
        }
    }

    /// Adds the request to the access log once it is complete. Call this before its path is rewritten.
    pub(in crate::ingress) fn log_to<B>(
        &mut self,
        log: &Arc<AccessLog>,
        request: &Request<B>,
        client: IpAddr,
    ) {
        self.line = Some(Box::new(PendingLine { log: log.clone(), entry: LogEntry::new(request, client) }));
    }

    /// Counts the response, and watches its body. A response is a failure if it has a [`Cause`] or a [`FailureCause`]
    /// in its extensions.
    pub(in crate::ingress) fn finish(mut self, response: Response<Body>) -> Response<RecordedBody> {
        let status = response.status().as_u16();
        let failure = if status >= 400 { response.extensions().get::<FailureCause>() } else { None };
        // A stalled upload gets 504, but is not an error of the app or the ingress.
        let is_bad_request = failure.is_some_and(|failure| failure.kind == FailureKind::BadRequest);
        self.count(if is_bad_request { 400 } else { status });
        self.status = Some(status);
        self.is_success = self.instance.is_some();
        if status >= 400 {
            if let Some(failure) = failure {
                self.is_success = false;
                if let Some(cause) = Cause::from_proxy(failure.kind) {
                    self.fail(cause, failure.text.clone());
                }
            } else if let Some(cause) = response.extensions().get::<Cause>() {
                self.fail(*cause, cause.description().to_owned());
            }
        }
        if self.is_success
            && let Some(route) = &self.route
        {
            route.counters.set_has_answered();
        }
        response.map(|body| RecordedBody { body, recording: self })
    }

    fn count(&self, status: u16) {
        if let Some(route) = &self.route {
            route.counters.add_request(status, self.started.elapsed());
        }
    }

    #[cold]
    fn fail(&mut self, cause: Cause, text: String) {
        self.cause = Some(cause);
        let Some(route) = &self.route else { return };
        if let Some(instance) = self.instance.and_then(|address| route.instances.at(address)) {
            instance.failures.add(cause, self.client);
        }
        route.counters.add_failure(LastFailure { time: serving::clock::now().wall, cause, text });
    }

    /// Records that the client has left before the response. An app that sets its own timeout expects long waits.
    #[cold]
    fn abandon(&self) {
        self.count(CLIENT_CLOSED);
        if self.started.elapsed() >= MIN_WAIT
            && let Some(route) = &self.route
            && route.options.upstream.response_timeout.is_none()
            && let Some(instance) = self.instance.and_then(|address| route.instances.at(address))
        {
            instance.failures.set_abandoned();
        }
    }

    #[cold]
    fn fail_body(&mut self, error: &(dyn Error + 'static)) {
        if std::mem::take(&mut self.is_success)
            && is_caused_by_upstream(error)
            && let Some(instance) = self.instance
        {
            self.fail(
                Cause::BrokenBody,
                format!("incomplete response from {instance}: {}", error_chain(error)),
            );
        }
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        if self.status.is_none() {
            self.abandon();
        }
        if self.is_success
            && let Some(route) = &self.route
        {
            route.counters.add_success(self.client);
        }
        if let Some(line) = self.line.as_deref_mut() {
            let entry = &mut line.entry;
            entry.status = self.status.unwrap_or(CLIENT_CLOSED);
            entry.duration_ms = (self.started.elapsed().as_secs_f64() * 1e6).round() / 1e3;
            entry.app = self.route.as_ref().map(|route| app_name(&route.workload));
            entry.instance = self.instance;
            entry.cause = self.cause.map(Cause::name);
            line.log.add(entry);
        }
    }
}

/// Whether a response body has failed on the app's side. It also fails if the client breaks off its upload.
fn is_caused_by_upstream(error: &(dyn Error + 'static)) -> bool {
    let is_reset_by_proxy = |error: &h2::Error| error.is_reset() && !error.is_remote() && !error.is_library();
    std::iter::successors(Some(error), |error| (*error).source()).any(|error| {
        error.is::<io::Error>()
            || error.downcast_ref::<h2::Error>().is_some_and(|error| !is_reset_by_proxy(error))
    })
}

/// The body of a response, which completes the record of its request when it is dropped.
#[derive(Debug)]
pub(in crate::ingress) struct RecordedBody {
    body: Body,
    recording: Recording,
}

impl http_body::Body for RecordedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        let frame = Pin::new(&mut this.body).poll_frame(cx);
        match &frame {
            Poll::Ready(Some(Ok(frame))) => {
                if let Some(line) = &mut this.recording.line {
                    line.entry.bytes += frame.data_ref().map_or(0, |data| data.len() as u64);
                }
            }
            Poll::Ready(Some(Err(error))) => this.recording.fail_body(&**error),
            _ => {}
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
