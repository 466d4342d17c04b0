//! Tunnels to the HTTP APIs of agents, for clients that reach only this master.
//!
//! The master requests a tunnel from an agent over its link, with a random token. The agent opens the tunnel and sends
//! the token back. So agents need no port that clients can reach, and don't get the clients' credentials. A tunnel has
//! one request at a time, and serves further requests of the same client.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use bytes::BytesMut;
use futures_util::Stream;
use futures_util::stream::unfold;
use http::{Method, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use locking::lock;
use model::AgentId;
use security::access::TokenScope;
use security::{Caller, ClientRights};
use serving::server::{ConnectionHandle, RequestBody};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::oneshot;
use tonic::{Request, Response, Status, Streaming};
use wire::link::agent_tunnel_server::{AgentTunnel, AgentTunnelServer};
use wire::link::{MAX_PIECE, OpenTunnel, Piece};

use super::handle::Handle;
use super::idle_tunnels::{IdleTunnels, TunnelSender};

const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the token of a new tunnel.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(10);
/// Additional message size for the protobuf encoding of a piece.
const PROTOBUF_OVERHEAD: usize = 1 << 10;
/// Maximum size of a page that the master itself reads.
const MAX_PAGE: usize = 16 << 20;

type Token = [u8; 16];

/// The gRPC service as a tower service.
pub type TunnelServer = AgentTunnelServer<Tunnels>;

/// Error: there is no connection to an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TunnelError {
    #[error("there is no such agent")]
    Unknown,
    #[error("the agent is not connected now; try again when it is back")]
    Away,
    #[error(
        "the agent's release doesn't work with that of the servers; `tepui status` says which to upgrade"
    )]
    Incompatible,
    #[error("the agent didn't answer within {} s", OPEN_TIMEOUT.as_secs())]
    Late,
    #[error("this master is shutting down, or is no longer the leader")]
    Stopped,
    /// The tunnel was closed during the request.
    #[error("The connection to the agent broke")]
    Broken,
}

/// Tunnels to agents. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Tunnels {
    /// Tunnels that were requested from agents, by token.
    requested: Arc<Mutex<BTreeMap<Token, oneshot::Sender<DuplexStream>>>>,
    idle: IdleTunnels,
}

/// Removes a token when the request for its tunnel ends.
struct TokenGuard<'a>(&'a Tunnels, Token);

impl Drop for TokenGuard<'_> {
    fn drop(&mut self) {
        lock(&self.0.requested).remove(&self.1);
    }
}

impl Tunnels {
    pub fn server(&self) -> TunnelServer {
        AgentTunnelServer::new(self.clone()).max_decoding_message_size(MAX_PIECE + PROTOBUF_OVERHEAD)
    }

    /// Sends a request to an agent's HTTP API, through an idle tunnel or a new one. `connection` is the client's.
    pub async fn send(
        &self,
        handle: &Handle,
        agent: AgentId,
        rights: ClientRights,
        mut request: http::Request<RequestBody>,
        connection: &ConnectionHandle,
    ) -> Result<http::Response<Incoming>, TunnelError> {
        loop {
            let idle = self.idle.take(&agent, &rights);
            let was_idle = idle.is_some();
            let mut tunnel = match idle {
                Some(tunnel) => tunnel,
                None => self.open_tunnel(handle, agent.clone(), rights.clone()).await?,
            };

            let mut error = match tunnel.try_send_request(request).await {
                Ok(response) => {
                    // An agent with too many tunnels opens further ones only to refuse requests.
                    if response.status() != StatusCode::SERVICE_UNAVAILABLE {
                        self.idle.keep(agent, rights, tunnel, connection.clone());
                    }
                    return Ok(response);
                }
                Err(error) => error,
            };

            if !was_idle {
                return Err(TunnelError::Broken);
            }
            // The agent may have closed an idle tunnel before it got the request.
            request = error.take_message().ok_or(TunnelError::Broken)?;
        }
    }

    /// Reads a page of an agent on this master's own behalf.
    pub(super) async fn get(
        &self,
        handle: &Handle,
        agent: AgentId,
        path: &str,
    ) -> Result<Bytes, TunnelError> {
        let mut sender = self.open_own(handle, agent, false).await?;
        match request_page(&mut sender, Method::GET, path, Bytes::new()).await? {
            (StatusCode::OK, body) => Ok(body),
            _ => Err(TunnelError::Broken),
        }
    }

    /// Posts to an agent on this master's own behalf.
    pub(super) async fn post(
        &self,
        handle: &Handle,
        agent: AgentId,
        path: &str,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), TunnelError> {
        let mut sender = self.open_own(handle, agent, true).await?;
        request_page(&mut sender, Method::POST, path, body).await
    }

    /// Opens a tunnel for the master's own requests. It is not kept for later ones.
    async fn open_own(
        &self,
        handle: &Handle,
        agent: AgentId,
        may_write: bool,
    ) -> Result<http1::SendRequest<Full<Bytes>>, TunnelError> {
        let rights = ClientRights { authenticated: true, may_write, caller: own_caller() };
        let stream = TokioIo::new(self.open_stream(handle, agent, rights).await?);
        let (sender, exchange) =
            http1::handshake::<_, Full<Bytes>>(stream).await.map_err(|_| TunnelError::Broken)?;
        background::spawn(exchange);
        Ok(sender)
    }

    /// Opens a tunnel to an agent's HTTP API.
    async fn open_tunnel(
        &self,
        handle: &Handle,
        agent: AgentId,
        rights: ClientRights,
    ) -> Result<TunnelSender, TunnelError> {
        let stream = self.open_stream(handle, agent, rights).await?;
        let (sender, exchange) =
            http1::handshake(TokioIo::new(stream)).await.map_err(|_| TunnelError::Broken)?;
        // The task exits with the tunnel. Requests report its errors.
        background::spawn(exchange);
        Ok(sender)
    }

    /// Asks an agent to open a tunnel with a new token, and waits until it has.
    async fn open_stream(
        &self,
        handle: &Handle,
        agent: AgentId,
        rights: ClientRights,
    ) -> Result<DuplexStream, TunnelError> {
        let mut token = Token::default();
        getrandom::fill(&mut token).map_err(|_| TunnelError::Stopped)?;
        let (opened, opening) = oneshot::channel();
        lock(&self.requested).insert(token, opened);
        let _guard = TokenGuard(self, token);

        let ClientRights { authenticated, may_write, caller } = rights;
        let request = OpenTunnel {
            token: token.to_vec().into(),
            authenticated,
            may_write,
            client: caller.name,
            principal: caller.principal.unwrap_or_default(),
            token_scope: TokenScope::encode(caller.scope.as_deref()),
            forwarded_client: caller.forwarded_client.map(|address| address.to_string()).unwrap_or_default(),
            ..OpenTunnel::default()
        };
        handle.open_tunnel(agent, request).await?;

        let Ok(Ok(stream)) = tokio::time::timeout(OPEN_TIMEOUT, opening).await else {
            return Err(TunnelError::Late);
        };
        Ok(stream)
    }
}

/// The master itself, as a client.
pub(super) fn own_caller() -> Caller {
    let name = security::access::SERVER_PRINCIPAL.to_owned();
    Caller { principal: Some(name.clone()), name, ..Caller::default() }
}

/// Sends one request through a tunnel, and returns the status and the whole body, of at most [`MAX_PAGE`] bytes.
async fn request_page(
    sender: &mut http1::SendRequest<Full<Bytes>>,
    method: Method,
    path: &str,
    body: Bytes,
) -> Result<(StatusCode, Bytes), TunnelError> {
    let request = http::Request::builder()
        .method(method)
        .uri(path)
        .header(http::header::HOST, "agent")
        .body(Full::new(body));
    sender.ready().await.map_err(|_| TunnelError::Broken)?;
    let response = sender.send_request(request.map_err(|_| TunnelError::Broken)?).await;
    let (head, body) = response.map_err(|_| TunnelError::Broken)?.into_parts();
    let body = Limited::new(body, MAX_PAGE).collect().await.map_err(|_| TunnelError::Broken)?;
    Ok((head.status, body.to_bytes()))
}

#[tonic::async_trait]
impl AgentTunnel for Tunnels {
    type OpenStream = Pin<Box<dyn Stream<Item = Result<Piece, Status>> + Send>>;

    async fn open(&self, request: Request<Streaming<Piece>>) -> Result<Response<Self::OpenStream>, Status> {
        let mut pieces = request.into_inner();
        let first = tokio::time::timeout(TOKEN_TIMEOUT, pieces.message())
            .await
            .map_err(|_| Status::deadline_exceeded("the tunnel did not send its token in time"))??;
        let token = first.and_then(|piece| Token::try_from(&*piece.data).ok());
        let client = token.and_then(|token| lock(&self.requested).remove(&token));
        let client = client.ok_or_else(|| {
            Status::not_found("no client requested this tunnel, or the client disconnected")
        })?;
        let (near, far) = tokio::io::duplex(MAX_PIECE);
        let (from_client, to_client) = tokio::io::split(far);
        client.send(near).map_err(|_| Status::cancelled("the client disconnected"))?;
        background::spawn(forward(pieces, to_client));
        Ok(Response::new(Box::pin(unfold(from_client, next_piece))))
    }
}

/// Forwards data from the agent to the client. Closing the tunnel closes the connection, so that the client gets an
/// error for an incomplete response.
async fn forward(mut pieces: Streaming<Piece>, mut to_client: WriteHalf<DuplexStream>) {
    while let Ok(Some(piece)) = pieces.message().await {
        if to_client.write_all(&piece.data).await.is_err() {
            return;
        }
    }
    // The client may be gone.
    let _ = to_client.shutdown().await;
}

/// Reads the next data of the client; none if it has closed the connection.
async fn next_piece(
    mut from_client: ReadHalf<DuplexStream>,
) -> Option<(Result<Piece, Status>, ReadHalf<DuplexStream>)> {
    let mut data = BytesMut::with_capacity(MAX_PIECE);
    match from_client.read_buf(&mut data).await {
        Ok(read) if read > 0 => Some((Ok(Piece { data: data.freeze() }), from_client)),
        _ => None,
    }
}
