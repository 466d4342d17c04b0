//! Starts the name server, the gateway and the ZooKeeper server of `tepui dev`.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;

use anyhow::Context as _;
use command_line::invocation::CommandError;
use coordination::HostPort;
use dns::NameServer;
use ensemble::Ensemble;
use gateway::Gateway;
use sdk::http::HttpClient;

use super::DevFlags;
use super::ports::{Port, StartError, start_on_pair};
use crate::commands::composition::DNS_HTTP_PORT;
use crate::console;

const DNS_PORT: u16 = 8053;
const GATEWAY_PORT: u16 = 8000;
const INGRESS_PORT: u16 = 8081;
const ZOOKEEPER_PORT: u16 = 2181;

/// Memory for the data of ZooKeeper, which nothing uses but the user's own experiments.
const HEAP_SIZE: &str = "128MB";

/// Addresses of a name server: for queries, and of its HTTP API.
#[derive(Clone, Copy, Debug)]
pub struct DnsAddresses {
    pub queries: SocketAddr,
    pub http: SocketAddr,
}

/// Starts the name server.
pub fn start_dns(
    flags: &DevFlags,
    work: &Path,
    leader: &HostPort,
) -> Result<(NameServer, DnsAddresses), CommandError> {
    let ports = [(&flags.dns_port, DNS_PORT), (&flags.dns_http_port, DNS_HTTP_PORT)];
    start_on_pair(work, ports, |[port, http]| {
        let mut own = dns::Flags::default();
        own.master.set(leader);
        own.port.set(port);
        own.http_port.set(http);
        let server = NameServer::start(dns::Config::from_flags(&own, HttpClient::new())?);
        let server = server.map_err(|error| {
            let index = usize::from(!matches!(error, dns::DnsError::Listen { .. }));
            StartError::new(error, index)
        })?;
        let local = |port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let queries = server.address().unwrap_or(local(port));
        Ok((server, DnsAddresses { queries, http: local(http) }))
    })
}

/// Addresses of the servers behind the gateway.
pub struct Servers<'a> {
    pub master: &'a HostPort,
    pub marathon: SocketAddr,
    pub chronos: SocketAddr,
    /// HTTP API of the name server.
    pub dns: SocketAddr,
    /// HTTP API of the ZooKeeper server.
    pub ensemble: Option<SocketAddr>,
    /// An address of this host that containers reach.
    pub host: Option<Ipv4Addr>,
}

/// Starts the gateway with an ingress port.
pub fn start_gateway(flags: &DevFlags, work: &Path, servers: &Servers<'_>) -> Result<Gateway, CommandError> {
    let ports = [(&flags.gateway_port, GATEWAY_PORT), (&flags.ingress_port, INGRESS_PORT)];
    start_on_pair(work, ports, |[port, ingress]| {
        let mut own = gateway::Flags::default();
        own.master.set(servers.master);
        own.marathon.set(servers.marathon);
        own.chronos.set(servers.chronos);
        own.http_port.set(port);
        own.ingress.ingress_http_port.set(ingress);
        own.ingress.ingress_drain_timeout.set("2secs");
        own.ingress.ingress_address.set(Ipv4Addr::LOCALHOST);
        // Port 0 means that any port was wanted, and the name server doesn't say which it has.
        let others = [(&mut own.dns, Some(servers.dns)), (&mut own.ensemble, servers.ensemble)];
        for (flag, address) in others {
            if let Some(address) = address.filter(|address| address.port() > 0) {
                flag.set(address);
            }
        }
        own.cluster.set_from(&flags.cluster);
        let mut config = gateway::Config::from_flags(&own, HttpClient::new())?;
        if let Some(host) = servers.host {
            config.serve_containers_at(host.into());
        }
        let started = Gateway::start(console::with_gateway_console(config, &own)?);
        started.map_err(|error| {
            let index = usize::from(matches!(error, gateway::GatewayError::Ingress(_)));
            StartError::new(error, index)
        })
    })
}

/// Starts an ensemble of one ZooKeeper server, if ZooKeeper is installed. The server needs some seconds, for which nothing
/// waits. The cluster itself doesn't use it, so a failure is only a warning.
pub fn start_ensemble(flags: &DevFlags, work: &Path) -> Result<Option<Ensemble>, CommandError> {
    if !flags.ensemble.get()? || !ensemble::is_installed() {
        return Ok(None);
    }
    let port =
        Port { flag: &flags.ensemble_port, file: "ensemble_port", default: ZOOKEEPER_PORT, is_fixed: false };
    let candidates = port.candidates(work)?;
    // ZooKeeper can't choose one itself.
    let is_free = |port: &&u16| TcpListener::bind((Ipv4Addr::LOCALHOST, **port)).is_ok();
    let started = candidates.iter().find(is_free).context("its port is in use").and_then(|free| {
        let mut own = ensemble::Flags::default();
        own.client_port.set(free);
        own.http_port.set("0");
        own.data_dir.set(work.join("ensemble").to_string_lossy());
        own.heap_size.set(HEAP_SIZE);
        own.zookeeper_log_level.set("warn");
        let started = Ensemble::start(ensemble::Config::from_flags(&own)?)?;
        port.save(work, *free);
        Ok(started)
    });
    Ok(started.inspect_err(|error| tracing::warn!("there is no ZooKeeper server: {error:#}")).ok())
}
