//! The servers in a container's network namespace: whether they listen, and connections to them for port forwarding.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use model::overview::{ContainerNetwork, NetworkTest};
use runtime::NetworkNamespace;

use super::probe::Finding;
use super::proc_net::Listeners;
use super::{Target, is_on_host_network};
use crate::error::{Context as _, Error};
use crate::manager::NetworkManager;
use crate::ports::{PortMapping, Protocol};

/// Timeout of a connection, which passes only if the server's backlog is full.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

impl NetworkManager {
    /// Tests whether servers listen on these TCP ports of a running container. It sends no packets.
    pub async fn check_listeners(&self, target: Target, ports: Vec<u16>) -> Result<ContainerNetwork, Error> {
        let _permit = self.0.diagnoses.acquire().await.expect("the semaphore is never closed");
        let (interfaces, _) = self.interfaces(&target.owner).await;
        let addresses: Vec<IpAddr> =
            interfaces.into_iter().flat_map(|interface| interface.addresses).collect();
        let is_local_agent = target.agent.is_some_and(|agent| agent.ip().is_loopback());
        let check = move |on_host_network: bool| -> Vec<NetworkTest> {
            let listeners = Listeners::read();
            let test = |port: u16| {
                let mapping = PortMapping { protocol: Protocol::Tcp, host_port: port, container_port: port };
                let outcome = if on_host_network {
                    listeners.check_on_host(port, is_local_agent)
                } else {
                    listeners.check(&mapping, &addresses)
                };
                Finding::new("port", format!("{port}/tcp"), outcome).into_answer(&[])
            };
            ports.into_iter().map(test).collect()
        };
        let tests = self.in_network(&target, check).await?.context("The network can't be tested")?;
        Ok(ContainerNetwork { tests, ..ContainerNetwork::default() })
    }

    /// Connects to a TCP port of a running container from within its network, so the server may listen on any of its
    /// addresses, including the loopback one. The inner error is that of the connection.
    pub async fn connect_to_port(&self, target: Target, port: u16) -> Result<io::Result<TcpStream>, Error> {
        let connect = move |_| {
            let connect_to = |address: IpAddr| {
                TcpStream::connect_timeout(&SocketAddr::new(address, port), CONNECT_TIMEOUT)
            };
            // Try 127.0.0.1 first. If that refuses, look up the address on which the server listens.
            connect_to(Ipv4Addr::LOCALHOST.into()).or_else(|error| match error.kind() {
                io::ErrorKind::ConnectionRefused => {
                    connect_to(Listeners::read().address_of(port).ok_or(error)?)
                }
                _ => Err(error),
            })
        };
        self.in_network(&target, connect).await?.context("The container's network can't be entered")
    }

    /// Calls a function in the network namespace of a container, and tells it whether that is the host's.
    async fn in_network<T: Send + 'static>(
        &self,
        target: &Target,
        act: impl FnOnce(bool) -> T + Send + 'static,
    ) -> Result<io::Result<T>, Error> {
        let pid = target.pid;
        let namespace: Option<NetworkNamespace> = self.namespace(&target.owner).await;
        self.blocking(move |_| {
            if is_on_host_network(pid)? {
                Ok(act(true))
            } else {
                namespace.ok_or_else(super::not_running)?.run(|| act(false))
            }
        })
        .await
    }
}
