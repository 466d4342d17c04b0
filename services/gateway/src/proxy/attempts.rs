//! The loop that sends a request upstream by either protocol, and repeats it as `retry` decides.

use std::io::{self, ErrorKind};
use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

use http::{Request, Response};
use tokio::time::sleep;

use super::answer::{Answer, Received};
use super::body::{OutgoingBody, Progress};
use super::connection::Connection;
use super::error::{ProxyError, SendError, UpstreamError};
use super::http2::{Http2Pool, Lease};
use super::pool::Shard;
use super::private::PrivatePool;
use super::retry::{Attempts, Decision, Outcome, Situation, decide};
use super::{ReverseProxy, Standing, Upstream};

/// What all attempts of a request have in common.
#[derive(Clone, Copy, Default)]
pub(super) struct Delivery<'a> {
    pub is_http2: bool,
    pub repeatable: Option<&'a Repeatable>,
    pub private: Option<&'a PrivatePool>,
    /// What has become of the upstream server with an index.
    pub standing: Option<&'a (dyn Fn(usize) -> Standing + Sync)>,
}

/// An upstream server has not answered.
pub(super) struct Failure {
    pub error: ProxyError,
    outcome: Outcome,
    /// The request, if it may be sent again.
    pub request: Option<Box<Request<OutgoingBody>>>,
    /// Whether the connection of any attempt broke.
    pub has_broken: bool,
}

/// The head of a request that may be retried. Only idempotent requests without a body qualify, because the server
/// may have handled the first attempt.
pub(super) struct Repeatable(Request<()>);

impl Repeatable {
    /// Copies the head of a request without a body, if its method allows a retry.
    pub(super) fn copy_if(request: &Request<OutgoingBody>, method_allows: bool) -> Option<Repeatable> {
        if !method_allows || !request.body().is_empty() {
            return None;
        }
        let mut head = Request::new(());
        *head.method_mut() = request.method().clone();
        *head.uri_mut() = request.uri().clone();
        *head.headers_mut() = request.headers().clone();
        *head.extensions_mut() = request.extensions().clone();
        Some(Repeatable(head))
    }

    pub(super) fn request(&self) -> Box<Request<OutgoingBody>> {
        Box::new(self.0.clone().map(|()| OutgoingBody::default()))
    }
}

/// A connection with room for a request.
enum Link {
    Http1 { connection: Box<Connection>, was_reused: bool },
    Http2(Lease),
}

impl Link {
    fn was_reused(&self) -> bool {
        match self {
            Link::Http1 { was_reused, .. } => *was_reused,
            Link::Http2(lease) => lease.was_reused,
        }
    }
}

impl Failure {
    /// Whether the last server can't be reached.
    pub(super) fn is_server_gone(&self) -> bool {
        matches!(self.outcome, Outcome::Unreachable | Outcome::HostLost)
    }

    fn new(error: SendError, upstream: &Upstream, was_reused: bool, progress: Option<&Progress>) -> Failure {
        let failed = |error, outcome, request| Failure { error, outcome, request, has_broken: false };
        let blamed = |error| ProxyError::Upstream(upstream.address, error);
        if progress.is_some_and(|progress| progress.has_failed()) {
            return failed(ProxyError::BrokenRequest, Outcome::Final, None);
        }
        match error {
            // The server closes connections as soon as it has accepted them.
            SendError::Unsent(request, error) if !was_reused => {
                failed(blamed(error), Outcome::Unreachable, Some(request))
            }
            SendError::Unsent(request, error) => failed(blamed(error), Outcome::Unprocessed, Some(request)),
            SendError::Refused(request, error) => failed(blamed(error), Outcome::Unprocessed, request),
            SendError::Broken(error) => failed(blamed(error), Outcome::Broken { was_reused }, None),
            SendError::Late(_) if progress.is_some_and(|progress| progress.waits_for_client()) => {
                failed(ProxyError::StalledRequest, Outcome::Final, None)
            }
            SendError::Late(limit) => failed(blamed(UpstreamError::Late(limit)), Outcome::Final, None),
        }
    }
}

fn has_failed(upstream: &Upstream) -> bool {
    upstream.load.as_ref().is_some_and(|load| load.has_failed())
}

/// Removes and returns the index of the next server to try. Servers with a recent connection failure come last.
fn take_next(untried: &mut Vec<usize>, upstreams: &[Upstream]) -> usize {
    let position = untried.iter().position(|index| !has_failed(&upstreams[*index]));
    untried.remove(position.unwrap_or(0))
}

impl ReverseProxy {
    /// Sends a request to the first upstream server that accepts it. There must be at least one.
    pub(super) async fn send_to_any(
        &self,
        mut request: Box<Request<OutgoingBody>>,
        upstreams: &[Upstream],
        delivery: Delivery<'_>,
    ) -> Result<Answer, Failure> {
        let started = Instant::now();
        let mut index = upstreams.iter().position(|upstream| !has_failed(upstream)).unwrap_or(0);
        let mut attempts = Attempts::default();
        let mut has_broken = false;
        // Listed only after a failure, to save an allocation.
        let mut untried: Option<Vec<usize>> = None;

        loop {
            let upstream = &upstreams[index];
            let mut failure = {
                let sending = pin!(self.attempt(upstream, request, delivery, attempts));
                let has_other = untried.as_ref().map_or(upstreams.len() > 1, |others| !others.is_empty());
                let standing = || {
                    let known = delivery.standing.map_or(Standing::Needed, |standing| standing(index));
                    if has_other { known.max(Standing::Replaceable) } else { known }
                };
                match self.unless_host_is_lost(sending, upstream, delivery, &standing).await {
                    Ok(response) => return Ok(Answer { response, upstream: index }),
                    Err(failure) => failure,
                }
            };

            attempts.record(failure.outcome);
            has_broken |= matches!(failure.outcome, Outcome::Broken { .. });
            let others =
                untried.get_or_insert_with(|| (0..upstreams.len()).filter(|other| *other != index).collect());
            let decision = decide(&Situation {
                outcome: failure.outcome,
                is_repeatable: delivery.repeatable.is_some(),
                has_request: failure.request.is_some(),
                attempts,
                has_untried_server: !others.is_empty(),
                elapsed: started.elapsed(),
            });

            if matches!(failure.outcome, Outcome::Unreachable | Outcome::Unprocessed)
                && matches!(decision, Decision::NextServer | Decision::Exhausted)
                && let Some(load) = &upstream.load
            {
                load.connection_failed();
                self.pool.close_idle_to(upstream.address);
            }

            let spare = || delivery.repeatable.map(Repeatable::request);
            let Some(again) = failure.request.take().or_else(spare) else { return Err(failure) };
            match decision {
                Decision::Stop => return Err(failure),
                Decision::Exhausted => {
                    return Err(Failure { request: Some(again), has_broken, ..failure });
                }
                Decision::SameServer { pause } if pause.is_zero() => {}
                Decision::SameServer { pause } => Box::pin(sleep(pause)).await,
                Decision::NextServer => {
                    index = take_next(others, upstreams);
                    attempts = Attempts::default();
                }
            }
            request = again;
        }
    }

    /// Waits for a response, or gives up on an upstream server whose host is gone.
    async fn unless_host_is_lost(
        &self,
        sending: impl Future<Output = Result<Response<Received>, Failure>>,
        upstream: &Upstream,
        delivery: Delivery<'_>,
        standing: &(dyn Fn() -> Standing + Sync),
    ) -> Result<Response<Received>, Failure> {
        tokio::select! {
            biased;
            sent = sending => sent,
            () = self.watch_host(upstream, delivery.repeatable.is_some(), standing) => {
                self.http2_pool(delivery).retire(upstream);
                let error = UpstreamError::from(io::Error::from(ErrorKind::HostUnreachable));
                let error = ProxyError::Upstream(upstream.address, error);
                Err(Failure { error, outcome: Outcome::HostLost, request: None, has_broken: false })
            }
        }
    }

    /// Sends a request once, over one connection.
    async fn attempt(
        &self,
        upstream: &Upstream,
        request: Box<Request<OutgoingBody>>,
        delivery: Delivery<'_>,
        attempts: Attempts,
    ) -> Result<Response<Received>, Failure> {
        let unreachable = |error, request| Failure {
            error: ProxyError::Upstream(upstream.address, error),
            outcome: Outcome::Unreachable,
            request: Some(request),
            has_broken: false,
        };
        let open = upstream.load.as_ref().map(|load| load.begin());
        if upstream.load.as_ref().is_some_and(|load| load.is_closed()) {
            return Err(unreachable(io::Error::other("it is about to stop").into(), request));
        }

        let link = match self.take_idle(upstream, delivery, attempts.is_empty()) {
            Some(connection) => Link::Http1 { connection, was_reused: true },
            // Boxed: otherwise the future of each request would have room for a TLS handshake, and be copied with it.
            None => match Box::pin(self.obtain_link(upstream, delivery, attempts)).await {
                Ok(link) => link,
                Err(error) => return Err(unreachable(error, request)),
            },
        };

        let was_reused = link.was_reused();
        let progress = request.body().progress();
        let limit = self.response_timeout(upstream);
        let sent = match link {
            Link::Http1 { connection, .. } => connection.send(request, limit, open).await,
            Link::Http2(lease) => Box::pin(lease.send(*request, limit, open)).await,
        };
        sent.map_err(|error| Failure::new(error, upstream, was_reused, progress.as_ref()))
    }

    /// An idle HTTP/1.1 connection that suits the attempt.
    fn take_idle(
        &self,
        upstream: &Upstream,
        delivery: Delivery<'_>,
        is_first: bool,
    ) -> Option<Box<Connection>> {
        // If the server has closed one idle connection, it has probably closed the others too. But a new connection would
        // lack the authentication of a private one.
        let is_private = delivery.private.is_some();
        if delivery.is_http2 || !(is_first || is_private) {
            return None;
        }
        // A long-idle connection will do if the request can be retried.
        self.shard(delivery).take(upstream, is_private || delivery.repeatable.is_some())
    }

    /// Opens an HTTP/1.1 connection, or waits for an HTTP/2 connection with a free stream.
    async fn obtain_link(
        &self,
        upstream: &Upstream,
        delivery: Delivery<'_>,
        attempts: Attempts,
    ) -> Result<Link, UpstreamError> {
        if delivery.is_http2 {
            let limit = self.response_timeout(upstream);
            let lease = if attempts.may_share_connection() {
                self.http2_pool(delivery).take(upstream, &self.settings, limit).await?
            } else {
                // Boxed, since few requests get here.
                Box::pin(Lease::exclusive(upstream, &self.settings, limit)).await?
            };
            return Ok(Link::Http2(lease));
        }
        let home = Arc::downgrade(self.shard(delivery));
        let connection = Connection::open(upstream, &self.settings, home).await?;
        Ok(Link::Http1 { connection, was_reused: false })
    }

    fn shard<'a>(&'a self, delivery: Delivery<'a>) -> &'a Arc<Shard> {
        delivery.private.map_or_else(|| self.pool.own_shard(), |private| &private.http1)
    }

    fn http2_pool<'a>(&'a self, delivery: Delivery<'a>) -> &'a Http2Pool {
        delivery.private.map_or(&self.pool.http2, |private| &private.http2)
    }
}
