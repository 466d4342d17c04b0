//! Routes the traffic between the cluster's hosts through WireGuard. No address changes, so overlay networks, VIPs and the
//! ingress don't know of it.
//!
//! Two mechanisms keep cleartext off the wire, since other programs remove either: the [routing rules](routing), and an
//! [nftables table](table). All of it is in the kernel, and keeps working while tepui is down.

mod connections;
mod device;
mod earlier_rules;
mod liveness;
mod reverse_path;
mod routing;
mod ssh;
mod table;
mod wg;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, UdpSocket};
use std::time::{Duration, Instant};

use crate::error::Error;
pub use crate::firewall::{TunnelFindings, inspect_tunnel};
pub use crate::kernel::links::interface_mtu;
use crate::kernel::netlink::route_socket;
pub use device::forget_former_address;
pub use earlier_rules::find_diverting_rule;
use liveness::Liveness;
pub use liveness::Reception;
pub(crate) use routing::carries_traffic;
pub use ssh::ssh_ports;
pub use wg::{generate_key, public_key};

/// The packet mark with which WireGuard's own packets bypass the tunnel.
const BYPASS_MARK: u32 = 215;
/// A broken tunnel is listed as a problem within this time.
pub(crate) const DETECTION_TIME: Duration = Duration::from_secs(30);

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    pub address: Ipv4Addr,
    /// WireGuard's UDP port on all hosts.
    pub port: u16,
    /// The TCP ports of this host whose traffic stays outside the tunnel.
    pub exempt_ports: BTreeSet<u16>,
    /// Of all hosts' interfaces. TCP can't adapt the size of WireGuard's packets, and ICMP is often filtered.
    pub smallest_mtu: Option<u32>,
    pub peers: BTreeMap<Ipv4Addr, Peer>,
    /// Without it, only probes take the tunnel.
    pub routes_traffic: bool,
    pub drops_cleartext: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Peer {
    pub key: Option<String>,
    /// The addresses to try in turn until the peer is heard.
    pub endpoints: Vec<Ipv4Addr>,
    pub exempt_ports: BTreeSet<u16>,
}

#[derive(Debug, thiserror::Error)]
pub enum TunnelError {
    #[error("it lacks the program `wg`")]
    NoTool,
    #[error("its kernel has no WireGuard")]
    NoModule,
    #[error("another program uses its port {0}/udp")]
    PortTaken(u16),
    #[error("it also has {0}, the address of another host")]
    SharedAddress(Ipv4Addr),
    #[error("it no longer has its address {0}")]
    LostAddress(Ipv4Addr),
    #[error("`wg` has failed: {0}")]
    Tool(String),
    #[error(transparent)]
    Kernel(#[from] Error),
}

impl TunnelError {
    #[must_use]
    pub fn remedy(&self) -> &'static str {
        match self {
            TunnelError::NoTool => "install the package wireguard-tools there",
            TunnelError::NoModule => {
                "run `modprobe wireguard` there, or keep `wireguard-go wg-tepui` running"
            }
            TunnelError::PortTaken(_) => "stop that program, which `ss -lunp` shows",
            TunnelError::SharedAddress(_) => {
                "give each host an address of its own, and one `tepui server` or agent"
            }
            TunnelError::LostAddress(_) => "give it back, or restart tepui there with a new join token",
            TunnelError::Kernel(Error::NotPermitted) => "run tepui as root there",
            TunnelError::Tool(_) | TunnelError::Kernel(_) => "fix that; the host keeps trying",
        }
    }
}

/// The tunnels of this host.
#[derive(Default)]
pub struct Tunnels {
    table: table::Table,
    liveness: Liveness,
}

impl Tunnels {
    /// Applies the settings, restores what other programs have removed, and probes the peers. Blocks.
    ///
    /// # Errors
    /// The tunnels don't work, as without a `private_key`. Traffic that should take them is then refused.
    pub fn maintain(
        &mut self,
        settings: &Settings,
        private_key: Option<&str>,
    ) -> Result<Reception, TunnelError> {
        let socket = route_socket()?;
        let device = device::restore(&socket, settings);
        let link = device.as_ref().ok();

        // Each step runs whatever has failed, since it may be all that keeps traffic from leaving in clear.
        let loosened = reverse_path::loosen(&socket, settings.address);
        let filtered = self.table.maintain(settings, link.map(|device| device.mtu));
        let routed = routing::maintain(&socket, settings, link.map(|device| device.index));

        // The keys come last, or the host would decrypt packets and answer them in clear.
        let configured = match (link, private_key) {
            (Some(_), Some(key)) => self.configure(settings, key),
            _ => Err(TunnelError::NoTool),
        };
        if let Err(error) = device.and(configured) {
            self.liveness = Liveness::default();
            return Err(error);
        }
        loosened.and(filtered).and(routed)?;
        probe(settings)?;
        Ok(self.liveness.reception(Instant::now()))
    }

    fn configure(&mut self, settings: &Settings, private_key: &str) -> Result<(), TunnelError> {
        let current = wg::read()?;
        let endpoints = self.liveness.update(Instant::now(), &settings.peers, &current.peers);
        if endpoints.is_empty() && current.matches(settings, private_key) {
            return Ok(());
        }
        wg::write(settings, private_key, &endpoints)
    }
}

/// Sends each peer a packet through its tunnel, which also keeps a NAT open. WireGuard counts it there, and its socket
/// then discards it, so no firewall rule is needed.
fn probe(settings: &Settings) -> Result<(), Error> {
    let failed = Error::of("open a socket for probes");
    for address in settings.peers.keys() {
        // Packets that wait for a handshake fill their socket's buffer, so peers share none.
        let socket = UdpSocket::bind((settings.address, 0)).map_err(&failed)?;
        // A failure shows as a peer that doesn't hear this host.
        let _ = socket.send_to(&[0], (*address, settings.port));
    }
    Ok(())
}

/// Removes the tunnels, so that traffic is sent in clear again. Blocks.
pub fn remove() -> Result<(), Error> {
    let socket = route_socket()?;
    table::remove()?;
    routing::remove(&socket)?;
    device::remove(&socket)?;
    reverse_path::restore()
}
