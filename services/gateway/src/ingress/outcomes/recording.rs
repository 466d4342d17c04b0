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
use model::traffic::CLIENT_CLOSED;
use serving::body::{Body, BodyError};

use super::counters::ClientKey;
use super::log_entry::LogEntry;
use super::{AccessLog, AppCounters, Cause, LastFailure, app_name};
use crate::ingress::instances::Instance;
use crate::ingress::routes::Route;
use crate::proxy::{FailureCause, FailureKind};

/// The status as which a response counts if the app breaks it off.
const BAD_GATEWAY: u16 = 502;
const SERVICE_UNAVAILABLE: u16 = 503;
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
    pub(super) started: Instant,
    /// None until there is a response.
    status: Option<u16>,
    cause: Option<Cause>,
    /// Whether the app has sent the response, and its body hasn't failed. Such a request is not counted yet.
    is_success: bool,
    has_waited: bool,
    /// The counters under which the request is waiting for an instance.
    waiting: Option<Arc<AppCounters>>,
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
            has_waited: false,
            waiting: None,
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

    /// Records that the request waits for an instance, until [`Self::end_wait`].
    pub(in crate::ingress) fn begin_wait(&mut self) {
        let Some(route) = &self.route else { return };
        if !std::mem::replace(&mut self.has_waited, true) {
            route.counters.add_waited();
        }
        route.counters.begin_wait();
        self.waiting = Some(route.counters.clone());
    }

    pub(in crate::ingress) fn end_wait(&mut self) {
        if let Some(counters) = self.waiting.take() {
            counters.end_wait();
        }
    }

    /// Records the response, and watches its body. A response is a failure if it has a [`Cause`] or a [`FailureCause`]
    /// in its extensions.
    pub(in crate::ingress) fn finish(mut self, response: Response<Body>) -> Response<RecordedBody> {
        let status = response.status().as_u16();
        self.status = Some(status);
        self.measure_latency();
        let failure = if status >= 400 { response.extensions().get::<FailureCause>() } else { None };
        if let Some(failure) = failure {
            // A stalled upload gets 504, but is not an error of the app or the ingress.
            self.count(if failure.kind == FailureKind::BadRequest { 400 } else { status });
            if let Some(cause) = Cause::from_proxy(failure.kind) {
                self.fail(cause, failure.text.clone());
            }
        } else if self.instance.is_some() {
            self.is_success = true;
            if let Some(route) = &self.route {
                route.counters.set_has_answered();
            }
        } else {
            self.count(status);
            if let Some(cause) = response.extensions().get::<Cause>() {
                self.fail(*cause, cause.description().to_owned());
            }
        }
        response.map(|body| RecordedBody { body, recording: self })
    }

    fn count(&self, status: u16) {
        if let Some(route) = &self.route {
            route.counters.add_request(status);
        }
    }

    fn measure_latency(&self) {
        if let Some(route) = &self.route {
            route.counters.add_latency(self.started.elapsed());
        }
    }

    fn used_instance(&self) -> Option<&Arc<Instance>> {
        self.route.as_ref()?.instances.at(self.instance?)
    }

    /// Records a failure that counts towards the app's problem.
    #[cold]
    fn fail(&mut self, cause: Cause, text: String) {
        if let Some(instance) = self.used_instance() {
            instance.failures.add(cause, self.client);
        }
        self.record_cause(cause, text);
    }

    #[cold]
    fn record_cause(&mut self, cause: Cause, text: String) {
        self.cause = Some(cause);
        if let Some(route) = &self.route {
            route.counters.add_failure(LastFailure { time: serving::clock::now().wall, cause, text });
        }
    }

    /// Records that the client has left before the response.
    #[cold]
    fn abandon(&mut self) {
        self.measure_latency();
        self.count(CLIENT_CLOSED);
        if self.started.elapsed() >= MIN_WAIT
            && let Some(route) = &self.route
            && let Some(instance) = self.used_instance()
        {
            // An app that sets its own timeout expects long waits, so they raise no problem.
            if route.options.upstream.response_timeout.is_none() {
                instance.failures.set_abandoned();
            }
            let text = format!("no answer from {}: the client gave up waiting", instance.address);
            self.record_cause(Cause::Abandoned, text);
        }
    }

    /// Records that the client has left while it waited for an instance. That counts as the failure that it would have
    /// got without waiting.
    #[cold]
    fn abandon_wait(&mut self) {
        self.end_wait();
        self.measure_latency();

        let Some(route) = &self.route else { return };
        let (status, cause) = if route.instances.is_empty() {
            (SERVICE_UNAVAILABLE, route.absence())
        } else {
            (BAD_GATEWAY, Cause::Unreachable)
        };
        self.count(status);
        self.fail(cause, format!("{}, and the client gave up waiting", cause.description()));
    }

    #[cold]
    fn fail_body(&mut self, error: &(dyn Error + 'static)) {
        if std::mem::take(&mut self.is_success)
            && let Some(status) = self.status
            && let Some(address) = self.instance
        {
            if !is_caused_by_upstream(error) {
                self.count(status);
                return;
            }
            self.count(BAD_GATEWAY);
            if self.used_instance().is_some_and(|instance| instance.failures.is_removed()) {
                let cause = Cause::InstanceReplaced;
                self.record_cause(
                    cause,
                    format!("incomplete response from {address}: {}", cause.description()),
                );
            } else {
                self.fail(
                    Cause::BrokenBody,
                    format!("incomplete response from {address}: {}", error_chain(error)),
                );
            }
        }
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        if self.waiting.is_some() {
            self.abandon_wait();
        } else if self.status.is_none() {
            self.abandon();
        }
        if self.is_success
            && let Some(status) = self.status
            && let Some(route) = &self.route
        {
            route.counters.add_request(status);
            route.counters.add_success(self.client, status);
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
