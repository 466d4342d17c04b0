//! Starts the name server, the gateway and the ZooKeeper server of `tepui dev`.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;

use anyhow::Context as _;
use command_line::invocation::CommandError;
use coordination::HostPort;
use dns::NameServer;
use sdk::http::HttpClient;

use super::DevFlags;
use super::ports::{Port, start_on_free};
use crate::console;
use crate::process::{Config, DnsPart, Running};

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
pub async fn start_dns(
    running: &mut Running,
    flags: &DevFlags,
    work: &Path,
    leader: &HostPort,
) -> Result<DnsAddresses, CommandError> {
    let ports = [Port::new(&flags.dns_port, DNS_PORT), Port::new(&flags.dns_http_port, DNS_HTTP_PORT)];
    let [port, http] = start_on_free(running, work, ports, |[port, http]| {
        let mut dns_flags = dns::Flags::default();
        dns_flags.master.set(leader);
        dns_flags.port.set(port);
        dns_flags.http_port.set(http);
        let config = dns::Config::from_flags(&dns_flags, HttpClient::new())?;
        Ok(Config { dns: Some(DnsPart { config, master: None }), ..Config::default() })
    })
    .await?;
    let local = |port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let queries = running.dns.as_ref().and_then(NameServer::address).unwrap_or(local(port));
    Ok(DnsAddresses { queries, http: local(http) })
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
pub async fn start_gateway(
    running: &mut Running,
    flags: &DevFlags,
    work: &Path,
    servers: &Servers<'_>,
) -> Result<(), CommandError> {
    // The file keeps the flag's former name, so that existing work directories keep their port.
    let ingress = Port { file: "visitors_port", ..Port::new(&flags.ingress_port, INGRESS_PORT) };
    let ports = [Port::new(&flags.gateway_port, GATEWAY_PORT), ingress];

    start_on_free(running, work, ports, |[port, ingress]| {
        let mut gateway_flags = gateway::Flags::default();
        gateway_flags.master.set(servers.master);
        gateway_flags.marathon.set(servers.marathon);
        gateway_flags.chronos.set(servers.chronos);
        gateway_flags.http_port.set(port);
        gateway_flags.ingress.ingress_http_port.set(ingress);
        gateway_flags.ingress.ingress_drain_timeout.set("2secs");
        gateway_flags.ingress.ingress_wait.set(crate::settings::defaults::INGRESS_WAIT);
        gateway_flags.ingress.ingress_address.set(Ipv4Addr::LOCALHOST);

        // Port 0 means that any port was wanted, and the name server doesn't say which it has.
        let upstreams =
            [(&mut gateway_flags.dns, Some(servers.dns)), (&mut gateway_flags.ensemble, servers.ensemble)];
        for (flag, address) in upstreams {
            if let Some(address) = address.filter(|address| address.port() > 0) {
                flag.set(address);
            }
        }
        gateway_flags.cluster.set_from(&flags.cluster);

        let mut config = gateway::Config::from_flags(&gateway_flags, HttpClient::new())?;
        if let Some(host) = servers.host {
            config.serve_containers_at(host.into());
        }
        Ok(Config {
            gateway: Some(console::with_gateway_console(config, &gateway_flags)?),
            ..Config::default()
        })
    })
    .await
    .map(drop)
}

/// Starts an ensemble of one ZooKeeper server, if ZooKeeper is installed. The server needs some seconds, for which nothing
/// waits. The cluster itself doesn't use it, so a failure is only a warning.
pub async fn start_ensemble(flags: &DevFlags, work: &Path) -> Result<Running, CommandError> {
    let mut running = Running::default();
    if !flags.ensemble.get()? || !ensemble::is_installed() {
        return Ok(running);
    }

    let port =
        Port { flag: &flags.ensemble_port, file: "ensemble_port", default: ZOOKEEPER_PORT, is_fixed: false };
    let candidates = port.candidates(work)?;
    // ZooKeeper can't choose a free port itself.
    let is_free = |port: &&u16| TcpListener::bind((Ipv4Addr::LOCALHOST, **port)).is_ok();

    let start = async {
        let free = candidates.iter().find(is_free).context("its port is in use")?;
        let mut ensemble_flags = ensemble::Flags::default();
        ensemble_flags.client_port.set(free);
        ensemble_flags.http_port.set("0");
        ensemble_flags.data_dir.set(work.join("ensemble").to_string_lossy());
        ensemble_flags.heap_size.set(HEAP_SIZE);
        ensemble_flags.zookeeper_log_level.set("warn");

        let ensemble = Some(ensemble::Config::from_flags(&ensemble_flags)?);
        running.start(Box::new(Config { ensemble, ..Config::default() })).await?;
        port.save(work, *free);
        anyhow::Ok(())
    };

    if let Err(error) = Box::pin(start).await {
        tracing::warn!("there is no ZooKeeper server: {error:#}");
    }
    Ok(running)
}
