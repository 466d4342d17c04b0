//! Client for the HTTP API of an agent. Requests go through the leading master, because the agent may be on a network
//! that this host can't reach. The user's credentials are never sent to an agent.

use std::fmt;
use std::time::Duration;

use coordination::{HostPort, Leader, LeaderDetector as _, Standalone};
use http::StatusCode;
use http::header::ACCEPT;
use http_client::streaming::StreamingResponse;
use http_client::{HttpClient, HttpError, HttpRequest, HttpResponse};
use hyper::body::Bytes;
use model::error_chain;
use tokio::sync::{mpsc, watch};
use wire::media::{self, ContentType, FROM_AGENT};
use wire::v1::agent::Call;

use super::{Response, escape, parse};
use crate::error::{Error, Result};
use crate::reads::send_with_retry;

/// Timeout for the master to find out whether it reaches an agent. The master waits 10 s for the agent itself.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone, Debug)]
pub struct AgentClient {
    http: HttpClient,
    leader: watch::Receiver<Option<Leader>>,
    id: String,
    /// The agent's own address. It gets requests, without credentials, if no master forwards them: none leads, or it
    /// is one of Mesos. A service never uses it for a user, who may not reach it themselves.
    address: HostPort,
}

impl AgentClient {
    /// A client that sends requests through the master that leads at the time.
    pub fn new(
        http: HttpClient,
        leader: watch::Receiver<Option<Leader>>,
        id: &str,
        address: HostPort,
    ) -> AgentClient {
        AgentClient { http, leader, id: id.to_owned(), address }
    }

    /// A client that sends requests through the master at a fixed address.
    pub fn of_master(http: HttpClient, master: HostPort, id: &str, address: HostPort) -> AgentClient {
        AgentClient::new(http, Standalone::at(master).leader(), id, address)
    }

    /// The master through which requests go.
    pub fn master(&self) -> Option<HostPort> {
        self.leader.borrow().as_ref().map(|leader| leader.address.clone())
    }

    /// Prefix of the agent's paths at the master.
    fn path_at_master(&self) -> String {
        format!("/agent/{}", escape(&self.id))
    }

    /// Sends a request and reads the whole response. If the master doesn't forward it, tries the agent directly.
    pub async fn send(&self, request: &HttpRequest) -> Result<HttpResponse> {
        let Some(master) = self.master() else {
            return Ok(self.direct_route(None)?.http.forward(&self.address, request).await?);
        };
        let answer =
            send_with_retry(&self.http, &master, &with_prefix(&self.path_at_master(), request)).await;
        // The master has forwarded the request, so this is the agent's own response, whatever its status.
        if answer.as_ref().is_ok_and(|reply| !is_from_master(reply)) {
            return Ok(answer?);
        }
        if !self.http.is_delegated() {
            match self.http.forward(&self.address, request).await {
                Ok(reply) if reply.status != StatusCode::UNAUTHORIZED => return Ok(reply),
                _ => {}
            }
        }
        // The master's response explains more than the agent's.
        Err(answer.map_or_else(Into::into, |reply| Error::refused(&reply, refusal(&reply))))
    }

    pub async fn get<T: Response>(&self, path: &str) -> Result<T> {
        let reply = self.send(&HttpRequest::get(path)).await?;
        if !reply.status.is_success() {
            let message = format!("{path} at agent {self}: {} {}", reply.status, reply.message());
            return Err(Error::refused(&reply, message));
        }
        parse(&reply.body).map_err(|why| Error::unexpected(format_args!("{path} at agent {self}"), why))
    }

    /// Sends a request and returns its response as soon as the headers have arrived.
    pub async fn open(&self, request: &HttpRequest) -> Result<StreamingResponse> {
        let route = self.find_route().await?;
        let response = route.http.open(&route.to, &with_prefix(&route.path, request)).await;
        route.with_refusal(response)
    }

    /// Like [`AgentClient::open`], with a request body that ends when the sender of `pieces` is dropped.
    pub async fn upload(
        &self,
        request: &HttpRequest,
        pieces: mpsc::Receiver<Bytes>,
    ) -> Result<StreamingResponse> {
        let route = self.find_route().await?;
        let response = route.http.upload(&route.to, &with_prefix(&route.path, request), pieces).await;
        route.with_refusal(response)
    }

    /// `refusal` is why the master doesn't forward requests.
    fn direct_route(&self, refusal: Option<String>) -> Result<Route> {
        if self.http.is_delegated() {
            let why = refusal.unwrap_or_else(|| "no master leads".to_owned());
            return Err(Error::NotForwarded { why, source: None });
        }
        Ok(Route { http: self.http.without_login(), to: self.address.clone(), path: String::new(), refusal })
    }

    /// Checks with a harmless request whether the master forwards requests, because the requests that follow can't be
    /// repeated.
    async fn find_route(&self) -> Result<Route> {
        let Some(master) = self.master() else { return self.direct_route(None) };
        let path = self.path_at_master();
        let health = HttpRequest { timeout: ROUTE_TIMEOUT, ..HttpRequest::get(format!("{path}/health")) };
        match send_with_retry(&self.http, &master, &health).await {
            Ok(reply) if reply.headers.contains_key(FROM_AGENT) => {
                Ok(Route { http: self.http.clone(), to: reply.from, path, refusal: None })
            }
            Ok(reply) => self.direct_route(Some(refusal(&reply))),
            Err(error) => self.direct_route(Some(error_chain(&error))),
        }
    }
}

impl fmt::Display for AgentClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.address)
    }
}

/// Route to an agent: through the master or directly.
struct Route {
    http: HttpClient,
    to: HostPort,
    /// Prefix of the agent's paths on this route.
    path: String,
    /// Why the master doesn't forward requests.
    refusal: Option<String>,
}

impl Route {
    /// Reports the master's refusal if the agent can't be reached directly either, because it explains more.
    fn with_refusal(self, response: Result<StreamingResponse, HttpError>) -> Result<StreamingResponse> {
        match (response, self.refusal) {
            (Ok(response), Some(why)) if response.status == StatusCode::UNAUTHORIZED => {
                Err(Error::NotForwarded { why, source: None })
            }
            (Err(error), Some(why)) => Err(Error::NotForwarded { why, source: Some(error.into()) }),
            (response, _) => Ok(response?),
        }
    }
}

/// A request with a call of the operator API.
pub fn call_request(path: &str, call: &Call) -> HttpRequest {
    let body = media::encode_message(ContentType::Protobuf, call);
    HttpRequest::post(path, media::PROTOBUF, body).header(ACCEPT, media::PROTOBUF)
}

fn with_prefix(prefix: &str, request: &HttpRequest) -> HttpRequest {
    HttpRequest { path: format!("{prefix}{}", request.path), ..request.clone() }
}

/// The error message of a master that doesn't forward requests.
fn refusal(reply: &HttpResponse) -> String {
    format!("{}: {} {}", reply.from, reply.status, reply.message())
}

/// Whether the master answered instead of forwarding the request. Mesos has no such route.
fn is_from_master(reply: &HttpResponse) -> bool {
    !reply.status.is_success() && !reply.headers.contains_key(FROM_AGENT)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    /// A server that sends the same response to each request, and the first lines of the requests that it received.
    async fn server(response: &'static str) -> (HostPort, mpsc::UnboundedReceiver<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (sender, requests) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            'next: while let Ok((mut stream, _)) = listener.accept().await {
                let mut head = Vec::new();
                while !head.ends_with(b"\r\n\r\n") {
                    let Ok(byte) = stream.read_u8().await else { continue 'next };
                    head.push(byte);
                }
                let line = String::from_utf8_lossy(&head).lines().next().unwrap().to_owned();
                sender.send(line).unwrap();
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        });
        (HostPort { host: "127.0.0.1".to_owned(), port }, requests)
    }

    #[tokio::test]
    async fn agent_streams_are_proxied_by_the_master_if_supported() {
        let passed =
            "HTTP/1.1 200 OK\r\nTepui-Agent: S 1\r\nContent-Length: 2\r\nConnection: close\r\n\r\nhi";
        let mesos = "HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
        let direct = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nhi";
        for (master, expected) in [(passed, [2, 0]), (mesos, [1, 1])] {
            let ((master, mut master_requests), (agent, mut agent_requests)) =
                (server(master).await, server(direct).await);
            let client = AgentClient::of_master(HttpClient::new(), master, "S 1", agent);
            let response = client.open(&HttpRequest::get("/api/v1?a=b")).await.unwrap();
            assert_eq!(response.into_whole(10).await.unwrap().body, "hi");
            let mut lines = [Vec::new(), Vec::new()];
            for (lines, requests) in lines.iter_mut().zip([&mut master_requests, &mut agent_requests]) {
                while let Ok(line) = requests.try_recv() {
                    lines.push(line);
                }
            }
            assert_eq!([lines[0].len(), lines[1].len()], expected, "{lines:?}");
            assert_eq!(lines[0][0], "GET /agent/S%201/health HTTP/1.1");
            let last = lines.iter().flatten().last().unwrap();
            let path = if expected[1] == 0 { "/agent/S%201/api/v1?a=b" } else { "/api/v1?a=b" };
            assert_eq!(*last, format!("GET {path} HTTP/1.1"));
        }
    }

    #[tokio::test]
    async fn a_service_reaches_agents_for_its_user_only_through_the_master() {
        let refusal = "HTTP/1.1 403 Forbidden\r\nContent-Length: 4\r\nConnection: close\r\n\r\nwhy?";
        let (master, _master_requests) = server(refusal).await;
        let (agent, mut agent_requests) = server("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await;
        let client =
            AgentClient::of_master(HttpClient::new().on_behalf_of(Default::default()), master, "S1", agent);

        let request = HttpRequest::get("/state");
        assert!(client.send(&request).await.unwrap_err().to_string().contains("why?"));
        assert!(client.open(&request).await.unwrap_err().to_string().contains("why?"));
        assert!(agent_requests.try_recv().is_err());
    }

    #[tokio::test]
    async fn unreachable_agent_error_includes_the_masters_reason() {
        let refusal = "HTTP/1.1 403 Forbidden\r\nContent-Length: 4\r\nConnection: close\r\n\r\nwhy?";
        let (master, _master_requests) = server(refusal).await;
        let login = "HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
        let (agent, _agent_requests) = server(login).await;
        // The listener is closed at once, so the port refuses connections.
        let port = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().port();
        let closed = HostPort { host: "127.0.0.1".to_owned(), port };
        for (agent, is_away) in [(agent, false), (closed, true)] {
            let client = AgentClient::of_master(HttpClient::new(), master.clone(), "S1", agent);
            let error = client.open(&HttpRequest::get("/api/v1")).await.unwrap_err();
            assert!(error.to_string().contains("why?"), "{error:#}");
            // An error of the connection is temporary.
            assert_eq!(error.is_temporary(), is_away);
            let error = client.send(&HttpRequest::get("/state")).await.unwrap_err();
            assert!(error.to_string().contains("why?"), "{error:#}");
        }
    }
}
