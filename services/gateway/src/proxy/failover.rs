//! Holds a request for the leader's host through a failover, instead of answering it with an error.

use std::net::IpAddr;
use std::slice;
use std::time::Duration;

use coordination::Leader;
use http::{Request, StatusCode};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::answer::Answer;
use super::attempts::{Delivery, Failure, Repeatable};
use super::body::OutgoingBody;
use super::error::ProxyError;
use super::{ReverseProxy, Upstream, headers};

/// Time after which a request is no longer retried. It covers a ZooKeeper session timeout and two elections.
const RETRY_TIMEOUT: Duration = Duration::from_secs(25);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// In a request's extensions: its upstream is on the host of the leader, whichever that is.
#[derive(Clone, Debug)]
pub(crate) struct Failover {
    pub leader: watch::Receiver<Option<Leader>>,
    /// Whether the upstream answers with 502 to 504 only while there is no leader, or it still forwards to a lost one.
    pub retries_unavailable: bool,
}

fn host_of(leader: Option<&Leader>) -> Option<IpAddr> {
    leader?.address.host.parse().ok()
}

impl Failover {
    /// Waits until a host other than `current` leads.
    async fn moved_from(&mut self, current: IpAddr) {
        let is_other = |leader: &Option<Leader>| host_of(leader.as_ref()).is_some_and(|host| host != current);
        if self.leader.wait_for(is_other).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    fn is_retried(&self, answer: &Answer) -> bool {
        let statuses =
            [StatusCode::BAD_GATEWAY, StatusCode::SERVICE_UNAVAILABLE, StatusCode::GATEWAY_TIMEOUT];
        self.retries_unavailable && statuses.contains(&answer.response.status())
    }
}

impl ReverseProxy {
    /// Sends a request to the current leader's host. It is retried if nothing was sent, or if it is a read.
    pub(super) async fn send_to_leader(
        &self,
        mut request: Box<Request<OutgoingBody>>,
        mut upstream: Upstream,
        mut failover: Failover,
    ) -> Result<Answer, ProxyError> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        let repeatable = Repeatable::copy_if(&request, request.method().is_safe());
        let delivery = Delivery { repeatable: repeatable.as_ref(), ..Delivery::default() };

        loop {
            if let Some(host) = host_of(failover.leader.borrow().as_ref()) {
                upstream.address.set_ip(host);
                upstream.tls = upstream.tls.map(|_| host.to_string());
            }
            headers::set_host(request.headers_mut(), &upstream);

            // A lost host never answers on a connection that is already open.
            let sent = tokio::select! {
                sent = self.send_to_any(request, slice::from_ref(&upstream), delivery) => Some(sent),
                () = failover.moved_from(upstream.address.ip()), if repeatable.is_some() => None,
            };

            let has_time = Instant::now() < deadline;
            // `sent` is `None` if another host has become the leader meanwhile.
            request = match (sent, &repeatable) {
                (None, Some(repeatable)) => repeatable.request(),
                (Some(Ok(answer)), Some(repeatable)) if has_time && failover.is_retried(&answer) => {
                    repeatable.request()
                }
                (Some(Err(Failure { request: Some(request), .. })), _) if has_time => request,
                (Some(sent), _) => return sent.map_err(|failure| failure.error),
                (None, None) => return Err(ProxyError::NoUpstream),
            };
            sleep(RETRY_PAUSE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

    use coordination::HostPort;
    use serving::responses::text;
    use tokio::net::TcpListener;

    use super::*;
    use crate::proxy::ProxySettings;
    use crate::test_servers::{send, start_server, upstream};

    fn leader_at(address: SocketAddr) -> Leader {
        HostPort { host: address.ip().to_string(), port: address.port() }.into()
    }

    fn start_proxy(first: SocketAddr, failover: Failover) -> SocketAddr {
        let proxy = ReverseProxy::new(ProxySettings::default());
        start_server(move |mut request, connection| {
            request.extensions_mut().insert(failover.clone());
            let proxy = proxy.clone();
            async move {
                let client = proxy.client(&connection, request.headers());
                proxy.forward(Box::new(request), &[upstream(first)], &connection, &client).await
            }
        })
    }

    #[tokio::test]
    async fn read_request_survives_leader_failover() {
        let statuses = [StatusCode::SERVICE_UNAVAILABLE, StatusCode::GATEWAY_TIMEOUT, StatusCode::OK];
        let requests = Arc::new(AtomicUsize::new(0));
        let next = start_server(move |_, _| {
            let status = statuses[requests.fetch_add(1, Ordering::Relaxed).min(2)];
            async move { text(status, "next") }
        });
        let silent = TcpListener::bind(("127.0.0.2", next.port())).await.unwrap();
        let lost = silent.local_addr().unwrap();
        let (election, leader) = watch::channel(Some(leader_at(lost)));
        let proxy = start_proxy(lost, Failover { leader, retries_unavailable: true });
        let fail_over = async {
            let connection = silent.accept().await.unwrap();
            election.send_replace(Some(leader_at(next)));
            connection
        };
        let (response, _connection) = tokio::join!(send(proxy, &["GET / HTTP/1.1"], ""), fail_over);
        assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
    }

    #[tokio::test]
    async fn delivered_write_request_is_not_retried() {
        let has_answered = Arc::new(AtomicBool::new(false));
        let server = start_server(move |_, _| {
            let is_repeated = has_answered.swap(true, Ordering::Relaxed);
            async move { text(if is_repeated { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, "") }
        });
        let (_election, leader) = watch::channel(Some(leader_at(server)));
        let proxy = start_proxy(server, Failover { leader, retries_unavailable: true });
        let response = send(proxy, &["DELETE / HTTP/1.1"], "").await;
        assert!(response.starts_with("HTTP/1.1 503 "), "{response}");
    }
}
