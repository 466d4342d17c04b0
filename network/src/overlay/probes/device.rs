//! The network of the probes: a namespace of the agent's process, with a VXLAN device and no container.
//!
//! Its packets take the same socket, routes, firewalls and tunnel as those of any overlay network. Inside, each agent has
//! its host's address. The kernel answers the pings, so a busy agent loses none.

use std::collections::BTreeSet;
use std::net::{SocketAddrV4, UdpSocket};
use std::os::fd::AsFd;

use runtime::NetworkNamespace;
use rustix::io::Errno;
use rustix::net::netdevice::name_to_index;
use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with};

use super::logic::{Answers, Target};
use crate::error::{Context as _, Error};
use crate::kernel::links::{self, NEW_LINK, UP, link_header, mac_address};
use crate::kernel::netlink::{Batch, Netlink, route_socket};
use crate::kernel::routes;
use crate::overlay::vxlan;

/// No overlay network has this number, so no container receives the probes.
const VNI: u32 = 0;
const IP_HEADER: usize = 20;
/// An ICMP echo request. The kernel fills in its checksum and id.
const SMALL_PING: [u8; 8] = [8, 0, 0, 0, 0, 0, 0, 0];
const ENTER: &str = "can't enter a network namespace";

pub(super) struct ProbeDevice {
    namespace: NetworkNamespace,
    inside: Netlink,
    index: u32,
    full_ping: Vec<u8>,
    peers: BTreeSet<SocketAddrV4>,
}

/// The pings to one peer. Packets that wait for a dead host fill their socket's buffer, so peers share none.
pub(super) struct Pings {
    pub peer: SocketAddrV4,
    socket: UdpSocket,
}

impl ProbeDevice {
    /// `mtu` is that of the path to other agents.
    pub(super) fn create(endpoint: SocketAddrV4, mtu: u32) -> Result<ProbeDevice, Error> {
        let mtu = mtu.saturating_sub(vxlan::OVERHEAD);
        let namespace = NetworkNamespace::create().context("can't create a network namespace")?;
        vxlan::NewDevice { vni: VNI, endpoint, mtu, learns: false }
            .create(&route_socket()?, namespace.as_fd())?;

        let failed = Error::of::<Errno>("set up a VXLAN device");
        let inside = namespace.run(route_socket).context(ENTER)??;
        let index = name_to_index(&inside, vxlan::DEVICE).map_err(&failed)?;
        let address = *endpoint.ip();
        let mut batch = Batch::default();
        batch.add(NEW_LINK, 0, &link_header(index, UP), |link| {
            link.bytes(links::IFLA_ADDRESS, &mac_address(address));
        });
        links::add_address(&mut batch, index, address.into());
        // With its own address as the gateway, every receiver is a neighbour.
        routes::add(&mut batch, index, None, Some(address.into()));
        inside.request(batch).map_err(failed)?;

        let mut full_ping = SMALL_PING.to_vec();
        full_ping.resize((mtu as usize).saturating_sub(IP_HEADER), 0);
        Ok(ProbeDevice { namespace, inside, index, full_ping, peers: BTreeSet::new() })
    }

    /// Sets the agents that can be pinged, and whose pings are answered.
    pub(super) fn set_peers(&mut self, peers: &BTreeSet<SocketAddrV4>) -> Result<(), Errno> {
        for peer in self.peers.difference(peers) {
            vxlan::remove_entry(&self.inside, self.index, &mac_address(*peer.ip()), *peer)?;
            links::remove_neighbour(&self.inside, self.index, (*peer.ip()).into())?;
        }

        let mut batch = Batch::default();
        for peer in peers.difference(&self.peers) {
            let mac = mac_address(*peer.ip());
            vxlan::add_entry(&mut batch, self.index, &mac, *peer);
            links::add_neighbour(&mut batch, self.index, (*peer.ip()).into(), mac);
        }
        self.inside.request(batch)?;
        self.peers.clone_from(peers);
        Ok(())
    }

    pub(super) fn send(&self, targets: &[Target]) -> Result<Vec<Pings>, Error> {
        let send_all =
            || targets.iter().map(|target| self.ping(*target)).collect::<Result<Vec<Pings>, Errno>>();
        self.namespace.run(send_all).context(ENTER)?.context("can't open a ping socket")
    }

    fn ping(&self, target: Target) -> Result<Pings, Errno> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket =
            UdpSocket::from(socket_with(AddressFamily::INET, SocketType::DGRAM, flags, Some(ipproto::ICMP))?);

        for _ in 0..target.attempts {
            for packet in [&SMALL_PING[..], &self.full_ping[..]] {
                // A failure counts as a loss.
                let _ = socket.send_to(packet, (*target.peer.ip(), 0));
            }
        }
        Ok(Pings { peer: target.peer, socket })
    }
}

impl Pings {
    /// The answers that have arrived.
    pub(super) fn answers(&self) -> Answers {
        let mut answers = Answers::None;
        while let Ok(length) = self.socket.recv(&mut [0; SMALL_PING.len() + 1]) {
            if length > SMALL_PING.len() {
                return Answers::FullSize;
            }
            answers = Answers::Small;
        }
        answers
    }
}
