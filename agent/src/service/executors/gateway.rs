//! Lets containers in the bridge network reach an agent that listens only on a loopback address: a second listener at
//! the network's gateway serves only `/api/v1/executor`.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use rustix::net::sockopt::set_ip_freebind;
use security::ServerTls;
use serving::server::{self, ServerLimits};
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::watch;

use crate::api::Api;

/// Length of the kernel's queue of new connections.
const BACKLOG: u32 = 128;
/// Pause after a failure to listen.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// Serves executors on this port of the gateway whenever there is one. Returns when the channel closes.
pub(crate) async fn serve_containers(
    api: Arc<Api>,
    tls: Option<ServerTls>,
    port: u16,
    mut gateway: watch::Receiver<Option<Ipv4Addr>>,
) {
    let mut has_warned = false;
    // `has_changed` fails once the channel is closed; its value doesn't matter here.
    while gateway.has_changed().is_ok() {
        let address = gateway.wait_for(Option::is_some).await.map(|address| *address);
        let Some(ip) = address.ok().flatten() else { return };
        let mut changes = gateway.clone();
        let gone = async move {
            // A closed channel also means that the gateway is gone.
            let _ = changes.wait_for(|current| *current != Some(ip)).await;
        };

        match listen(SocketAddrV4::new(ip, port)) {
            Ok(listener) => {
                let api = api.clone();
                let handler =
                    move |request, connection| api.handle_on_port(request, connection, Api::handle_executor);
                server::serve(listener, tls.clone(), ServerLimits::default(), handler, gone).await;
            }
            Err(error) => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(
                        "custom executors in containers with a network of their own can't reach this agent: can't listen on \
                         {ip}:{port}: {error}"
                    );
                }
                tokio::select! {
                    () = gone => {}
                    () = tokio::time::sleep(RETRY_INTERVAL) => {}
                }
            }
        }
    }
}

/// Listens on an address that may not exist yet: it is created with the first container.
fn listen(address: SocketAddrV4) -> io::Result<TcpListener> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    set_ip_freebind(&socket, true)?;
    socket.bind(address.into())?;
    socket.listen(BACKLOG)
}
