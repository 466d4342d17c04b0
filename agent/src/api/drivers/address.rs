//! The address of an executor's driver, persisted for the next agent process. A driver doesn't reconnect to a restarted
//! agent: it waits for a message.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use libmesos::{Link, Peer};
use model::ContainerId;
use serde_json::{Value, json};
use serving::address::{is_own, source_for};
use tokio::net::TcpSocket;

use crate::api::routes::PROCESS;
use crate::api::{Api, ServerInfo};
use crate::logic::RunId;
use crate::service::Paths;

/// Extension of requests that arrive at a socket in a container's own network: that container, and the socket's port.
#[derive(Clone, Debug)]
pub(crate) struct NetworkPort(pub(crate) ContainerId, pub(crate) u16);

/// A driver, and how it and the agent reach each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DriverAddress {
    pub(super) peer: Peer,
    /// The container in whose network the peer's address is; none for the host's.
    network: Option<ContainerId>,
    /// The agent's PID for this driver, as in its MESOS_SLAVE_PID. It replies to that after a restart of the agent.
    agent: String,
}

impl DriverAddress {
    /// Chooses the agent address that this driver can reach. `port` is set if it called from its container's own network.
    pub(super) fn new(peer: Peer, port: Option<NetworkPort>, about: &ServerInfo) -> DriverAddress {
        let config = &about.config;
        let agent_address = match &port {
            Some(NetworkPort(_, port)) => Some(SocketAddr::from((Ipv4Addr::LOCALHOST, *port))),
            // A driver with a foreign address can't reach the host's loopback, so it gets the host's address on its route.
            None if config.listen.ip.is_loopback() && !is_own(peer.source) => {
                source_for(peer.source).map(|gateway| SocketAddr::new(gateway, config.listen.port))
            }
            None => None,
        };
        let agent = agent_address
            .map_or_else(|| about.pid.clone(), |agent_address| format!("{PROCESS}@{agent_address}"));
        DriverAddress { peer, network: port.map(|port| port.0), agent }
    }

    pub(super) async fn connect(&self, api: &Api) -> Result<Link, String> {
        let connector = &api.drivers.connector;
        let link = match &self.network {
            None => connector.connect(&self.peer, &self.agent).await,
            Some(container) => match socket_within(api, container).await {
                Ok(socket) => connector.connect_within(socket, &self.peer, &self.agent).await,
                Err(why) => Err(why),
            },
        };
        link.map_err(|why| format!("can't connect back to the driver: {why}"))
    }

    /// Writes the record of a checkpointed run. It isn't synced, since no executor survives a crash of the host.
    pub(super) async fn save(&self, paths: &Paths, run: &RunId) -> io::Result<()> {
        let record = json!({
            "pid": self.peer.pid.to_string(),
            "source": self.peer.source,
            "is_encrypted": self.peer.is_encrypted,
            "has_own_network": self.network.is_some(),
            "agent": self.agent,
        });
        tokio::fs::write(file(paths, run), record.to_string()).await
    }

    /// Reads the record of a run; none if its executor has not registered by libmesos.
    pub(super) async fn load(paths: &Paths, run: &RunId) -> Option<DriverAddress> {
        let record: Value = serde_json::from_slice(&tokio::fs::read(file(paths, run)).await.ok()?).ok()?;
        let peer = Peer {
            pid: record["pid"].as_str()?.parse().ok()?,
            source: record["source"].as_str()?.parse().ok()?,
            is_encrypted: record["is_encrypted"].as_bool()?,
        };
        let network = record["has_own_network"].as_bool()?.then(|| run.container.clone());
        Some(DriverAddress { peer, network, agent: record["agent"].as_str()?.to_owned() })
    }
}

fn file(paths: &Paths, run: &RunId) -> PathBuf {
    paths.meta_run(run).join("libmesos.json")
}

/// Creates a socket in a container's network namespace, which has its own loopback interface.
async fn socket_within(api: &Api, container: &ContainerId) -> io::Result<TcpSocket> {
    let gone = || io::Error::other("its container has exited");
    let network = api.context.containers.network().ok_or_else(gone)?;
    let namespace = network.namespace(container).await.ok_or_else(gone)?;
    background::spawn_blocking(move || namespace.run(TcpSocket::new_v4)).await??
}
