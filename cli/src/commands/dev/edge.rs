//! Starts the name server, the gateway and the ZooKeeper server of `tepui dev`.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;

use anyhow::Context as _;
use coordination::HostPort;
use dns::NameServer;
use ensemble::Ensemble;
use gateway::Gateway;
use model::flags::FlagValues;
use sdk::http::HttpClient;

use super::ports::{Port, StartError, start_on_pair};
use crate::console;
use crate::context::CommandError;
use crate::flags::Flags;

const DNS_PORT: u16 = 8053;
const DNS_HTTP_PORT: u16 = 8123;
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
    flags: &Flags,
    work: &Path,
    leader: &HostPort,
) -> Result<(NameServer, DnsAddresses), CommandError> {
    let names = [("dns_port", DNS_PORT), ("dns_http_port", DNS_HTTP_PORT)];
    start_on_pair(flags, work, names, |[own, http]| {
        let mut values = FlagValues::default();
        values.set("master", leader.to_string());
        values.set("port", own.to_string());
        values.set("http_port", http.to_string());
        let server = NameServer::start(dns::Config::from_flags(&values, HttpClient::new())?);
        let server = server.map_err(|error| {
            let index = usize::from(!matches!(error, dns::DnsError::Listen { .. }));
            StartError::new(error, index)
        })?;
        let local = |port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let queries = server.address().unwrap_or(local(own));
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
pub fn start_gateway(flags: &Flags, work: &Path, servers: &Servers<'_>) -> Result<Gateway, CommandError> {
    let names = [("gateway_port", GATEWAY_PORT), ("ingress_port", INGRESS_PORT)];
    start_on_pair(flags, work, names, |[own, ingress]| {
        let mut values = FlagValues::defaults(gateway::FLAGS);
        let mut set = |name: &str, value: &dyn ToString| values.set(name, value.to_string());
        set("master", servers.master);
        set("marathon", &servers.marathon);
        set("chronos", &servers.chronos);
        set("http_port", &own);
        set("ingress_http_port", &ingress);
        set("ingress_drain_timeout", &"2secs");
        set("ingress_address", &Ipv4Addr::LOCALHOST);
        // Port 0 means that any port was wanted, and the name server doesn't say which it has.
        let others = [("dns", Some(servers.dns)), ("ensemble", servers.ensemble)];
        for (name, address) in others {
            if let Some(address) = address.filter(|address| address.port() > 0) {
                set(name, &address);
            }
        }
        if let Some(cluster) = flags.values.text("cluster") {
            set("cluster", &cluster);
        }
        let mut config = gateway::Config::from_flags(&values, HttpClient::new())?;
        if let Some(host) = servers.host {
            config.serve_containers_at(host.into());
        }
        let started = Gateway::start(console::with_gateway_console(config, &values)?);
        started.map_err(|error| {
            let index = usize::from(matches!(error, gateway::GatewayError::Ingress(_)));
            StartError::new(error, index)
        })
    })
}

/// Starts an ensemble of one ZooKeeper server, if ZooKeeper is installed. The server needs some seconds, for which nothing
/// waits. The cluster itself doesn't use it, so a failure is only a warning.
pub fn start_ensemble(flags: &Flags, work: &Path) -> Result<Option<Ensemble>, CommandError> {
    if !flags.values.bool("ensemble")? || !ensemble::is_installed() {
        return Ok(None);
    }
    let port =
        Port { flag: "ensemble_port", file: "ensemble_port", default: ZOOKEEPER_PORT, is_fixed: false };
    let candidates = port.candidates(flags, work)?;
    // ZooKeeper can't choose one itself.
    let is_free = |port: &&u16| TcpListener::bind((Ipv4Addr::LOCALHOST, **port)).is_ok();
    let started = candidates.iter().find(is_free).context("its port is in use").and_then(|free| {
        let mut values = FlagValues::defaults(ensemble::FLAGS);
        values.set("client_port", free.to_string());
        values.set("http_port", "0");
        values.set("data_dir", work.join("ensemble").to_string_lossy());
        values.set("heap_size", HEAP_SIZE);
        values.set("zookeeper_log_level", "warn");
        let started = Ensemble::start(ensemble::Config::from_flags(&values)?)?;
        port.save(work, *free);
        Ok(started)
    });
    Ok(started.inspect_err(|error| tracing::warn!("there is no ZooKeeper server: {error:#}")).ok())
}
