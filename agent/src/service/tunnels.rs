//! Serves the agent's HTTP API to clients that can reach only the master. For each client the master requests a tunnel,
//! which the agent opens. All tunnels are streams of one HTTP/2 connection.
//! That connection is separate from the link, so a slow reader never delays the link.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::BytesMut;
use http::header::{HeaderValue, RETRY_AFTER};
use http::{Response, StatusCode};
use security::access::TokenScope;
use security::{Caller, ClientRights};
use serving::body::Body;
use serving::responses::text;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::{OnceCell, Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::{Channel, Error};
use wire::link::agent_tunnel_client::AgentTunnelClient;
use wire::link::{MAX_PIECE, OpenTunnel, Piece};

use crate::api::Api;

/// Maximum number of concurrent tunnels. With `MAX_REFUSALS` it equals the master's limit of streams per connection.
const MAX_TUNNELS: usize = 128;
/// Maximum number of additional tunnels, whose clients get an error because of the limit.
const MAX_REFUSALS: usize = 16;
/// Timeout for the connection of a tunnel. The master gives up earlier.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(15);
/// Flow-control window of a tunnel, for the data of requests.
const WINDOW_SIZE: u32 = 512 << 10;
/// Flow-control windows of a tunnel and of the connection. The connection's has room for all tunnels, so that a request
/// whose data isn't read doesn't block the others.
pub(crate) const WINDOW_SIZES: [u32; 2] = [WINDOW_SIZE, (MAX_TUNNELS + MAX_REFUSALS) as u32 * WINDOW_SIZE];
/// Placeholder for the client's address, which the master doesn't send.
const UNKNOWN_PEER: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// Opens tunnels and serves their clients. Clones share the limits.
#[derive(Clone)]
pub(crate) struct Tunnels {
    api: Arc<Api>,
    free: Arc<Semaphore>,
    refusals: Arc<Semaphore>,
}

/// The connection for the tunnels of one link, opened for the first tunnel and closed after the last. It is separate
/// from the link's, so that large responses don't delay messages to the master.
#[derive(Default)]
pub(crate) struct TunnelConnection(Weak<OnceCell<Channel>>);

impl TunnelConnection {
    fn for_tunnel(&mut self) -> Arc<OnceCell<Channel>> {
        let connection = self.0.upgrade().unwrap_or_default();
        self.0 = Arc::downgrade(&connection);
        connection
    }
}

impl Tunnels {
    pub(crate) fn new(api: Arc<Api>) -> Tunnels {
        let [free, refusals] = [MAX_TUNNELS, MAX_REFUSALS].map(|limit| Arc::new(Semaphore::new(limit)));
        Tunnels { api, free, refusals }
    }

    /// Applies the grants that the master has sent, before any later tunnel is opened. Returns the agent's copy
    /// if that is newer, to be sent back.
    pub(crate) fn set_grants(&self, grants: &wire::link::Grants) -> Option<wire::link::Grants> {
        self.api.policy().set_master_acls(&grants.acls);
        let newer = self.api.policy().set_grants(&grants.json)?;
        Some(wire::link::Grants { json: newer.to_json().into(), ..Default::default() })
    }

    /// Opens a tunnel. `connecting` opens a connection to the master, if there is none yet.
    pub(crate) fn open(
        &self,
        request: OpenTunnel,
        connection: &mut TunnelConnection,
        connecting: impl Future<Output = Result<Channel, Error>> + Send + 'static,
    ) {
        // Above the limit, a few more tunnels are opened without an API, only to tell their clients why they are refused.
        let (api, permit) = match self.free.clone().try_acquire_owned() {
            Ok(permit) => (Some(self.api.clone()), permit),
            Err(_) => {
                tracing::warn!(
                    "{MAX_TUNNELS} clients use this agent through the master; another one was refused"
                );
                // The client then waits for the master's timeout.
                let Ok(permit) = self.refusals.clone().try_acquire_owned() else { return };
                (None, permit)
            }
        };

        let connection = connection.for_tunnel();
        background::spawn(async move {
            let _permit = permit;
            let opening = connection.get_or_try_init(|| connecting);
            match tokio::time::timeout(CONNECTION_TIMEOUT, opening).await {
                Ok(Ok(channel)) => serve_tunnel(api, request, channel.clone()).await,
                Ok(Err(error)) => {
                    tracing::warn!("can't open a tunnel to the master: {}", model::error_chain(&error));
                }
                // Another tunnel was opening the connection, and logs the error.
                Err(_) => {}
            }
        });
    }
}

/// Serves the requests of a client until the master closes the tunnel. Without `api`, each gets a 503.
async fn serve_tunnel(api: Option<Arc<Api>>, request: OpenTunnel, channel: Channel) {
    let principal = Some(request.principal).filter(|principal| !principal.is_empty());
    let rights = ClientRights {
        authenticated: request.authenticated,
        may_write: request.may_write,
        caller: Caller {
            principal,
            address: model::client_address(&request.client),
            forwarded_client: request.forwarded_client.parse().ok(),
            name: request.client,
            scope: TokenScope::decode(&request.token_scope),
        },
    };

    let (pieces, outgoing) = mpsc::channel(1);
    // The channel has space for the first message.
    let _ = pieces.try_send(Piece { data: request.token });
    let mut client = AgentTunnelClient::new(channel).max_decoding_message_size(2 * MAX_PIECE);
    let incoming = match client.open(ReceiverStream::new(outgoing)).await {
        Ok(response) => response.into_inner(),
        Err(status) => return tracing::debug!(%status, "the master cancelled the tunnel request"),
    };

    let (server_end, tunnel_end) = tokio::io::duplex(MAX_PIECE);
    let (from_api, to_api) = tokio::io::split(tunnel_end);
    let handler = move |request, connection| {
        let api = api.clone();
        let rights = rights.clone();
        async move {
            match api {
                Some(api) => api.handle(request, connection, Some(rights)).await,
                None => too_many_clients(),
            }
        }
    };

    let responding = async {
        tokio::join!(
            serving::server::serve_stream(server_end, UNKNOWN_PEER, handler),
            send(from_api, pieces)
        );
    };
    let receiving = async {
        receive(incoming, to_api).await;
        // The response may continue after the end of the request.
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = responding => {}
        () = receiving => {}
    }
}

fn too_many_clients() -> Response<Body> {
    let why = format!("{MAX_TUNNELS} clients use this agent through the master already; try again later");
    let mut response = text(StatusCode::SERVICE_UNAVAILABLE, &why);
    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("10"));
    response
}

/// Forwards the API's response until either side closes the connection.
async fn send(mut from_api: ReadHalf<DuplexStream>, pieces: mpsc::Sender<Piece>) {
    loop {
        let mut data = BytesMut::with_capacity(MAX_PIECE);
        match from_api.read_buf(&mut data).await {
            Ok(read) if read > 0 => {}
            _ => return,
        }
        if pieces.send(Piece { data: data.freeze() }).await.is_err() {
            return;
        }
    }
}

/// Forwards the client's request to the API, and then closes that direction.
async fn receive(mut incoming: Streaming<Piece>, mut to_api: WriteHalf<DuplexStream>) {
    while let Ok(Some(piece)) = incoming.message().await {
        if to_api.write_all(&piece.data).await.is_err() {
            return;
        }
    }
    // Fails if the API has closed the connection before.
    let _ = to_api.shutdown().await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tunnels_share_a_connection() {
        let mut connection = TunnelConnection::default();
        let first = connection.for_tunnel();
        assert!(Arc::ptr_eq(&first, &connection.for_tunnel()));
        let closed = Arc::downgrade(&first);
        drop(first);
        assert!(closed.upgrade().is_none(), "it is closed after the last tunnel");
    }
}
