//! The configuration of an agent's networks.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::path::PathBuf;

use model::networks::Subnet;
use model::networks::clients::{is_private, private_ranges};
use tokio::sync::watch;

/// What the networks need to know of their agent.
#[derive(Clone, Debug)]
pub struct Config {
    pub settings: NetworkSettings,
    /// For records that last until a reboot, like the networks themselves.
    pub runtime_dir: PathBuf,
    /// For records that survive a reboot.
    pub work_dir: PathBuf,
    /// The address at which other hosts reach this one, if it is an IPv4 address.
    pub address: Option<Ipv4Addr>,
    /// The isolation of the agent's containers.
    pub isolation: runtime::Isolation,
    /// The directory of all sandboxes, which is hidden from the containers of overlay networks as from any other.
    pub sandboxes: PathBuf,
}

/// Settings of the containers' networks.
#[derive(Clone, Debug)]
pub struct NetworkSettings {
    /// Address ranges of the bridge network; each agent on a host uses a part of them.
    pub ranges: Vec<Subnet>,
    /// MTU of containers in bytes, if not that of the host's route to the outside.
    pub mtu: Option<u32>,
    /// DNS servers to which the agent forwards queries that containers send to their gateway. If empty, containers
    /// don't use the gateway.
    pub dns: ServerList,
    /// Whether `dns` are the servers of `tepui server`, which get only the queries for their zones.
    pub splits_dns: bool,
    /// The cluster service on each host of `tepui server`.
    pub servers: ServerList,
    /// The clients of internal ports besides the cluster's hosts.
    pub internal_clients: InternalClients,
    /// Whether containers reach nothing but each other and the cluster's hosts, as in a rehearsal of a restore.
    pub blocks_egress: bool,
    /// DNS settings of containers of type MESOS.
    pub dns_of_mesos: Option<Dns>,
    /// DNS settings of containers of type DOCKER.
    pub dns_of_docker: Option<Dns>,
    /// DNS settings of overlay and CNI networks.
    pub dns_of_named: Vec<NetworkDns>,
    /// UDP port of VXLAN, by which the agents connect overlay networks.
    pub vxlan_port: u16,
    /// Where the agent keeps the results of its probes.
    pub paths: crate::OverlayPaths,
    /// The hosts that this one doesn't hear through WireGuard.
    pub broken_tunnels: watch::Sender<BTreeSet<Ipv4Addr>>,
    /// Plugins and configuration of CNI networks, if there are any.
    pub cni: Option<CniSettings>,
}

impl NetworkSettings {
    /// The operator's DNS settings for containers of type DOCKER or MESOS in an overlay or CNI network. Falls back to
    /// the settings that name no network.
    pub fn dns_of(&self, is_docker: bool, network: &str) -> Option<&Dns> {
        let find = |name: Option<&str>| {
            self.dns_of_named
                .iter()
                .find(|entry| entry.is_docker == is_docker && entry.network.as_deref() == name)
        };
        find(Some(network)).or_else(|| find(None)).map(|entry| &entry.dns)
    }
}

/// Who reaches internal ports besides the cluster's hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InternalClients {
    /// The operator hasn't said. Separate gateways and schedulers may then run on hosts that the master doesn't know.
    Unknown,
    Ranges(Vec<Subnet>),
    Any,
}

impl InternalClients {
    /// The ranges that an agent with this address admits; `None` for all clients.
    pub(crate) fn ranges(&self, agent: Option<Ipv4Addr>) -> Option<Vec<Subnet>> {
        // The master knows only the IPv4 addresses of hosts.
        let agent = agent?;
        match self {
            // Whatever reaches the agent at a private address comes from one.
            InternalClients::Unknown => is_private(agent.into()).then(|| private_ranges().to_vec()),
            InternalClients::Ranges(ranges) => Some(ranges.clone()),
            InternalClients::Any => None,
        }
    }
}

/// Servers in order of preference, which may change while the agent runs. Clones share the same list.
#[derive(Clone, Debug, Default)]
pub struct ServerList(watch::Sender<Vec<SocketAddr>>);

impl ServerList {
    pub fn new(servers: Vec<SocketAddr>) -> ServerList {
        ServerList(watch::Sender::new(servers))
    }

    pub fn get(&self) -> Vec<SocketAddr> {
        self.0.borrow().clone()
    }

    /// Running containers use the new servers after the next maintenance of the network.
    pub fn set(&self, servers: Vec<SocketAddr>) {
        self.0.send_replace(servers);
    }

    pub(crate) fn ipv4(&self) -> Vec<SocketAddrV4> {
        let ipv4 = |server| match server {
            SocketAddr::V4(server) => Some(server),
            SocketAddr::V6(_) => None,
        };
        self.get().into_iter().filter_map(ipv4).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }
}

/// DNS settings of an overlay or CNI network.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NetworkDns {
    /// For containers of type DOCKER, else of type MESOS.
    pub is_docker: bool,
    /// None: all networks without settings of their own.
    pub network: Option<String>,
    pub dns: Dns,
}

/// Settings of CNI networks, under the names of Mesos' flags.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CniSettings {
    /// Directories of plugins, first one first. `--network_cni_plugins_dir`, separated by colons.
    pub plugins: Vec<PathBuf>,
    /// Directory of the networks' configuration files. `--network_cni_config_dir`.
    pub config_dir: PathBuf,
    /// Records of connected containers survive a reboot. `--network_cni_root_dir_persist`.
    pub persists: bool,
}

/// How a container resolves names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Dns {
    /// Name servers.
    pub nameservers: Vec<IpAddr>,
    /// Search domains for short names.
    pub search: Vec<String>,
    /// Options of resolv.conf.
    pub options: Vec<String>,
}
